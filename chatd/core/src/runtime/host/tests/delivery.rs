//! Tests the delivery of an inbox to its devices.

mod credits;
mod devices;
mod pages;
mod receipts;
mod resume;

use chat_proto::{
    codec::Encoding,
    error::Code,
    frame::{self, Body},
    ids::{ConversationId, UserId},
};

use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::history_get;
use crate::runtime::interface::ToHost;
use crate::schema::command::compaction::LowWaterMark;

fn resumed(node: &Node, session: chat_proto::ids::SessionId) -> Option<Body> {
    node.find(session, |frame| match &frame.body {
        Some(body @ (Body::Resumed(_) | Body::Gap(_))) => Some(body.clone()),
        _ => None,
    })
}

fn resume(inbox_seq: u64, marks_version: u64, generation: u32) -> Option<frame::Resume> {
    let resume_token = bytes::Bytes::new();
    Some(frame::Resume {
        highest_id: 0,
        inbox_seq,
        marks_version,
        generation,
        resume_token,
    })
}

/// A node where ann has sent bob the texts `1` to `count`.
fn sent(count: u32) -> Node {
    let mut node = Node::with(4, 1, |_, session| session.limits.sends_burst = 10_000);
    let ann = node.attach("ann", 1, None);
    for req in 1..=count {
        node.text(ann, req, "bob", &req.to_string());
        if req % 200 == 0 {
            node.wait_sent(ann, req);
        }
    }
    node.wait_sent(ann, count);
    node
}

fn numbers(texts: &[String]) -> Vec<u32> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}
