//! Doublings under a retention size, with little disk space, and beside constant writes and backups.

use chat_proto::{
    frame::{self, Body, content, target::To},
    ids::UserId,
};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::schema::command::backup::{BackupJob, EndBackupJob};

use super::*;
use crate::world::driven::{Driven, sleep};

/// A retention size above the bound for a doubling of [`skewed`].
const AMPLE_BYTES: u64 = 3_500_000;

/// Two shards with fast merges, and with outboxes that are large enough for a backlog.
fn empty(doublings: u32) -> World {
    let scenario = Scenario {
        shards: 2,
        doublings,
        ..Scenario::by_hand(1, 3, &[])
    };
    let mut world = World::new(scenario, None);
    for node in &mut world.nodes {
        node.config.host.compaction.bytes_per_second = 64 << 20;
        node.config.host.outbox_bytes = 64 << 20;
    }
    world
}

/// Two shards that are about to double. The notes of one user take 1.2 MB, which is nearly all that they store.
fn skewed(doublings: u32) -> World {
    let mut world = empty(doublings);
    world.set_retention(0, 1_500_000);
    let cluster = Driven::new(&mut world);
    cluster.run(0, async {
        for name in (0..16)
            .map(|it| format!("u{it}"))
            .chain(vec!["busy".into(); 40])
        {
            let text = "x".repeat(if name == "busy" { 30_000 } else { 1 });
            send(&cluster, &name, &name, text).await;
        }
    });
    world.set_retention(0, AMPLE_BYTES);
    world.double(doublings);
    world
}

async fn send(cluster: &Driven<'_>, from: &str, to: &str, text: String) {
    let send = frame::Send {
        client_msg_id: cluster.id(),
        to: Some(frame::Target {
            to: Some(To::Name(to.into())),
        }),
        content: Some(content::Kind::Text(text).into()),
        ..frame::Send::default()
    };
    cluster.act("notes", from, Body::Send(send)).await.unwrap();
}

fn idle(world: &mut World, ms: u64) {
    (0..ms).for_each(|_| world.turn(false, false));
}

fn shards_with_expired_runs(world: &World) -> Vec<ShardId> {
    world
        .map
        .shards()
        .filter(|it| world.floor_of(*it).unwrap() > 0)
        .collect()
}

fn leave_free(world: &World, bytes: u64) {
    let disk = &world.nodes[1].disk;
    disk.set_capacity(Some(disk.used() + bytes));
}

fn await_reason(world: &mut World, part: &str) {
    world.until(20_000, false, |world| {
        let reason = world.splitter.topology.split_progress().reason;
        (!reason.contains(part)).then(|| format!("the split waits with the reason {reason:?}"))
    });
}

#[test]
fn nothing_expires_below_the_total_size_and_then_only_the_largest_shard_does() {
    let mut world = skewed(2);
    world.until(20_000, false, |it| {
        (it.map.count() < 8).then(|| "the map never doubles twice".into())
    });
    world.set_retention(0, 1_500_000);
    world.until(20_000, false, |it| it.unfinished_split());
    idle(&mut world, 3_000);
    assert_eq!(shards_with_expired_runs(&world), []);
    world.set_retention(0, 800_000);
    world.until(10_000, false, |it| it.over_the_limit(0, 800_000));
    let largest = world.map.shard_of(UserId::of("notes", "busy").key());
    assert_eq!(shards_with_expired_runs(&world), [largest]);
    assert!(
        world.over_the_limit(0, 500_000).is_some(),
        "too much has expired"
    );
}

#[test]
fn a_later_doubling_waits_for_a_node_that_has_lost_its_space_or_its_memory() {
    let mut world = skewed(2);
    world.until(20_000, false, |it| {
        (it.map.count() == 2).then(|| "the map never doubles".into())
    });
    // This is enough to trim, but not for the bound of another doubling.
    leave_free(&world, 1_500_000);
    await_reason(&mut world, "of disk space for 8 shards");
    world.nodes[1].config.host.max_shards = 4;
    world.stop(1, SimulatedDisk::kill);
    world.heal();
    await_reason(&mut world, "cannot run 8 shards");
    assert_eq!(world.map.count(), 4);
    world.nodes[1].config.host.max_shards = 8;
    world.stop(1, SimulatedDisk::kill);
    world.heal();
    world.until(20_000, false, |it| it.unfinished_split());
}

#[test]
fn a_later_doubling_waits_for_a_retention_size_that_was_lowered() {
    let mut world = skewed(2);
    world.until(20_000, false, |it| {
        (it.map.count() == 2).then(|| "the map never doubles".into())
    });
    world.set_retention(0, 1_400_000);
    await_reason(&mut world, "raise the retention size");
    assert_eq!(world.map.count(), 4);
    world.set_retention(0, AMPLE_BYTES);
    world.until(20_000, false, |it| it.unfinished_split());
    assert_eq!(shards_with_expired_runs(&world), []);
}

#[test]
fn a_lower_retention_size_frees_the_space_that_trimming_lacks() {
    let mut world = skewed(1);
    world.until(20_000, false, |it| {
        (it.map.count() == 2).then(|| "the map never doubles".into())
    });
    leave_free(&world, 450 << 10);
    await_reason(&mut world, "has not finished trimming");
    world.set_retention(0, 300_000);
    world.until(20_000, false, |it| it.unfinished_split());
}

#[test]
fn writes_that_keep_a_backlog_are_throttled_until_the_shards_have_doubled() {
    let mut world = empty(1);
    world.carrier = Carrier::DelaysConfirmations(1_400);
    let cluster = Driven::new(&mut world);
    cluster.run(0, async {
        for sent in (0..).take_while(|_| cluster.map().count() == 2) {
            assert!(sent < 1_000, "{:?}", cluster.world().unfinished_split());
            if sent == 100 {
                cluster.world().double(1);
            }
            send(&cluster, "ann", &format!("u{}", sent % 8), "text".into()).await;
            sleep(20).await;
        }
    });
    world.carrier = Carrier::Right;
    world.until(20_000, false, |it| it.unfinished_split());
}

#[test]
fn a_split_ends_between_backups_that_follow_each_other_at_once() {
    let mut world = empty(1);
    let cluster = Driven::new(&mut world);
    cluster.run(0, async {
        for token in 1..=3 {
            let job = Box::new(BackupJob {
                token,
                ..BackupJob::default()
            });
            let Ok(Reply::Backups(jobs)) = cluster.service(SYSTEM, Call::BeginBackupJob(job)).await
            else {
                panic!("backup {token} does not begin");
            };
            cluster.world().splitter.target = 4;
            sleep(1_000).await;
            let end = EndBackupJob {
                number: jobs.job.unwrap().number,
                ..EndBackupJob::default()
            };
            cluster
                .service(SYSTEM, Call::EndBackupJob(end))
                .await
                .unwrap();
        }
    });
    assert_eq!(world.unfinished_split(), None);
}
