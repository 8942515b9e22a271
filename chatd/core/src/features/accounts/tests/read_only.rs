//! Tests the read-only session that a device can have beside its own.

use chat_proto::{
    codec::Encoding,
    error::Code,
    frame::{self, Body, PresenceState},
    ids::{SessionId, UserId},
};

use super::{devices, revoke};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{ask, connect, shown, subscribe};

fn connect_read_only(node: &mut Node, device: u64) -> SessionId {
    let session = node.open(Encoding::Proto);
    let hello = frame::Hello {
        capabilities: vec!["read_only".into()],
        ..Node::hello("ann", device, Node::resume_from(1))
    };
    node.frame(session, 0, Body::Hello(hello));
    node.run(2_000);
    session
}

#[test]
fn a_read_only_session_replaces_nobody_and_changes_nothing() {
    let mut node = Node::new(4, 1);
    let (own, bob) = (
        connect(&mut node, "default/ann", 1),
        connect(&mut node, "default/bob", 1),
    );
    for (from, to) in [(own, "bob"), (bob, "ann")] {
        node.text(from, 1, to, "hi");
        node.wait_sent(from, 1);
    }
    node.run(1_000);
    let (older, reader) = (
        connect_read_only(&mut node, 1),
        connect_read_only(&mut node, 1),
    );
    let unknown = connect_read_only(&mut node, 2);
    assert_eq!(
        [own, older, reader, unknown].map(|it| node.closed(it)),
        [None, Some(Code::Replaced), None, Some(Code::NotFound)]
    );
    assert_eq!(devices(&mut node, own).len(), 1);

    assert_eq!(node.events(reader), []);
    node.lose(own);
    node.ack(reader, 2);
    node.run(10_000);
    subscribe(&mut node, bob, 2, &["ann"]);
    let ann = UserId::of("default", "ann").0;
    assert_eq!(shown(&node, bob), [(ann, PresenceState::Offline)]);
    assert!(node.receipts(bob).iter().all(|it| it.user != ann));
    let history = frame::HistoryGet {
        conversation: UserId::of("default", "bob").0,
        ..frame::HistoryGet::default()
    };
    assert!(
        matches!(ask(&mut node, reader, Body::History(history)), Ok(Body::HistoryPage(it)) if it.events.len() == 2)
    );
    assert_eq!(ask(&mut node, reader, revoke(1)), Err(Code::NotAllowed));

    let (own, other) = (
        connect(&mut node, "default/ann", 1),
        connect(&mut node, "default/ann", 3),
    );
    ask(&mut node, other, revoke(1)).unwrap();
    let late = connect_read_only(&mut node, 1);
    assert_eq!(
        [own, reader, late].map(|it| node.closed(it)),
        [Some(Code::BadToken); 3]
    );
}
