//! The errors that clients get when a shard cannot serve a request.

use chat_proto::{
    error::{Code, Refusal},
    ids::{SessionId, ShardId},
};

use crate::rpc::request::{Description, Request};
use crate::rpc::session::ToSession;

/// Builds the message that refuses a request, and names its session. Returns `None` if the request has
/// no answer.
#[must_use]
pub fn refused(request: &Request, refusal: Refusal) -> Option<(SessionId, ToSession)> {
    if let Request::Attach(attach) = request {
        return Some((attach.session, ToSession::Close(refusal)));
    }
    // Requests without a request number have no waiter.
    let Description { session, req, .. } = request.describe();
    req.map(|req| (session, ToSession::Refused { req, refusal }))
}

/// The retry delay for a request that a shard cannot serve yet.
const RETRY_MS: u32 = 200;
/// The retry delay for a request that found no WAL space.
const WAL_SPACE_RETRY_MS: u32 = 500;

/// The refusal while the shard does not lead yet, or has no settings.
pub(super) fn starting(shard: ShardId) -> Refusal {
    let starting = format!("shard {shard} is starting: try again");
    Refusal {
        retry_after_ms: Some(RETRY_MS),
        ..Refusal::new(Code::Unavailable, starting)
    }
}

/// The refusal of a local shard that cannot be stepped.
pub(super) fn stopped(shard: ShardId, reason: &str) -> Refusal {
    let why = format!("shard {shard} is unavailable: {reason}");
    Refusal::new(Code::Damaged, why)
}

pub(super) fn elsewhere(shard: ShardId) -> Refusal {
    let elsewhere = format!("shard {shard} is not served here: try again");
    Refusal::new(Code::WrongShard, elsewhere)
}

pub(super) fn too_many_scans() -> Refusal {
    let many = "too many searches are in progress, of this user or on this node: try again";
    Refusal {
        retry_after_ms: Some(RETRY_MS),
        ..Refusal::new(Code::Overloaded, many)
    }
}

pub(super) fn disk_full() -> Refusal {
    let full = "the server's disk is full: nothing is accepted until space is freed";
    Refusal::new(Code::DiskFull, full)
}

/// The refusal while the WAL has no space, or the shard uses more than its share.
pub(super) fn wal_full() -> Refusal {
    let full = "the server's disk cannot keep up with the writes: try again later";
    Refusal {
        retry_after_ms: Some(WAL_SPACE_RETRY_MS),
        ..Refusal::new(Code::Overloaded, full)
    }
}

/// The refusal while an entry that the shard proposed seconds ago is still not applied.
pub(super) fn stalled() -> Refusal {
    let behind = "the shard is seconds behind with earlier writes: try again later";
    Refusal {
        retry_after_ms: Some(WAL_SPACE_RETRY_MS),
        ..Refusal::new(Code::Overloaded, behind)
    }
}

/// The refusal while earlier writes of the conversation or app are undelivered. `count` spreads retries over a second.
pub(super) fn undelivered(count: u64) -> Refusal {
    let busy =
        "this conversation or its app sends faster than the server can deliver: try again later";
    Refusal {
        retry_after_ms: u32::try_from(500 + count % 1_000 * 617 % 1_000).ok(),
        ..Refusal::new(Code::Overloaded, busy)
    }
}

/// The refusal while a queue of reads is full.
pub(super) fn too_many_reads() -> Refusal {
    let many = "too many reads are queued: try again";
    Refusal {
        retry_after_ms: Some(RETRY_MS),
        ..Refusal::new(Code::Overloaded, many)
    }
}
