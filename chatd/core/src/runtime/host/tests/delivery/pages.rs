//! Tests that history and the conversation list show what was delivered.

use super::*;

#[test]
fn history_equals_what_was_delivered_in_the_order_of_the_conversation() {
    let mut node = sent(120);
    let bobs = node.attach("bob", 1, Node::resume_from(0));
    node.run_until(500, |node| node.events(bobs).len() == 120);
    let conversation = UserId::of("default", "ann").0;
    let (mut pages, mut before) = (Vec::new(), 0);
    for req in 1.. {
        let from = Some(frame::history_get::From::Before(before));
        let get = history_get(conversation, from, 50);
        node.frame(bobs, req, Body::History(get));
        let Body::HistoryPage(page) = node.wait(bobs, req) else {
            panic!()
        };
        pages.extend(page.events);
        before = page.next;
        if !page.more {
            break;
        }
    }
    pages.reverse();
    assert_eq!(pages, node.events(bobs));
    assert!(ConversationId(conversation).group().is_none());
}

#[test]
fn a_new_device_starts_with_conversations() {
    let mut node = sent(30);
    let bobs = node.attach("bob", 9, None);
    let get = frame::ConversationsGet::default();
    node.frame(bobs, 1, Body::Conversations(get));
    let Body::ConversationsPage(page) = node.wait(bobs, 1) else {
        panic!()
    };
    assert_eq!(page.inbox_head, 30);
    assert_eq!(page.conversations.len(), 1);
    let first = &page.conversations[0];
    assert_eq!((first.unread, first.name.as_str()), (30, "ann"));
    let last = first.last_event.as_ref().unwrap();
    assert_eq!(
        crate::runtime::fixtures::simulated::text_of(last).as_deref(),
        Some("30")
    );
}

/// A control character is one byte in protobuf and six in JSON.
#[test]
fn a_page_of_conversations_in_json_is_cut_by_what_it_takes_in_json() {
    let mut node = Node::new(4, 1);
    let text = "\u{1}".repeat(20_000);
    for name in ["ann", "cid", "dan", "eve"] {
        let sender = node.attach(name, 1, None);
        node.text(sender, 1, "bob", &text);
        node.wait_sent(sender, 1);
    }
    let bobs = node.open(Encoding::Json);
    node.frame(bobs, 0, Body::Hello(Node::hello("bob", 1, None)));
    node.run_until(1_000, |node| node.welcome(bobs).is_some());
    let (mut found, mut cursor) = (0, bytes::Bytes::new());
    for req in 1..=4 {
        let get = frame::ConversationsGet {
            cursor,
            limit: 0,
            ..Default::default()
        };
        node.frame(bobs, req, Body::Conversations(get));
        let answer = node.wait(bobs, req);
        let encoded = chat_proto::codec::encode(Encoding::Json, &answer.clone().into());
        assert!(encoded.len() < 140_000, "{} bytes", encoded.len());
        let Body::ConversationsPage(page) = answer else {
            panic!()
        };
        found += page.conversations.len();
        cursor = page.next;
    }
    assert_eq!(found, 4, "one of 120 kB in each page");
}
