//! Tests which commands go into which entry, and who waits for them.

use chat_proto::ids::{NodeId, ReplicaId, ShardId};

use super::*;
use crate::replication::placement::map::ShardMap;
use crate::replication::replica::Replica;
use crate::replication::store::memory::MemoryStore;
use crate::rpc::session::Origin;
use crate::runtime::fixtures::monotonic;
use crate::runtime::fixtures::simulated::nth;
use crate::runtime::storage::wal_space::{EntryCost, WalAllowance};
use crate::schema::command::compaction::Flush;
use crate::schema::command::marks::Marks;
use crate::schema::command::queues::Purge;
use crate::schema::settings::Settings;

fn waiter(req: u32) -> Waiter {
    let session = nth(1);
    Waiter::Request(Origin { session, req })
}

fn reqs(waiters: &[Waiter]) -> Vec<u32> {
    let req = |waiter: &Waiter| match waiter {
        Waiter::Request(origin) => Some(origin.req),
        _ => None,
    };
    waiters.iter().filter_map(req).collect()
}

fn proposed(position: u64, term: u64, req: u32) -> Proposed {
    Proposed {
        position,
        term,
        waiters: vec![waiter(req)],
        ..Proposed::default()
    }
}

fn settings(entry_bytes: usize) -> HostSettings {
    HostSettings {
        entry_bytes,
        ..HostSettings::new(NodeId(1), 1, ShardMap::even(1).into())
    }
}

/// The only copy of a shard.
fn leads() -> ReplicaState<MemoryStore> {
    let (shard, id) = (ShardId(1), ReplicaId(1));
    let mut replica = Replica::new(shard, id, MemoryStore::new(id), 0).unwrap();
    replica.campaign().unwrap();
    ReplicaState::new(shard, replica)
}

#[test]
fn an_entry_answers_its_own_waiters_and_those_of_cut_entries_are_lost() {
    let mut proposals = Proposals::default();
    // The second was cut by another term's entry.
    let in_flight = [proposed(5, 2, 1), proposed(6, 2, 2)];
    proposals.in_flight = in_flight.into();
    let mut lost = Vec::new();
    assert!(reqs(&proposals.take(0, 4, 2, 0, &mut lost)).is_empty());
    assert_eq!(reqs(&proposals.take(0, 5, 2, 0, &mut lost)), [1]);
    assert!(lost.is_empty());
    assert!(reqs(&proposals.take(0, 6, 3, 0, &mut lost)).is_empty());
    assert_eq!(reqs(&lost), [2]);
    assert!(proposals.in_flight.is_empty());
}

/// Raft bounds the uncommitted bytes. Commands beyond that must wait, and not be dropped.
#[test]
fn what_raft_refuses_stays_queued_in_its_order() {
    let (shard, id) = (ShardId(1), ReplicaId(1));
    let mut replica = Replica::new(shard, id, MemoryStore::new(id), 0).unwrap();
    replica.campaign().unwrap();
    assert!(replica.is_leader());
    let piece = Bytes::from(vec![7; 8 << 20]);
    while replica.propose(piece.clone()).is_some() {}
    let mut copy = ReplicaState::new(shard, replica);
    let mut proposals = Proposals::default();
    let cost = EntryCost {
        overhead: 0,
        block: 1,
    };
    let mut wal_space = WalSpace::new(cost);
    for req in 1..=3 {
        // Small enough to be in one entry together.
        let body = Bytes::from(vec![7; 100]);
        let flush = Flush {};
        assert!(proposals.push(flush, body, waiter(req)).is_ok());
    }
    let now = Now::default();
    let count = proposals.propose(&mut copy, now, 0, &settings(8 << 20), &mut wal_space);
    assert_eq!((count, proposals.queued(), copy.unsent.bytes()), (0, 3, 0));
    assert!(proposals.is_short() && proposals.in_flight.is_empty());
    assert_eq!(reqs(&proposals.take_waiters()), [1, 2, 3]);
    assert_eq!(proposals.asked.bytes, 0);
}

/// A request must not wait behind megabytes of deliveries for a large group.
#[test]
fn requests_do_not_wait_behind_copies_for_a_group() {
    let mut copy = leads();
    let mut proposals = Proposals::default();
    let flush = || Flush {};
    let body = Bytes::from(vec![7; 64 << 10]);
    while proposals.push_own(flush(), body.clone()) {}
    assert!(proposals.push(flush(), body, waiter(1)).is_ok());
    let cost = EntryCost {
        overhead: 0,
        block: 1,
    };
    let mut wal_space = WalSpace::new(cost);
    let (now, epoch) = (Now::default(), 0);
    let count = proposals.propose(&mut copy, now, epoch, &settings(512 << 10), &mut wal_space);
    // It goes first, and the rest of the entry is for what waited longer.
    assert!(count > 5, "{count}");
    assert_eq!(reqs(&proposals.take_waiters()), [1]);
    assert_eq!(proposals.asked.commands.len(), 0);
    // What is left of the room is for who asks next.
    wal_space.lend(WalAllowance {
        lent: 100 << 10,
        free: u64::MAX,
        capacity: 100 << 20,
    });
    assert_eq!(
        proposals.propose(&mut copy, now, epoch, &settings(512 << 10), &mut wal_space),
        0
    );
    let asked = proposals.push(flush(), Bytes::from(vec![7; 64 << 10]), waiter(2));
    assert!(asked.is_ok());
    assert_eq!(
        proposals.propose(&mut copy, now, epoch, &settings(512 << 10), &mut wal_space),
        1
    );
}

/// An entry for each mark or confirmation would make every replica write, sync and apply it separately.
#[test]
fn what_nobody_waits_for_took_entries_of_its_own() {
    let mut copy = leads();
    let mut wal_space = WalSpace::new(EntryCost {
        overhead: 0,
        block: 1,
    });
    let mut proposals = Proposals::default();
    let mut propose = |proposals: &mut Proposals, mono_ms| {
        let now = monotonic(mono_ms);
        proposals.propose(&mut copy, now, 0, &settings(512 << 10), &mut wal_space)
    };
    let marks = Marks::default;
    assert!(proposals.push_own(marks(), Bytes::new()));
    assert_eq!(propose(&mut proposals, 1_000), 0);
    assert!(!proposals.has_more(1_000) && proposals.due_ms() == Some(1_000 + MAX_LINGER_MS));
    // With what somebody asks for,
    let flush = || Flush {};
    assert!(proposals.push(flush(), Bytes::new(), waiter(1)).is_ok());
    assert!(proposals.has_more(1_010));
    assert_eq!(propose(&mut proposals, 1_010), 2);
    assert_eq!(proposals.due_ms(), None);
    // alone when it has waited,
    assert!(proposals.push_own(marks(), Bytes::new()));
    assert_eq!(propose(&mut proposals, 2_000), 0);
    assert!(proposals.push_own(marks(), Bytes::new()));
    assert_eq!(propose(&mut proposals, 2_000 + MAX_LINGER_MS), 2);
    // and with what cannot wait.
    assert!(proposals.push_own(marks(), Bytes::new()));
    assert!(proposals.push_own(flush(), Bytes::new()));
    assert_eq!(propose(&mut proposals, 3_000), 2);
}

/// Small background commands that still fit must not restart a request's timeout for WAL space.
#[test]
fn background_commands_do_not_restart_the_wait_of_a_request_for_wal_space() {
    let mut copy = leads();
    let mut wal_space = WalSpace::new(EntryCost {
        overhead: 0,
        block: 1,
    });
    let mut proposals = Proposals::default();
    let flush = || Flush {};
    let body = Bytes::from(vec![7; 64 << 10]);
    assert!(proposals.push(flush(), body, waiter(1)).is_ok());
    for mono_ms in [1_000, 1_500, 2_000] {
        wal_space.lend(WalAllowance {
            lent: 32 << 10,
            free: u64::MAX,
            capacity: 1 << 20,
        });
        assert!(proposals.push_own(flush(), Bytes::new()));
        let now = monotonic(mono_ms);
        let count = proposals.propose(&mut copy, now, 0, &settings(512 << 10), &mut wal_space);
        assert_eq!((count, proposals.short_since_ms()), (1, Some(1_000)));
    }
}

#[test]
fn waiters_are_taken_once_and_what_is_in_flight_stays_there() {
    let mut proposals = Proposals::default();
    proposals.in_flight.push_back(proposed(5, 2, 1));
    let flush = || Flush {};
    assert!(proposals.push_own(flush(), Bytes::from_static(b"own")));
    let body = Bytes::from_static(b"asked for");
    assert!(proposals.push(flush(), body, waiter(2)).is_ok());
    assert_eq!(reqs(&proposals.take_waiters()), [1, 2]);
    assert!(proposals.take_waiters().is_empty());
    assert_eq!((proposals.queued(), proposals.own.bytes), (1, 3));
    let mut lost = Vec::new();
    let waiters = proposals.take(0, 5, 2, 0, &mut lost);
    assert_eq!((waiters.len(), reqs(&waiters).len(), lost.len()), (1, 0, 0));
}

#[test]
fn when_leadership_is_gone_everybody_who_waits_is_told() {
    let mut proposals = Proposals::default();
    proposals.in_flight.push_back(proposed(5, 2, 1));
    assert!(proposals.push_own(Flush {}, Bytes::new()));
    assert!(proposals.push(Flush {}, Bytes::new(), waiter(2)).is_ok());
    assert_eq!(reqs(&proposals.take_all()), [1, 2]);
    assert_eq!(proposals.queued(), 0);
}

/// Entries of an outbox are applied in their order only.
#[test]
fn what_raft_refuses_and_nobody_waits_for_keeps_its_order_too() {
    let mut copy = leads();
    let piece = Bytes::from(vec![7; 8 << 20]);
    while copy.replica.propose(piece.clone()).is_some() {}
    let mut proposals = Proposals::default();
    for number in 1..=3 {
        assert!(proposals.push_own(Flush {}, Bytes::from(vec![number; 100])));
    }
    let mut wal_space = WalSpace::new(crate::runtime::storage::wal_space::ENTRY_COST);
    let (now, epoch) = (Now::default(), 0);
    assert_eq!(
        proposals.propose(&mut copy, now, epoch, &settings(8 << 20), &mut wal_space),
        0
    );
    let queued = proposals.own.commands.iter();
    assert!(queued.map(|queued| queued.body[0]).eq(1..=3));
}

/// So many that may wait for company, each with a body of so many bytes.
fn piggybacked(count: usize, bytes: usize) -> Proposals {
    let mut proposals = Proposals::default();
    for _ in 0..count {
        assert!(proposals.push_own(Marks::default(), vec![7; bytes].into()));
    }
    proposals
}

/// The commands of the next entry, with so much room in the log.
fn next_entry(proposals: &mut Proposals, entry_bytes: usize, lent: u64) -> u32 {
    let mut wal_space = WalSpace::new(EntryCost {
        overhead: 0,
        block: 1,
    });
    wal_space.lend(WalAllowance {
        lent,
        free: u64::MAX,
        capacity: 100 << 20,
    });
    proposals.propose(
        &mut leads(),
        Now::default(),
        0,
        &settings(entry_bytes),
        &mut wal_space,
    )
}

#[test]
fn piggybacked_commands_that_are_many_or_long_do_not_wait() {
    for (count, bytes, waits) in [
        (MAX_PIGGYBACKED - 1, 0, true),
        (MAX_PIGGYBACKED, 0, false),
        (1, MAX_PIGGYBACKED_BYTES - 1, true),
        (1, MAX_PIGGYBACKED_BYTES, false),
    ] {
        let left = next_entry(&mut piggybacked(count, bytes), 1 << 20, 1 << 20);
        assert_eq!(left == 0, waits, "{count} of {bytes} bytes");
    }
}

#[test]
fn piggybacked_commands_take_neither_the_entry_nor_the_wal_space_of_the_first_request() {
    for (entry_bytes, lent) in [(64 << 10, 1 << 20), (1 << 20, 64 << 10)] {
        let mut proposals = piggybacked(1, 10 << 10);
        let body = Bytes::from(vec![7; 60 << 10]);
        assert!(proposals.push(Flush {}, body, waiter(1)).is_ok());
        assert_eq!(next_entry(&mut proposals, entry_bytes, lent), 1);
        assert_eq!(reqs(&proposals.in_flight[0].waiters), [1]);
    }
}

/// A shard refuses piggybacked commands until it has its settings.
#[test]
fn piggybacked_commands_stay_behind_what_a_shard_begins_with() {
    let mut proposals = piggybacked(1, 0);
    let settings = Settings::default();
    assert!(proposals.push(settings, Bytes::new(), waiter(1)).is_ok());
    assert_eq!(next_entry(&mut proposals, 1 << 20, 1 << 20), 2);
    assert_eq!(reqs(&proposals.in_flight[0].waiters[..1]), [1]);
}

#[test]
fn piggybacked_commands_that_did_not_fit_into_an_entry_do_not_wait_once_more() {
    let mut proposals = piggybacked(3, 20 << 10);
    let entries = [(); 2].map(|()| next_entry(&mut proposals, 45 << 10, 1 << 20));
    assert_eq!(entries, [2, 1]);
}

/// Otherwise the thread would spin until the disk has finished.
#[test]
fn piggybacked_commands_are_not_due_while_no_entry_can_be_proposed() {
    let mut proposals = piggybacked(1, 0);
    let positions = 1..=MAX_ENTRIES_IN_FLIGHT as u64;
    proposals.in_flight = positions.map(|position| proposed(position, 1, 1)).collect();
    assert_eq!(next_entry(&mut proposals, 1 << 20, 1 << 20), 0);
    assert_eq!(proposals.due_ms(), None);
}

#[test]
fn a_step_answers_its_own_waiters_and_the_rest_stay_in_flight() {
    let mut proposals = Proposals::default();
    proposals.in_flight.push_back(Proposed {
        waiters: (1..=5).map(waiter).collect(),
        ..proposed(5, 2, 0)
    });
    assert_eq!(reqs(&proposals.take(0, 5, 2, 3, &mut Vec::new())), [1, 2]);
    assert_eq!(reqs(&proposals.take(0, 5, 2, 2, &mut Vec::new())), [3]);
    assert_eq!(reqs(&proposals.take_all()), [4, 5]);
}

#[test]
fn background_rows_in_flight_are_limited_and_requests_pass_them() {
    let (mut copy, mut proposals, settings) = (leads(), Proposals::default(), settings(1 << 20));
    let mut wal_space = WalSpace::new(crate::runtime::storage::wal_space::ENTRY_COST);
    let mut propose = |proposals: &mut Proposals| {
        proposals.propose(&mut copy, Now::default(), 0, &settings, &mut wal_space)
    };
    for _ in 0..10 {
        assert!(proposals.push_own(Purge { queue: 7 }, Bytes::new()));
    }
    assert_eq!([(); 3].map(|()| propose(&mut proposals)), [3, 1, 0]);
    assert!(!proposals.has_more(0) && proposals.due_ms().is_none());
    assert!(proposals.push(Flush {}, Bytes::new(), waiter(1)).is_ok());
    assert_eq!(propose(&mut proposals), 1);
    let first = &proposals.in_flight[0];
    proposals.take(0, first.position, first.term, 0, &mut Vec::new());
    assert!(proposals.has_more(0));
    assert_eq!(propose(&mut proposals), 3);
}

#[test]
fn the_window_grows_with_slow_commits_and_shrinks_with_one_fast_commit() {
    let (mut proposals, settings) = (Proposals::default(), settings(1 << 20));
    let mut entries_after = |commits, took_ms| {
        for _ in 0..commits {
            let sample = Proposed {
                is_sample: true,
                ..proposed(1, 1, 1)
            };
            proposals.in_flight.push_back(sample);
            proposals.take(took_ms, 1, 1, 0, &mut Vec::new());
        }
        proposals.window_rows(&settings) / settings.entry_rows()
    };
    let windows =
        [(1, 64), (1, 1_000), (30, 1_000), (1, 2)].map(|(commits, ms)| entries_after(commits, ms));
    assert_eq!(windows, [4, 5, MAX_ENTRIES_IN_FLIGHT, 1]);
}

#[test]
fn a_shard_that_is_never_idle_notices_slower_commits() {
    let (mut copy, mut proposals, settings) = (leads(), Proposals::default(), settings(1 << 20));
    let (mut wal_space, mut now) = (
        WalSpace::new(crate::runtime::storage::wal_space::ENTRY_COST),
        Now::default(),
    );
    for took_ms in [1].into_iter().chain([40; 500]) {
        assert!(proposals.push(Flush {}, Bytes::new(), waiter(1)).is_ok());
        proposals.propose(&mut copy, now, 0, &settings, &mut wal_space);
        now.mono_ms += took_ms;
        let place = (proposals.in_flight[0].position, proposals.in_flight[0].term);
        proposals.take(now.mono_ms, place.0, place.1, 0, &mut Vec::new());
    }
    assert_eq!(proposals.commit_ms(), 40);
}

#[test]
fn the_requests_of_an_entry_are_limited_by_their_rows() {
    let mut proposals = Proposals::default();
    for req in 1..=10 {
        let purge = Purge { queue: 7 };
        assert!(proposals.push(purge, Bytes::new(), waiter(req)).is_ok());
    }
    assert_eq!(next_entry(&mut proposals, 1 << 20, 1 << 20), 3);
}
