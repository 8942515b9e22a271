//! What clients are told that a shard cannot serve now.

use chat_wire::{
    error::{Code, Refusal},
    ids::{SessionId, ShardId},
};

use crate::message::{Origin, Request, ToSession};

/// Who waits for a request, and what he is told when it comes to nothing.
#[must_use]
pub fn refused(request: &Request, refusal: Refusal) -> Option<(SessionId, ToSession)> {
    if let Request::Attach(attach) = request {
        return Some((attach.session, ToSession::Close(refusal)));
    }
    // The attachment is gone with the shard; nobody waits for the others.
    let Origin { session, req } = request.origin()?;
    Some((session, ToSession::Refused { req, refusal }))
}

/// When to try again what a shard cannot do yet.
const RETRY_MS: u32 = 200;
/// When to try again what found no room in the log.
const RETRY_ROOM_MS: u32 = 500;

/// The shard does not lead yet, or has no settings.
pub(super) fn starting(shard: ShardId) -> Refusal {
    let starting = format!("shard {shard} is starting: try again");
    Refusal {
        retry_after_ms: Some(RETRY_MS),
        ..Refusal::new(Code::Unavailable, starting)
    }
}

/// The shard is here and cannot be stepped.
pub(super) fn stopped(shard: ShardId, reason: &str) -> Refusal {
    let why = format!("shard {shard} does not serve: {reason}");
    Refusal::new(Code::Damaged, why)
}

pub(super) fn elsewhere(shard: ShardId) -> Refusal {
    let elsewhere = format!("shard {shard} is not served here: try again");
    Refusal::new(Code::WrongShard, elsewhere)
}

/// The disk is full.
pub(super) fn disk_full() -> Refusal {
    let full = "the server's disk is full: nothing is accepted until space is freed";
    Refusal::new(Code::DiskFull, full)
}

/// The log has no room, or the shard has more of it than its part.
pub(super) fn no_room() -> Refusal {
    let full = "the server writes more than its disk takes: try again later";
    Refusal {
        retry_after_ms: Some(RETRY_ROOM_MS),
        ..Refusal::new(Code::Overloaded, full)
    }
}

/// What the shard took seconds ago is not applied yet.
pub(super) fn stalled() -> Refusal {
    let behind = "the shard has not written what it took seconds ago: try again later";
    Refusal {
        retry_after_ms: Some(RETRY_ROOM_MS),
        ..Refusal::new(Code::Overloaded, behind)
    }
}

/// So many reads wait for the disk that one more has no place.
pub(super) fn too_many_reads() -> Refusal {
    let many = "too many wait for the disk: try again";
    Refusal {
        retry_after_ms: Some(RETRY_MS),
        ..Refusal::new(Code::Overloaded, many)
    }
}
