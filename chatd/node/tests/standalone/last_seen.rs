//! Tests when last-seen times are stored, and who can see them. The simulator tests a leader change.

use chat_proto::{
    frame::{self, Body, PresenceState, target::To},
    ids::{SessionId, UserId},
};
use chatd_core::base::level::Level;
use chatd_core::replication::store::{Key, ReadRows as _};
use chatd_core::schema::rows::family;

use crate::{
    clients::{APP, block, user},
    node::Node,
};

/// Bob writes to Ann, which lets her see his presence, and stays online for a while.
fn bob_arrives(node: &mut Node) -> SessionId {
    let bob = node.connect("bob");
    node.send("bob", To::Name("ann".into()), "hello");
    node.run(5_000);
    bob
}

/// Returns the time at which Bob leaves again.
fn bob_visits(node: &mut Node) -> u64 {
    let bob = bob_arrives(node);
    let left_ms = node.now.unix_ms;
    node.disconnect(bob);
    node.run(2_000);
    left_ms
}

/// The last-seen time of Bob that a new session of this user is shown, if it is shown his presence.
fn shown_to(node: &mut Node, name: &str) -> Option<u64> {
    let (session, users) = (node.connect(name), vec![user("bob")]);
    node.ask(
        session,
        Body::PresenceSubscribe(frame::PresenceSubscribe { users }),
    );
    node.run(2_000);
    let received = node.take_received(session).into_iter();
    let shown = received.filter_map(|body| match body {
        Body::Presence(presence) => Some(presence),
        _ => None,
    });
    let shown: Vec<_> = shown.collect();
    assert!(shown.len() <= 1, "{shown:?}");
    assert!(shown.iter().all(|it| it.state() == PresenceState::Offline));
    shown.first().map(|it| it.last_seen_ms)
}

fn is_stored(node: &Node) -> bool {
    let inbox = UserId::of(APP, "bob").key();
    let store = node.store(node.running.map.shard_of(inbox));
    store
        .get(&Key::new(inbox.0, family::LAST_SEEN, &[]))
        .unwrap()
        .is_some()
}

#[test]
fn a_last_seen_time_survives_a_restart_in_the_wal_and_in_a_segment() {
    let mut node = Node::new(Level::SUPPORTED);
    let left_ms = bob_visits(&mut node);
    node = node.restart();
    assert_eq!(shown_to(&mut node, "ann"), Some(left_ms));
    node.flush();
    assert_eq!(shown_to(&mut node.restart(), "ann"), Some(left_ms));
}

#[test]
fn a_user_who_is_online_at_a_crash_was_last_seen_when_the_session_began() {
    let mut node = Node::new(Level::SUPPORTED);
    bob_visits(&mut node);
    let arrived_ms = node.now.unix_ms;
    bob_arrives(&mut node);
    assert_eq!(shown_to(&mut node.restart(), "ann"), Some(arrived_ms));
}

#[test]
fn no_last_seen_time_is_stored_before_feature_level_4() {
    let mut node = Node::new(Level(3));
    let left_ms = bob_visits(&mut node);
    assert_eq!(shown_to(&mut node, "ann"), Some(left_ms));
    assert!(!is_stored(&node));
    node = node.restart();
    assert_eq!(shown_to(&mut node, "ann"), Some(0));

    node.finalize();
    let left_ms = bob_visits(&mut node);
    assert_eq!(shown_to(&mut node.restart(), "ann"), Some(left_ms));
}

#[test]
fn a_stored_last_seen_time_is_hidden_from_strangers_and_across_blocks() {
    let mut node = Node::new(Level::SUPPORTED);
    node.send("stranger", To::Name("bob".into()), "hello");
    for name in ["blocked", "blocker"] {
        node.send("bob", To::Name(name.into()), "hello");
    }
    for (name, other) in [("bob", "blocked"), ("blocker", "bob")] {
        let session = node.connect(name);
        node.ask(session, block(other));
        node.disconnect(session);
    }
    let left_ms = bob_visits(&mut node);
    node = node.restart();
    // Ann's subscription brings the time into memory between the two turns.
    for _ in 0..2 {
        for name in ["stranger", "blocked", "blocker"] {
            assert_eq!(shown_to(&mut node, name), None, "{name}");
        }
        assert_eq!(shown_to(&mut node, "ann"), Some(left_ms));
    }
}

#[test]
fn an_erasure_removes_the_last_seen_time() {
    for is_online in [false, true] {
        let mut node = Node::new(Level::SUPPORTED);
        let left_ms = bob_visits(&mut node);
        assert_eq!(shown_to(&mut node, "ann"), Some(left_ms));
        if is_online {
            bob_arrives(&mut node);
        }
        assert!(is_stored(&node));
        node.erase("bob");
        node.run(2_000);
        assert!(!is_stored(&node), "online: {is_online}");
        assert_eq!(
            shown_to(&mut node, "ann").unwrap_or(0),
            0,
            "online: {is_online}"
        );

        // A new account of that name has never been online, and Ann may see its presence.
        node.send("bob", To::Name("ann".into()), "hello again");
        assert_eq!(shown_to(&mut node, "ann"), Some(0), "online: {is_online}");
        assert_eq!(shown_to(&mut node.restart(), "ann"), Some(0));
    }
}

#[test]
fn the_end_of_a_session_that_is_committed_after_its_users_erasure_stores_nothing() {
    const BATCH_MS: u64 = 30_000;
    let mut node = Node::new(Level::SUPPORTED);
    // The end of the session waits for the next batch of acknowledgements.
    node.config.host.ack_flush_ms = BATCH_MS;
    node = node.restart();
    bob_arrives(&mut node);
    assert!(is_stored(&node));
    node.erase("bob");
    node.run(BATCH_MS);
    assert!(!is_stored(&node));
}
