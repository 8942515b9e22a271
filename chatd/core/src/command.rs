//! The table of the commands in a shard's Raft log: each one's number, and the function that applies it. A
//! command is a protobuf message, so that fields can be added. The `batch` module lays commands out in a
//! log entry.

pub mod attach;
pub mod backup;
mod batch;
pub mod compaction;
pub mod marks;
pub mod outbox;
pub mod report;
pub mod rules;
pub mod sanction;
pub mod settings;
pub mod split;
pub mod subscription;
pub mod veto;

use attach::Attach;
use backup::{BackupJob, BackupProgress, BackupUpdate, Cut, EndBackupJob};
use bytes::BytesMut;
use chat_proto::ids::ConversationId;
use compaction::{Expire, Flush, LowWaterMark, Merge};
use outbox::{Deliver, Handshake, Incarnation, OutboxConfirm};
use settings::{Bootstrap, Settings};
use split::{DivideQueues, Split, SplitOrder};

use self::report::Report as MessageReport;
use crate::{
    command::marks::{Acks, Marks, MarksConfirm},
    features::{
        accounts::{self, command::Account},
        blocks::{self, command::Block},
        directory::{self, command::Backfill},
        erasure::{self, command::Erase},
        groups::{self, command::GroupOp},
        import::{
            self,
            command::{ImportMark, ImportMessage},
        },
        media::{self, command::MediaChange},
        messages::{self, command::Send},
        moderation::{self, command::Resolve},
        operations::{self, command::Operation},
        permissions::{self, command::PolicyChange},
        queues::{
            self,
            command::{
                ApiKeyChange, ClaimTokens, Purge, PushChange, Replay, Settle, WebhookChange,
            },
        },
        ranking::{self, command::RankingChange},
        receipts,
        threads::{self, command::ThreadMark},
    },
    shard::{
        self,
        changes::Changes,
        view::{Stepped, View},
    },
    topology::{
        change::{Report, TopologyChange},
        placement::Placement,
        split::SplitStep,
    },
};

pub use batch::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, BatchError, COMMAND_HEADER_BYTES, FLAG_SKIPPABLE,
    FORMAT, Item, MAX_COMMANDS, MAX_ENTRY_BYTES, decode,
};

pub(crate) use batch::frees_space;

/// When a shard applies a kind of command.
#[derive(PartialEq)]
enum Applied {
    Always,
    /// The command is refused until the shard has the cluster's settings, and if it was routed by another map.
    WithSettings,
}

macro_rules! commands {
    ($($(#[$doc:meta])* $kind:literal $name:ident, $when:ident => $apply:path,)*) => {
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

            /// Collects the command's writes and effects in `changes`.
            pub(crate) fn apply(&self, shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
                match self {
                    $(Self::$name(command) => {
                        if Applied::$when == Applied::WithSettings {
                            shard.ready()?;
                        }
                        $apply(shard, command, changes)
                    })*
                }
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
    1 Bootstrap, Always => shard::settings::bootstrap,
    /// Sets the cluster's settings from this entry on.
    2 Settings, Always => shard::settings::settings,
    /// Starts a device's session.
    3 Attach, WithSettings => accounts::apply::attach::attach,
    /// Sends a message to a user or a group. It has a body.
    4 Send, WithSettings => send,
    /// Changes a group. Its body is the `GroupChange` of the event.
    5 GroupOp, WithSettings => groups::apply::op,
    /// Applies an entry of another shard's outbox, or of this shard's own. It may have a body.
    6 Deliver, WithSettings => shard::deliver::deliver,
    /// Records that a destination has applied the outbox up to a number.
    7 OutboxConfirm, Always => shard::outbox::confirm,
    /// Stores the cursors of devices, and the marks that follow from them.
    8 Acks, WithSettings => receipts::apply::acks,
    /// Merges marks from other shards.
    9 Marks, WithSettings => receipts::apply::remote,
    /// Deletes the pending rows of marks that their destination has applied.
    10 MarksConfirm, Always => receipts::apply::confirm,
    /// Writes everything before this log index to segments.
    11 Flush, Always => flush,
    /// Raises an inbox's retention low-water mark and the time before which client ids are too old.
    12 LowWaterMark, Always => shard::settings::low_water_mark,
    /// Starts a new incarnation of the outboxes after the shard was restored or its log was truncated.
    13 Incarnation, Always => shard::outbox::incarnation,
    /// Records what a destination had applied from the previous incarnation.
    14 Handshake, Always => shard::outbox::handshake,
    /// Sets the shard's replicas from this entry on, and their nodes.
    15 Placement, Always => shard::settings::placement,
    /// Plans a merge of runs, which every replica executes. It stands alone in its entry.
    16 Merge, Always => merge,
    /// Changes the members or the desired placement, in shard 0.
    17 TopologyChange, Always => shard::topology::change,
    /// Raises the shard's retention low-water mark. It stands alone in its entry.
    18 Expire, Always => shard::compaction::expire,
    /// Records a shard's committed placement, in shard 0.
    19 Report, Always => shard::topology::report,
    /// Edits, deletes or reacts to a message. It has a body.
    24 Operation, WithSettings => operations::apply::commit,
    /// Blocks or unblocks a user.
    25 Block, WithSettings => blocks::apply::commit,
    /// Changes a user's profile, devices, token cutoff or account data.
    28 Account, WithSettings => accounts::apply::apply,
    /// Stores or deletes a key of the server API, in shard 0.
    36 ApiKeyChange, WithSettings => queues::apply::credentials::api_key,
    /// Stores or deletes a webhook endpoint, in shard 0.
    37 WebhookChange, WithSettings => queues::apply::credentials::webhook,
    /// Records the results of attempts to deliver webhooks or notifications.
    38 Settle, WithSettings => queues::apply::settle::apply,
    /// Queues dead letters again, or deletes them.
    39 Replay, WithSettings => queues::apply::settle::replay,
    /// Deletes rows of a queue whose endpoint is gone.
    40 Purge, WithSettings => queues::apply::settle::purge,
    /// Sets or removes a device's push subscription.
    41 PushChange, WithSettings => queues::apply::push::change,
    /// Records a step in the life of a user's file.
    48 MediaChange, WithSettings => media::apply::change,
    /// Replaces or deletes an app's ranking model, in shard 0.
    58 RankingChange, WithSettings => ranking::apply::change,
    /// Flushes, and marks the state for a backup. It stands alone in its entry.
    60 Cut, Always => shard::backup::cut,
    /// Starts a backup job, in shard 0.
    61 BackupJob, Always => shard::backup::begin,
    /// Records the progress of the running backup job, in shard 0.
    62 BackupProgress, Always => shard::backup::advance,
    /// Ends the running backup job, in shard 0.
    63 EndBackupJob, Always => shard::backup::end,
    /// A step of erasing a user, or of purging deleted data from the disks.
    64 Erase, WithSettings => erasure::apply::apply,
    /// Records a restore, a change of the cluster's role or a verification, in shard 0.
    65 BackupUpdate, Always => shard::backup::update,
    /// Claims the push tokens of subscriptions that were stored before feature level 4.
    70 ClaimTokens, WithSettings => queues::apply::tokens::claim_stored,
    /// Changes what the users of an app may do, at the shard that the app hashes to.
    72 PolicyChange, WithSettings => permissions::apply::change,
    /// Stores a user's report of a message. Its body is that message.
    73 MessageReport, WithSettings => moderation::apply::reports::create,
    /// Deletes a report.
    74 Resolve, WithSettings => moderation::apply::reports::resolve,
    /// Lists users and groups that were created before feature level 4.
    75 Backfill, WithSettings => directory::apply::backfill,
    /// Imports a message with its original time. It has a body.
    76 ImportMessage, WithSettings => import::apply::message,
    /// Records how far a user has read an imported conversation.
    77 ImportMark, WithSettings => import::apply::mark,
    /// Records how far a user has read a thread.
    78 ThreadMark, WithSettings => threads::apply::mark,
    /// Records the stage and the progress of a split, in shard 0.
    80 SplitStep, Always => shard::split::step,
    /// Seals a shard for a doubling, or unseals it.
    81 SplitOrder, Always => shard::split::seal,
    /// Makes the shard keep half of its keys. It stands alone in its entry.
    82 Split, Always => split,
    /// Deletes queued events that a split has given to the sibling shard. It stands alone in its entry.
    83 DivideQueues, Always => queues::apply::divide::resume,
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

fn send(shard: &View<'_>, send: &Send, changes: &mut Changes) -> Stepped<()> {
    match ConversationId(send.to).group() {
        Some(group) => groups::apply::message::send(shard, send, group, changes),
        None => messages::apply::send(shard, send, changes),
    }
}

/// Records a flush. The host has already frozen the memtable before this entry.
fn flush(shard: &View<'_>, _: &Flush, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::flush(shard, changes);
    erasure::apply::flush(shard, changes)
}

fn split(shard: &View<'_>, split: &Split, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::flush(shard, changes);
    shard::split::split(shard, *split, changes)?;
    queues::apply::divide::begin(shard, changes)
}

fn merge(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::merge(shard, merge, changes)?;
    erasure::apply::planned(shard, merge, changes)?;
    shard::backup::after_merge(shard, merge, changes)
}

#[cfg(test)]
mod tests;
