//! Repeats the revocations, bans and deletions that a restored cluster has forgotten. The server makes each of them.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, target::To},
    ids::{ConversationId, UserId},
    limits::Limits,
};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::router;
use chatd_core::rpc::request::{GroupRead, Request, ToShard};
use chatd_core::rpc::service::Call;
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use chatd_core::schema::command::media::{MediaChange, MediaStep};
use chatd_core::schema::command::permissions::PolicyChange;
use chatd_core::schema::command::queues::{ApiKey, ApiKeyChange, Endpoint, WebhookChange};
use chatd_core::schema::command::sanction::SanctionChange;
use chatd_core::schema::rows::policy::AppLimits;
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use super::apps;
use super::erasure::SERVER_NAME;
use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};
use crate::shards::removals::{Removal, Subject};

/// The removals that are repeated at once.
const CONCURRENCY: usize = 32;
const RETRY: Duration = Duration::from_millis(500);
/// The members that one step of a group's deletion removes.
const STEP_MEMBERS: u32 = 1_000;
/// The most shards that an operation on a message tries.
const OPERATION_ATTEMPTS: usize = 3;

/// Repeats the removals that no later record has undone, and returns their number. It waits for leaders.
pub(crate) async fn repeat(caller: &Caller, mut records: Vec<Removal>) -> usize {
    records.sort_by_key(|it| it.unix_ms);
    let by_subject = |it: Removal| ((it.app.clone(), it.subject.clone()), it);
    let mut newest: BTreeMap<_, _> = records.into_iter().map(by_subject).collect();
    newest.retain(|_, it| !it.is_undone);
    let count = newest.len();
    let repeated = |removal| async move { until_repeated(caller, &removal).await };
    stream::iter(Vec::from_iter(newest.into_values()))
        .for_each_concurrent(CONCURRENCY, repeated)
        .await;
    count
}

async fn until_repeated(caller: &Caller, removal: &Removal) {
    while let Err(refusal) = Box::pin(repeat_one(caller, removal)).await {
        match refusal.code {
            // The backup does not have the subject, or has its removal already.
            Code::NotFound | Code::MessageDeleted => return,
            code if code.retryable() => sleep(RETRY).await,
            _ => {
                // The address of a file is a secret.
                let subject =
                    Some(&removal.subject).filter(|it| !matches!(it, Subject::File { .. }));
                tracing::warn!(app = removal.app, ?subject, %refusal, "the restore cannot repeat a removal");
                return;
            }
        }
    }
}

async fn repeat_one(caller: &Caller, removal: &Removal) -> Result<(), Refusal> {
    let (app, op_id) = (&removal.app, new_op_id());
    match removal.subject.clone() {
        Subject::ApiKey(id) => {
            let key = ApiKey {
                id,
                ..ApiKey::default()
            };
            let call = Call::ApiKey(ApiKeyChange { key, delete: true });
            caller.call(SYSTEM, call).await.map(drop)
        }
        Subject::Webhook(name) => {
            let change = WebhookChange {
                endpoint: Endpoint {
                    app: app.clone(),
                    name,
                    ..Endpoint::default()
                },
                delete: true,
                ..WebhookChange::default()
            };
            caller.call(SYSTEM, Call::Webhook(change)).await.map(drop)
        }
        Subject::App => suspend(caller, app).await,
        Subject::Tokens { user } => {
            let change = AccountChange::TokensNotBefore(removal.until_ms);
            change_account(caller, removal, user, change).await
        }
        Subject::Device { user, device } => {
            let revoke = RevokeDevice {
                device,
                even_unknown: true,
            };
            change_account(caller, removal, user, AccountChange::RevokeDevice(revoke)).await
        }
        Subject::Sanction {
            group,
            user,
            is_ban,
        } => sanction(caller, removal, group, user, is_ban).await,
        Subject::Member { group, user } => {
            let remove = frame::GroupRemove {
                op_id,
                group,
                members: vec![user],
            };
            change_group(caller, app, Body::GroupRemove(remove)).await
        }
        Subject::Group(group) => delete_group(caller, app, group).await,
        Subject::Message {
            user,
            conversation,
            id,
        } => {
            let delete = frame::Delete {
                op_id,
                conversation,
                msg_id: id,
                for_everyone: true,
            };
            delete_message(caller, app, UserId(user), Body::Delete(delete)).await
        }
        Subject::File {
            user,
            id,
            secret,
            spares_reports,
        } => {
            let step = if spares_reports {
                MediaStep::Withdraw(())
            } else {
                MediaStep::Delete(())
            };
            let change = MediaChange {
                user,
                id,
                secret: secret.into(),
                step: Some(step),
            };
            let key = UserId(user).key();
            caller.call_home(key, Call::Media(change)).await.map(drop)
        }
    }
}

fn new_op_id() -> Bytes {
    uuid::Uuid::now_v7().into_bytes().to_vec().into()
}

async fn suspend(caller: &Caller, app: &str) -> Result<(), Refusal> {
    let change = PolicyChange {
        app: Subscription::hash_of(app),
        limits: Some(AppLimits {
            name: app.to_owned(),
            suspended: Some(true),
            ..AppLimits::default()
        }),
        ..PolicyChange::default()
    };
    apps::change(caller, change).await.map(drop)
}

async fn sanction(
    caller: &Caller,
    removal: &Removal,
    group: Option<u64>,
    user: u64,
    ban: bool,
) -> Result<(), Refusal> {
    let left_ms = removal.until_ms.saturating_sub(clock::now().unix_ms);
    if removal.until_ms != 0 && left_ms == 0 {
        return Ok(());
    }
    let duration_seconds = u32::try_from(left_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
    let reason = removal.reason.clone();
    let Some(group) = group else {
        let change = SanctionChange {
            ban,
            duration_seconds,
            reason,
            ..SanctionChange::default()
        };
        return change_account(caller, removal, user, AccountChange::Sanction(change)).await;
    };
    let sanction = frame::GroupSanction {
        op_id: new_op_id(),
        group,
        user: Some(frame::Target {
            to: Some(To::User(user)),
        }),
        ban,
        lift: false,
        duration_seconds,
        reason,
    };
    change_group(caller, &removal.app, Body::GroupSanction(sanction)).await
}

async fn change_account(
    caller: &Caller,
    removal: &Removal,
    user: u64,
    change: AccountChange,
) -> Result<(), Refusal> {
    let account = Account {
        app: removal.app.clone(),
        user,
        name: removal.name.clone(),
        change: Some(change),
    };
    let map = caller.map();
    let shard = router::of_user(&map, UserId(user));
    let build = |origin| {
        let account = Box::new(account.clone());
        Ok(ToShard::new(
            &map,
            shard,
            Request::Account { origin, account },
        ))
    };
    caller.request(build).await.map(drop)
}

async fn change_group(caller: &Caller, app: &str, frame: Body) -> Result<(), Refusal> {
    let (map, limits, salt) = (caller.map(), Limits::default(), rand::random());
    let actor = Actor::new(
        app,
        SERVER_NAME,
        &limits,
        &map,
        caller.shards.peers().level(),
    );
    let build = |origin| actor.group_op(frame.clone(), origin, salt);
    caller.request(build).await.map(drop)
}

async fn delete_group(caller: &Caller, app: &str, id: u64) -> Result<(), Refusal> {
    let group = ConversationId(id).group().ok_or_else(unexpected)?;
    let (map, limits) = (caller.map(), Limits::default());
    let actor = Actor::new(
        app,
        SERVER_NAME,
        &limits,
        &map,
        caller.shards.peers().level(),
    );
    let read_members = |origin| {
        let read = GroupRead::Members {
            cursor: Bytes::new(),
            limit: STEP_MEMBERS,
        };
        let request = Request::ReadGroup {
            origin,
            user: UserId(0),
            app: app.to_owned(),
            group,
            read,
        };
        Ok(ToShard::new(&map, router::of_group(&map, group), request))
    };
    loop {
        let Body::MembersPage(page) = caller.frame(read_members).await? else {
            return Err(unexpected());
        };
        let members = page.members.iter().map(|it| it.user).collect();
        let remove = frame::GroupRemove {
            op_id: new_op_id(),
            group: id,
            members,
        };
        let salt = rand::random();
        let deleted = caller.frame(|origin| actor.delete_group(&remove, origin, salt));
        let is_empty = matches!(deleted.await?, Body::GroupState(it) if it.members == 0);
        if is_empty || page.members.is_empty() {
            return Ok(());
        }
    }
}

async fn delete_message(
    caller: &Caller,
    app: &str,
    user: UserId,
    frame: Body,
) -> Result<(), Refusal> {
    let (map, limits) = (caller.map(), Limits::default());
    let actor = Actor::new(
        app,
        SERVER_NAME,
        &limits,
        &map,
        caller.shards.peers().level(),
    )
    .with_id(user);
    for attempt in 0..OPERATION_ATTEMPTS {
        let build = |origin| {
            let first = actor.operation(frame.clone(), origin)?;
            let mut chain = std::iter::successors(Some(first), |it| actor.build_fallback(it));
            let missing = || Refusal::new(Code::NotFound, "no such message");
            chain.nth(attempt).ok_or_else(missing)
        };
        match caller.request(build).await {
            Err(refusal) if refusal.code == Code::NotFound => {}
            answer => return answer.map(drop),
        }
    }
    Ok(())
}
