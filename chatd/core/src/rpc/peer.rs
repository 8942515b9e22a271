//! The messages between nodes, and their framing.
//!
//! Each class of a link carries frames of the form `length u32 · kind u8 · fields`, in little-endian
//! order. The number of a kind is fixed and never reused, and a message with other fields needs a new
//! one. Two nodes negotiate a protocol between [`OLDEST_VERSION`] and [`VERSION`] before the first
//! frame.
//!
//! The sender is a member of the cluster and is trusted. Decoding stays within a frame's length, but
//! does not validate its meaning.

mod repair;
mod schema;
mod service_schema;

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use chat_proto::ids::{NodeId, SessionId, ShardId};

use super::between_shards::{ShardMessage, ShardPayload};
use super::parts::Part;
use super::request::ToShard;
use super::restriction::Restriction;
use super::session::ToSession;
use crate::base::codec::Codec;
use crate::base::level::Level;
use crate::replication::replica::PeerMessage;
use crate::replication::topology::Topology;

pub use repair::RepairMessage;

/// The newest peer protocol.
pub const VERSION: u32 = Level::SUPPORTED.peer_protocol();
/// The oldest peer protocol, which a node speaks until it is first finalized.
pub const OLDEST_VERSION: u32 = Level::INITIAL.peer_protocol();
/// The largest frame. It must hold 1 MiB of entries, or one larger entry, with their headers.
pub const MAX_FRAME_BYTES: usize = 64 * 1024 * 1024;
/// A shorter payload is cheaper to copy than to share.
const SHARED_BYTES: usize = 1024;

/// A message from one node to another. It may be lost when the link breaks, which both ends notice.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "boxing would cost every delivery an allocation"
)]
pub enum ToNode {
    /// A Raft message between replicas of a shard.
    Replica(ShardId, Box<PeerMessage>),
    /// A cross-shard message for a shard's leader.
    Shard(Box<ShardMessage>),
    /// Repeats the connection's last channel head for another shard, with that shard's `members_seq`.
    SameHead(ShardId, u64),
    /// A request of one of the sender's sessions, for a shard's leader.
    Request(ToShard),
    /// A message for one of the receiver's sessions.
    Session(SessionId, ToSession),
    /// The sender leads this shard in this term.
    Leads(ShardId, u64),
    /// The sender's address for clients as `host:port`, or empty if it has none of its own.
    ClientsAt(String),
    /// The units that the sender's sessions have spent since it started, and the number of their users.
    Spent(u64, u64),
    /// A heartbeat, sent every second: the sender's time in ms since 1970, and the durable end of its
    /// WAL. A node that sends nothing for long counts as down.
    Heartbeat(u64, u64),
    /// The nodes to which the sender's links are up, including itself. It is sent as often as the
    /// heartbeat.
    Reaches(Vec<NodeId>),
    /// A snapshot transfer or a repair between replicas of a shard.
    Segments(ShardId, Segments),
    /// The revision of the sender's topology. It is sent as often as the heartbeat.
    TopologyRevision(u64),
    /// Asks for the receiver's topology.
    WantTopology,
    /// The sender's topology, which shard 0 has committed.
    Topology(Arc<Topology>),
    /// The sender's sessions. It is sent every second while the sender accepts clients.
    Sessions(SessionCount),
}

/// What a node reports so that clients can be spread evenly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionCount {
    /// The number of the node's sessions.
    pub sessions: u64,
    /// When the node began to accept clients, in ms since 1970. A new value means that it has returned.
    pub since_unix_ms: u64,
}

/// A message of a snapshot transfer or a repair. It may be lost, and is then requested again.
#[derive(Clone, Debug, PartialEq)]
pub enum Segments {
    /// Offers a snapshot, because the log before it is compacted.
    Offer {
        /// The list of segments, as the engine encodes it.
        list: Bytes,
    },
    /// The receiver of an offer already has everything in that snapshot.
    Has {
        /// The log index of the snapshot.
        position: u64,
    },
    /// Asks for the next piece of a segment.
    Want {
        /// The log index of the snapshot.
        position: u64,
        /// The segment's number in the list.
        segment: u64,
        /// The first byte of the piece in the segment's file.
        offset: u64,
    },
    /// A piece of a segment's file.
    Piece {
        /// The log index of the snapshot.
        position: u64,
        /// The segment's number in the list.
        segment: u64,
        /// The first byte of the piece in the segment's file.
        offset: u64,
        /// The bytes of the piece.
        piece: Bytes,
    },
    /// Part of the repair of a corrupt segment.
    Repair(RepairMessage),
}

/// The error for a malformed or oversized frame, after which the link is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a node sent a frame that is too long or malformed")]
pub struct NoFrame;

impl ToNode {
    /// The oldest protocol that carries this message. A link with an older one drops it.
    #[must_use]
    pub fn protocol(&self) -> u32 {
        let of_epoch = if self.epoch() > 1 { 9 } else { 0 };
        self.protocol_of_kind().max(of_epoch)
    }

    #[deny(
        clippy::wildcard_enum_match_arm,
        reason = "every new kind has to name its protocol"
    )]
    fn protocol_of_kind(&self) -> u32 {
        match self {
            Self::Request(to) => to.request.describe().peer_protocol(),
            Self::Shard(message) => match message.payload {
                ShardPayload::Outbox(_)
                | ShardPayload::OutboxApplied(_)
                | ShardPayload::Marks(_)
                | ShardPayload::MarksApplied(_)
                | ShardPayload::Watch { .. }
                | ShardPayload::WatchAlso { .. }
                | ShardPayload::Presences { .. }
                | ShardPayload::Typing { .. }
                | ShardPayload::Settings(_)
                | ShardPayload::FlushWanted => 6,
                ShardPayload::ChannelHead(_)
                | ShardPayload::ChannelHeadsWanted(_)
                | ShardPayload::AfterCut(..)
                | ShardPayload::Placed(_)
                | ShardPayload::Rebuild(_) => 7,
                ShardPayload::WatchesChecksum(_)
                | ShardPayload::WatchesDiffer
                | ShardPayload::HeadsChecksum(_)
                | ShardPayload::HeadsDiffer(_)
                | ShardPayload::SplitOrder(_)
                | ShardPayload::SplitReport(_)
                | ShardPayload::ReplicaReady { .. } => 9,
                ShardPayload::ReplicaCapacity(_)
                | ShardPayload::Signal(_)
                | ShardPayload::SplitThrottle
                | ShardPayload::Size(_)
                | ShardPayload::Share(..) => 10,
                ShardPayload::SignalTo(..) => 11,
            },
            Self::Session(_, message) => match message {
                ToSession::Attached(_)
                | ToSession::Answer { .. }
                | ToSession::Sent { .. }
                | ToSession::Refused { .. }
                | ToSession::Events(_)
                | ToSession::Signal(_)
                | ToSession::Receipts(_)
                | ToSession::Wait { .. }
                | ToSession::SpentBefore { .. }
                | ToSession::ReceiptsUnsubscribed(_)
                | ToSession::NotLed(_)
                | ToSession::Led(_)
                | ToSession::Replaced
                | ToSession::Close(_) => 6,
                ToSession::Part { part, .. }
                    if !matches!(
                        **part,
                        Part::AskHome { .. }
                            | Part::Inbox { .. }
                            | Part::Channels(_)
                            | Part::Profiles(_)
                    ) =>
                {
                    9
                }
                ToSession::Part { .. }
                | ToSession::TokensNotBefore(_)
                | ToSession::Audio(_)
                | ToSession::AudioDropped
                | ToSession::Service(_) => 7,
                ToSession::Restriction(Restriction::Level(_)) => 9,
                ToSession::Restriction(_) | ToSession::Verdict { .. } => 8,
            },
            Self::Segments(_, segments) => match segments {
                Segments::Offer { .. }
                | Segments::Has { .. }
                | Segments::Want { .. }
                | Segments::Piece { .. } => 6,
                Segments::Repair(_) => 7,
            },
            Self::Replica(..)
            | Self::Leads(..)
            | Self::ClientsAt(_)
            | Self::Spent(..)
            | Self::Heartbeat(..)
            | Self::Reaches(_) => 6,
            Self::TopologyRevision(_)
            | Self::WantTopology
            | Self::Topology(_)
            | Self::Sessions(_) => 7,
            Self::SameHead(..) => 9,
        }
    }

    /// The epoch of the map that has routed the message, or 1 if none has.
    fn epoch(&self) -> u32 {
        match self {
            Self::Request(to) => to.epoch,
            Self::Shard(message) => message.epoch,
            _ => 1,
        }
    }

    fn take_with_epoch(frame: &mut Bytes) -> Option<Self> {
        if frame.first() != Some(&schema::IN_EPOCH) {
            return Self::take(frame);
        }
        frame.advance(1);
        let epoch = u32::take(frame).filter(|it| *it > 1)?;
        let mut message = Self::take(frame)?;
        match &mut message {
            Self::Request(to) => to.epoch = epoch,
            Self::Shard(it) => it.epoch = epoch,
            _ => return None,
        }
        Some(message)
    }

    /// Appends the message with its length prefix.
    pub fn encode(&self, out: &mut BytesMut) {
        let at = out.len();
        out.put_u32_le(0);
        if let epoch @ 2.. = self.epoch() {
            (schema::IN_EPOCH, epoch).put(out);
        }
        self.put(out);
        let length = u32::try_from(out.len() - at - 4).expect("below 4 GiB");
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// Encodes like [`Self::encode`], but does not copy long entry payloads. It returns them instead,
    /// each with the offset in `out` at which it belongs.
    pub fn encode_sharing(&self, out: &mut BytesMut) -> Vec<(usize, Bytes)> {
        let mut shared = Vec::new();
        let Self::Replica(shard, message) = self else {
            self.encode(out);
            return shared;
        };
        let at = out.len();
        out.put_u32_le(0);
        (schema::REPLICA, *shard).put(out);
        message.put_with(out, |payload, out| {
            if payload.len() < SHARED_BYTES {
                out.put_slice(&payload);
            } else {
                shared.push((out.len(), payload));
            }
        });
        let left_out: usize = shared.iter().map(|(_, payload)| payload.len()).sum();
        let length = u32::try_from(out.len() - at - 4 + left_out).expect("below 4 GiB");
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
        shared
    }

    /// Takes the next whole message from the received bytes. Returns `None` if it has not fully arrived.
    pub fn decode(from: &mut BytesMut) -> Result<Option<Self>, NoFrame> {
        let Some(length) = from.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(NoFrame);
        }
        if from.len() < 4 + length {
            return Ok(None);
        }
        from.advance(4);
        let mut frame: Bytes = from.split_to(length).freeze();
        match Self::take_with_epoch(&mut frame) {
            Some(message) if frame.is_empty() => Ok(Some(message)),
            _ => Err(NoFrame),
        }
    }
}

#[cfg(test)]
mod tests;
