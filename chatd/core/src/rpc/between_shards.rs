//! The messages that one shard's leader sends to another's.

pub mod head;
pub mod size;

use bytes::Bytes;
use chat_proto::{
    frame,
    ids::{ConversationId, GroupId, SessionId, ShardId, UserId},
};
use prost::Message as _;

use self::head::ChannelHead;
use self::size::SizeReport;
use super::capacity::Capacity;
use crate::replication::topology::placement::Placement;
use crate::schema::command::marks::RemoteMark;
use crate::schema::command::outbox::Deliver;
use crate::schema::command::split::SplitReport;
use crate::schema::settings::Settings;
use crate::schema::settings::seal::SplitOrder;

/// A message from one shard's leader to another's, or to itself. It may be lost, because outboxes and
/// pending marks are durable and are resent until they are confirmed.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardMessage {
    /// The source shard.
    pub from: ShardId,
    /// The destination shard.
    pub to: ShardId,
    /// The epoch of the map by which the source has routed it.
    pub epoch: u32,
    /// The content.
    pub payload: ShardPayload,
}

/// The content of a message between shards.
#[derive(Clone, Debug, PartialEq)]
pub enum ShardPayload {
    /// Entries of an outbox, in order.
    Outbox(Vec<OutboxItem>),
    /// How far an outbox of the destination is applied.
    OutboxApplied(OutboxApplied),
    /// Marks for inboxes or groups of the destination.
    Marks(Vec<RemoteMark>),
    /// Confirms that these marks are applied.
    MarksApplied(Vec<RemoteMark>),
    /// A session of the source shard watches these users, instead of those that it watched here before.
    /// The subscription limit bounds the list.
    Watch {
        /// The watching session.
        watcher: SessionId,
        /// The watched users.
        users: Vec<UserId>,
    },
    /// A session of the source shard watches one more user.
    WatchAlso {
        /// The watching session.
        watcher: SessionId,
        /// The watched user.
        user: UserId,
    },
    /// The checksum of what the source's sessions watch at the destination, and of what they were told. If it is
    /// correct, it renews those watches.
    WatchesChecksum(u64),
    /// The checksum was not correct, so the destination has to send its watches again.
    WatchesDiffer,
    /// The presence of watched users: of all of them after a new watch, and later of those who changed.
    Presences {
        /// The watching session.
        watcher: SessionId,
        /// The presence of each user.
        presences: Vec<frame::Presence>,
    },
    /// A user types to a user of the destination, or in a group whose home or members are there.
    Typing {
        /// The user who types. Only users who share the conversation are shown it.
        sender: UserId,
        /// The conversation as the receiver sees it: the sender, or a group.
        conversation: ConversationId,
        /// The receiver; none for a group.
        to: Option<UserId>,
        /// True if typing begins, and false if it ends.
        on: bool,
    },
    /// A backend's signal in a group, from its home.
    Signal(frame::Signal),
    /// The same, with the members in the destination who get it.
    SignalTo(frame::Signal, Vec<UserId>),
    /// A channel's head, from its home.
    ChannelHead(ChannelHead),
    /// Asks a home for the heads of channels, unless they are at these sequence numbers.
    ChannelHeadsWanted(Vec<(GroupId, u64)>),
    /// Tells a home the checksum of the polls and heads that it has exchanged with the source.
    HeadsChecksum(u64),
    /// The home has this other checksum, so the destination has to poll it.
    HeadsDiffer(u64),
    /// The cluster's settings, from shard 0.
    Settings(Settings),
    /// A message that its source sent after the backup's cut with this number.
    AfterCut(u64, Box<ShardPayload>),
    /// A follower asks the shard's leader for a flush. It sends this with the shard as the source.
    FlushWanted,
    /// A leader reports its shard's committed placement to shard 0.
    Placed(Placement),
    /// A node asks the shard's leader to remove the replica with this id, which can never run again.
    /// It sends this with the shard as the source.
    Rebuild(u64),
    /// An order of the coordinator of a split, from shard 0.
    SplitOrder(SplitOrder),
    /// A leader's answer to those orders.
    SplitReport(SplitReport),
    /// A node tells shard 0 that its replica of the source has finished a stage of a split.
    ReplicaReady {
        /// The attempt, which identifies the stage.
        attempt: u64,
        /// The replica's id.
        replica: u64,
    },
    /// Like `ReplicaReady` before a doubling, with what the replica needs for it and what its node has.
    ReplicaCapacity(Capacity),
    /// The coordinator of a split asks a leader to keep its outboxes short for a moment.
    SplitThrottle,
    /// A leader tells shard 0 what its shard stores.
    Size(SizeReport),
    /// Shard 0 answers that report with the bytes that the shard may keep.
    Share(SizeReport, u64),
}

impl ShardPayload {
    /// Whether the message concerns the destination as a whole, and so holds under any map.
    pub(crate) const fn suits_any_map(&self) -> bool {
        matches!(
            self,
            Self::Settings(_)
                | Self::FlushWanted
                | Self::Placed(_)
                | Self::Rebuild(_)
                | Self::SplitReport(_)
                | Self::ReplicaReady { .. }
        )
    }

    /// The bytes of the outbox entries that it carries.
    pub(crate) fn outbox_bytes(&self) -> usize {
        match self {
            Self::Outbox(items) => items
                .iter()
                .map(|it| it.deliver.encoded_len() + it.body.len())
                .sum(),
            Self::AfterCut(_, payload) => payload.outbox_bytes(),
            _ => 0,
        }
    }
}

/// A destination's report that an outbox is applied up to `number`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutboxApplied {
    /// The incarnation that numbered the entries.
    pub incarnation: u64,
    /// The number of the last applied entry.
    pub number: u64,
    /// In the answer to a handshake, the last number that was applied from the previous incarnation.
    pub previous: Option<u64>,
}

/// An outbox entry in transit.
#[derive(Clone, Debug, PartialEq)]
pub struct OutboxItem {
    /// The command for the destination's log.
    pub deliver: Deliver,
    /// The stored body; empty if there is none.
    pub body: Bytes,
}
