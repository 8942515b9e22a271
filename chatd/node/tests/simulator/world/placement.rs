//! Tests that a shard's voters persist across restarts, and that a leaderless shard does not fill the WAL.

use chatd_core::replication::topology::placement::{PlacedReplica, Placement};

use super::*;

const SHARD: ShardId = ShardId(2);

impl World {
    fn shard(&self) -> chatd_core::runtime::ShardStatus {
        let running = self.nodes[0].running.as_ref().unwrap();
        let host = running.node.workers[worker_of(SHARD, WORKERS)].host();
        let mut shards = host.status().into_iter();
        shards.find(|status| status.shard == SHARD).unwrap()
    }

    /// The next revision: this replica, and as many that nobody has ever heard of.
    fn place(&mut self, strangers: u64) {
        let own = self.shard().replica.0;
        let voters = std::iter::once(own).chain(1..=strangers);
        let voters = voters.map(|replica| PlacedReplica { replica, node: 7 });
        let placement = Placement {
            revision: 2,
            voters: voters.collect(),
            ..Placement::default()
        };
        let now = self.now;
        self.nodes[0].with(|running| {
            let host = running.node.workers[worker_of(SHARD, WORKERS)].host_mut();
            assert!(host.propose(now, SHARD, placement.into()));
        });
        self.quiet(100);
    }
}

/// The configuration was what the replica's name in the log said, for ever: who had joined since
/// was unknown after a restart, and one of three would have led alone.
#[test]
fn who_votes_is_what_the_row_says_that_segments_hold() {
    for strangers in [0, 2] {
        let mut world = World::plain(6);
        world.open();
        world.quiet(2_000);
        assert!(world.shard().serves);
        world.place(strangers);
        let position = world.shard().applied;
        world.nodes[0].tell_worker(SHARD, ToWorker::Host(ToHost::FlushWanted { shard: SHARD }));
        world.quiet(500);
        assert!(world.shard().flushed >= position, "{:?}", world.shard());
        world.stop(0, SimulatedDisk::kill);
        if strangers > 0 {
            assert_eq!(world.open(), [SHARD.0], "it would lead alone");
        } else {
            assert_eq!(world.open(), [0; 0]);
            world.quiet(2_000);
            assert!(world.shard().serves);
        }
    }
}

/// A node that has drawn another number is where its replicas are.
#[test]
fn the_row_names_the_node_as_it_is_called_now() {
    let mut world = World::plain(6);
    let placed = |world: &World| {
        let running = world.nodes[0].running.as_ref().unwrap();
        let host = running.node.workers[worker_of(SHARD, WORKERS)].host();
        let placed = chatd_core::shard::settings::placed(host.store(SHARD).unwrap());
        placed.unwrap().unwrap()
    };
    for (revision, node) in [(1, 7), (1, 7), (2, 8), (2, 8)] {
        world.nodes[0].config.host.node = NodeId(node);
        world.open();
        world.quiet(2_000);
        let placed = placed(&world);
        assert_eq!((placed.revision, placed.voters[0].node), (revision, node));
        world.stop(0, SimulatedDisk::kill);
    }
}

/// As above, but no flush came between.
#[test]
fn who_votes_is_also_what_the_log_says_behind_the_segments() {
    let mut world = World::plain(6);
    world.open();
    world.quiet(2_000);
    world.place(2);
    world.stop(0, SimulatedDisk::kill);
    world.nodes[0].rots = true;
    world.open();
    world.quiet(2_000);
    let shard = world.shard();
    assert!(shard.stopped.is_some(), "it leads alone: {shard:?}");
}

/// Two of a shard's three copies were away. Nobody could flush the third, which kept the log of its node until no
/// shard there took anything any more, whatever majority it had.
#[test]
fn the_last_replica_of_a_leaderless_shard_does_not_fill_the_wal() {
    let mut world = chat_beside_a_shard_without_a_leader(None);
    // What was copied is found by a start, and is what the others have.
    for at in [0, 2] {
        world.stop(at, |disk| disk.crash(1));
    }
    world.heal();
    world.run(2_000);
}

#[test]
#[should_panic(expected = "nobody is served in part")]
fn a_log_that_copies_nothing_forward_is_found() {
    chat_beside_a_shard_without_a_leader(Some(Bug::Carrier(Carrier::NeverCopiesForward)));
}

fn chat_beside_a_shard_without_a_leader(bug: Option<Bug>) -> World {
    let mut world = World::new(Scenario::by_hand(1, 4, &[]), bug);
    let acknowledged = |world: &World| {
        let people = world.people.iter();
        people.map(|person| person.acknowledged).sum::<u64>()
    };
    let chat = |world: &mut World| world.chat(2_000);
    // Else all that each may have under way would soon be for the shard without a leader.
    for person in &mut world.people {
        person.keeps_to_itself = true;
    }
    chat(&mut world);
    for away in [1, 3] {
        world.break_for_ever(away, liveness::Broken::Down);
    }
    // Shards 2 and 4, where four of five people are, have two copies left. A log has three mebibytes.
    for part in 0..20 {
        let before = acknowledged(&world);
        chat(&mut world);
        assert!(
            acknowledged(&world) > before,
            "nobody is served in part {part}"
        );
    }
    world
}

#[test]
fn only_the_first_leader_of_a_shard_returns_it_to_the_preferred_one_at_once() {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), None);
    let preferred = world.placed[usize::from(SHARD.0)][0];
    let leader_after = |world: &mut World, ms| {
        (0..ms).for_each(|_| world.turn(false, false));
        world.nodes.iter().position(|it| it.leads(SHARD)).unwrap()
    };
    world.ailments[preferred].down_until_ms = 3_000;
    assert_ne!(leader_after(&mut world, 2_900), preferred);
    assert_eq!(leader_after(&mut world, 4_000), preferred);

    world.stop(preferred, SimulatedDisk::kill);
    world.ailments[preferred].down_until_ms = world.now.mono_ms + 3_000;
    assert_ne!(leader_after(&mut world, 9_000), preferred);
    assert_eq!(leader_after(&mut world, 6_000), preferred);
}

#[test]
fn followers_replace_a_silent_leader_only_after_the_grace_period() {
    let mut scenario = Scenario::by_hand(1, 3, &[]);
    scenario.silent_ms = 60_000;
    let mut world = World::new(scenario, None);
    for node in &mut world.nodes {
        node.config.host.grace_ms = 5_000;
    }
    let preferred = world.placed[usize::from(SHARD.0)][0];
    let is_replaced_after = |world: &mut World, ms| {
        (0..ms).for_each(|_| world.turn(false, false));
        (0..3).any(|at| at != preferred && world.nodes[at].leads(SHARD))
    };
    assert!(!is_replaced_after(&mut world, 3_000));
    assert!(world.nodes[preferred].leads(SHARD));
    world.begin(Fault::Pause, preferred, 60_000);
    assert!(!is_replaced_after(&mut world, 5_000));
    assert!(is_replaced_after(&mut world, 4_000));
}
