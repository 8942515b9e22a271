//! The frames of the samples for the capability `lookups`.

use bytes::Bytes;
use chat_proto::frame::{self, Body, Frame};

use super::{alice, group, threads::ROOT};

const CURSOR: Bytes = Bytes::from_static(&[1, 2, 3]);

pub(super) fn all() -> Vec<(&'static str, Frame)> {
    let conversation = group();
    let thread = Some(frame::Thread {
        root: ROOT,
        replies: 2,
        takes_part: true,
        unread: 1,
        ..Default::default()
    });
    let bodies = [
        (
            "conversations-only",
            Body::Conversations(frame::ConversationsGet {
                only: vec![alice(), conversation],
                ..Default::default()
            }),
        ),
        ("unread", Body::Unread(frame::UnreadGet {})),
        (
            "unread_total",
            Body::UnreadTotal(frame::UnreadTotal {
                messages: 7,
                conversations: 2,
            }),
        ),
        (
            "unread_threads",
            Body::UnreadThreads(frame::UnreadThreadsGet {
                cursor: CURSOR,
                limit: 20,
            }),
        ),
        (
            "unread_threads_page",
            Body::UnreadThreadsPage(frame::UnreadThreadsPage {
                threads: vec![frame::UnreadThread {
                    conversation,
                    thread,
                }],
                next: CURSOR,
                more: true,
            }),
        ),
        (
            "reactions",
            Body::Reactions(frame::ReactionsGet {
                conversation,
                msg_id: ROOT,
                emoji: "+1".into(),
                cursor: CURSOR,
                limit: 20,
            }),
        ),
        (
            "reactions_page",
            Body::ReactionsPage(frame::ReactionsPage {
                reactors: vec![frame::Reactor {
                    user: alice(),
                    emoji: "+1".into(),
                }],
                next: CURSOR,
                more: true,
            }),
        ),
        (
            "signal",
            Body::Signal(frame::Signal {
                conversation: alice(),
                user: alice(),
                r#type: "stream".into(),
                data: r#"{"id":"a1","offset":0,"text":"The"}"#.into(),
            }),
        ),
    ];
    bodies
        .map(|(name, body)| (name, Frame::new(47, body)))
        .into()
}
