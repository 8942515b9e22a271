//! The wire schema of the calls of the server API and the webhook dispatcher, in peer protocol 7.

use crate::base::codec::{codec_enum, codec_protobuf};
use crate::rpc::service::erasure::{Found, LogPlace};
use crate::rpc::service::media::{MediaQuery, MediaRows, Swept};
use crate::rpc::service::queues::{Batch, QueueStatus};
use crate::rpc::service::{self, Call, Query, Reply};
use crate::schema::command;
use crate::schema::command::backup::{
    BackupJob, BackupProgress, BackupUpdate, Backups, EndBackupJob,
};
use crate::schema::command::import::ImportMessage;
use crate::schema::command::media::MediaChange;
use crate::schema::command::permissions::PolicyChange;
use crate::schema::command::queues::{ApiKeyChange, Endpoint, PushChange, WebhookChange};
use crate::schema::command::ranking::{RankingChange, RankingModel};
use crate::schema::rows::directory::{Entry, List, Listed};
use crate::schema::rows::moderation::ReportId;
use crate::schema::rows::policy::Policy;

codec_enum!(Call {
    1 = ApiKey(change),
    214 = BeginBackupJob(job),
    215 = BackupProgress(report),
    216 = EndBackupJob(end),
    217 = BackupUpdate(update),
    2 = Webhook(change),
    208 = Ranking(change),
    209 = Sample(policies),
    3 = Settle(settle),
    180 = Media(change),
    181 = SweepFiles(sweep),
    4 = Replay(replay),
    228 = Erase(erase),
    5 = Purge(purge),
    6 = Push(change),
    240 = ClaimTokens(page),
    241 = Policy(change),
    242 = Resolve(resolve),
    246 = ImportMark(mark),
    243 = Backfill(page),
    247 = Signal { app, signal },
    250 = WatchIdle,
    251 = Move(step, body),
    252 = MovePage(read),
    253 = MoveNames { app, ids },
    7 = Read(query),
    8 = Peek(query),
    9 = Watch { queue, version },
});

codec_enum!(Query {
    1 = ApiKeys(id),
    214 = Backups { with_progress },
    2 = Endpoints,
    228 = Erasure(query),
    208 = Models,
    240 = UnclaimedTokens,
    241 = Policy { app },
    217 = NextPolicy { from },
    246 = Settings,
    245 = Badge { user },
    243 = Directory { app, list, below, limit },
    244 = Unlisted,
    247 = Reactions { group, msg_id, after },
    242 = Reports { app, from, limit },
    248 = ExpiredBefore,
    249 = Support(query),
    250 = EndpointPage { app, page },
    251 = Policies(page),
    252 = Apps { from },
    253 = Move { app, export },
    3 = Queues,
    180 = Media(query),
    181 = NeedsSweep { expired_ms },
    182 = FileScan { rows },
    4 = Due { queue, limit },
    5 = DeadLetters { queue, after, limit },
});

codec_enum!(MediaQuery {
    1 = File { user, id },
    2 = List { user, after },
    3 = Due,
    4 = UsedUntil(ms),
    5 = Displaced { user, id, high, low },
    6 = Owners { after },
});

codec_protobuf!(
    MediaChange,
    MediaRows,
    command::file_references::SweepFiles,
    command::file_references::ScannedPage,
    Swept,
);

codec_enum!(service::erasure::Query {
    1 = Open,
    2 = Erasures { first, limit },
    3 = Shard,
    4 = User { user },
    5 = Groups { user, after },
    6 = Successor { group, user },
    7 = Inbox { user, after },
    8 = Written { group, user, after },
    16 = Reacted { group, user, after },
    15 = Imported { shard, app, user, from },
});

codec_enum!(List {
    1 = Users,
    2 = Groups,
    3 = Sanctioned,
});

codec_enum!(Reply {
    1 = Done,
    247 = Reactions(users),
    2 = Count(count),
    228 = Erasure(found),
    3 = ApiKeys(keys),
    214 = Backups(jobs),
    180 = Media(rows),
    181 = Swept(swept),
    182 = Scanned(page),
    208 = Models(models),
    209 = Samples { samples, waiting, dropped },
    4 = Endpoints { revision, endpoints },
    5 = Queues { revision, queues },
    240 = UnclaimedTokens(page),
    241 = Policy(policy),
    242 = Reports(reports),
    246 = Settings(settings),
    243 = Directory(listed),
    244 = Unlisted(page),
    249 = Support(found),
    250 = Started(queues),
    251 = Policies { revision, policies },
    252 = Apps { names, next },
    253 = Move(reply),
    6 = Batch(batch),
});

codec_protobuf!(
    command::queues::ApiKey,
    ApiKeyChange,
    BackupJob,
    BackupProgress,
    BackupUpdate,
    Backups,
    EndBackupJob,
    Endpoint,
    command::erasure::Erase,
    Found,
    LogPlace,
    WebhookChange,
    RankingChange,
    RankingModel,
    service::ranking::Policy,
    service::ranking::Sample,
    command::queues::Settle,
    command::queues::Replay,
    command::queues::Purge,
    PushChange,
    command::queues::ClaimTokens,
    PolicyChange,
    Policy,
    command::import::ImportMark,
    ImportMessage,
    command::directory::Backfill,
    Entry,
    Listed,
    command::report::Report,
    ReportId,
    command::moderation::Resolve,
    service::moderation::Reports,
    Batch,
    QueueStatus,
    service::support::Support,
    service::PageFrom,
    command::app_move::AppMove,
    service::app_move::PageRead,
    service::app_move::Ids,
    service::app_move::MoveReply,
    chat_proto::frame::Signal,
);
