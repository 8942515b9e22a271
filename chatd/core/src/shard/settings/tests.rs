use bytes::Bytes;
use chat_proto::ids::ShardId;

use super::*;
use crate::replication::topology::placement::PlacedReplica;
use crate::runtime::fixtures::world::{START_MS, World, message, person, refused};
use crate::schema::command::compaction::Flush;
use crate::shard::effects::Effects;

fn settings(version: u64) -> Settings {
    Settings {
        version,
        generation: 1,
        epoch: 1,
        shards: 1,
        incarnation: 40 + version,
        ..Default::default()
    }
}

#[test]
fn a_shard_without_settings_is_unavailable() {
    let mut world = World::bare(settings(1));
    assert_eq!(
        refused(&world.attach(&person("bob"), 1, None)),
        Code::Unavailable
    );
    let id = world.id();
    let send = world.send_command(&person("alice"), person("bob").user().0, id);
    assert_eq!(
        refused(&world.apply(ShardId(1), send, &message("x"))),
        Code::Unavailable
    );
    world.apply(ShardId(1), settings(1), &Bytes::new());
    world.send(&person("alice"), &person("bob"), "x");
}

#[test]
fn a_command_of_another_epoch_is_at_the_wrong_shard() {
    let mut world = World::new(2);
    world.epoch = 2;
    assert_eq!(
        refused(&world.attach(&person("bob"), 1, None)),
        Code::WrongShard
    );
    world.epoch = 1;
    world.attach(&person("bob"), 1, None);
}

#[test]
fn newer_settings_win_and_the_first_name_the_incarnation() {
    let mut world = World::bare(settings(1));
    let shard = ShardId(1);
    for (version, stands, told) in [(2, 2, true), (1, 2, false), (2, 2, false), (3, 3, true)] {
        let effects = world.apply(shard, settings(version), &Bytes::new());
        let notice = matches!(effects.notices[..], [Notice::Settings(_)]);
        assert_eq!(notice, told, "version {version}");
        let store = &world.stores[&shard];
        assert_eq!(current(store).unwrap().unwrap().version, stands);
        assert_eq!(incarnation(store), Ok(42));
    }
}

#[test]
fn settings_without_a_map_are_refused() {
    let mut world = World::new(1);
    for shards in [0, 4096] {
        let wrong = Settings {
            shards,
            ..settings(9)
        };
        assert_eq!(
            refused(&world.apply(ShardId(1), wrong, &Bytes::new())),
            Code::InvalidArgument
        );
    }
}

/// Who knows an older placement than the one that stands changes nothing.
#[test]
fn who_votes_changes_one_revision_at_a_time() {
    let mut world = World::new(1);
    let shard = ShardId(1);
    let placement = |revision, replica| Placement {
        revision,
        voters: vec![PlacedReplica { replica, node: 3 }],
        ..Placement::default()
    };
    let mut stands = None;
    for (revision, replica, taken) in [(2, 5, false), (1, 6, true), (1, 7, false), (2, 8, true)] {
        let new = placement(revision, replica);
        let effects = world.apply(shard, new.clone(), &Bytes::new());
        if taken {
            stands = Some(new);
        } else {
            assert_eq!(refused(&effects), Code::InvalidArgument);
        }
        assert_eq!(placed(&world.stores[&shard]), Ok(stands.clone()));
    }
}

#[test]
fn a_cluster_begins_once() {
    let mut world = World::bare(settings(1));
    let shard = ShardId(1);
    for (generation, told) in [(5, 0), (6, 1)] {
        let bootstrap = Bootstrap {
            cluster_id: Bytes::from_static(&[7; 16]),
            generation,
            shards: 64,
            registry: Some(Registry {
                name: generation.to_string(),
                nodes: Vec::new(),
            }),
            plan: vec![
                Placement {
                    revision: 1,
                    ..Placement::default()
                };
                65
            ],
        };
        let effects = world.apply(shard, bootstrap, &Bytes::new());
        assert_eq!(effects.notices.len(), told);
        let stands = cluster(&world.stores[&shard]).unwrap().unwrap();
        assert_eq!((stands.generation, stands.registry), (5, None));
        let (nodes, plan) = registry(&world.stores[&shard]).unwrap().unwrap();
        assert_eq!((&*nodes.name, plan.len()), ("5", 65));
    }
}

#[test]
fn a_low_water_mark_only_rises_and_never_beyond_what_exists() {
    let mut world = World::new(1);
    let bob = person("bob");
    world.send(&person("alice"), &bob, "x");
    for (oldest_seq, before, stands) in [(1, 5, (1, 5)), (99, 3, (2, 5)), (1, 9, (2, 9))] {
        let low_water_mark = LowWaterMark {
            inbox: bob.user().key().0,
            oldest_seq,
            dedup_before_ms: before,
        };
        world.apply(ShardId(1), low_water_mark, &Bytes::new());
        let key = keys::head(bob.user().key());
        let row = world.stores[&ShardId(1)].get(&key).unwrap().unwrap();
        let head: Head = keys::decode(&key, &row).unwrap();
        assert_eq!((head.oldest(), head.dedup_before_ms), stands);
    }
    let nobody = LowWaterMark {
        inbox: 1,
        oldest_seq: 1,
        dedup_before_ms: START_MS,
    };
    assert_eq!(
        world.apply(ShardId(1), nobody, &Bytes::new()),
        Effects::default()
    );
}

#[test]
fn a_flush_writes_only_its_time_also_before_settings() {
    let mut world = World::bare(settings(1));
    let effects = world.apply(ShardId(1), Flush {}, &Bytes::new());
    assert_eq!(effects, Effects::default());
    let store = &world.stores[&ShardId(1)];
    assert_eq!(store.rows().count(), 1);
    let times = crate::shard::compaction::flush_times(store).unwrap();
    assert_eq!(times.len(), 1);
}
