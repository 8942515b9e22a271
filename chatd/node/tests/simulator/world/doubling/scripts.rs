//! Doublings with timings that random faults rarely hit.

use chatd_core::base::level::Level;
use chatd_core::base::plant::{Plant, plant};

use super::*;

/// Two shards on which people have chatted, and which are about to double.
fn busy(nodes: usize, doublings: u32) -> World {
    busy_at(Level::SUPPORTED, nodes, doublings)
}

fn busy_at(first_level: Level, nodes: usize, doublings: u32) -> World {
    let scenario = Scenario {
        shards: 2,
        doublings,
        first_level,
        ..Scenario::by_hand(1, nodes, &[])
    };
    let mut world = World::new(scenario, None);
    for node in &mut world.nodes {
        node.config.host.compaction.bytes_per_second = 64 << 20;
    }
    world.chat_until("the first messages", |world| {
        world.people.iter().all(|it| it.acknowledged > 10)
    });
    world.double(doublings);
    world
}

fn finish(world: &mut World) {
    world.finish_moves();
    world.serve_beside(&[]);
    world.come_to_rest();
    world.read_on_new_devices();
    world.agree_on_every_row();
}

#[test]
fn without_faults_clients_see_no_error_and_wait_less_than_two_seconds() {
    for nodes in [1, 3] {
        let mut world = busy(nodes, 2);
        let sessions = world.sessions;
        for person in &mut world.people {
            (person.retryable_errors, person.longest_wait_ms) = Default::default();
            person.most_refusals = 0;
        }
        world.chat_until("the split", |it| it.unfinished_split().is_none());
        world.come_to_rest();
        assert_eq!(world.sessions, sessions, "a client had to connect again");
        for person in &world.people {
            let wait_ms = person.longest_wait_ms;
            assert!((1..2_000).contains(&wait_ms), "a SENT took {wait_ms} ms");
            // People also make forbidden requests. If the session has repeated one, this replaces its refusal.
            let unexpected = person
                .retryable_errors
                .iter()
                .find(|it| !it.contains("leader has changed meanwhile"));
            assert_eq!((unexpected, person.most_refusals), (None, 0));
        }
        finish(&mut world);
    }
}

/// From the order to flush on, a node that leads no shard flushes nothing for `ms`. Returns when that ends.
fn slow_a_follower(world: &mut World, ms: u64) -> u64 {
    world.chat_until("the flush", |it| it.splitter.order.phase() == Phase::Flush);
    let follows = |node: &Process| !world.map.shards().any(|it| node.leads(it));
    let follower = world.nodes.iter().position(follows).unwrap();
    let until_ms = world.now.mono_ms + ms;
    world.begin(Fault::SlowFlush, follower, until_ms);
    until_ms
}

#[test]
fn a_follower_that_cannot_flush_does_not_prevent_a_doubling() {
    let mut world = busy(3, 1);
    let slow_until_ms = slow_a_follower(&mut world, 8_000);
    world.until(20_000, false, |it| {
        it.is_doubling().then(|| "the children never serve".into())
    });
    assert!(world.now.mono_ms < slow_until_ms);
    finish(&mut world);
}

#[test]
fn the_reports_of_level_5_name_no_flush_for_the_followers() {
    for level in [Level(5), Level(6)] {
        let mut world = busy_at(level, 3, 1);
        world.chat_until("the decision", |it| it.map.count() == 4);
        assert_eq!(world.splitter.has_flush_index, level == Level(6));
    }
}

#[test]
fn the_pause_waits_for_the_flush_of_a_follower_and_no_merge_is_planned_meanwhile() {
    let mut world = busy(3, 1);
    let shards = [ShardId(1), ShardId(2)];
    let slow_until_ms = slow_a_follower(&mut world, 1_500);
    world.chat(100);
    let last_merges = |world: &World| shards.map(|it| world.ledger.last_merge(it));
    let before = last_merges(&world);
    // These flushes leave enough runs for a merge.
    for _ in 0..5 {
        for (at, shard) in (0..3).flat_map(|at| shards.map(|it| (at, it))) {
            world.nodes[at].tell_worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }));
        }
        world.chat(200);
    }
    world.chat_until("the pause", |it| it.splitter.is_paused());
    assert!(world.now.mono_ms >= slow_until_ms, "the pause began early");
    assert_eq!(last_merges(&world), before);
    finish(&mut world);
}

#[test]
fn a_doubling_that_cannot_drain_gives_up_and_writes_go_on() {
    let mut world = busy(3, 1);
    for _ in 0..3 {
        world.chat_until("the flush", |it| it.splitter.order.phase() == Phase::Flush);
        // The outboxes fill during a slow flush, after the coordinator has found them short.
        world.carrier = Carrier::DropsConfirmations;
        (0..3).for_each(|at| world.begin(Fault::SlowFlush, at, world.now.mono_ms + 800));
        world.double(0);
        world.chat_until("the pause", |it| it.splitter.is_paused());
        world.chat_until("the abort", |it| !it.splitter.is_paused());
        world.carrier = Carrier::Right;
    }
    world.chat(100);
    let split = world.splitter.topology.split_progress();
    assert_eq!((split.stage(), world.map.count()), (Stage::Ended, 2));
    assert!(split.reason.contains("has not drained"), "{split:?}");
    assert_eq!(world.happened.count(Event::AbortedPause), 3);
    finish(&mut world);
}

#[test]
fn a_new_coordinator_unseals_the_shards_while_its_predecessor_stays_down() {
    let mut world = busy(3, 1);
    world.carrier = Carrier::DropsSealReports;
    world.chat_until("a seal", |it| it.ledger.last_order(ShardId(1)).is_some());
    world.carrier = Carrier::Right;
    world.serve_beside(&[(world.splitter.coordinator, liveness::Broken::Down)]);
    assert_eq!(world.happened.count(Event::LostCoordinator), 1);
    assert_eq!(world.map.count(), 2);
    finish(&mut world);
}

#[test]
fn a_node_that_is_down_across_a_doubling_gets_parents_and_children_by_snapshot() {
    let mut world = busy(3, 1);
    world.chat_until("the decision", |it| it.map.count() == 4);
    let down = (world.splitter.coordinator + 1) % 3;
    world.begin(Fault::Kill, down, u64::MAX);
    world.chat_until("the children", |it| !it.is_doubling());
    // The others truncate their logs beyond Split, as a full WAL would make them.
    for _ in 0..3 {
        for node in &mut world.nodes {
            for shard in world.map.shards() {
                node.tell_worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }));
            }
        }
        world.chat(700);
    }
    assert_eq!(world.splitter.stage(), Stage::Trimming);
    finish(&mut world);
    assert_eq!(world.happened().count(Event::ChildBySnapshot), 2);
    assert!(world.nodes[down].happened.count(Event::Installed) >= 4);
}

/// A node routes by the old map for two seconds, while the others serve by the new one.
fn chat_beside_a_stale_map(bug: Option<Plant>) {
    let mut world = busy(3, 1);
    plant(bug);
    world.chat_until("the pause", |it| it.splitter.is_paused());
    let sessions = world.sessions;
    for person in &mut world.people {
        person.most_refusals = 0;
    }
    let stale = world
        .people
        .iter()
        .filter_map(Person::node)
        .find(|at| *at != world.splitter.coordinator)
        .unwrap();
    world.nodes[stale].split.stores_from_ms = world.now.mono_ms + 2_000;
    world.chat_until("the split", |it| it.unfinished_split().is_none());
    world.come_to_rest();
    assert!(
        world.sessions == sessions && world.people.iter().all(|it| it.most_refusals == 0),
        "a client has noticed the stale map"
    );
}

#[test]
fn the_clients_of_a_node_with_a_stale_map_only_wait() {
    chat_beside_a_stale_map(None);
}

#[test]
#[should_panic(expected = "rule 10: refused for good, Some(NotFound)")]
fn a_shard_that_serves_by_a_stale_map_is_found() {
    chat_beside_a_stale_map(Some(Plant::IgnoresRequestEpoch));
}
