//! Tests the transport rules of docs/reference/protocol.md against a real node. The clients (raw upgrades,
//! tokio-websockets and quinn) share only the schema with the server.

use std::time::Duration;

use chat_tests::{
    frames::{hello, hello_with, text},
    socket::upgrade,
    wait::SHORT_TIMEOUT,
    websocket::Client,
};
use chat_wire::{
    codec::Encoding,
    error::Code,
    frame::{Body, Credit, Frame, HistoryGet, Lane, Ping, Resume, history_get},
};
use tokio::time::timeout;
use tokio_websockets::Message;

use crate::edge::{dev, quic};

/// The code of the last ERROR, if one came, and the close code.
async fn end(client: &mut Client) -> (Option<u32>, u16) {
    let mut last = None;
    loop {
        match client.next().await {
            Ok(Frame {
                req,
                body: Some(Body::Error(error)),
                ..
            }) => {
                assert_eq!(req, 0, "an error that ends a session answers nothing");
                last = Some(error.code);
            }
            Ok(_) => {}
            Err(closed) => return (last, closed.code),
        }
    }
}

#[tokio::test]
async fn a_websocket_closes_with_what_the_error_says() {
    let node = dev(&[]);
    let first = |code: Code| (Some(u32::from(code.number())), code.websocket_close());
    let attach = async |encoding, device| {
        let hello = hello_with("dev:eve", |it| it.device = device);
        Client::attach(&node, encoding, &hello).await
    };

    for (frame, code) in [
        (Frame::new(1, Body::Ping(Ping {})), Code::UnexpectedFrame),
        (hello("neither dev nor a JWT"), Code::BadToken),
    ] {
        let mut client = Client::connect(&node, Encoding::Json, false).await;
        client.send(&frame).await;
        assert_eq!(end(&mut client).await, first(code));
    }

    // The first message is not a frame, and the second is too long for one.
    for encoding in [Encoding::Json, Encoding::Proto] {
        let long = "x".repeat(300 * 1024);
        let (bad, huge) = match encoding {
            Encoding::Json => (Message::text("{"), Message::text(long)),
            Encoding::Proto => (Message::binary(&b"\xff"[..]), Message::binary(long)),
        };
        for (device, message, code) in [(2, bad, Code::Malformed), (3, huge, Code::FrameTooLarge)] {
            let mut client = attach(encoding, device).await;
            client.send_raw(message).await;
            assert_eq!(end(&mut client).await, first(code));
        }
    }

    // The wrong kind of message is a WebSocket error, and gets no ERROR frame.
    let mut client = attach(Encoding::Json, 4).await;
    client.send_raw(Message::binary(&b"\x08\x01"[..])).await;
    assert_eq!(end(&mut client).await, (None, 1003));

    // A close frame is answered with one.
    let mut client = attach(Encoding::Proto, 5).await;
    client.send_raw(Message::close(None, "")).await;
    assert_eq!(end(&mut client).await, (None, 1000));
}

#[test]
fn an_upgrade_that_is_not_understood_is_told_so() {
    let node = dev(&[]);
    let offer = |names: &str| format!("Sec-WebSocket-Protocol: {names}\r\n");
    for (path, extra, status) in [
        ("/v2/ws", String::new(), "404"),
        ("/v1/ws", offer("mqtt"), "400"),
        ("/v1/ws", offer("mqtt, chat.v1.json"), "101"),
        ("/v1/ws", String::new(), "101"),
    ] {
        let extensions = "Sec-WebSocket-Extensions: permessage-deflate\r\n";
        let (head, _) = upgrade(&node, path, &(extra + extensions));
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status} ")),
            "{path}: {head}"
        );
        assert!(!head.contains("Extensions"), "an extension is on: {head}");
    }
}

#[tokio::test]
async fn both_transports_and_encodings_carry_the_same_events_and_pages() {
    let node = dev(&[]);
    let mut alice = Client::attach(&node, Encoding::Json, &hello("dev:alice")).await;
    alice.send(&text(2, "bob", "größer 😀")).await;
    let Body::Sent(sent) = alice.body().await else {
        panic!("the first frame is not SENT")
    };

    // Three devices get the same event.
    let resume = |device| {
        hello_with("dev:bob", |it| {
            (it.device, it.resume) = (device, Some(Resume::default()))
        })
    };
    let mut seen = Vec::new();
    for (device, encoding) in [(7, Encoding::Json), (8, Encoding::Proto)] {
        let mut bob = Client::attach(&node, encoding, &resume(device)).await;
        assert!(matches!(bob.body().await, Body::Resumed(_)));
        seen.push(bob.next().await.unwrap());
    }
    let mut bob = quic::Client::open(&node).await;
    bob.send(&resume(9)).await;
    assert!(matches!(bob.body().await, Body::Welcome(_)));
    assert!(matches!(bob.body().await, Body::Resumed(_)));
    seen.push(quic::read(&mut bob.receive).await);
    let Some(Body::Event(batch)) = &seen[0].body else {
        panic!("{seen:?}")
    };
    assert_eq!(batch.events[0].msg_id, sent.msg_id);
    assert_eq!(seen[1], seen[0]);
    assert_eq!(seen[2], seen[0]);

    // A page has a stream of its own, and the session stream goes on beside it.
    let history = HistoryGet {
        conversation: batch.events[0].conversation,
        from: Some(history_get::From::Before(0)),
        limit: 10,
    };
    bob.send(&Frame::new(2, Body::History(history))).await;
    bob.send(&Frame::new(3, Body::Ping(Ping {}))).await;
    let pong = quic::read(&mut bob.receive).await;
    assert!(matches!((pong.req, pong.body), (3, Some(Body::Pong(_)))));
    let stream = timeout(SHORT_TIMEOUT, bob.connection.accept_uni()).await;
    let page = quic::read(&mut stream.unwrap().unwrap()).await;
    assert_eq!(page.req, 2);
    let Some(Body::HistoryPage(page)) = page.body else {
        panic!("{page:?}")
    };
    assert_eq!(page.events, batch.events);
}

#[tokio::test]
async fn a_quic_connection_closes_with_the_code_of_the_error() {
    let node = dev(&[]);
    let is_error =
        |body, code: Code| matches!(body, Body::Error(it) if it.code == u32::from(code.number()));
    let mut eve = quic::Client::open(&node).await;
    let credit = Credit {
        lane: Lane::Events.into(),
        n: 1,
    };
    eve.send(&Body::Credit(credit).into()).await;
    assert!(is_error(eve.body().await, Code::UnexpectedFrame));
    let code = quic::code(&eve.closed().await);
    assert_eq!(code, u64::from(Code::UnexpectedFrame.number()));

    // A length beyond the limit is refused before a byte of it came.
    let mut eve = quic::Client::open(&node).await;
    eve.send.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
    assert!(is_error(eve.body().await, Code::FrameTooLarge));
}

/// Without the node's secret in its data directory, this client would wait for its own
/// timeout: half a minute in which it believes that it is connected.
#[tokio::test]
async fn a_quic_client_learns_at_once_that_the_server_was_killed() {
    let mut node = dev(&[]);
    let mut alice = quic::Client::hello(&node, "alice").await;
    node.kill();
    node.restart().unwrap();
    alice.send(&Frame::new(2, Body::Ping(Ping {}))).await;
    let closed = timeout(Duration::from_secs(5), alice.connection.closed()).await;
    assert_eq!(closed.unwrap(), quinn::ConnectionError::Reset);
}
