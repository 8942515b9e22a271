//! How much may wait for another node, and what becomes of a message beyond that. There is one budget, and each
//! class has a share of it: a follower that catches up fills the share of appends, and no request is refused for it.

use chat_core::{
    host::Backlog,
    message::{Request, Says, ToSession, ToShard},
    peer::ToNode,
};
use chat_wire::{
    error::{Code, Refusal},
    frame::Body,
};

use super::frames::{Class, Outgoing};

const MIB: usize = 1024 * 1024;

/// Of all classes together. Only what nobody would say again gets there, such as answers: then the link
/// ends, which tells both nodes that something is lost.
pub(super) const BUDGET_BYTES: usize = 64 * MIB;
/// Consensus beyond its shares is dropped: Raft repeats it.
pub(super) const APPEND_BYTES: usize = 16 * MIB;
pub(super) const CONTROL_BYTES: usize = 4 * MIB;
/// Segments wait in their files: whoever needs a piece asks for it again.
pub(super) const BULK_BYTES: usize = 12 * MIB;
/// With so much data, TYPING is dropped; …
const TYPING_BYTES: usize = MIB;
/// … long pages are OVERLOADED; …
const LONG_PAGE_BYTES: usize = 3 * MIB;
/// … long events, and those for sessions that are behind, stay in their inboxes; …
const BUSY_BYTES: usize = 4 * MIB;
/// … all pages are OVERLOADED; …
const PAGE_BYTES: usize = 8 * MIB;
/// … all events stay in their inboxes; …
const JAMMED_BYTES: usize = 12 * MIB;
/// … what shards say to each other stays in their outboxes; …
const SHARD_BYTES: usize = 16 * MIB;
/// … and requests are OVERLOADED.
pub(super) const REQUEST_BYTES: usize = 24 * MIB;

/// A page is long from here on.
const LONG_BYTES: usize = 32 * 1024;
/// When a page that found no room is asked for again.
const RETRY_MS: u32 = 200;

/// What is said in the place of a page that has no room. A few bytes ask for one, so clients could fill the
/// budget with them; and it has no effect, so it can be refused after it was read.
pub(super) fn instead_of_page(waiting: &Outgoing, said: &ToNode) -> Option<ToNode> {
    let ToNode::Session(session, ToSession::Answer { req, body }) = said else {
        return None;
    };
    let is_page = matches!(
        body,
        Body::HistoryPage(_) | Body::ConversationsPage(_) | Body::MembersPage(_)
    );
    let bytes = waiting.bytes_of(Class::Data);
    let is_full =
        bytes > PAGE_BYTES || (bytes > LONG_PAGE_BYTES && body.encoded_len() >= LONG_BYTES);
    (is_page && is_full).then(|| {
        let refusal = Refusal {
            retry_after_ms: Some(RETRY_MS),
            ..Refusal::new(Code::Overloaded, "too many pages wait: try again")
        };
        ToNode::Session(*session, ToSession::Refused { req: *req, refusal })
    })
}

/// Whether this may wait, too.
pub(super) fn has_room(waiting: &Outgoing, said: &ToNode) -> bool {
    let class = Class::of(said);
    let is_refusable = |to: &ToShard| !matches!(to.request, Request::Detach { .. });
    let share = match (class, said) {
        (Class::Appends, _) => APPEND_BYTES,
        (Class::Control, _) => CONTROL_BYTES,
        (Class::Bulk, _) => BULK_BYTES,
        (Class::Data, _) if is_typing(said) => TYPING_BYTES,
        (Class::Data, ToNode::Shard(_)) => SHARD_BYTES,
        (Class::Data, ToNode::Request(to)) if is_refusable(to) => REQUEST_BYTES,
        (Class::Data, _) => BUDGET_BYTES,
    };
    waiting.bytes_of(class) <= share && !is_exceeded(waiting)
}

fn is_typing(said: &ToNode) -> bool {
    match said {
        ToNode::Session(_, to) => matches!(to, ToSession::Signal(Body::Typing(_))),
        ToNode::Shard(message) => matches!(message.says, Says::Typing { .. }),
        _ => false,
    }
}

/// Whether the link has to end. Refusing an answer and ending the link depend on this one condition: else
/// something would be lost and nobody hear of it.
pub(super) fn is_exceeded(waiting: &Outgoing) -> bool {
    waiting.bytes() > BUDGET_BYTES
}

/// Whether events have to stay in their inboxes, and which.
pub(super) const fn backlog(waiting: &Outgoing) -> Option<Backlog> {
    match waiting.bytes_of(Class::Data) {
        bytes if bytes > JAMMED_BYTES => Some(Backlog::Jammed),
        bytes if bytes > BUSY_BYTES => Some(Backlog::Busy),
        _ => None,
    }
}
