//! Snapshot transfer: sends segments to replicas that are too far behind for the log, and receives them for
//! this worker's shards.
//!
//! A transfer runs in rounds. The leader offers a list of segments, and the receiver requests the pieces
//! that it lacks, which provides flow control. A lost piece is requested again when the offer is repeated.
//! Once everything has arrived, the replica stops and restarts from the new segments, so Raft itself never
//! handles a snapshot. It continues from the log if the leader could pin that at the snapshot, and
//! otherwise with another round.
//!
//! This file has the jobs that read and write the files, which run on a thread of their own.

mod convergence;
mod incoming;
mod limits;
mod outgoing;

use bytes::Bytes;
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::Segments;
use logstore::snapshot::{Arrival, ArrivalError, Arrived, Snapshot, Wanted};

pub(crate) use incoming::{Incoming, Next};
pub use limits::ReceiveLimits;
pub(crate) use outgoing::{Follower, Outgoing};

/// Between two offers of the same list.
const OFFER_MS: u64 = 1_000;
/// A receiver that has requested nothing for this long is offered a newer snapshot. Both sides forget a
/// transfer after twice this time.
const SILENT_MS: u64 = 10_000;
/// A transfer without a piece for this long is replaced by a new offer, because its sender may have failed
/// or restarted.
const GONE_MS: u64 = 2_000;
/// A transfer without progress for this long no longer pins the log, delays merges or throttles writes.
const ACTIVE_MS: u64 = 5_000;
/// Bytes of a piece. It is part of the peer protocol, because a receiver computes the offsets from it.
const PIECE_BYTES: usize = 256 * 1024;

/// A job that reads a piece of a segment for another node.
pub struct Copying {
    snapshot: Snapshot,
    shard: ShardId,
    wanted: Wanted,
    /// Who has asked.
    pub to: NodeId,
}

/// A job that writes received pieces of one segment. The first job of a round has no pieces, and checks
/// the free space before anything is requested.
pub struct Writing {
    /// Whose it is.
    pub shard: ShardId,
    /// The previous attempt found no space, which has been logged.
    pub(crate) is_retry: bool,
    arrival: Box<Arrival>,
    /// Each with its place and the length that was requested.
    pieces: Vec<(Wanted, u64, Bytes)>,
    /// The free space that the snapshot must leave.
    reserve_bytes: u64,
}

/// The result of writing received pieces.
pub enum Written {
    /// More is wanted.
    More(Box<Arrival>),
    /// All of it is there.
    All(Box<Arrived>),
    /// The disk has no space for the snapshot, whose files were removed. The next offer restarts it.
    NoSpace(String),
    /// The transfer was abandoned for this reason. The next offer restarts it.
    GivenUp(String),
}

impl Copying {
    /// Reads the piece.
    pub fn read(self) -> Result<(ShardId, Segments), String> {
        let Wanted { segment, offset } = self.wanted;
        let piece = self.snapshot.read(self.wanted, PIECE_BYTES);
        let piece = piece.map_err(|error| error.to_string())?;
        let piece = Segments::Piece {
            position: self.snapshot.position(),
            segment,
            offset,
            piece: piece.into(),
        };
        Ok((self.shard, piece))
    }
}

impl Writing {
    /// Writes the pieces.
    ///
    /// # Errors
    /// A write or sync failed: the node must end.
    pub fn write(mut self) -> Result<Written, ArrivalError> {
        let missing = self.arrival.missing_bytes();
        let reserve = self.reserve_bytes;
        let no_space = || {
            Written::NoSpace(format!(
                "the disk is too full for the snapshot, which needs {missing} more bytes and must \
                leave {reserve} free: enlarge the volume, free space or move the replica elsewhere"
            ))
        };
        let begins_file = self.arrival.wanted().is_some_and(|at| at.offset == 0);
        if begins_file && !self.arrival.has_room_beside(reserve) {
            return Ok(no_space());
        }
        let failed = |error: ArrivalError| match error {
            ArrivalError::Disk { .. } => Err(error),
            ArrivalError::DiskFull { .. } => Ok(no_space()),
            // A piece that is corrupt at its source would arrive corrupt again.
            error => Ok(Written::GivenUp(error.to_string())),
        };
        for (at, bytes, piece) in &self.pieces {
            if piece.len() as u64 != *bytes {
                return failed(ArrivalError::Refused("a piece has the wrong length"));
            }
            if let Err(error) = self.arrival.write(*at, piece) {
                return failed(error);
            }
        }
        if self.arrival.wanted().is_some() {
            return Ok(Written::More(self.arrival));
        }
        let arrived = self.arrival.finish();
        arrived.map_or_else(failed, |arrived| Ok(Written::All(Box::new(arrived))))
    }
}

#[cfg(test)]
mod tests;
