//! A node whose clock jumps ahead and is then corrected.

use anyhow::Result;
use chat_tests::{
    frames,
    node::Node,
    programs::{clock_from, output},
    scratch,
    skip::or_skip,
    socket::Socket,
    wait::TIMEOUT,
};
use chat_wire::frame::{Body, Sent};

const DAY_MS: u64 = 24 * 3_600_000;

/// Sends one message in a new session, under an id that follows from `number` and `id_ms`.
fn send_one(node: &Node, (from, to): (&str, &str), (number, id_ms): (u8, u64), after: i64) -> Sent {
    let (mut socket, _) = Socket::device(node, from, 1);
    let Some(Body::Send(mut send)) = frames::text(number.into(), to, "x").body else {
        unreachable!("it is a SEND");
    };
    send.client_msg_id = [&id_ms.to_be_bytes()[2..], &[0x70, 0, 0x80], &[number; 7]]
        .concat()
        .into();
    send.after = after;
    match socket.ask(2, Body::Send(send)) {
        Body::Sent(sent) => sent,
        other => panic!("{other:?}"),
    }
}

fn doctor(node: &Node) -> Result<String> {
    Ok(output(node.chatctl()?.arg("doctor"))?.1)
}

#[test]
fn a_clock_jump_is_named_and_leaves_order_retries_and_other_conversations_intact() -> Result<()> {
    let name = "a_clock_jump_is_named_and_leaves_order_retries_and_other_conversations_intact";
    let folder = scratch::folder()?;
    let clock = folder.path().join("clock");
    std::fs::write(&clock, "+0")?;
    let cache = ("FAKETIME_CACHE_DURATION", "1");
    let Some(options) = or_skip(name, clock_from(&clock, cache)) else {
        return Ok(());
    };
    let mut node = Node::start_with(options.set(&["cluster.shards=4"]))?;
    let now_ms = send_one(&node, ("cem", "dee"), (1, 0), 0).ts_ms;
    assert!(!doctor(&node)?.contains("clock jump"));

    std::fs::write(&clock, "+30d")?;
    node.wait_for_log("clock jumped")?;
    chat_tests::members::advises(&node, &["the node's clock jumped ahead by"])?;
    let future_id = (2, now_ms + 30 * DAY_MS);
    let question = send_one(&node, ("ann", "bob"), future_id, 0);
    assert!(question.ts_ms >= future_id.1);
    // libfaketime removes its shared memory only when the process exits normally.
    node.terminate()?;
    node.options_mut().environment.clear();
    node.restart()?;

    let retry = send_one(&node, ("ann", "bob"), future_id, 0);
    assert_eq!((retry.msg_id, retry.duplicate), (question.msg_id, true));
    let mut newest = question.msg_id;
    for (number, people) in (3..7).zip([("bob", "ann"), ("ann", "bob")].into_iter().cycle()) {
        let answer = send_one(&node, people, (number, now_ms), newest);
        assert!(answer.msg_id > newest, "message {number}");
        newest = answer.msg_id;
    }
    let unrelated = send_one(&node, ("cem", "bob"), (7, now_ms), i64::MAX);
    assert!(unrelated.ts_ms < now_ms + DAY_MS);
    let is_logged = |node: &Node| Ok(node.log().contains("message ids are ahead of the clock"));
    node.wait_until(TIMEOUT, is_logged)?;
    let report = doctor(&node)?;
    assert_contains!(report, "up to 29d 23h ahead");
    Ok(())
}
