//! Regression tests for defects that the simulator has found. A seed behaves differently once the code
//! changes, so each defect also needs a test that provokes it deliberately.

use super::{liveness::Broken, *};
use crate::run::{Run, in_parallel};

/// Seeds that have failed, and what was wrong.
const RECORDED: &[(u64, &str)] = &[
    (
        1,
        "after a late refusal a leader sent again what was acknowledged",
    ),
    (4, "a late refusal left a follower behind for ever"),
    (19, "the same segments were offered without end"),
    (
        87,
        "a replica waited ten seconds for segments that its restarted leader had forgotten",
    ),
    (
        104,
        "a message that was refused for good was committed all the same",
    ),
    (
        116,
        "a follower with a full log stopped all shards for ever",
    ),
    (
        118,
        "a replica waited ten seconds for the segments of a dead node",
    ),
    (257, "a late offer of older segments ended a node"),
    (
        1178,
        "a replica that waited for its flushes was made leader, and served nothing",
    ),
    (
        1_001_085,
        "a merge dropped the hash chains that a waiting flush of format 1 continued",
    ),
    (
        1_002_014,
        "a rebuilt replica left an unfinished segment behind",
    ),
];

#[test]
fn recorded_seeds_pass() {
    in_parallel(RECORDED.iter(), |(seed, was_wrong)| {
        let run = Run::shared(*seed);
        assert!(run.is_ok(), "{run}; once {was_wrong}");
    });
}

/// The third node was down. The flushes that would have freed the log stood behind entries for which it had no room.
#[test]
fn shards_recover_from_a_follower_with_a_full_wal() {
    serve_after_a_full_follower_wal(None);
}

#[test]
#[should_panic(expected = "rule 10")]
fn a_follower_with_a_full_log_gets_out_only_by_copying_forward() {
    serve_after_a_full_follower_wal(Some(Bug::Carrier(Carrier::NeverCopiesForward)));
}

fn serve_after_a_full_follower_wal(bug: Option<Bug>) {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), bug);
    world.nodes[1].config.engine.budget_bytes *= 10;
    world.nodes[1].config.host.flush_bytes *= 100;
    world.break_for_ever(0, Broken::Down);
    world.carrier = Carrier::DropsFlushRequests;
    world.chat(10_000);
    world.carrier = Carrier::Right;
    world.serve_beside(&[]);
}

/// It had all of the log, and could not apply it before its slow disk had written the segments of earlier flushes.
#[test]
fn a_replica_that_waits_for_its_flushes_is_not_made_leader() {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), None);
    let (shard, slow) = (ShardId(0), world.placed[0][0]);
    let idle = |world: &mut World, ms| (0..ms).for_each(|_| world.turn(false, false));
    world.nodes[slow].flushes_from_ms = u64::MAX;
    world.begin(Fault::Transfer, slow, 8_000);
    for _ in 0..16 {
        idle(&mut world, 500);
        world.nodes[slow].tell_worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }));
    }
    // The plan wants it to lead.
    idle(&mut world, 10_000);
    let status = world.nodes[slow].status(shard).unwrap();
    assert!(status.applied < status.committed, "{status:?}");
    assert!(
        world.nodes.iter().any(|node| node.leads(shard)),
        "nobody serves"
    );
}
