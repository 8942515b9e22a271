//! Tests the leader of a replicated shard: ReadIndex and leadership transfer.

use super::*;
use crate::replication::store::HardState;
use crate::runtime::fixtures::monotonic;
use crate::runtime::fixtures::simulated::requests::short_read;

/// Such a leader would refuse writes that others can take, or give messages a wrong time.
#[test]
fn a_leader_that_cannot_write_or_ends_gives_its_place_to_another_one() {
    let ends: [fn(&mut OneOfThree); 3] = [
        |leads| leads.host.step(leads.now, ToHost::DeclinesLeadership(true)),
        |leads| leads.host.step(leads.now, ToHost::DiskFull(true)),
        |leads| leads.host.finish(),
    ];
    for end in ends {
        let mut leads = OneOfThree::leads();
        // Nobody is told to call for votes at once before.
        assert!(!leads.told.contains(&7));
        end(&mut leads);
        leads.run(500);
        assert!(leads.told.contains(&7));
    }
}

#[test]
fn a_drained_node_declines_leadership_until_it_is_undrained() {
    const TIMEOUT_NOW: u8 = 7;
    let mut leads = OneOfThree::leads();
    leads.host.step(leads.now, ToHost::DeclinesLeadership(true));
    // The other replica never takes over, so the transfer is repeated for as long as the drain lasts.
    for _ in 0..2 {
        leads.told.clear();
        leads.run(3_000);
        assert!(leads.told.contains(&TIMEOUT_NOW));
    }
    leads
        .host
        .step(leads.now, ToHost::DeclinesLeadership(false));
    leads.run(2_000);
    leads.told.clear();
    leads.run(5_000);
    assert!(!leads.told.contains(&TIMEOUT_NOW));
    assert!(leads.host.status()[0].serves);
}

#[test]
fn the_time_without_a_leader_counts_from_its_loss_and_is_unknown_after_a_start() {
    let mut leads = OneOfThree::leads();
    assert_eq!(leads.host.status()[0].leaderless_ms, Some(0));
    leads.is_cut_off = true;
    while leads.host.status()[0].serves {
        leads.run(10);
    }
    leads.run(700);
    assert_eq!(leads.host.status()[0].leaderless_ms, Some(700));

    let store = MemoryStore::with_voters(&[1, 2, 3].map(ReplicaId));
    let added = leads
        .host
        .add_shard(ShardId(1), ReplicaId(1), store, leads.now);
    added.unwrap();
    leads.run(100);
    assert_eq!(leads.host.status()[1].leaderless_ms, None);
}

/// Another leader may have committed more in the meantime.
#[test]
fn a_leader_that_is_cut_off_answers_no_read() {
    let mut leads = OneOfThree::leads();
    leads.is_cut_off = true;
    let request = short_read(nth(1), 1, UserId(1));
    let shard = ShardId(0);
    let asks = ToHost::Session(ToShard {
        shard,
        epoch: 1,
        request,
    });
    leads.host.step(leads.now, asks);
    assert_eq!(leads.run(500), []);
    leads.is_cut_off = false;
    let message = leads.run(500);
    assert!(
        matches!(message[..], [ToSession::Answer { req: 1, .. }]),
        "{message:?}"
    );
}

/// Serving them all at once would hold thousands of pages in memory and delay the next user.
#[test]
fn confirmed_reads_are_spread_over_passes() {
    const READS: u32 = 2_000;
    let mut leads = OneOfThree::leads();
    let ask = |leads: &mut OneOfThree, user, req| {
        let request = short_read(nth(user), req, UserId(user));
        let shard = ShardId(0);
        leads.host.step(
            leads.now,
            ToHost::Session(ToShard {
                shard,
                epoch: 1,
                request,
            }),
        );
    };
    (0..READS).for_each(|req| ask(&mut leads, 1, req));
    // The first rounds are lost.
    while leads.host.has_requests_waiting() {
        leads.host.poll(leads.now, &mut Vec::new());
    }
    ask(&mut leads, 2, READS);
    let passes: Vec<_> = (0..500).map(|_| leads.run(10)).collect();
    assert!(passes.iter().all(|sent| sent.len() < 1_000));
    assert_eq!(passes.iter().flatten().count(), READS as usize + 1);
    let is_others = |sent: &ToSession| matches!(sent, ToSession::Answer { req: READS, .. });
    assert!(passes.iter().flatten().take(1_000).any(is_others));
}

#[test]
fn confirmed_reads_end_with_their_session() {
    let (shard, session, user) = (ShardId(0), nth(1), UserId(1));
    let request = Request::Detach { session, user };
    let detach = ToHost::Session(ToShard {
        shard,
        epoch: 1,
        request,
    });
    for end in [detach, ToHost::Left { node: session.node }] {
        let (mut leads, _) = with_confirmed_reads(2_000);
        leads.host.step(leads.now, end);
        assert!(!leads.host.has_requests_waiting());
    }
}

#[test]
fn confirmed_reads_that_wait_are_refused_when_another_one_leads() {
    let (mut leads, mut sent) = with_confirmed_reads(2_000);
    // A heartbeat of a later term.
    let message = Box::new(payload_of(5, 9, [0; 3], &Bytes::new(), Vec::new()));
    let shard = ShardId(0);
    leads.host.step(leads.now, ToHost::Peer { shard, message });
    leads.is_cut_off = true;
    sent.extend(leads.run(2_000));
    assert_eq!(sent.last(), Some(&ToSession::NotLed(shard)));
}

#[test]
fn a_leader_sends_a_heartbeat_every_300_ms() {
    const HEARTBEAT: u8 = 5;
    let mut leads = OneOfThree::leads();
    leads.told.clear();
    leads.run(3_000);
    leads.told.retain(|told| *told == HEARTBEAT);
    assert_eq!(leads.told.len(), 10);
}

#[test]
fn a_sixteenth_of_the_shards_goes_back_at_a_time_and_at_least_one() {
    // They are elected in the second second. If they have a stored term, they then lead for ten.
    for (ranges, term, quiet_ms, at_once) in [(1, 1, 11_000, 1), (32, 1, 11_000, 3), (1, 0, 900, 1)]
    {
        let settings = HostSettings::new(NodeId(1), 1, Arc::new(ShardMap::even(ranges)));
        let (mut host, now) = (Host::new(settings), Now::default());
        for shard in (0..=ranges).map(ShardId) {
            let mut store = MemoryStore::with_voters(&[2, 1, 3].map(ReplicaId));
            store.persist(
                &[],
                Some(HardState {
                    term,
                    ..HardState::default()
                }),
            );
            let store = store.restarted();
            host.add_shard(shard, ReplicaId(1), store, now).unwrap();
        }
        let mut leads = OneOfThree {
            host,
            now,
            is_cut_off: false,
            told: Vec::new(),
        };
        for (ms, transfers) in [(quiet_ms, 0), (1_500, at_once)] {
            leads.run(ms);
            let begun: u64 = leads.host.status().iter().map(|it| it.transfers).sum();
            assert_eq!(begun, transfers);
        }
    }
}

/// The session repeats it at the next leader, so the client sees no error.
#[test]
fn a_request_is_not_refused_for_wal_space_while_leadership_is_handed_over() {
    let mut leads = OneOfThree::leads();
    leads.host.step(leads.now, ToHost::DeclinesLeadership(true));
    while !leads.told.contains(&7) {
        leads.run(10);
    }
    let Host { shards, shared, .. } = &mut leads.host;
    let shard = shards.get_mut(&ShardId(0)).unwrap();
    let (session, req) = (nth(1), 1);
    let waiter = Waiter::Request(Origin { session, req });
    let proposals = &mut shard.leader.as_mut().unwrap().proposals;
    proposals.push(Flush {}, Bytes::new(), waiter).unwrap();
    shard.advance(shared);
    shared.now.mono_ms += MAX_WAIT_MS;
    shard.advance(shared);
    let proposals = &mut shard.leader.as_mut().unwrap().proposals;
    assert_eq!(proposals.take_queued_waiters().len(), 1);
}

#[test]
fn a_node_that_ends_waits_only_if_somebody_is_there_to_take_over() {
    let mut leads = OneOfThree::leads();
    leads.host.finish();
    leads.run(200);
    assert!(leads.host.is_transferring_leadership());

    // It counts who is there, finds nobody, and leads on until it counts again.
    let waits_after = |ms| {
        let mut leads = OneOfThree::leads();
        leads.is_cut_off = true;
        leads.run(ms);
        leads.host.finish();
        leads
            .host
            .leads(ShardId(0))
            .then(|| leads.host.is_transferring_leadership())
    };
    assert!([500, 1_000, 1_500].map(waits_after).contains(&Some(false)));

    let mut alone = crate::runtime::fixtures::simulated::Node::new(1, 1);
    alone.host.finish();
    assert!(!alone.host.is_transferring_leadership());
}

/// Under load, a write is pending at every check.
#[test]
fn a_disk_that_is_always_busy_does_not_hang_while_it_writes() {
    let (mut shard, mut shared) = one_of_three();
    shard.hear(append(0, 10));
    shard.advance(&mut shared);
    let (mut shards, mut dirty) = (BTreeMap::from([(SHARD, shard)]), BTreeSet::new());
    let mut leadership_transfer = LeadershipTransfer::default();
    leadership_transfer.wrote(9_000);
    for (now_ms, may_lead) in [(10_000, true), (12_000, false)] {
        shared.now.mono_ms = now_ms;
        let may = leadership_transfer.update_eligibility(&mut shards, &shared, &mut dirty);
        assert_eq!(may, may_lead);
    }
}

#[test]
fn a_read_that_has_waited_for_a_copy_still_needs_a_majority() {
    let mut leads = with_a_held_read();
    assert_eq!(leads.run(480), []);
    leads.is_cut_off = false;
    let message = leads.run(1_000);
    assert!(
        matches!(message[..], [ToSession::Answer { req: 1, .. }]),
        "{message:?}"
    );
}

#[test]
fn a_read_that_waits_for_a_copy_hears_that_another_one_leads() {
    let mut leads = with_a_held_read();
    // A heartbeat of a later term.
    let message = Box::new(payload_of(5, 9, [0; 3], &Bytes::new(), Vec::new()));
    let shard = ShardId(0);
    leads.host.step(leads.now, ToHost::Peer { shard, message });
    assert_eq!(leads.run(100), [ToSession::NotLed(shard)]);
}

/// It applies nothing, and so can answer nothing.
#[test]
fn a_leader_that_waits_for_its_flushes_gives_its_place_to_another_one() {
    let mut leads = OneOfThree::leads();
    leads
        .host
        .shards
        .get_mut(&ShardId(0))
        .unwrap()
        .state
        .flushes
        .block();
    leads.run(2_000);
    assert!(leads.told.contains(&7));
}

#[test]
fn a_disk_that_has_nothing_to_write_does_not_hang() {
    let mut leads = OneOfThree::leads();
    leads.run(10_000);
    assert!(!leads.told.contains(&7));
}

/// The sent copy is resent. Counting it twice would make a read wait for a copy that never comes.
#[test]
fn no_read_waits_for_a_copy_that_found_the_queue_full() {
    use crate::rpc::between_shards::{OutboxItem, ShardPayload};
    use crate::schema::command;
    use crate::schema::command::marks::Marks;
    use crate::schema::command::messages::SentCopy;
    use crate::schema::command::outbox::{Deliver, OutboxEffect};
    let mut leads = OneOfThree::leads();
    let Host { shards, shared, .. } = &mut leads.host;
    let shard = shards.get_mut(&ShardId(0)).unwrap();
    let proposals = &mut shard.leader.as_mut().unwrap().proposals;
    while proposals.push_own(Marks::default(), Bytes::new()) {}
    let copy = SentCopy {
        sender: 1,
        ..SentCopy::default()
    };
    let effect = Some(command::outbox::Effect::SentCopy(copy));
    let deliver = Deliver {
        number: 1,
        effect: Some(OutboxEffect {
            effect,
            has_counted_files: false,
        }),
        ..Deliver::default()
    };
    let body = Bytes::new();
    shard.message(
        shared,
        SHARD,
        ShardPayload::Outbox(vec![OutboxItem { deliver, body }]),
    );
    let read = short_read(nth(1), 1, UserId(1));
    let copies = shard.leader.as_mut().unwrap().reads.sent_copies();
    assert!(copies.hold(0, read).is_some());
}

#[test]
fn a_new_leader_reports_nobody_offline() {
    use crate::features::presence::watchers::Watcher;
    use crate::rpc::between_shards::ShardPayload;
    let mut leads = OneOfThree::leads();
    let leader = leads
        .host
        .shards
        .get_mut(&ShardId(0))
        .unwrap()
        .leader
        .as_mut()
        .unwrap();
    let elected = monotonic(leader.since_ms);
    let watcher = Watcher {
        session: nth(1),
        shard: SHARD,
    };
    let message = leader
        .features
        .presence
        .watch(elected, watcher, vec![UserId(2)]);
    assert!(
        matches!(&message[..], [(_, ShardPayload::Presences { presences, .. })] if presences.is_empty())
    );
}

/// Its followers count the real time, and would elect another leader.
#[test]
fn a_leader_with_long_passes_sends_heartbeats_in_each() {
    const HEARTBEAT: u8 = 5;
    let mut leads = OneOfThree::leads();
    for _ in 0..20 {
        leads.told.clear();
        leads.now.mono_ms += 400;
        leads.run(10);
        assert!(leads.told.contains(&HEARTBEAT));
    }
    assert!(leads.host.status()[0].serves);
}
