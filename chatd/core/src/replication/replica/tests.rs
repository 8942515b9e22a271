//! Tests three replicas in one thread. Each test decides when messages arrive and syncs complete.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::replication::store::RaftLog as _;
use crate::replication::store::memory::MemoryStore;

mod leadership;

const MEMBERS: u64 = 3;

struct Member {
    replica: Replica<MemoryStore>,
    /// What it has sent to the disk, and the disk has not written.
    unwritten: VecDeque<ToPersist>,
    committed: u64,
}

struct Group {
    members: Vec<Member>,
    on_their_way: VecDeque<PeerMessage>,
}

impl Group {
    fn led_by(leader: u64) -> Self {
        let mut group = Self::new();
        group.member(leader).replica.campaign().unwrap();
        group.settle(&[]);
        group
    }

    fn new() -> Self {
        let ids: Vec<_> = (1..=MEMBERS).map(ReplicaId).collect();
        let member = |id: &ReplicaId| {
            let store = MemoryStore::with_voters(&ids);
            Member {
                replica: Replica::new(ShardId(1), *id, store, 7).unwrap(),
                unwritten: VecDeque::new(),
                committed: 0,
            }
        };
        Self {
            members: ids.iter().map(member).collect(),
            on_their_way: VecDeque::new(),
        }
    }

    fn member(&mut self, id: u64) -> &mut Member {
        &mut self.members[usize::try_from(id - 1).unwrap()]
    }

    /// Takes all that is ready. Nothing is ever applied.
    fn take(&mut self) {
        for member in &mut self.members {
            while let Some(taken) = member.replica.take() {
                self.on_their_way.extend(taken.messages);
                member.unwritten.extend(taken.persist);
                member.committed = taken.committed.unwrap_or(member.committed);
            }
        }
    }

    /// The disk of a member writes the first thing it was given, or all.
    fn write(&mut self, id: u64) {
        let member = self.member(id);
        if let Some(written) = member.unwritten.pop_front() {
            let store = member.replica.store_mut();
            store.persist(&written.entries, written.hard_state);
            member.replica.persisted(written.ready);
        }
    }

    fn deliver(&mut self) {
        if let Some(message) = self.on_their_way.pop_front() {
            self.member(message.to().0).replica.step(message).unwrap();
        }
    }

    /// Until nothing happens any more; the disks of some write nothing.
    fn settle(&mut self, stuck: &[u64]) {
        for _ in 0..1_000 {
            self.take();
            let writing = (1..=MEMBERS).filter(|id| !stuck.contains(id));
            writing.for_each(|id| self.write(id));
            self.deliver();
        }
        assert!(self.on_their_way.is_empty(), "it goes on for ever");
    }
}

#[test]
fn a_vote_leaves_only_when_it_is_on_the_disk() {
    let mut group = Group::new();
    group.member(1).replica.campaign().unwrap();
    group.settle(&[2, 3]);
    assert!(!group.members[0].replica.is_leader());
    assert_eq!(group.members[1].unwritten.len(), 1);
    group.settle(&[3]);
    assert!(group.members[0].replica.is_leader());
}

/// Votes, acknowledgements and heartbeats must continue while applying is blocked.
#[test]
fn members_that_apply_nothing_acknowledge_what_they_have_written() {
    let mut group = Group::led_by(1);
    for number in 0..200 {
        let payload = Bytes::from(vec![number; 100]);
        assert!(group.member(1).replica.propose(payload).is_some());
        group.settle(&[3]);
    }
    // The others hear with the next heartbeat that the last one is committed.
    assert_eq!(group.members[1].committed, 200);
    for _ in 0..=HEARTBEAT_TICKS {
        group.member(1).replica.tick();
    }
    group.settle(&[3]);
    for member in &group.members[..2] {
        assert_eq!(member.committed, 201);
    }
    // It has them, and has not said so: its disk wrote nothing.
    assert_eq!(group.members[2].replica.positions().0, 201);
    let last = group.members[1].replica.committed(201);
    assert_eq!(last.content, Content::Commands(vec![199; 100].into()));
}

/// Otherwise, after a simultaneous start, shards would be led anywhere and need a transfer each.
#[test]
fn whoever_is_to_lead_asks_for_votes_first() {
    for seed in 0..20 {
        let mut group = Group::new();
        for member in &mut group.members {
            member.replica.leadership.seed = seed;
        }
        while !group.members.iter().any(|it| it.replica.is_leader()) {
            (1..=MEMBERS).for_each(|id| group.member(id).replica.tick());
            group.settle(&[]);
        }
        assert!(group.members[0].replica.is_leader());
    }
}

/// A rolling restart stops the next node once this one is ready, which must leave a quorum.
#[test]
fn a_node_that_lacks_entries_is_not_ready() {
    let mut group = Group::led_by(1);
    assert!(group.members.iter().all(|it| it.replica.has_caught_up()));
    let store = group.members[2].replica.store().clone().restarted();
    for number in 0..9 {
        let payload = Bytes::from(vec![number; 100]);
        assert!(group.member(1).replica.propose(payload).is_some());
    }
    for _ in 0..100 {
        group.take();
        (1..=2).for_each(|id| group.write(id));
        group.on_their_way.retain(|it| it.to() != ReplicaId(3));
        group.deliver();
    }
    assert!(group.member(1).replica.lags().contains(&(ReplicaId(3), 9)));
    group.member(3).replica = Replica::new(ShardId(1), ReplicaId(3), store, 7).unwrap();
    while group.members[2].replica.leader().is_none() {
        group.member(1).replica.tick();
        group.take();
        group.deliver();
    }
    assert!(!group.members[2].replica.has_caught_up());
    group.settle(&[]);
    assert!(group.members[2].replica.has_caught_up());
    assert_eq!(
        group.member(1).replica.lags(),
        [(ReplicaId(2), 0), (ReplicaId(3), 0)]
    );
}

/// Waiting for Raft's quorum check would delay the refusals to its clients.
#[test]
fn a_leader_steps_down_when_its_followers_have_exited() {
    let mut group = Group::led_by(1);
    // One that has come back counts again.
    group.member(1).replica.mark_voter_down(ReplicaId(2));
    (0..HEARTBEAT_TICKS).for_each(|_| group.member(1).replica.tick());
    group.settle(&[]);
    let leader = &mut group.member(1).replica;
    leader.mark_voter_down(ReplicaId(3));
    assert!(leader.is_leader());
    leader.mark_voter_down(ReplicaId(2));
    assert!(!leader.is_leader());
}

/// A follower that lacks only the last compacted entry also needs a snapshot.
#[test]
fn who_needs_the_entry_right_before_a_log_is_behind() {
    let mut group = Group::led_by(1);
    let leader = &mut group.member(1).replica;
    assert_eq!(leader.behind(), []);
    let first = leader.store().first_position();
    let progress = leader.raft.raft.mut_prs().get_mut(3).unwrap();
    progress.next_idx = first - 1;
    assert_eq!(leader.behind(), [ReplicaId(3)]);
}

/// After a snapshot, a sync report for the previous replica must not acknowledge new, unsynced entries.
#[test]
fn a_replica_that_begins_anew_believes_no_disk_of_before() {
    let mut group = Group::led_by(1);
    let store = group.members[2].replica.store().clone().restarted();
    let begins = Replica::new(ShardId(1), ReplicaId(3), store, 7).unwrap();
    group.member(3).replica = begins;
    group.member(3).replica.persisted(100);
    let proposed = group.member(1).replica.propose(Bytes::from_static(b"x"));
    group.settle(&[2, 3]);
    let (position, _) = proposed.unwrap();
    assert!(group.members[0].committed < position, "one disk has it");
}

/// Stale rejections must not send the leader back to a compacted entry, which would stall replication.
#[test]
fn a_follower_catches_up_despite_late_rejections() {
    let mut group = Group::led_by(1);
    let (last, _) = group.members[0].replica.positions();
    let refusal = |rejected: u64| {
        let mut raft = Message::default();
        raft.set_msg_type(MessageType::MsgAppendResponse);
        (raft.from, raft.to, raft.term) = (2, 1, 1);
        (raft.reject, raft.index, raft.reject_hint) = (true, rejected, rejected - 1);
        PeerMessage::new(raft, SenderStatus::default())
    };
    let leader = &mut group.member(1).replica;
    for rejected in [last + 1, last] {
        leader.step(refusal(rejected)).unwrap();
        let next = leader.raft.raft.prs().get(2).unwrap().next_idx;
        assert_eq!(next, last + 1);
        assert!(leader.raft.raft.msgs.iter().all(|it| it.index >= last));
    }
}

/// The report must stop once the leader has it, even if the shard is idle.
#[test]
fn a_restarted_replica_stops_reporting_its_log_start() {
    let mut group = Group::led_by(1);
    // What is committed goes to the disk with the next entry.
    for _ in 0..2 {
        group.member(1).replica.propose(Bytes::from_static(b"x"));
        group.settle(&[]);
    }
    let store = group.members[2].replica.store().clone().restarted();
    group.member(3).replica = Replica::new(ShardId(1), ReplicaId(3), store, 7).unwrap();
    let last = group.members[0].replica.positions().0;
    // From a leader that knows it to have so much.
    let mut hears = |known: u64| {
        let leader = &mut group.member(1).replica;
        leader.raft.raft.mut_prs().get_mut(3).unwrap().matched = known;
        (0..HEARTBEAT_TICKS).for_each(|_| leader.tick());
        group.take();
        let sent = std::mem::take(&mut group.on_their_way);
        let third = &mut group.member(3).replica;
        for message in sent.into_iter().filter(|it| it.to() == ReplicaId(3)) {
            third.step(message).unwrap();
        }
        third.begins_at
    };
    let begins_at = hears(0).unwrap();
    assert!((1..=last).contains(&begins_at));
    // Of a quiet shard the leader never knows more than that.
    assert_eq!(hears(begins_at), None);
}

#[test]
fn a_message_to_a_stale_replica_id_changes_nothing_and_an_unknown_leader_is_followed() {
    let mut group = Group::led_by(1);
    let replica = &mut group.member(2).replica;
    let term = replica.term();
    for (from, to, is_taken) in [(3, 9, false), (9, 2, true)] {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to, message.term) = (from, to, term + 1);
        replica
            .step(PeerMessage::new(message, SenderStatus::default()))
            .unwrap();
        assert_eq!(
            (replica.term() > term, replica.has_ready()),
            (is_taken, is_taken)
        );
    }
}

/// Otherwise a new leader would continue in the compacted part of its log, and offer a needless
/// snapshot.
#[test]
fn a_restarted_replica_claims_all_that_it_is_known_to_have() {
    let mut group = Group::led_by(1);
    for _ in 0..2 {
        group.member(1).replica.propose(Bytes::from_static(b"x"));
        group.settle(&[]);
    }
    let store = group.members[2].replica.store().clone().restarted();
    let mut third = Replica::new(ShardId(1), ReplicaId(3), store, 7).unwrap();
    assert_eq!(third.positions(), (3, 2));
    let mut heartbeat = Message::default();
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    (heartbeat.from, heartbeat.to, heartbeat.term) = (1, 3, 1);
    let sender_status = group.members[0].replica.sender_status();
    third
        .step(PeerMessage::new(heartbeat, sender_status))
        .unwrap();
    let sent = third.take().unwrap().messages;
    assert_eq!(
        sent.iter().find_map(PeerMessage::promise),
        Some(DurableReply::Has {
            position: 3,
            term: 1
        })
    );
}

/// What the third member promises to a heartbeat of a leader that knows nothing of its log.
fn promised_to_a_heartbeat(group: &mut Group) -> Option<DurableReply> {
    let mut heartbeat = Message::default();
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    (heartbeat.from, heartbeat.to, heartbeat.term) = (1, 3, 1);
    let third = &mut group.member(3).replica;
    third
        .step(PeerMessage::new(heartbeat, SenderStatus::default()))
        .unwrap();
    third.take()?.messages.iter().find_map(PeerMessage::promise)
}

/// If it reported less, its leader would offer the snapshot for ever.
#[test]
fn a_replica_that_has_what_is_offered_says_so_beyond_what_it_knows_to_be_committed() {
    let mut group = Group::led_by(1);
    group.member(1).replica.propose(Bytes::from_static(b"x"));
    group.settle(&[]);
    assert_eq!(group.members[2].replica.positions(), (2, 1));
    group.member(3).replica.record_complete_up_to(2);
    let (position, term) = (2, 1);
    assert_eq!(
        promised_to_a_heartbeat(&mut group),
        Some(DurableReply::Has { position, term })
    );
}

/// Raft panics on a commit index beyond the end of its log.
#[test]
fn a_replica_that_lost_acknowledged_entries_does_not_crash_the_process() {
    let mut group = Group::led_by(1);
    let ids: Vec<_> = (1..=MEMBERS).map(ReplicaId).collect();
    let empty = MemoryStore::with_voters(&ids);
    group.member(3).replica = Replica::new(ShardId(1), ReplicaId(3), empty, 7).unwrap();
    for _ in 0..HEARTBEAT_TICKS {
        group.member(1).replica.tick();
    }
    group.take();
    let to_third = group.on_their_way.iter().find(|it| it.to() == ReplicaId(3));
    let heartbeat = to_third.unwrap().clone();
    let heard = group.member(3).replica.step(heartbeat);
    assert_eq!(heard, Err(LostLog { last: 0 }));
}

/// Any replica may lead next, so all keep the entries that one of them still lacks.
#[test]
fn what_stands_in_all_logs_is_known_to_everybody() {
    let mut group = Group::led_by(1);
    let send_on = |group: &mut Group, stuck: &[u64]| {
        let proposed = group.member(1).replica.propose(Bytes::from_static(b"x"));
        group.settle(stuck);
        group.member(1).replica.propose(Bytes::from_static(b"y"));
        group.settle(stuck);
        proposed.unwrap().0
    };
    let everywhere = |group: &Group| -> Vec<_> {
        let members = group.members.iter();
        members
            .map(|member| member.replica.min_matched_index())
            .collect()
    };
    let first = send_on(&mut group, &[]);
    assert_eq!(everywhere(&group), [first + 1, first, first]);
    // Its disk writes nothing any more.
    send_on(&mut group, &[3]);
    assert!(everywhere(&group).iter().all(|known| *known <= first + 1));
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Deliver,
    Lose,
    Repeat,
    Write(u64),
    Tick(u64),
    Propose(u64),
    /// Power is cut: what the disk had not written is gone.
    Restart(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let id = 1..=MEMBERS;
    prop_oneof![
        12 => Just(Step::Deliver),
        1 => Just(Step::Lose),
        1 => Just(Step::Repeat),
        10 => id.clone().prop_map(Step::Write),
        8 => id.clone().prop_map(Step::Tick),
        4 => id.clone().prop_map(Step::Propose),
        1 => id.prop_map(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn what_is_committed_is_the_same_for_ever_whatever_is_lost(
        steps in prop::collection::vec(step(), 500..3_000)
    ) {
        let mut group = Group::new();
        let mut ledger: Vec<Committed> = Vec::new();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Deliver => group.deliver(),
                Step::Lose => drop(group.on_their_way.pop_front()),
                Step::Repeat => {
                    if let Some(first) = group.on_their_way.front().cloned() {
                        group.on_their_way.push_back(first);
                    }
                }
                Step::Write(id) => group.write(id),
                Step::Tick(id) => (0..8).for_each(|_| group.member(id).replica.tick()),
                Step::Propose(id) => {
                    let payload = Bytes::from(number.to_be_bytes().to_vec());
                    group.member(id).replica.propose(payload);
                }
                Step::Restart(id) => {
                    let member = group.member(id);
                    let store = member.replica.store().clone().restarted();
                    member.replica = Replica::new(ShardId(1), ReplicaId(id), store, 7).unwrap();
                    member.unwritten.clear();
                    member.committed = 0;
                }
            }
            group.take();
            for member in &group.members {
                for position in 1..=member.committed {
                    let committed = member.replica.committed(position);
                    let at = usize::try_from(position - 1).unwrap();
                    match ledger.get(at) {
                        Some(known) => prop_assert_eq!(known, &committed),
                        None => ledger.push(committed),
                    }
                }
            }
        }
        // With everybody well it goes on.
        for _ in 0..200 {
            (1..=MEMBERS).for_each(|id| group.member(id).replica.tick());
            group.settle(&[]);
        }
        let leads = |member: &&mut Member| member.replica.is_leader();
        let leader = group.members.iter_mut().find(leads).expect("somebody leads");
        prop_assert!(leader.replica.propose(Bytes::from_static(b"on")).is_some());
        group.settle(&[]);
        // The others hear with the next heartbeat that it is committed.
        for _ in 0..=HEARTBEAT_TICKS {
            (1..=MEMBERS).for_each(|id| group.member(id).replica.tick());
            group.settle(&[]);
        }
        let last = group.members[0].replica.store().last_position();
        for member in &group.members {
            prop_assert_eq!(member.committed, last);
        }
    }
}
