//! Tests that a revocation refuses the tokens of its device.

use chat_proto::{
    codec::Encoding,
    error::Code,
    frame::{self, Body},
    ids::SessionId,
    limits::{DEVICE_TOKENS, FORMER_DEVICES, REVOKED_TOKENS},
};

use super::revoke;
use crate::base::level::{Level, NodeLevel};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{ask, connect};
use crate::runtime::interface::ToHost;

/// How a device's attempt to connect with the token of this number ends.
fn try_token(node: &mut Node, token: usize, device: u64) -> Option<Code> {
    let session = connect(node, &format!("default/ann={token}"), device);
    node.closed(session)
}

/// Opens a read-only session.
fn preview(node: &mut Node, token: usize, device: u64) -> SessionId {
    let session = node.open(Encoding::Proto);
    let hello = frame::Hello {
        token: format!("default/ann={token}"),
        capabilities: vec!["read_only".into()],
        ..Node::hello("ann", device, None)
    };
    node.frame(session, 0, Body::Hello(hello));
    node.run(500);
    session
}

fn reauth(token: usize) -> Body {
    let token = format!("default/ann={token}");
    Body::Reauth(frame::Reauth { token })
}

#[test]
fn a_revocation_refuses_the_tokens_of_hello_of_reauth_and_of_a_read_only_session() {
    for (level, refused) in [(6, None), (7, Some(Code::BadToken))] {
        let mut node = Node::with(4, 1, |host, _| host.level = NodeLevel::new(Level(level)));
        let laptop = connect(&mut node, "default/ann=1", 1);
        let phone = connect(&mut node, "default/ann=2", 2);
        let answer = ask(&mut node, phone, reauth(3));
        assert_eq!(answer, Ok(Body::Done(frame::Done {})));
        preview(&mut node, 4, 2);
        ask(&mut node, laptop, revoke(2)).unwrap();
        node.crash();
        node.run(200);
        let by_token = [1, 2, 3, 4, 5].map(|token| try_token(&mut node, token, 10 + token as u64));
        assert_eq!(by_token, [None, refused, refused, refused, None]);
    }
}

#[test]
fn a_requester_that_shares_the_token_keeps_its_session_and_then_needs_a_new_token() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    connect(&mut node, "default/ann=1", 2);
    ask(&mut node, laptop, revoke(2)).unwrap();
    // The phone can claim the laptop's number.
    assert_eq!(try_token(&mut node, 1, 1), Some(Code::TokenExpired));
    assert_eq!(node.closed(laptop), None);
    assert_eq!(try_token(&mut node, 2, 1), None);
}

#[test]
fn a_device_cannot_hide_a_lasting_token_behind_many_short_ones() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    connect(&mut node, "default/ann=2", 2);
    for token in 10..10 + 2 * DEVICE_TOKENS {
        connect(&mut node, &format!("default/ann!3600000={token}"), 2);
    }
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(try_token(&mut node, 2, 3), Some(Code::BadToken));
}

#[test]
fn a_sign_out_spares_the_token_until_somebody_else_revokes_the_device() {
    let mut node = Node::new(4, 1);
    let phone = connect(&mut node, "default/ann=2", 2);
    node.frame(phone, 1, revoke(2));
    node.run_until(500, |node| node.closed(phone) == Some(Code::BadToken));
    assert_eq!(try_token(&mut node, 2, 2), Some(Code::BadToken));
    assert_eq!(try_token(&mut node, 2, 3), None);
    let laptop = connect(&mut node, "default/ann=1", 1);
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(try_token(&mut node, 2, 4), Some(Code::BadToken));
}

#[test]
fn a_revocation_ends_the_sessions_that_have_its_tokens_under_other_numbers() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    let phone = connect(&mut node, "default/ann=2", 2);
    let reader = preview(&mut node, 2, 1);
    // Only the current token of a session counts.
    let [renewed, switched, late] = [(2, 3), (4, 4), (5, 5)]
        .map(|(token, device)| connect(&mut node, &format!("default/ann={token}"), device));
    ask(&mut node, renewed, reauth(3)).unwrap();
    ask(&mut node, switched, reauth(2)).unwrap();
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(node.closed(late), None);
    node.frame(late, 1, reauth(2));
    node.run(100);
    assert_eq!(node.closed(phone), Some(Code::BadToken));
    let ended = [reader, switched, late].map(|it| node.closed(it));
    assert_eq!(ended, [Some(Code::TokenExpired); 3]);
    assert_eq!([laptop, renewed].map(|it| node.closed(it)), [None; 2]);
}

#[test]
fn the_revocation_of_an_evicted_device_refuses_its_token_within_the_limit() {
    let mut node = Node::new(4, 1);
    let first = connect(&mut node, "default/ann=1", 1);
    let kept = node.welcome(first).unwrap().limits.unwrap().devices as usize + FORMER_DEVICES;
    // The first two tokens are forgotten, because they have the lowest digests and none expires.
    let mut last = first;
    for device in 2..=kept + 2 {
        // A user can open ten sessions per second.
        node.run(100);
        last = connect(&mut node, &format!("default/ann={device}"), device as u64);
    }
    assert_eq!(ask(&mut node, last, revoke(2)), Err(Code::NotFound));
    // Together they have more tokens than one device can have.
    let revoked = 3..=3 + DEVICE_TOKENS;
    for device in revoked.clone() {
        ask(&mut node, last, revoke(device as u64)).unwrap();
    }
    for token in revoked {
        node.run(100);
        assert_eq!(try_token(&mut node, token, 1_000), Some(Code::BadToken));
    }
}

#[test]
fn the_token_of_a_session_from_before_the_finalization_is_recorded() {
    let level = NodeLevel::new(Level(6));
    let mut node = Node::with(4, 1, |host, _| host.level = level.clone());
    connect(&mut node, "default/ann=2", 2);
    level.raise(Level(7));
    node.run(3_000);
    let laptop = connect(&mut node, "default/ann=1", 1);
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(try_token(&mut node, 2, 3), Some(Code::BadToken));
}

#[test]
fn the_token_of_a_session_that_began_on_a_full_disk_is_recorded_later() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    connect(&mut node, "default/ann=2", 2);
    node.host.step(node.now, ToHost::DiskFull(true));
    assert_eq!(try_token(&mut node, 3, 2), None);
    node.run(3_000);
    node.host.step(node.now, ToHost::DiskFull(false));
    node.run(3_000);
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(try_token(&mut node, 3, 3), Some(Code::BadToken));
}

#[test]
fn a_token_that_reauth_cannot_record_extends_no_session_and_is_recorded_later() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    let phone = connect(&mut node, "default/ann!20000=2", 2);
    node.host.step(node.now, ToHost::DiskFull(true));
    assert_eq!(ask(&mut node, phone, reauth(3)), Err(Code::DiskFull));
    node.host.step(node.now, ToHost::DiskFull(false));
    node.run(21_000);
    assert_eq!(node.closed(phone), Some(Code::TokenExpired));
    ask(&mut node, laptop, revoke(2)).unwrap();
    assert_eq!(try_token(&mut node, 3, 3), Some(Code::BadToken));
}

#[test]
fn a_repeated_reauth_extends_the_session_once_its_token_is_recorded() {
    let mut node = Node::new(4, 1);
    let phone = connect(&mut node, "default/ann!5000=2", 2);
    node.host.step(node.now, ToHost::DiskFull(true));
    ask(&mut node, phone, reauth(3)).unwrap_err();
    node.host.step(node.now, ToHost::DiskFull(false));
    ask(&mut node, phone, reauth(3)).unwrap();
    node.run(6_000);
    assert_eq!(node.closed(phone), None);
}

#[test]
fn later_revocations_do_not_push_a_token_out_before_it_expires() {
    let mut node = Node::new(4, 1);
    let laptop = connect(&mut node, "default/ann=1", 1);
    let attempt = |node: &mut Node, expires_ms: usize, device: usize| {
        // A user can open ten sessions per second.
        node.run(100);
        let token = format!("default/ann!{expires_ms}=7");
        let session = connect(node, &token, device as u64);
        node.closed(session)
    };
    let hour_ms = 3_600_000;
    for device in 2..=2 + REVOKED_TOKENS {
        assert_eq!(attempt(&mut node, hour_ms + device, device), None);
        ask(&mut node, laptop, revoke(device as u64)).unwrap();
    }
    assert_eq!(attempt(&mut node, hour_ms + 2, 1_000), Some(Code::BadToken));
    assert_eq!(attempt(&mut node, 2 * hour_ms, 1_000), None);

    // A short token passes if it was issued after the last revocation.
    let later = format!("default/ann!{hour_ms}^{}=8", node.now.unix_ms + 6 * 60_000);
    let sessions = [1_001, 1_002].map(|device| connect(&mut node, &later, device));
    assert_eq!(sessions.map(|it| node.closed(it)), [None; 2]);
    // The list drops that token at once, and its other session ends all the same.
    ask(&mut node, laptop, revoke(1_001)).unwrap();
    assert_eq!(node.closed(sessions[1]), Some(Code::TokenExpired));
}
