//! The command with which an app is exported, and imported into another cluster. `runtime::app_move` orders its steps.

use bytes::Bytes;

use crate::schema::rows::app_move::{ExportCut, Lock};
use crate::schema::rows::erasure::Erased;
use crate::schema::rows::moderation::DeletedGroup;

/// One step of an export or an import, at a data shard. Repeating a step changes nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppMove {
    /// The app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The id of the export that is written or imported.
    #[prost(uint64, tag = "2")]
    pub export: u64,
    /// The step.
    #[prost(oneof = "MoveStep", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13")]
    pub step: Option<MoveStep>,
}

/// The kinds of step.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MoveStep {
    /// Begins an export, which continues this cut unless its id is 0. The app's commands stop filling the outboxes.
    #[prost(message, tag = "3")]
    Pause(ExportCut),
    /// Makes the next flush the export's cut.
    #[prost(message, tag = "4")]
    Cut(()),
    /// Ends the pause. It is refused if the pause has run out before.
    #[prost(message, tag = "5")]
    Resume(()),
    /// Keeps the runs of the cut for longer.
    #[prost(message, tag = "6")]
    Renew(()),
    /// Ends the export.
    #[prost(message, tag = "7")]
    End(()),
    /// Begins an import. The shard refuses the app's other commands until it ends.
    #[prost(message, tag = "8")]
    Lock(Lock),
    /// Has the next flush delete these inboxes.
    #[prost(message, tag = "9")]
    Discard(Inboxes),
    /// Deletes some of the app's reports.
    #[prost(message, tag = "10")]
    DeleteReports(()),
    /// Replaces what the shard knows of erased users and deleted groups.
    #[prost(message, tag = "11")]
    Mask(MaskList),
    /// Stores exported rows, which are in the command's body.
    #[prost(message, tag = "12")]
    Store(Sections),
    /// Ends an import.
    #[prost(enumeration = "Ending", tag = "13")]
    Unlock(i32),
}

/// How an import ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Ending {
    /// It has changed nothing, so the earlier imports still count.
    Aborted = 0,
    /// The whole export is stored.
    Complete = 1,
    /// Inboxes were discarded for good, so no later export can continue the earlier ones.
    Deleted = 2,
}

/// Inbox keys of users and groups.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Inboxes {
    /// The keys.
    #[prost(fixed64, repeated, tag = "1")]
    pub keys: Vec<u64>,
    /// The log index at which they were found. A late repetition spares those that were imported anew since.
    #[prost(uint64, tag = "2")]
    pub found_at: u64,
    /// The ids of groups that any shard discards. This one forgets how far it has applied their changes of members.
    #[prost(fixed64, repeated, tag = "3")]
    pub groups: Vec<u64>,
}

/// What every shard must know of one user or group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct InboxMask {
    /// The inbox key.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The erasures of a user.
    #[prost(message, optional, tag = "2")]
    pub erased: Option<Erased>,
    /// The id of a group, or 0.
    #[prost(fixed64, tag = "3")]
    pub group: u64,
    /// The deletions of that group.
    #[prost(message, optional, tag = "4")]
    pub deleted: Option<DeletedGroup>,
}

/// See [`MoveStep::Mask`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MaskList {
    /// The users and groups.
    #[prost(message, repeated, tag = "1")]
    pub masks: Vec<InboxMask>,
}

/// Sections whose rows follow each other in one buffer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Sections {
    /// The sections.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Section>,
}

/// Consecutive rows of one user or group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Section {
    /// The inbox key of the user or group.
    #[prost(fixed64, tag = "1")]
    pub inbox: u64,
    /// The kind of the rows.
    #[prost(enumeration = "Stage", tag = "2")]
    pub stage: i32,
    /// The lowest key that the section covers.
    #[prost(bytes = "bytes", tag = "3")]
    pub from: Bytes,
    /// The highest key that it covers.
    #[prost(bytes = "bytes", tag = "4")]
    pub to: Bytes,
    /// The number of its rows.
    #[prost(uint32, tag = "5")]
    pub rows: u32,
    /// The length of its rows.
    #[prost(uint32, tag = "6")]
    pub bytes: u32,
    /// Only the first section of a user or group has this.
    #[prost(message, optional, boxed, tag = "7")]
    pub opening: Option<Box<Opening>>,
    /// The ids of the files whose contents only an earlier export has.
    #[prost(fixed64, repeated, tag = "8")]
    pub earlier_files: Vec<u64>,
}

/// What decides whether an inbox can continue its earlier import.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Opening {
    /// The erasures or deletions of its owner.
    #[prost(message, required, tag = "1")]
    pub mask: InboxMask,
    /// The log index of the cut in its shard.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// The log index up to which that shard had expired.
    #[prost(uint64, tag = "3")]
    pub expired_through: u64,
}

/// The kinds of section, in the order in which an inbox is exported and imported. Retention takes the rows that were
/// written first, so no posting outlives its event, and no event its overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// The reports that are stored with some inboxes. They precede those inboxes.
    Reports = 0,
    /// The rows that never expire. They replace all rows that the section covers.
    State = 1,
    /// The postings.
    Postings = 2,
    /// The events of an inbox, or the log of a group.
    Events = 3,
    /// The overlays and the rows of deduplication.
    Overlays = 4,
    /// The rows that say which files are in use. They replace all rows that the section covers.
    Referrers = 5,
}
