//! The calls that the server API and the webhook dispatcher make to shards, and their replies.
//!
//! A call travels like a session's request, so it reaches the shard's leader from any node. Every call
//! is idempotent, and its caller repeats it after a timeout or a leader change.

pub mod app_move;
pub mod erasure;
pub mod media;
pub mod moderation;
pub mod queues;
pub mod ranking;
pub mod support;

use chat_proto::ids::{GroupId, MsgId, UserId};

use self::erasure::Found;
use self::media::{MediaQuery, MediaRows, Swept};
use self::moderation::Reports;
use self::queues::{Batch, QueueStatus};
use self::ranking::{Policy, Sample};
use crate::base::level::Feature;
use crate::schema::command;
use crate::schema::command::app_move::AppMove;
use crate::schema::command::backup::{
    BackupJob, BackupProgress, BackupStep, BackupUpdate, Backups, EndBackupJob,
};
use crate::schema::command::directory::Backfill;
use crate::schema::command::file_references::{ScannedPage, SweepFiles};
use crate::schema::command::import::ImportMark;
use crate::schema::command::media::{MediaChange, MediaStep};
use crate::schema::command::moderation::Resolve;
use crate::schema::command::permissions::PolicyChange;
use crate::schema::command::queues::{
    ApiKey, ApiKeyChange, ClaimTokens, Endpoint, Purge, PushChange, Replay, Settle, WebhookChange,
};
use crate::schema::command::ranking::{RankingChange, RankingModel};
use crate::schema::rows::directory::{Entry, List, Listed};
use crate::schema::rows::moderation::ReportId;
use crate::schema::rows::policy;
use crate::schema::settings::Settings;

/// The type of a signal that reaches clients as TYPING. Its data is `true` or `false`.
pub const TYPING: &str = "typing";

/// A call to a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Stores or deletes an API key, at shard 0. The reply is [`Reply::ApiKeys`] with that key, or [`Reply::Done`].
    ApiKey(ApiKeyChange),
    /// Starts a backup job, at shard 0. The reply is [`Reply::Backups`].
    BeginBackupJob(Box<BackupJob>),
    /// Records a backup job's progress, at shard 0. The reply is [`Reply::Done`].
    BackupProgress(BackupProgress),
    /// Ends a backup job, at shard 0. The reply is [`Reply::Backups`].
    EndBackupJob(EndBackupJob),
    /// Records a restore, a change of the role or a verification, at shard 0. The reply is [`Reply::Done`].
    BackupUpdate(BackupUpdate),
    /// Changes a webhook endpoint, at shard 0. The reply is [`Reply::Endpoints`] with the stored endpoint, if any.
    Webhook(WebhookChange),
    /// Changes an app's model, at shard 0. The reply is [`Reply::Models`] with its model afterwards, if it has one.
    Ranking(RankingChange),
    /// Sets the leader's ranking policies, and takes some of its samples. The reply is
    /// [`Reply::Samples`]. The samples of a lost reply are lost.
    Sample(Vec<Policy>),
    /// Records the results of delivery attempts. The reply is [`Reply::Count`] of the new dead letters.
    Settle(Settle),
    /// Queues dead letters again, or deletes them. The reply is [`Reply::Count`] of those that were found.
    Replay(Replay),
    /// Deletes events of an orphaned queue. The reply is [`Reply::Count`] of those, which is 0 at the end.
    Purge(Purge),
    /// Sets or removes a push subscription, at the user's shard. The reply is [`Reply::Done`].
    Push(PushChange),
    /// Claims the push tokens of older subscriptions. The reply is [`Reply::Done`].
    ClaimTokens(ClaimTokens),
    /// Changes a file, at the user's shard. The reply is [`Reply::Media`] with the file, if it still has a row.
    Media(MediaChange),
    /// Removes references to files, or withdraws unused files. The reply is [`Reply::Swept`].
    SweepFiles(SweepFiles),
    /// Applies a step of an erasure or a purge round. The reply is [`Reply::Erasure`].
    Erase(command::erasure::Erase),
    /// Changes an app's policy, at the shard that the app hashes to. The reply is [`Reply::Policy`].
    Policy(PolicyChange),
    /// Deletes a report, at the shard that stores it. The reply is [`Reply::Done`].
    Resolve(Resolve),
    /// Adds older users and groups to the directory. The reply is [`Reply::Done`].
    Backfill(Backfill),
    /// Raises a read mark in an imported conversation, at the user's shard. The reply is [`Reply::Done`].
    ImportMark(ImportMark),
    /// Applies a step of an export or an import, with its body. The reply is [`Reply::Move`], like that of the next two.
    Move(Box<AppMove>, bytes::Bytes),
    /// Reads a page of an export's cut.
    MovePage(Box<app_move::PageRead>),
    /// Names users and groups, if they belong to the app.
    MoveNames {
        /// The app.
        app: String,
        /// Users and groups of this shard.
        ids: app_move::Ids,
    },
    /// Shows a signal, from the receiver's shard or the group's home. The reply is [`Reply::Count`] of its users. A
    /// repetition may show it twice.
    Signal {
        /// The app.
        app: String,
        /// The signal, with the conversation as its sender sees it.
        signal: chat_proto::frame::Signal,
    },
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
    /// Like `Watch`, for all idle queues of policies. The reply is [`Reply::Started`].
    WatchIdle,
}

/// A page of a list that seldom changes. It has up to `MAX_BATCH` items.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PageFrom {
    /// The revision that the caller has, at which the page is empty.
    #[prost(uint64, optional, tag = "1")]
    pub known: Option<u64>,
    /// The lowest id.
    #[prost(fixed64, tag = "2")]
    pub from: u64,
}

impl Call {
    /// The feature without which a shard does not know the call.
    pub(crate) fn feature(&self) -> Feature {
        match self {
            Self::Move(..)
            | Self::MovePage(_)
            | Self::MoveNames { .. }
            | Self::Read(Query::Move { .. })
            | Self::Policy(PolicyChange {
                explicit: Some(_), ..
            }) => Feature::AppMoves,
            Self::Settle(it) if it.outcomes.iter().any(|it| !it.results.is_empty()) => {
                Feature::Backend
            }
            Self::Policy(it) if it.limits.is_some() || it.webhooks.is_some() => Feature::Backend,
            Self::SweepFiles(_) | Self::Peek(Query::NeedsSweep { .. } | Query::FileScan { .. }) => {
                Feature::FileReferences
            }
            Self::BackupUpdate(BackupUpdate {
                step:
                    Some(
                        BackupStep::RemovedDisks(_)
                        | BackupStep::MediaFound(_)
                        | BackupStep::SameMedia(_)
                        | BackupStep::MediaSearched(_)
                        | BackupStep::FirstUpload(()),
                    ),
            })
            | Self::Read(Query::Media(MediaQuery::Owners { .. }))
            | Self::Peek(Query::Media(MediaQuery::Owners { .. })) => Feature::Places,
            Self::Signal { .. }
            | Self::WatchIdle
            | Self::Media(MediaChange {
                step: Some(MediaStep::WithdrawUnused(_)),
                ..
            }) => Feature::Backend,
            Self::Read(query) | Self::Peek(query)
                if matches!(
                    query,
                    Query::Support(_)
                        | Query::EndpointPage { .. }
                        | Query::Policies(_)
                        | Query::Apps { .. }
                        | Query::Media(MediaQuery::UsedUntil(_) | MediaQuery::Displaced { .. })
                        | Query::ExpiredBefore
                        | Query::Erasure(erasure::Query::Reacted { .. })
                ) =>
            {
                Feature::Backend
            }
            Self::EndBackupJob(EndBackupJob { seen: Some(_), .. }) => Feature::Places,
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
            Self::Media(MediaChange {
                step: Some(MediaStep::Withdraw(())),
                ..
            }) => Feature::OwnCopies,
            Self::Read(Query::Reactions { .. }) => Feature::PublicTexts,
            Self::Read(Query::Erasure(erasure::Query::Imported { .. })) => Feature::ImportedAuthors,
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
    Media(MediaQuery),
    /// A read for an erasure or an export. The reply is [`Reply::Erasure`].
    Erasure(erasure::Query),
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
        /// The most reports in the page.
        limit: u32,
    },
    /// This shard's part of a list of users or groups, newest first.
    Directory {
        /// The hash of the app.
        app: u64,
        /// The list that is read.
        list: List,
        /// The last entry of the previous page.
        below: Option<Entry>,
        /// The most entries in the page.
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
    /// The time before which all messages of the shard have expired. The reply is [`Reply::Count`] of ms since 1970.
    ExpiredBefore,
    /// Whether [`Call::SweepFiles`] has work. The reply is [`Reply::Count`] of 0 or 1.
    NeedsSweep {
        /// The same as [`SweepFiles::expired_ms`].
        expired_ms: u64,
    },
    /// The next page of the scan for files. The reply is [`Reply::Scanned`], or [`Reply::Done`] if the scan has ended.
    FileScan {
        /// The most rows to read.
        rows: u32,
    },
    /// A user's devices, and the delivery of a message.
    Support(support::SupportQuery),
    /// Some endpoints, at shard 0.
    EndpointPage {
        /// The hash of the only app, all of whose endpoints are read.
        app: Option<u64>,
        /// The page.
        page: PageFrom,
    },
    /// This shard's policies, by the hash of their apps.
    Policies(PageFrom),
    /// Some of the apps that have a user or a group in this shard.
    Apps {
        /// The lowest hash of an app.
        from: u64,
    },
    /// This shard's part of an app's export and import. The reply is [`Reply::Move`].
    Move {
        /// The hash of the app.
        app: u64,
        /// The id of the export.
        export: u64,
    },
    /// The state of all queues.
    Queues,
    /// The events of a queue whose next attempt is due.
    Due {
        /// The queue.
        queue: u64,
        /// The most events in the page.
        limit: u32,
    },
    /// The dead letters of a queue, oldest first.
    DeadLetters {
        /// The queue.
        queue: u64,
        /// The last number of the previous page, or 0.
        after: u64,
        /// The most events in the page.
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
    Media(MediaRows),
    /// The result of one step of the sweep of files.
    Swept(Swept),
    /// A page of the scan for files.
    Scanned(Box<ScannedPage>),
    /// The answer to a step or a read of an erasure.
    Erasure(Box<Found>),
    /// The answer to a step or a read of an export or an import.
    Move(Box<app_move::MoveReply>),
    /// API keys, by id.
    ApiKeys(Vec<ApiKey>),
    /// The jobs on the backups.
    Backups(Box<Backups>),
    /// What the users of an app may do.
    Policy(policy::Policy),
    /// A page of policies.
    Policies {
        /// The shard's count of changes.
        revision: u64,
        /// The policies.
        policies: Vec<policy::Policy>,
    },
    /// A page of apps.
    Apps {
        /// Their names.
        names: Vec<String>,
        /// Where the next page begins.
        next: Option<u64>,
    },
    /// The queues that have got work.
    Started(Vec<u64>),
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
    /// A user's devices, and the delivery of a message.
    Support(support::Support),
    /// Ranking models.
    Models(Vec<RankingModel>),
    /// Training samples for ranking.
    Samples {
        /// The samples, oldest first.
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
        /// The endpoints, by id.
        endpoints: Vec<Endpoint>,
    },
    /// The queues of a shard.
    Queues {
        /// The revision of the subscriptions that the shard has applied.
        revision: u64,
        /// The queues, by id.
        queues: Vec<QueueStatus>,
    },
    /// The command to commit, or `None` if every push token has an owner.
    UnclaimedTokens(Option<ClaimTokens>),
    /// Events of one queue.
    Batch(Batch),
}
