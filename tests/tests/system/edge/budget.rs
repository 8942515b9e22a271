//! Tests that one session cannot permanently exhaust the WAL budget.

use std::time::Instant;

use bytes::Bytes;
use chat_tests::{
    frames::{hello, text, text_to},
    node::Node,
    wait::SHORT_TIMEOUT,
    websocket::Client,
};
use chat_wire::{
    codec::{self, Encoding},
    frame::{Body, target},
};
use futures_util::{SinkExt as _, StreamExt as _};
use rustix::process::Signal;
use tokio::sync::Semaphore;
use tokio_websockets::Message;

use crate::edge::{assert_exit, options, start, stderr_of};

const MEMBERS: u32 = 1_023;
const SENDS: u32 = 384;
/// SENDs that wait for an answer.
const WINDOW: usize = 64;
/// Six files of the smallest size.
const SETTINGS: [&str; 5] = [
    "dev=true",
    "log.budget_bytes=25165824",
    "limits.sends_per_second=100000",
    "limits.sends_burst=100000",
    "edge.drain_timeout_ms=1000",
];

async fn group(of: &mut Client) -> u64 {
    let members = (0..MEMBERS).map(|number| format!("member{number}"));
    of.create_group(members.collect()).await
}

/// Sends as fast as it may. How many were accepted; the rest was refused with an error
/// that says to come again.
async fn flood(from: &mut Client, group: u64) -> usize {
    // It reads while it writes: the server takes nothing from a client that takes nothing.
    let (mut sink, mut stream) = (&mut from.socket).split();
    let window = Semaphore::new(WINDOW);
    let writes = async {
        for req in 1_000..1_000 + SENDS {
            window.acquire().await.unwrap().forget();
            let send = text_to(req, target::To::Group(group), &"x".repeat(65_000));
            let bytes = codec::encode(Encoding::Proto, &send);
            sink.send(Message::binary(bytes)).await.unwrap();
        }
    };
    let reads = async {
        let (mut accepted, mut answered) = (0, 0);
        while answered < SENDS {
            let message = stream.next().await.unwrap().unwrap();
            assert!(message.is_binary(), "{message:?}");
            let bytes = Bytes::copy_from_slice(message.as_payload());
            match codec::decode(Encoding::Proto, &bytes, usize::MAX)
                .unwrap()
                .body
            {
                Some(Body::Sent(_)) => accepted += 1,
                Some(Body::Error(error)) => assert!(error.retryable, "{error:?}"),
                _ => continue,
            }
            answered += 1;
            window.add_permits(1);
        }
        accepted
    };
    tokio::join!(writes, reads).1
}

/// Sends until it is accepted, as a client does: the same again, since what comes behind it
/// must wait.
async fn send_until_accepted(from: &mut Client, to: &str) {
    let began = Instant::now();
    let frame = text(7, to, "is anybody there?");
    loop {
        from.send(&frame).await;
        let refused = match from.answer(7).await {
            Body::Sent(_) => return,
            Body::Error(error) => error,
            other => panic!("{other:?}"),
        };
        assert!(refused.retryable, "{refused:?}");
        assert!(
            began.elapsed() < SHORT_TIMEOUT,
            "nothing is accepted any more: {refused:?}"
        );
    }
}

/// A session of somebody new, as soon as one is let in.
async fn new_user(node: &Node, name: &str) -> Client {
    let began = Instant::now();
    loop {
        let mut client = Client::connect(node, Encoding::Proto, false).await;
        client.send(&hello(&format!("dev:{name}"))).await;
        match client.next().await {
            Ok(frame) if matches!(frame.body, Some(Body::Welcome(_))) => return client,
            Ok(frame) => assert!(
                matches!(&frame.body, Some(Body::Error(error)) if error.retryable),
                "{frame:?}"
            ),
            Err(closed) => assert_eq!(closed.code, 4600),
        }
        assert!(began.elapsed() < SHORT_TIMEOUT, "nobody is let in");
    }
}

/// A WAL that stayed full would refuse every SEND and HELLO, also after a restart.
#[tokio::test]
async fn one_session_cannot_exhaust_the_wal_for_good() {
    let mut node = start(&SETTINGS);
    let mut attacker = Client::hello(&node, "attacker").await;
    let group = group(&mut attacker).await;
    let accepted = flood(&mut attacker, group).await;
    assert!(accepted > 0);

    let mut carol = new_user(&node, "carol").await;
    send_until_accepted(&mut carol, "dave").await;
    node.until(|| node.get("/readyz").unwrap().0 == 200);
    assert!(
        node.get("/v1/cluster")
            .unwrap()
            .1
            .contains("\"disk_full\":false")
    );
    node.signal(Signal::TERM);
    node.wait_exit(SHORT_TIMEOUT).unwrap();

    // What was accepted is delivered, and the node goes on.
    node.restart().unwrap();
    let mut carol = new_user(&node, "carol").await;
    send_until_accepted(&mut carol, "dave").await;
    let mut member = Client::resume(&node, "member5").await;
    let read = member.texts(accepted).await;
    assert!(read.iter().all(|text| text.len() == 65_000));
}

#[test]
fn a_log_that_cannot_hold_the_largest_request_is_refused_at_the_start() {
    let settings = ["cluster.group_members=100000", "limits.frame_bytes=1048576"];
    assert_exit(
        stderr_of(options(&settings).set(&["dev=true"])),
        1,
        &["the log is too small", "set `log.file_bytes` to "],
    );
}
