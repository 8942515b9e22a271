//! Bounds the bytes that are queued for a peer, and decides what happens to a message beyond the bound.
//! Each class has its own share of one budget, so a follower that catches up fills only the share of
//! appends and causes no request to be refused. A node with little memory divides the shares by a `scale`.

use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
};
use chatd_core::rpc::between_shards::ShardPayload;
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::shard::leader::outbound::Backlog;

use super::frames::{Class, Outgoing};

const MIB: usize = 1024 * 1024;

/// The bound for all classes together. Only messages that are never resent, such as answers, can reach it.
/// The link then ends, which tells both nodes that messages were lost.
pub(super) const BUDGET_BYTES: usize = 64 * MIB;
/// Consensus beyond its shares is dropped: Raft repeats it.
pub(super) const APPEND_BYTES: usize = 16 * MIB;
pub(super) const CONTROL_BYTES: usize = 4 * MIB;
/// Segments wait in their files: whoever needs a piece asks for it again.
pub(super) const BULK_BYTES: usize = 12 * MIB;
/// Audio beyond this is dropped, because it would arrive too late. It fits into one frame of the link.
const AUDIO_BYTES: usize = 64 * 1024;
/// With this much data queued, TYPING is dropped.
const TYPING_BYTES: usize = MIB;
/// With this much data queued, long pages are refused as OVERLOADED.
const LONG_PAGE_BYTES: usize = 3 * MIB;
/// With this much data queued, long events and those for lagging sessions stay in their inboxes.
const BUSY_BYTES: usize = 4 * MIB;
/// With this much data queued, all pages are refused as OVERLOADED.
const PAGE_BYTES: usize = 8 * MIB;
/// With this much data queued, all events stay in their inboxes.
const JAMMED_BYTES: usize = 12 * MIB;
/// With this much data queued, cross-shard messages stay in their outboxes.
const SHARD_BYTES: usize = 16 * MIB;
/// With this much data queued, requests are refused as OVERLOADED.
pub(super) const REQUEST_BYTES: usize = 24 * MIB;

/// A page is long from here on.
const LONG_BYTES: usize = 32 * 1024;
/// When a page that found no room is asked for again.
const RETRY_MS: u32 = 200;

/// The smallest shares still hold a few of the longest messages.
const MAX_SCALE: usize = 4;

/// The number by which the shares are divided, so that this many links fit into `memory_bytes`.
pub(super) fn find_scale(memory_bytes: usize, links: usize) -> usize {
    // The share of segments does not shrink.
    let room = (memory_bytes / links.max(1)).saturating_sub(BULK_BYTES);
    let scale = (BUDGET_BYTES - BULK_BYTES).div_ceil(room.max(1));
    scale.clamp(1, MAX_SCALE)
}

/// The refusal that replaces a page for which the queue has no space. Small requests yield large pages, so
/// clients could otherwise fill the budget. A read has no effect, so it can be refused after it has run.
pub(super) fn instead_of_page(
    waiting: &Outgoing,
    scale: usize,
    message: &ToNode,
) -> Option<ToNode> {
    let (session, req, body) = match message {
        ToNode::Session(session, ToSession::Answer { req, body }) => (session, req, Some(body)),
        ToNode::Session(session, ToSession::Part { req, .. }) => (session, req, None),
        _ => return None,
    };
    let is_page = body.is_none_or(|body| {
        matches!(
            body,
            Body::AccountDataPage(_)
                | Body::HistoryPage(_)
                | Body::ConversationsPage(_)
                | Body::MembersPage(_)
        )
    });
    let bytes = waiting.bytes_of(Class::Data) * scale;
    let is_full = bytes > PAGE_BYTES
        || (bytes > LONG_PAGE_BYTES && body.is_none_or(|it| it.encoded_len() >= LONG_BYTES));
    (is_page && is_full).then(|| {
        let refusal = Refusal {
            retry_after_ms: Some(RETRY_MS),
            ..Refusal::new(
                Code::Overloaded,
                "too many pages are queued between nodes: try again",
            )
        };
        ToNode::Session(*session, ToSession::Refused { req: *req, refusal })
    })
}

/// Whether this may wait, too.
pub(super) fn has_room(waiting: &Outgoing, scale: usize, message: &ToNode) -> bool {
    let class = Class::of(message);
    let is_refusable = |to: &ToShard| !matches!(to.request, Request::Detach { .. });
    let share = match (class, message) {
        (Class::Appends, _) => APPEND_BYTES,
        (Class::Control, _) => CONTROL_BYTES,
        // A smaller share would not hold the pieces that one transfer asks for at once.
        (Class::Bulk, _) => BULK_BYTES * scale,
        (Class::Audio, _) => AUDIO_BYTES * scale,
        (Class::Data, _) if is_typing(message) => TYPING_BYTES,
        (Class::Data, ToNode::Shard(_)) => SHARD_BYTES,
        (Class::Data, ToNode::Request(to)) if is_refusable(to) => REQUEST_BYTES,
        (Class::Data, _) => BUDGET_BYTES * scale,
    };
    waiting.bytes_of(class) * scale <= share && !is_exceeded(waiting)
}

fn is_typing(to_node: &ToNode) -> bool {
    match to_node {
        ToNode::Session(_, to) => {
            matches!(to, ToSession::Signal(Body::Typing(_) | Body::Signal(_)))
        }
        ToNode::Shard(message) => matches!(
            message.payload,
            ShardPayload::Typing { .. } | ShardPayload::Signal(_) | ShardPayload::SignalTo(..)
        ),
        _ => false,
    }
}

/// Whether the link must end. Dropping an answer and ending the link depend on this one condition, so that
/// no message is lost unnoticed.
pub(super) fn is_exceeded(waiting: &Outgoing) -> bool {
    waiting.bytes() > BUDGET_BYTES
}

/// Whether events have to stay in their inboxes, and which.
pub(super) const fn backlog(waiting: &Outgoing, scale: usize) -> Option<Backlog> {
    match waiting.bytes_of(Class::Data) * scale {
        bytes if bytes > JAMMED_BYTES => Some(Backlog::Jammed),
        bytes if bytes > BUSY_BYTES => Some(Backlog::Busy),
        _ => None,
    }
}
