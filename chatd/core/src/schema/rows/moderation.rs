//! The keys and values of the rows of moderation. A ban or a mute in an app is in the user's profile row.

use chat_proto::{
    frame::Sanction,
    ids::{ConversationId, GroupId, InboxKey, UserId},
};

use super::{family, keys};
use crate::replication::store::Key;

/// A ban or a mute in a group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct GroupSanction {
    #[prost(message, required, tag = "1")]
    pub(crate) sanction: Sanction,
    /// The id of the user's latest erasure at that time. Another erasure removes the name and the reason.
    #[prost(uint64, tag = "2")]
    pub(crate) erasure: u64,
    /// The backend has set it. It is false before feature level 7.
    #[prost(bool, tag = "3")]
    pub(crate) by_server: bool,
    /// The user who has written the reason. It is 0 for the backend, and before feature level 7.
    #[prost(fixed64, tag = "4")]
    pub(crate) author: u64,
    /// The id of the author's latest erasure at that time.
    #[prost(uint64, tag = "5")]
    pub(crate) author_erasure: u64,
}

/// The removal of a member by somebody else. It means nothing while the user is a member again.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Removal {
    /// The id of the change, by which the oldest removals are found.
    #[prost(int64, tag = "1")]
    pub(crate) msg_id: i64,
}

pub(crate) fn removal_key(group: GroupId, user: UserId) -> Key {
    Key::new(group.key().0, family::REMOVAL, &user.0.to_be_bytes())
}

pub(crate) fn sanction_key(group: GroupId, user: UserId, ban: bool) -> Key {
    let mut sub = [u8::from(ban); 9];
    sub[..8].copy_from_slice(&user.0.to_be_bytes());
    Key::new(group.key().0, family::SANCTION, &sub)
}

/// An unresolved report. The body of its row is the message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Reported {
    /// Who has reported which message.
    #[prost(message, required, tag = "1")]
    pub id: ReportId,
    /// The reporter's name.
    #[prost(string, tag = "2")]
    pub reporter_name: String,
    /// The author of the message.
    #[prost(fixed64, tag = "3")]
    pub author: u64,
    /// The author's name.
    #[prost(string, tag = "4")]
    pub author_name: String,
    /// What the reporter objects to.
    #[prost(string, tag = "5")]
    pub reason: String,
    /// When the message was reported, in ms since 1970.
    #[prost(uint64, tag = "6")]
    pub created_ms: u64,
    /// The message is the server's own copy. In an encrypted group it is what the reporter has supplied.
    #[prost(bool, tag = "7")]
    pub is_verified: bool,
    /// The id of the reporter's latest erasure at that time.
    #[prost(uint64, tag = "8")]
    pub(crate) reporter_erasure: u64,
    /// When the message was last edited, in ms since 1970, or 0.
    #[prost(uint64, tag = "9")]
    pub edited_ms: u64,
    /// The addresses of the files that the report keeps.
    #[prost(string, repeated, tag = "10")]
    pub files: Vec<String>,
    /// The id of the author's latest finished erasure at that time. It is 0 before feature level 5.
    #[prost(uint64, tag = "11")]
    pub(crate) author_erasure: u64,
    /// How often the report has changed.
    #[prost(uint32, tag = "12")]
    pub(crate) revisions: u32,
    /// How often the shards had doubled when the report was counted.
    #[prost(uint32, tag = "13")]
    pub(crate) doublings: u32,
}

impl Reported {
    /// A number that differs for each state of the report, and is never 0.
    pub(crate) const fn revision(&self) -> u32 {
        self.revisions.saturating_add(1)
    }
}

pub(crate) fn report_key(app: u64, id: ReportId) -> Key {
    let sub = [app, id.msg_id.cast_unsigned(), id.reporter, id.conversation].map(u64::to_be_bytes);
    Key::new(keys::SHARD.0, family::REPORT, sub.as_flattened())
}

/// The number of a user's unresolved reports in this shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ReportCount {
    #[prost(uint32, tag = "1")]
    pub(crate) open: u32,
    /// The id of the user's latest erasure at that time. It is 0 before feature level 5.
    #[prost(uint64, tag = "2")]
    pub(crate) erasure: u64,
    /// How often the shards had doubled. No row says which half has a user's reports, so each doubling restarts the count.
    #[prost(uint32, tag = "3")]
    pub(crate) doublings: u32,
}

pub(crate) fn report_count_key(reporter: u64) -> Key {
    keys::of_shard(family::REPORT_COUNT, &[reporter])
}

/// A group that the backend has deleted, or whose names it has deleted. It is a row of each shard that may have copies
/// of its messages, and the outbox entry that carries it there.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DeletedGroup {
    /// The group.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// Its events are deleted up to this id.
    #[prost(int64, tag = "2")]
    pub through: i64,
    /// Its names are deleted up to this id.
    #[prost(int64, tag = "3")]
    pub names_through: i64,
    /// In the outbox entry, the hash of the app if the group was imported from another cluster. Otherwise 0.
    #[prost(fixed64, tag = "4")]
    pub imported_app: u64,
}

pub(crate) fn deleted_key(group: GroupId) -> Key {
    keys::of_shard(family::DELETED_GROUP, &[group.0])
}

/// Names a report. A user has at most one for each message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ReportId {
    /// The reported message.
    #[prost(int64, tag = "1")]
    pub msg_id: i64,
    /// The user who reports.
    #[prost(fixed64, tag = "2")]
    pub reporter: u64,
    /// The group, or the author of a direct message.
    #[prost(fixed64, tag = "3")]
    pub conversation: u64,
}

impl ReportId {
    /// The key of the shard that has the message and stores the report.
    #[must_use]
    pub fn home(&self) -> InboxKey {
        let group = ConversationId(self.conversation).group();
        group.map_or(UserId(self.reporter).key(), GroupId::key)
    }
}
