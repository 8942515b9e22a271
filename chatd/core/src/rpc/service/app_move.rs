//! The reads of an export and an import, and the answers to them and to their steps.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::frame;

use crate::schema::command::app_move::{InboxMask, Section, Stage};
use crate::schema::command::media::MediaFile;
use crate::schema::rows::account::ProfileFields;
use crate::schema::rows::app_move::{AppImport, OpenExport};
use crate::schema::rows::group::{Group, Member};

/// A read of one page of a cut, at the shard that owns the cursor's inbox key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PageRead {
    /// The app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The id of the export.
    #[prost(uint64, tag = "2")]
    pub export: u64,
    /// Where the page begins.
    #[prost(message, required, tag = "3")]
    pub cursor: Cursor,
    /// Asks for the inboxes that differ from their import from this generation, in place of rows.
    #[prost(uint32, optional, tag = "4")]
    pub compared_with: Option<u32>,
}

/// A place in a range of inbox keys.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Cursor {
    /// The inbox key.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The last inbox key of the range.
    #[prost(fixed64, tag = "2")]
    pub last: u64,
    /// The kind of rows that comes next.
    #[prost(enumeration = "Stage", tag = "3")]
    pub stage: i32,
    /// The lowest key that is left of those rows, or empty at their start.
    #[prost(bytes = "bytes", tag = "4")]
    pub from: Bytes,
}

/// Exported rows. An export's file has them in this form, and an import takes them back.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RowPage {
    /// The sections.
    #[prost(message, repeated, tag = "1")]
    pub sections: Vec<Section>,
    /// Their rows.
    #[prost(bytes = "bytes", tag = "2")]
    pub rows: Bytes,
}

/// A page of a cut.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CutPage {
    /// The rows.
    #[prost(message, required, tag = "1")]
    pub rows: RowPage,
    /// The same history for other programs.
    #[prost(message, required, tag = "2")]
    pub records: Records,
    /// The files whose contents belong into the export.
    #[prost(message, repeated, tag = "3")]
    pub files: Vec<MediaFile>,
    /// How much of each kind the rows have that the records lack.
    #[prost(btree_map = "string, uint64", tag = "4")]
    pub only_in_rows: BTreeMap<String, u64>,
    /// The uploads that are not finished, and that the rows lack.
    #[prost(uint64, tag = "5")]
    pub uploads: u64,
    /// The inboxes that differ from their import.
    #[prost(message, repeated, tag = "6")]
    pub changed: Vec<Changed>,
    /// The inboxes in the page whose rows name no app. They may belong to another one.
    #[prost(message, repeated, tag = "7")]
    pub doubtful: Vec<Doubtful>,
    /// Where the next page begins, unless the range has ended.
    #[prost(message, optional, tag = "8")]
    pub next: Option<Cursor>,
}

/// An inbox without an account. It belongs to the app of its erasure, or else to that of a user or group that it names.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Doubtful {
    #[prost(fixed64, tag = "1")]
    pub(crate) inbox: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) erasure: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) named: u64,
}

/// An inbox or a group that is not as an import has left it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Changed {
    /// The inbox key.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The id of its account, or 0.
    #[prost(fixed64, tag = "2")]
    pub(crate) user: u64,
    /// The id of its group, or 0.
    #[prost(fixed64, tag = "3")]
    pub(crate) group: u64,
    #[prost(bool, tag = "4")]
    pub(crate) was_imported: bool,
    /// The id of its latest erasure, if that has happened in this cluster, and otherwise 0.
    #[prost(uint64, tag = "5")]
    pub erasure: u64,
    /// The log index at which it was found.
    #[prost(uint64, tag = "6")]
    pub(crate) position: u64,
    /// The id up to which its owner's messages are erased.
    #[prost(int64, tag = "7")]
    pub messages_through: i64,
}

impl Changed {
    /// Whether the inbox has only what an erasure in this cluster has left.
    pub(crate) const fn is_left_by_erasure(&self) -> bool {
        self.erasure != 0 && self.user == 0
    }
}

/// The users, groups, messages and read marks of a page, as the history import reads them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Records {
    /// The users.
    #[prost(message, repeated, tag = "1")]
    pub users: Vec<UserRecord>,
    /// The groups.
    #[prost(message, repeated, tag = "2")]
    pub groups: Vec<GroupRecord>,
    /// The messages.
    #[prost(message, repeated, tag = "3")]
    pub messages: Vec<MessageRecord>,
    /// The read marks.
    #[prost(message, repeated, tag = "4")]
    pub reads: Vec<ReadRecord>,
}

/// A user with an account.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UserRecord {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The profile.
    #[prost(message, required, tag = "2")]
    pub fields: ProfileFields,
}

/// A group that is neither deleted nor encrypted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupRecord {
    /// Its external id, or else its id.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Its row.
    #[prost(message, required, tag = "2")]
    pub row: Group,
    /// The app's own data.
    #[prost(string, tag = "3")]
    pub custom: String,
    /// All members.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<Member>,
}

/// A message as its recipient or its group has it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MessageRecord {
    /// The name of the recipient, or the id of the [`GroupRecord`].
    #[prost(string, tag = "1")]
    pub to: String,
    /// The message.
    #[prost(message, required, tag = "2")]
    pub event: frame::Event,
    /// The ids of the users behind each reaction of the event.
    #[prost(message, repeated, tag = "3")]
    pub reactors: Vec<Ids>,
    /// The user who has pinned the message, or 0.
    #[prost(fixed64, tag = "4")]
    pub pinned_by: u64,
}

/// How far a user has read a conversation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadRecord {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The conversation.
    #[prost(fixed64, tag = "2")]
    pub conversation: u64,
    /// The id of the last message that is read, or 0.
    #[prost(int64, tag = "3")]
    pub seen: i64,
}

/// Ids of users or groups.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ids {
    /// The ids.
    #[prost(fixed64, repeated, tag = "1")]
    pub all: Vec<u64>,
}

/// The answer to a step or a read. Each fills only some fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MoveReply {
    /// The shard's part of the app's export.
    #[prost(message, optional, tag = "1")]
    pub(crate) export: Option<OpenExport>,
    #[prost(message, required, tag = "2")]
    pub(crate) import: AppImport,
    #[prost(uint32, tag = "3")]
    pub(crate) doublings: u32,
    #[prost(int64, tag = "4")]
    pub(crate) highest_id: i64,
    /// Whether the app has a user in this shard.
    #[prost(bool, tag = "5")]
    pub(crate) has_users: bool,
    /// Whether inboxes wait for their flush, or further reports for their deletion.
    #[prost(bool, tag = "6")]
    pub(crate) is_busy: bool,
    /// The rows were not stored, because these inboxes must be discarded first.
    #[prost(message, repeated, tag = "7")]
    pub(crate) outdated: Vec<Changed>,
    /// The rows were not stored, because every shard needs these first.
    #[prost(message, repeated, tag = "8")]
    pub(crate) masks: Vec<InboxMask>,
    /// The name of each user and the record id of each group that belongs to the app. It is empty for a group
    /// without a record.
    #[prost(btree_map = "fixed64, string", tag = "9")]
    pub(crate) names: BTreeMap<u64, String>,
    #[prost(message, optional, tag = "10")]
    pub(crate) page: Option<CutPage>,
    #[prost(uint32, tag = "11")]
    pub(crate) generation: u32,
    /// The hashes of all apps that are being imported.
    #[prost(fixed64, repeated, tag = "12")]
    pub locked: Vec<u64>,
}
