//! Tests of queues across doublings of the shards.

use super::*;
use crate::features::queues::apply::divide::EVENTS_PER_STEP;
use crate::runtime::fixtures::world::one_per_shard;
use crate::schema::command::split::DivideQueues;
use crate::schema::rows::trimming;

/// Delivers all that is due in a shard, which must leave its queue empty. Returns the origins and numbers.
fn deliver(world: &mut World, shard: ShardId) -> Vec<(u32, u64)> {
    let mut ids = Vec::new();
    loop {
        let items = read::due(&world.stores[&shard], QUEUE, 100, world.ts_ms)
            .unwrap()
            .items;
        if items.is_empty() {
            let end = read::state(&world.stores[&shard], QUEUE).unwrap();
            assert_eq!((end.pending(), end.dead, end.bytes), (0, 0, 0));
            return ids;
        }
        assert!(
            items
                .iter()
                .all(|it| !it.body().is_empty() && !ids.contains(&(it.origin, it.number)))
        );
        ids.extend(items.iter().map(|it| (it.origin, it.number)));
        let outcomes = items.iter().map(|it| it.outcome(None)).collect();
        world.apply(
            shard,
            Settle {
                queue: QUEUE,
                outcomes,
                retry_ms: 0,
            },
            &Bytes::new(),
        );
    }
}

#[test]
fn dead_letters_retries_and_new_events_follow_their_inbox_and_keep_their_ids() {
    let (mut world, people) = (subscribed(), one_per_shard::<4>());
    let send_to_all = |world: &mut World| {
        for who in &people {
            world.send(&person("alice"), who, "hello");
        }
    };
    for wait_ms in [RETRY_MS, 0] {
        send_to_all(&mut world);
        world.ts_ms += wait_ms;
        settle(&mut world, true);
    }
    for _ in 0..2 {
        send_to_all(&mut world);
        world.double();
    }
    world.ts_ms += RETRY_MS;
    for (shard, newest) in (1..).map(ShardId).zip([(1, 13), (2, 13), (1, 14), (2, 14)]) {
        let replay = Replay {
            queue: QUEUE,
            numbers: vec![1, 2, 3, 4],
            discard: false,
        };
        world.apply(shard, replay, &Bytes::new());
        let at = u64::from(shard.0);
        assert_eq!(
            deliver(&mut world, shard),
            [(1, 4 + at), (1, at), (1, 8 + at), newest]
        );
    }
}

#[test]
fn a_long_queue_is_divided_in_steps_and_has_nothing_due_meanwhile() {
    let (mut world, people) = (subscribed(), one_per_shard::<2>());
    for who in people.iter().cycle().take(EVENTS_PER_STEP + 2) {
        world.send(who, who, "note");
    }
    world.double();
    assert!(due(&world, QUEUE).is_empty());
    for shard in [1, 2].map(ShardId) {
        let is_undivided = |world: &World| {
            trimming::load(&world.stores[&shard])
                .unwrap()
                .has_undivided_queues
        };
        assert!(is_undivided(&world));
        world.apply(shard, DivideQueues {}, &Bytes::new());
        assert!(!is_undivided(&world));
        let own = (u64::from(shard.0)..=EVENTS_PER_STEP as u64 + 2).step_by(2);
        assert_eq!(
            deliver(&mut world, shard),
            Vec::from_iter(own.map(|it| (1, it)))
        );
    }
}
