//! The file I/O of scrub and repair, which the flusher runs between flushes.

use bytes::Bytes;
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::RepairMessage;
use logstore::{
    repair::{Repair, Repaired},
    scrub::{Verification, Verified},
    segment::SegmentMeta,
    snapshot::{ArrivalError, Snapshot, Wanted},
};

/// The size of a piece that is sent to a peer, and of a step of the scrub.
const STEP_BYTES: usize = 256 * 1024;

/// A bounded piece of file I/O. The longest one verifies and syncs one fetched segment.
pub struct DiskJob {
    pub(super) shard: ShardId,
    pub(super) work: Work,
}

pub(super) enum Work {
    Verify(Box<Verification>),
    /// Reads a piece for a peer.
    Read {
        to: NodeId,
        request: u64,
        source: Snapshot,
        wanted: Wanted,
    },
    /// Writes the piece that the repair wants, if it wants one.
    Write(Box<Repair>, Bytes),
}

/// The result of a [`DiskJob`].
pub struct DiskDone(pub(super) Done);

pub(super) enum Done {
    Verified(Verified),
    Read(NodeId, RepairMessage),
    Written(Written),
}

pub(super) enum Written {
    More(Box<Repair>),
    All(Box<Repaired>),
    /// The segment with this id is not what the peer's list describes.
    Rejected(u64),
    NoSpace,
}

impl DiskJob {
    /// Does the job. The result goes to the worker of the shard.
    ///
    /// # Errors
    /// A write or a sync has failed, and the node must exit.
    pub fn run(self) -> Result<(ShardId, DiskDone), ArrivalError> {
        let done = match self.work {
            Work::Verify(verification) => Done::Verified(verification.step(STEP_BYTES as u64)),
            Work::Read {
                to,
                request,
                source,
                wanted,
            } => Done::Read(to, read(request, &source, wanted)),
            Work::Write(repair, piece) => Done::Written(write(repair, &piece)?),
        };
        Ok((self.shard, DiskDone(done)))
    }
}

impl DiskDone {
    /// The segments that a repair has accepted, if this job has completed one.
    pub fn accepted(&self) -> impl Iterator<Item = &SegmentMeta> {
        let repaired = match &self.0 {
            Done::Written(Written::All(repaired)) => Some(repaired),
            _ => None,
        };
        repaired.into_iter().flat_map(|it| it.segments())
    }
}

fn read(request: u64, source: &Snapshot, wanted: Wanted) -> RepairMessage {
    match source.read(wanted, STEP_BYTES) {
        Ok(piece) => RepairMessage::Piece {
            request,
            segment: wanted.segment,
            offset: wanted.offset,
            piece: piece.into(),
        },
        // The engine has recorded the corruption, so the file is repaired here too.
        Err(_) => RepairMessage::Unavailable { request },
    }
}

fn write(mut repair: Box<Repair>, piece: &[u8]) -> Result<Written, ArrivalError> {
    if let Some(at) = repair.wanted() {
        if at.offset == 0 && !repair.has_room() {
            return Ok(Written::NoSpace);
        }
        match repair.write(at, piece) {
            Ok(()) if repair.wanted().is_some() => return Ok(Written::More(repair)),
            Ok(()) => {}
            Err(ArrivalError::DiskFull { .. }) => return Ok(Written::NoSpace),
            Err(error @ ArrivalError::Disk { .. }) => return Err(error),
            Err(_) => return Ok(Written::Rejected(at.segment)),
        }
    }
    match repair.finish() {
        Ok(repaired) => Ok(Written::All(Box::new(repaired))),
        Err(ArrivalError::DiskFull { .. }) => Ok(Written::NoSpace),
        Err(error) => Err(error),
    }
}
