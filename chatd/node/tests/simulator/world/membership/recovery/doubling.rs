//! Forces a recovery in the middle of a doubling.

use super::*;

const PARENT: ShardId = ShardId(1);

/// A cluster whose shards are sealed, a follower of [`PARENT`], and its events. The decision comes next.
fn sealed() -> (World, usize, Events) {
    let mut world = World::new(
        Scenario {
            shards: 2,
            doublings: 1,
            changes: Some(Changes::Scale),
            ..Scenario::by_hand(1, 6, &[])
        },
        None,
    );
    world.administrator().script.clear();
    world.await_leaders(true);
    world.chat(1_000);
    world.carrier = Carrier::DropsSealReports;
    world.double(1);
    world.chat_until("the seals", |world| {
        let is_sealed = |node: &Process| node.settings()[1..].iter().all(Settings::is_sealed);
        world.nodes[..REPLICATION].iter().all(is_sealed)
    });
    world.carrier = Carrier::Right;
    world.people.clear();
    let survivor = (world.leader_of(PARENT).unwrap() + 1) % REPLICATION;
    let events = world.nodes[survivor].events();
    assert!(!events.is_empty());
    (world, survivor, events)
}

fn recover_with(shards: u16, world: &mut World, survivor: usize, kept: &Events) {
    for at in (0..REPLICATION).filter(|at| *at != survivor) {
        world.take_away(at);
    }
    world.nodes[survivor].split.stores_from_ms = 0;
    world.double(0);
    world.force(survivor);
    assert_eq!(world.nodes[survivor].config.shards, shards);
    grow_and_compare(world, kept);
}

#[test]
fn a_recovery_before_the_decision_unseals_the_shards_and_they_can_double_later() {
    let (mut world, survivor, kept) = sealed();
    recover_with(2, &mut world, survivor, &kept);
    world.double(1);
    world.finish_moves();
    world.agree_on_every_row();
}

#[test]
fn a_recovery_after_the_decision_fills_the_empty_children() {
    let (mut world, survivor, kept) = sealed();
    // This keeps Split out of the parent's log.
    let leader = world.leader_of(PARENT).unwrap();
    world.nodes[leader].split.stores_from_ms = u64::MAX;
    world.chat_until("the new map", |it| it.nodes[survivor].config.shards == 4);
    assert_eq!(
        world.nodes[survivor]
            .durable
            .with(ShardId(3), |it| it.last()),
        0
    );
    recover_with(4, &mut world, survivor, &kept);
}

#[test]
fn a_recovery_finishes_a_doubling_that_only_a_log_has() {
    let (mut world, survivor, kept) = sealed();
    world.nodes[survivor].split.stores_from_ms = u64::MAX;
    world.chat_until("Split", |world| {
        let host = world.nodes[survivor].worker(PARENT).unwrap().host();
        host.awaits_child(PARENT).is_some()
    });
    assert_eq!(world.nodes[survivor].config.shards, 2);
    recover_with(4, &mut world, survivor, &kept);
}
