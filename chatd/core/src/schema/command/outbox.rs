//! The commands that carry outbox entries between shards, and the kinds of those entries.

use prost::Message;

use super::blocks::Block;
use super::file_references::{CopyGone, FileReferences, FoundUse};
use super::groups::{GroupChanged, GroupMessage};
use super::media::FileReport;
use super::messages::SentCopy;
use super::mls::DeviceList;
use super::operations::OperationCopy;
use super::queues::{Mention, TokenOwner};
use crate::schema::rows::erasure::NameTaken;
use crate::schema::rows::moderation::DeletedGroup;
use crate::schema::rows::policy::Policy;

/// The command that applies one entry of a source shard's outbox at its destination.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Deliver {
    /// The shard that owns the outbox.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// The source's incarnation. Its entries are applied only after its handshake.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The entry's number in the outbox for this shard. Number 0 is the handshake, which asks what has been
    /// applied. Every incarnation but the first begins with it.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// What the entry does at its destination, or `None` in a handshake.
    #[prost(message, optional, tag = "4")]
    pub effect: Option<OutboxEffect>,
    /// The highest number that the source has seen confirmed. A destination that has applied less was
    /// truncated or restored. The entries in between are lost, and it continues from here.
    #[prost(uint64, tag = "5")]
    pub confirmed: u64,
    /// In a handshake, when the incarnation began. The later incarnation wins, in whatever order handshakes
    /// arrive.
    #[prost(uint64, tag = "6")]
    pub since_ms: u64,
}

impl Deliver {
    pub(crate) fn has_counted_files(&self) -> bool {
        self.effect.as_ref().is_some_and(|it| it.has_counted_files)
    }

    /// The sender, if this entry is a sent copy, or the copy of an author's own operation.
    pub(crate) fn sent_copy_of(&self) -> Option<chat_proto::ids::UserId> {
        match self.effect.as_ref()?.effect.as_ref()? {
            Effect::SentCopy(copy) => Some(chat_proto::ids::UserId(copy.sender)),
            Effect::Operation(copy)
                if copy.group().is_none() && copy.author == copy.action.actor =>
            {
                Some(chat_proto::ids::UserId(copy.author))
            }
            Effect::GroupMessage(_)
            | Effect::GroupChange(_)
            | Effect::Operation(_)
            | Effect::Mention(_)
            | Effect::TokenClaim(_)
            | Effect::TokenRelease(_)
            | Effect::TokenLost(_)
            | Effect::DeviceList(_)
            | Effect::NameTaken(_)
            | Effect::Policy(_)
            | Effect::FileReport(_)
            | Effect::FileUse(_)
            | Effect::FileReferences(_)
            | Effect::CopyGone(_)
            | Effect::FoundUse(_)
            | Effect::ThreadMark(_)
            | Effect::GroupDeleted(_)
            | Effect::Block(_) => None,
        }
    }
}

/// What an outbox entry does at its destination.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OutboxEffect {
    /// The kind of the entry.
    #[prost(
        oneof = "Effect",
        tags = "1, 2, 3, 20, 21, 30, 44, 50, 60, 61, 62, 70, 71, 72, 90, 91, 92, 93, 99"
    )]
    pub effect: Option<Effect>,
    /// The entry's body names files, and the source counts its copies. Shards reach feature level 7 one by one, so the
    /// destination cannot tell that from its own rules.
    #[prost(bool, tag = "200")]
    pub has_counted_files: bool,
}

/// The kinds of outbox entry.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Effect {
    /// A message for its sender's own inbox. It has the message's body.
    #[prost(message, tag = "1")]
    SentCopy(SentCopy),
    /// A group's message for the members in the destination shard. It has the message's body.
    #[prost(message, tag = "2")]
    GroupMessage(GroupMessage),
    /// A group's change, with what it does to the roster. It has the change's body.
    #[prost(message, tag = "3")]
    GroupChange(GroupChanged),
    /// An edit, a deletion or a reaction. It has the operation's body.
    #[prost(message, tag = "20")]
    Operation(OperationCopy),
    /// A user of the destination was blocked or unblocked.
    #[prost(message, tag = "21")]
    Block(Block),
    /// A channel's message mentions users of the destination.
    #[prost(message, tag = "30")]
    Mention(Mention),
    /// The devices of a member, for encrypted groups whose home is the destination.
    #[prost(message, tag = "44")]
    DeviceList(DeviceList),
    /// An erased name has a new account.
    #[prost(message, tag = "50")]
    NameTaken(NameTaken),
    /// A device has subscribed with a push token that hashes to the destination.
    #[prost(message, tag = "60")]
    TokenClaim(TokenOwner),
    /// That subscription has ended.
    #[prost(message, tag = "61")]
    TokenRelease(TokenOwner),
    /// The push token of a device of the destination belongs to another device.
    #[prost(message, tag = "62")]
    TokenLost(TokenOwner),
    /// What the users of an app may do.
    #[prost(message, tag = "70")]
    Policy(Policy),
    /// The backend has deleted a group, of whose messages the destination may have copies.
    #[prost(message, tag = "71")]
    GroupDeleted(DeletedGroup),
    /// A report names a file of the destination, or is resolved.
    #[prost(message, tag = "72")]
    FileReport(FileReport),
    /// A message or a picture has a file of a user of the destination. From feature level 7 on, only the scan writes it.
    #[prost(message, tag = "90")]
    FileUse(super::media::FileUse),
    /// A user of the destination has read a thread of a group.
    #[prost(message, tag = "91")]
    ThreadMark(super::threads::ThreadMark),
    /// A message or a stored value names files of a user of the destination, or has ceased to.
    #[prost(message, tag = "92")]
    FileReferences(FileReferences),
    /// Copies of a message with files are gone, and the destination has committed that message.
    #[prost(message, tag = "93")]
    CopyGone(CopyGone),
    /// A message or a value from before feature level 7 names files, and the destination is its home.
    #[prost(message, tag = "99")]
    FoundUse(FoundUse),
}

impl Effect {
    /// The id of the message or operation whose text the entry carries.
    pub(crate) const fn subject(&self) -> Option<i64> {
        match self {
            Self::SentCopy(copy) => Some(copy.msg_id),
            Self::GroupMessage(message) => Some(message.msg_id),
            Self::Operation(copy) => Some(copy.msg_id),
            Self::GroupChange(_)
            | Self::Block(_)
            | Self::Mention(_)
            | Self::DeviceList(_)
            | Self::NameTaken(_)
            | Self::Policy(_)
            | Self::FileReport(_)
            | Self::FileUse(_)
            | Self::FileReferences(_)
            | Self::CopyGone(_)
            | Self::FoundUse(_)
            | Self::ThreadMark(_)
            | Self::GroupDeleted(_)
            | Self::TokenClaim(_)
            | Self::TokenRelease(_)
            | Self::TokenLost(_) => None,
        }
    }
}

/// The command that deletes the outbox entries which a destination has applied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OutboxConfirm {
    /// The shard that has applied the entries.
    #[prost(uint32, tag = "1")]
    pub destination: u32,
    /// The incarnation that numbered the entries.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The number up to which the destination has applied the entries.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The command that starts a new incarnation of a shard's outboxes after a restore or a truncated log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Incarnation {
    /// A random number. The proposer draws it, because applying must be deterministic.
    #[prost(fixed64, tag = "1")]
    pub incarnation: u64,
}

/// The command that records a destination's answer to the handshake of a new incarnation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Handshake {
    /// The destination that answers.
    #[prost(uint32, tag = "1")]
    pub destination: u32,
    /// The new incarnation that the handshake announced.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The last number that the destination applied from the previous incarnation.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
}

impl Deliver {
    /// Whether the entry must not get the body of its command. A device list follows from another command, and the
    /// shards of former members must not store the text of an edit.
    pub(crate) fn omits_body(&self) -> bool {
        match self.effect.as_ref().and_then(|it| it.effect.as_ref()) {
            Some(Effect::DeviceList(_)) => true,
            Some(Effect::Operation(copy)) => copy.drops_text,
            _ => false,
        }
    }
}

/// An entry of an outbox.
#[derive(Clone, PartialEq, Message)]
pub struct OutboxRow {
    /// Bytes of all entries up to this one, since the outbox began.
    #[prost(uint64, tag = "1")]
    pub sum_bytes: u64,
    /// What the entry does at its destination.
    #[prost(message, optional, tag = "2")]
    pub effect: Option<OutboxEffect>,
}
