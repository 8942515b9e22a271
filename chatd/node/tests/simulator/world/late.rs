//! Scenarios whose timing random faults rarely hit: a snapshot or a ReadIndex confirmation that arrives
//! late, and a disk that fills up in the middle of a WAL frame. Each runs with and without an injected bug.

use chat_node::segments::Written;
use chat_proto::ids::UserId;
use chatd_core::base::plant::Plant;
use chatd_core::replication::replica::PeerMessage;
use chatd_core::rpc::request::Read;

use super::{catch_up::SHARD, *};

impl World {
    /// Runs without load until `find` returns something, which it checks every millisecond.
    fn run_until<T>(&mut self, what: &str, mut find: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..10_000 {
            if let Some(found) = find(self) {
                return found;
            }
            self.turn(false, false);
        }
        panic!("the scenario never gets to {what}\n{}", self.replicas());
    }

    /// Steps the worker of the nth replica by hand, and returns what it says.
    fn step_with(&mut self, nth: usize, now: Now, events: Vec<ToHost>) -> Vec<Outward> {
        let at = self.holder(nth);
        for event in events {
            self.nodes[at].tell_worker(SHARD, ToWorker::Host(event));
        }
        self.nodes[at].step_worker(now, worker_of(SHARD, WORKERS), u64::MAX)
    }

    /// A read of the writer's conversations at the preferred leader.
    fn read_request(&self, req: u32) -> ToHost {
        let request = Request::Read {
            origin: self.origin(self.holder(0), req),
            user: UserId::of("default", &self.writer()),
            read: Read::Conversations {
                cursor: bytes::Bytes::new(),
                limit: 1,
            },
        };
        ToHost::Session(ToShard {
            shard: SHARD,
            epoch: 1,
            request,
        })
    }
}

/// The Raft messages of the shard for one node.
fn messages_to(at: usize, sent: Vec<Outward>) -> Vec<ToHost> {
    let event = |message: Box<PeerMessage>| ToHost::Peer {
        shard: SHARD,
        message,
    };
    let for_it = sent.into_iter().filter_map(|sent| match sent {
        Outward::Peer(to, SHARD, message) if to == node(at) => Some(message),
        _ => None,
    });
    for_it.map(event).collect()
}

/// The last piece of a snapshot is written while the next leader, whose log is longer, sends the entries.
fn install_snapshot_after_newer_entries(bug: Option<Bug>) {
    let mut world = World::idle(40, bug);
    let [leader, _, follower] = [0, 1, 2].map(|nth| world.holder(nth));
    world.fall_behind(1_000);
    let position = world.replica(0).unwrap().flushed;
    world.heal();
    let complete = world.run_until("a complete snapshot", |world| {
        let running = world.nodes[follower].running.as_mut()?;
        let queue = &mut running.to_workers[worker_of(SHARD, WORKERS)];
        let is_complete = |it: &ToWorker| matches!(it, ToWorker::Written(SHARD, Written::All(_)));
        queue.remove(queue.iter().position(is_complete)?)
    });
    world.begin(Fault::Transfer, leader, u64::MAX);
    let acknowledged = world.run_until("newer entries", |world| {
        let host = world.nodes[world.holder(1)].worker(SHARD)?.host();
        host.matched(SHARD, node(follower))
            .filter(|matched| *matched > position)
    });
    let applied = world.replica(2).unwrap().applied;
    assert!(applied < position, "the snapshot would be refused as old");
    world.nodes[follower].tell_worker(SHARD, complete);
    for _ in 0..100 {
        // The check comes before the WAL's turn, which refuses some of these snapshots by itself.
        world.step_worker(follower, worker_of(SHARD, WORKERS), u64::MAX, false);
        assert!(
            world.replica(2).is_some_and(|it| it.last >= acknowledged),
            "durability: a snapshot replaces entries that were acknowledged"
        );
        world.turn(false, false);
    }
    world.come_to_rest();
    world.agree_on_every_row();
}

#[test]
fn a_snapshot_that_arrives_after_newer_entries_were_acknowledged_is_dropped() {
    install_snapshot_after_newer_entries(None);
}

#[test]
#[should_panic(expected = "durability: a snapshot")]
fn a_snapshot_that_truncates_acknowledged_entries_is_found() {
    install_snapshot_after_newer_entries(Some(Bug::Core(Plant::InstallsLateSnapshot)));
}

/// Each node in turn finds its disk full in the middle of a frame, and restarts while it is still full.
fn fill_disks_in_the_middle_of_a_frame(bug: Option<Bug>) {
    let mut world = World::idle(6, bug);
    for at in 0..3 {
        world.chat(500);
        let until_ms = world.now.mono_ms + 1_000;
        world.begin(Fault::FullDisk, at, until_ms);
        world.nodes[at].plan_full_disk_in_frame();
        world.chat(2_000);
        assert_eq!(world.nodes[at].happened.count(Event::FailedWrite), 1);
    }
    world.come_to_rest();
    world.read_on_new_devices();
    world.agree_on_every_row();
}

#[test]
fn a_disk_that_fills_in_the_middle_of_a_log_write_loses_nothing_acknowledged() {
    fill_disks_in_the_middle_of_a_frame(None);
}

#[test]
#[should_panic(expected = "durability:")]
fn a_half_written_frame_that_is_acknowledged_is_found() {
    fill_disks_in_the_middle_of_a_frame(Some(Bug::Disk(logstore::plant::Plant::IgnoresFullDisk)));
}

/// The leader is paused while the confirmation of its first read is in flight. Its successor commits a
/// message, and the old leader then gets a second read, followed by that confirmation.
fn read_from_a_deposed_leader(bug: Option<Bug>) {
    let mut world = World::idle(6, bug);
    (0..500).for_each(|_| world.turn(false, false));
    let (old, paused_at) = (world.holder(0), world.now);
    world.begin(Fault::Pause, old, u64::MAX);
    let mut outgoing = world.step_with(0, paused_at, vec![world.read_request(1)]);
    let answered = |outgoing: &[Outward], number: u32| {
        outgoing.iter().any(
            |it| matches!(it, Outward::Session(_, ToSession::Answer { req, .. }) if *req == number),
        )
    };
    let was_answered = answered(&outgoing, 1);
    let heartbeats = messages_to(world.holder(1), outgoing);
    let confirmation = messages_to(old, world.step_with(1, paused_at, heartbeats));
    world.report_gone(old);
    let successor = world.run_until("a new leader", |world| {
        (1..3).find(|nth| world.replica(*nth).is_some_and(|it| it.serves))
    });
    let sent = world.happened().count(Event::CheckedSent);
    world.write_one(successor);
    world.run_until("an acknowledged message", |world| {
        (world.happened().count(Event::CheckedSent) > sent).then_some(())
    });
    outgoing = world.step_with(0, paused_at, vec![world.read_request(2)]);
    // What the others have said meanwhile stays on the link.
    outgoing.extend(world.step_with(0, paused_at, confirmation));
    assert!(
        !answered(&outgoing, 2),
        "rule 8: a deposed leader serves a read that began after its successor's write"
    );
    assert!(was_answered || answered(&outgoing, 1), "no read is served");
    world.come_to_rest();
    world.agree_on_every_row();
}

#[test]
fn a_deposed_leader_serves_only_the_read_that_a_quorum_has_confirmed() {
    read_from_a_deposed_leader(None);
}

#[test]
#[should_panic(expected = "rule 8: a deposed leader")]
fn a_late_confirmation_that_releases_a_newer_read_is_found() {
    read_from_a_deposed_leader(Some(Bug::Core(Plant::ConfirmsLaterReads)));
}

#[test]
#[should_panic(expected = "rule 8: a deposed leader")]
fn a_read_without_read_index_is_found() {
    read_from_a_deposed_leader(Some(Bug::Core(Plant::ReadsUnasked)));
}
