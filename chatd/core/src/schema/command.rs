//! The commands in a shard's Raft log, and their numbers. A command is a protobuf message, so that fields can be
//! added. The `batch` module lays commands out in a log entry.

pub mod accounts;
pub mod app_move;
pub mod attach;
pub mod backup;
mod batch;
pub mod blocks;
pub mod compaction;
pub mod directory;
pub mod erasure;
pub mod file_references;
pub mod groups;
pub mod import;
pub mod marks;
pub mod media;
pub mod messages;
pub mod mls;
pub mod moderation;
pub mod operations;
pub mod outbox;
pub mod permissions;
pub mod places;
pub mod queues;
pub mod ranking;
pub mod report;
pub mod sanction;
pub mod split;
pub mod threads;
pub mod veto;

use bytes::BytesMut;

use self::accounts::Account;
use self::app_move::AppMove;
use self::attach::Attach;
use self::backup::{BackupJob, BackupProgress, BackupUpdate, Cut, EndBackupJob};
use self::blocks::Block;
use self::compaction::{Expire, Flush, LowWaterMark, Merge};
use self::directory::Backfill;
use self::erasure::Erase;
use self::file_references::SweepFiles;
use self::groups::GroupOp;
use self::import::{ImportMark, ImportMessage};
use self::marks::{Acks, Marks, MarksConfirm};
use self::media::MediaChange;
use self::messages::Send;
use self::moderation::Resolve;
use self::operations::Operation;
use self::outbox::{Deliver, Handshake, Incarnation, OutboxConfirm};
use self::permissions::PolicyChange;
use self::queues::{ApiKeyChange, ClaimTokens, Purge, PushChange, Replay, Settle, WebhookChange};
use self::ranking::RankingChange;
use self::report::Report as MessageReport;
use self::split::{DivideQueues, Split};
use self::threads::ThreadMark;
use super::settings::seal::SplitOrder;
use super::settings::{Bootstrap, Settings};
use crate::replication::topology::change::{Report, TopologyChange};
use crate::replication::topology::placement::Placement;
use crate::replication::topology::split::SplitStep;

pub use batch::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, BatchError, COMMAND_HEADER_BYTES, FLAG_SKIPPABLE,
    FORMAT, Item, MAX_COMMANDS, MAX_ENTRY_BYTES, decode,
};

pub(crate) use batch::frees_space;

macro_rules! commands {
    ($($(#[$doc:meta])* $kind:literal $name:ident,)*) => {
        /// A command whose protobuf part (`meta`) has been decoded.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Command {
            $($(#[$doc])* $name($name),)*
        }

        impl Command {
            /// The number that identifies the command's kind in the log. It never changes.
            #[must_use]
            pub const fn kind(&self) -> u8 {
                match self { $(Self::$name(_) => $kind,)* }
            }

            fn decode_meta(kind: u8, meta: &[u8]) -> Option<Result<Self, prost::DecodeError>> {
                match kind {
                    $($kind => Some(<$name as prost::Message>::decode(meta).map(Self::$name)),)*
                    _ => None,
                }
            }

            fn meta_len(&self) -> usize {
                match self { $(Self::$name(meta) => prost::Message::encoded_len(meta),)* }
            }

            fn encode_meta(&self, out: &mut BytesMut) {
                match self {
                    $(Self::$name(meta) => prost::Message::encode(meta, out)
                        .expect("a BytesMut grows"),)*
                }
            }
        }

        $(impl From<$name> for Command {
            fn from(meta: $name) -> Self { Self::$name(meta) }
        })*
    };
}

commands! {
    /// Creates the cluster. It is the first command of shard 0.
    1 Bootstrap,
    /// Sets the cluster's settings from this entry on.
    2 Settings,
    /// Starts a device's session.
    3 Attach,
    /// Sends a message to a user or a group. It has a body.
    4 Send,
    /// Changes a group. Its body is the `GroupChange` of the event.
    5 GroupOp,
    /// Applies an entry of another shard's outbox, or of this shard's own. It may have a body.
    6 Deliver,
    /// Records that a destination has applied the outbox up to a number.
    7 OutboxConfirm,
    /// Stores the cursors of devices, and the marks that follow from them.
    8 Acks,
    /// Merges marks from other shards.
    9 Marks,
    /// Deletes the pending rows of marks that their destination has applied.
    10 MarksConfirm,
    /// Writes everything before this log index to segments.
    11 Flush,
    /// Raises an inbox's retention low-water mark and the time before which client ids are too old.
    12 LowWaterMark,
    /// Starts a new incarnation of the outboxes after the shard was restored or its log was truncated.
    13 Incarnation,
    /// Records what a destination had applied from the previous incarnation.
    14 Handshake,
    /// Sets the shard's replicas from this entry on, and their nodes.
    15 Placement,
    /// Plans a merge of runs, which every replica executes. It stands alone in its entry.
    16 Merge,
    /// Changes the members or the desired placement, in shard 0.
    17 TopologyChange,
    /// Raises the shard's retention low-water mark. It stands alone in its entry.
    18 Expire,
    /// Records a shard's committed placement, in shard 0.
    19 Report,
    /// Edits, deletes or reacts to a message. It has a body.
    24 Operation,
    /// Blocks or unblocks a user.
    25 Block,
    /// Changes a user's profile, devices, token cutoff or account data.
    28 Account,
    /// Stores or deletes a key of the server API, in shard 0.
    36 ApiKeyChange,
    /// Stores or deletes a webhook endpoint, in shard 0.
    37 WebhookChange,
    /// Records the results of attempts to deliver webhooks or notifications.
    38 Settle,
    /// Queues dead letters again, or deletes them.
    39 Replay,
    /// Deletes rows of a queue whose endpoint is gone.
    40 Purge,
    /// Sets or removes a device's push subscription.
    41 PushChange,
    /// Records a step in the life of a user's file.
    48 MediaChange,
    /// Removes references to files, and withdraws the files that have none.
    49 SweepFiles,
    /// Replaces or deletes an app's ranking model, in shard 0.
    58 RankingChange,
    /// Flushes, and marks the state for a backup. It stands alone in its entry.
    60 Cut,
    /// Starts a backup job, in shard 0.
    61 BackupJob,
    /// Records the progress of the running backup job, in shard 0.
    62 BackupProgress,
    /// Ends the running backup job, in shard 0.
    63 EndBackupJob,
    /// A step of erasing a user, or of purging deleted data from the disks.
    64 Erase,
    /// Records a restore, a change of the cluster's role or a verification, in shard 0.
    65 BackupUpdate,
    /// Claims the push tokens of subscriptions that were stored before feature level 4.
    70 ClaimTokens,
    /// Changes what the users of an app may do, at the shard that the app hashes to.
    72 PolicyChange,
    /// Stores a user's report of a message. Its body is that message.
    73 MessageReport,
    /// Deletes a report.
    74 Resolve,
    /// Lists users and groups that were created before feature level 4.
    75 Backfill,
    /// Imports a message with its original time. It has a body.
    76 ImportMessage,
    /// Records how far a user has read an imported conversation.
    77 ImportMark,
    /// Records how far a user has read a thread.
    78 ThreadMark,
    /// A step of an app's export or import. It may have a body.
    79 AppMove,
    /// Records the stage and the progress of a split, in shard 0.
    80 SplitStep,
    /// Seals a shard for a doubling, or unseals it.
    81 SplitOrder,
    /// Makes the shard keep half of its keys. It stands alone in its entry.
    82 Split,
    /// Deletes queued events that a split has given to the sibling shard. It stands alone in its entry.
    83 DivideQueues,
}

impl Command {
    /// Whether the command adds, merges, hides or trims runs. The host applies its entry separately.
    pub(crate) const fn changes_runs(&self) -> bool {
        matches!(
            self,
            Self::Flush(_)
                | Self::Cut(_)
                | Self::Merge(_)
                | Self::Expire(_)
                | Self::Split(_)
                | Self::DivideQueues(_)
        )
    }
}

#[cfg(test)]
mod tests;
