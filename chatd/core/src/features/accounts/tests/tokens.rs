//! Tests that a revocation refuses the tokens of its device.

use chat_proto::{
    codec::Encoding,
    error::Code,
    frame::{self, Body},
    limits::DEVICE_TOKENS,
};

use super::revoke;
use crate::base::level::{Level, NodeLevel};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::{ask, connect};

/// How a device's attempt to connect with the token of this number ends.
fn try_token(node: &mut Node, token: usize, device: u64) -> Option<Code> {
    let session = connect(node, &format!("default/ann={token}"), device);
    node.closed(session)
}

#[test]
fn a_revocation_refuses_the_tokens_of_hello_of_reauth_and_of_a_read_only_session() {
    for (level, refused) in [(6, None), (7, Some(Code::BadToken))] {
        let mut node = Node::with(4, 1, |host, _| host.level = NodeLevel::new(Level(level)));
        let laptop = connect(&mut node, "default/ann=1", 1);
        let phone = connect(&mut node, "default/ann=2", 2);
        let token = "default/ann=3".into();
        let answer = ask(&mut node, phone, Body::Reauth(frame::Reauth { token }));
        assert_eq!(answer, Ok(Body::Done(frame::Done {})));
        let preview = node.open(Encoding::Proto);
        let hello = frame::Hello {
            token: "default/ann=4".into(),
            capabilities: vec!["read_only".into()],
            ..Node::hello("ann", 2, None)
        };
        node.frame(preview, 0, Body::Hello(hello));
        node.run(500);
        ask(&mut node, laptop, revoke(2)).unwrap();
        node.crash();
        node.run(200);
        let by_token = [1, 2, 3, 4, 5].map(|token| try_token(&mut node, token, 10 + token as u64));
        assert_eq!(by_token, [None, refused, refused, refused, None]);
    }
}

#[test]
fn a_device_that_shares_the_token_keeps_its_session_and_then_needs_a_new_token() {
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
