//! The calls that the server API and the webhook dispatcher make to shards, and their replies.
//!
//! A call travels like a session's request, so it reaches the shard's leader from any node. Every call
//! is idempotent, and its caller repeats it after a timeout or a leader change.

use chat_proto::ids::{GroupId, MsgId, UserId};

use crate::{
    command::{
        backup::{BackupJob, BackupProgress, BackupUpdate, Backups, EndBackupJob},
        settings::Settings,
    },
    features::{
        directory::command::Backfill,
        erasure,
        import::command::ImportMark,
        media,
        moderation::{command::Resolve, message::Reports},
        permissions::command::PolicyChange,
        queues::{
            command::{
                ApiKey, ApiKeyChange, ClaimTokens, Endpoint, Purge, PushChange, Replay, Settle,
                WebhookChange,
            },
            message::{Batch, QueueStatus},
        },
        ranking::{
            command::{RankingChange, RankingModel},
            message::{Policy, Sample},
        },
    },
    level::Feature,
    rows::{
        directory::{Entry, List, Listed},
        moderation::ReportId,
        policy,
    },
};

/// What is asked of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// At shard 0. The reply is [`Reply::ApiKeys`] with the stored key, or [`Reply::Done`].
    ApiKey(ApiKeyChange),
    /// At shard 0. The reply is [`Reply::Backups`].
    BeginBackupJob(Box<BackupJob>),
    /// At shard 0. The reply is [`Reply::Done`].
    BackupProgress(BackupProgress),
    /// At shard 0. The reply is [`Reply::Backups`].
    EndBackupJob(EndBackupJob),
    /// At shard 0. The reply is [`Reply::Done`].
    BackupUpdate(BackupUpdate),
    /// At shard 0. The reply is [`Reply::Endpoints`] with the stored endpoint, if any.
    Webhook(WebhookChange),
    /// At shard 0. The reply is [`Reply::Models`] with the app's model afterwards, if it has one.
    Ranking(RankingChange),
    /// Sets the leader's ranking policies, and takes some of its samples. The reply is
    /// [`Reply::Samples`]. The samples of a lost reply are lost.
    Sample(Vec<Policy>),
    /// The reply is [`Reply::Count`] of the new dead letters.
    Settle(Settle),
    /// The reply is [`Reply::Count`] of the dead letters that were found.
    Replay(Replay),
    /// The reply is [`Reply::Count`] of the deleted events, which is 0 at the end.
    Purge(Purge),
    /// At the user's shard. The reply is [`Reply::Done`].
    Push(PushChange),
    /// The reply is [`Reply::Done`].
    ClaimTokens(ClaimTokens),
    /// At the user's shard. The reply is [`Reply::Media`] with the file, if it still has a row.
    Media(media::command::MediaChange),
    /// The reply is [`Reply::Erasure`].
    Erase(erasure::command::Erase),
    /// At the shard that the app hashes to. The reply is [`Reply::Policy`].
    Policy(PolicyChange),
    /// At the shard of the report. The reply is [`Reply::Done`].
    Resolve(Resolve),
    /// The reply is [`Reply::Done`].
    Backfill(Backfill),
    /// At the user's shard. The reply is [`Reply::Done`].
    ImportMark(ImportMark),
    /// A linearizable read.
    Read(Query),
    /// A read of the leader's applied state, which needs no round trip and may be stale.
    Peek(Query),
    /// Waits until a queue has new work. The reply is [`Reply::Done`]. It may never come, so the
    /// caller sets a timeout.
    Watch {
        /// The queue.
        queue: u64,
        /// The [`Batch::version`] that the caller has seen.
        version: u64,
    },
}

impl Call {
    /// The feature without which a shard does not know the call.
    pub(crate) const fn feature(&self) -> Feature {
        match self {
            Self::ClaimTokens(_)
            | Self::Read(Query::UnclaimedTokens)
            | Self::Peek(Query::UnclaimedTokens)
            | Self::EndBackupJob(EndBackupJob {
                only_destination: Some(_),
                ..
            }) => Feature::Privacy,
            Self::BackupUpdate(_) | Self::Read(Query::NextPolicy { .. }) => Feature::Ownership,
            Self::Policy(_) | Self::Read(Query::Policy { .. }) => Feature::Permissions,
            Self::Resolve(_) | Self::Read(Query::Reports { .. }) => Feature::Moderation,
            Self::Backfill(_) | Self::Read(Query::Directory { .. } | Query::Unlisted) => {
                Feature::Directory
            }
            Self::Peek(Query::Badge { .. }) => Feature::NativePush,
            Self::ImportMark(_) | Self::Read(Query::Settings) => Feature::Import,
            Self::Media(media::command::MediaChange {
                step: Some(media::command::MediaStep::Withdraw(())),
                ..
            }) => Feature::OwnCopies,
            Self::Read(Query::Reactions { .. }) => Feature::PublicTexts,
            Self::Read(Query::Erasure(erasure::message::Query::Imported { .. })) => {
                Feature::ImportedAuthors
            }
            _ => Feature::ServerApi,
        }
    }
}

/// A read of a shard's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// One API key or all of them, at shard 0.
    ApiKeys(Option<u64>),
    /// The jobs on the backups, at shard 0.
    Backups {
        /// Whether to read the progress of the running job too.
        with_progress: bool,
    },
    /// All webhook endpoints, at shard 0.
    Endpoints,
    /// The rows of uploaded files.
    Media(media::message::MediaQuery),
    /// A read for an erasure or an export. The reply is [`Reply::Erasure`].
    Erasure(erasure::message::Query),
    /// All ranking models, at shard 0.
    Models,
    /// The next inboxes whose push tokens may have no owner yet.
    UnclaimedTokens,
    /// This shard's copy of an app's policy.
    Policy {
        /// The hash of the app.
        app: u64,
    },
    /// The policy of the next app that has one. The reply is [`Reply::Done`] after the last.
    NextPolicy {
        /// The lowest hash of an app.
        from: u64,
    },
    /// The unresolved reports of an app, by rising id.
    Reports {
        /// The hash of the app.
        app: u64,
        /// The lowest id.
        from: ReportId,
        /// Reports at most.
        limit: u32,
    },
    /// This shard's part of a list of users or groups, newest first.
    Directory {
        /// The hash of the app.
        app: u64,
        /// Which list.
        list: List,
        /// The last entry of the previous page.
        below: Option<Entry>,
        /// Entries at most.
        limit: u32,
    },
    /// The next inboxes and groups that may not be listed yet.
    Unlisted,
    /// The number on the icon of a user's app. The reply is [`Reply::Count`].
    Badge {
        /// A user of this shard.
        user: UserId,
    },
    /// The cluster's limits and retention.
    Settings,
    /// A page of the users who have reacted to a group's message.
    Reactions {
        /// A group of this shard.
        group: GroupId,
        /// The message.
        msg_id: MsgId,
        /// The last user of the previous page, or 0.
        after: UserId,
    },
    /// The state of all queues.
    Queues,
    /// The events of a queue whose next attempt is due.
    Due {
        /// The queue.
        queue: u64,
        /// Events at most.
        limit: u32,
    },
    /// The dead letters of a queue, oldest first.
    DeadLetters {
        /// The queue.
        queue: u64,
        /// The last number of the previous page, or 0.
        after: u64,
        /// Events at most.
        limit: u32,
    },
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The call is complete.
    Done,
    /// How many events the call affected or counted.
    Count(u64),
    /// The rows of uploaded files.
    Media(media::message::MediaRows),
    /// The answer to a step or a read of an erasure.
    Erasure(Box<erasure::message::Found>),
    /// API keys, by id.
    ApiKeys(Vec<ApiKey>),
    /// The jobs on the backups.
    Backups(Box<Backups>),
    /// What the users of an app may do.
    Policy(policy::Policy),
    /// Unresolved reports.
    Reports(Reports),
    /// A shard's part of a list.
    Directory(Listed),
    /// The command to commit, or `None` if every user and group is listed.
    Unlisted(Option<Backfill>),
    /// The cluster's settings.
    Settings(Box<Settings>),
    /// Users by rising id, each with their reactions. The last page is empty.
    Reactions(Vec<(UserId, Vec<String>)>),
    /// Ranking models.
    Models(Vec<RankingModel>),
    /// Training samples for ranking.
    Samples {
        /// Oldest first.
        samples: Vec<Sample>,
        /// The sends that wait for a further call.
        waiting: u64,
        /// The sends that found the leader's queue full since the last call.
        dropped: u64,
    },
    /// Webhook endpoints.
    Endpoints {
        /// The revision of the subscriptions that includes them.
        revision: u64,
        /// By id.
        endpoints: Vec<Endpoint>,
    },
    /// The queues of a shard.
    Queues {
        /// The revision of the subscriptions that the shard has applied.
        revision: u64,
        /// By id.
        queues: Vec<QueueStatus>,
    },
    /// The command to commit, or `None` if every push token has an owner.
    UnclaimedTokens(Option<ClaimTokens>),
    /// Events of one queue.
    Batch(Batch),
}
