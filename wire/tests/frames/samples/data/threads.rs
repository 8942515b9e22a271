//! The frames of the samples for the capabilities `search`, `threads` and `pins`.

use bytes::Bytes;
use chat_proto::frame::{self, Body, Frame};

use super::{alice, group, permissions::OP_ID};

pub(super) const ROOT: i64 = 132_271_570_944_001_024;
const REPLY: i64 = 132_271_570_948_195_328;

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let (conversation, cursor) = (group(), Bytes::from_static(&[1, 2, 3]));
    let kind = Some(frame::content::Kind::Text("at noon".into()));
    let reply = frame::Event {
        conversation,
        msg_id: REPLY,
        sender: alice(),
        what: Some(frame::event::What::Message(frame::Message {
            content: Some(frame::Content { kind, extras: None }),
            reply_to: ROOT,
            thread: ROOT,
            ..Default::default()
        })),
        ..Default::default()
    };
    let thread = frame::Thread {
        root: ROOT,
        replies: 2,
        last_reply: None,
        takes_part: true,
        unread: 1,
        seen_up_to: ROOT,
    };
    let listed = frame::Thread {
        last_reply: Some(reply.clone()),
        ..thread.clone()
    };
    let pin = frame::PinnedMessage {
        msg_id: REPLY,
        pinned_by: alice(),
        pinned_ms: 1_767_225_600_000,
        event: Some(reply.clone()),
    };
    let bodies = [
        (
            "search",
            Body::Search(frame::Search {
                query: "noon".into(),
                conversation,
                sender: alice(),
                limit: 20,
                ..Default::default()
            }),
        ),
        (
            "search_page",
            Body::SearchPage(frame::SearchPage {
                events: vec![reply.clone()],
                next: cursor.clone(),
                more: true,
                others: vec![cursor],
                reached: ROOT,
                scanned: 900,
                remaining: 100,
            }),
        ),
        (
            "threads",
            Body::Threads(frame::ThreadsGet {
                conversation,
                before: REPLY,
                ..Default::default()
            }),
        ),
        (
            "threads_page",
            Body::ThreadsPage(frame::ThreadsPage {
                conversation,
                threads: vec![listed],
                more: false,
                next: ROOT,
            }),
        ),
        (
            "thread",
            Body::Thread(frame::ThreadGet {
                conversation,
                root: ROOT,
                from: Some(frame::thread_get::From::After(ROOT)),
                limit: 20,
            }),
        ),
        (
            "thread_page",
            Body::ThreadPage(Box::new(frame::ThreadPage {
                conversation,
                thread: Some(thread),
                events: vec![reply],
                next: REPLY,
                ..Default::default()
            })),
        ),
        (
            "thread_mark",
            Body::ThreadMark(frame::ThreadMark {
                conversation,
                root: ROOT,
                seen_up_to: REPLY,
            }),
        ),
        (
            "pin",
            Body::Pin(frame::Pin {
                op_id: OP_ID,
                conversation,
                msg_id: REPLY,
                remove: false,
            }),
        ),
        (
            "pins",
            Body::Pins(frame::PinsGet {
                conversation,
                before: 0,
            }),
        ),
        (
            "pins_page",
            Body::PinsPage(frame::PinsPage {
                conversation,
                pins: vec![pin],
                more: false,
                next: REPLY,
            }),
        ),
    ];
    bodies
        .map(|(name, body)| (name, Frame::new(46, body)))
        .into()
}
