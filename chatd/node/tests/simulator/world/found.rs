//! What the simulator has found. A seed does something else as soon as the nodes' code changes, so each defect also has
//! a test that brings it about on purpose: docs/verification.md names them.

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
];

#[test]
fn recorded_seeds_pass() {
    in_parallel(RECORDED.iter(), |(seed, was_wrong)| {
        let run = Run::of(*seed, None);
        assert!(run.is_ok(), "{run}; once {was_wrong}");
    });
}

/// The third node was down. The flushes that would have freed the log stood behind entries for which it had no room.
#[test]
fn a_follower_with_a_full_log_stopped_all_shards_for_ever() {
    serve_after_a_followers_log_was_full(None);
}

#[test]
#[should_panic(expected = "rule 10")]
fn a_follower_with_a_full_log_gets_out_only_by_copying_forward() {
    serve_after_a_followers_log_was_full(Some(Bug::Carrier(Carrier::NeverCopiesForward)));
}

fn serve_after_a_followers_log_was_full(bug: Option<Bug>) {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), bug);
    world.nodes[1].config.engine.budget_bytes *= 10;
    world.nodes[1].config.host.flush_bytes *= 100;
    world.break_for_ever(0, Broken::Down);
    world.carrier = Carrier::DropsFlushWishes;
    world.chat(10_000);
    world.carrier = Carrier::Right;
    world.serve_beside(&[]);
}
