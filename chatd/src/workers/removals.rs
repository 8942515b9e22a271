//! Repeats the revocations, bans and deletions that a restored cluster has forgotten. The server makes each of them.

mod newer;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, target::To},
    ids::{ConversationId, GroupId, UserId},
    limits::Limits,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::router;
use chatd_core::rpc::request::{GroupRead, Request, ToShard};
use chatd_core::rpc::service::{Call, erasure};
use chatd_core::rpc::session::{Origin, ToSession};
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use chatd_core::schema::command::media::{MediaChange, MediaStep};
use chatd_core::schema::command::permissions::PolicyChange;
use chatd_core::schema::command::queues::{ApiKey, ApiKeyChange, Endpoint, WebhookChange};
use chatd_core::schema::command::sanction::SanctionChange;
use chatd_core::schema::rows::account::Token;
use chatd_core::schema::rows::policy::AppLimits;
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use super::apps;
use super::erasure::SERVER_NAME;
use crate::base::clock;
use crate::shards::caller::{Caller, unexpected};
use crate::shards::erasures;
use crate::shards::removals::{Removal, Subject};

/// The removals that are repeated at once.
const CONCURRENCY: usize = 32;
const RETRY: Duration = Duration::from_millis(500);
/// The attempts after which a damaged shard or an internal error counts as a failure.
const FAULTY_ATTEMPTS: u64 = 5;
/// A removal that waits for a leader is logged once in so many attempts.
const ATTEMPTS_PER_LOG: u64 = 20;
/// The members that one step of a group's deletion removes.
const STEP_MEMBERS: u32 = 1_000;
/// The most shards that an operation on a message tries.
const OPERATION_ATTEMPTS: usize = 3;

/// Repeats the removals that no later record has undone. It waits for leaders, and returns a line for each failure.
pub(crate) async fn repeat(caller: &Caller, mut records: Vec<Removal>) -> Vec<String> {
    records.sort_by_key(|it| (it.unix_ms, !it.is_incomplete));
    let mut newest = BTreeMap::<(String, Subject), Removal>::new();
    for mut record in records {
        let key = (record.app.clone(), record.subject.clone());
        if let Some(earlier) = newest.remove(&key) {
            record.endpoints.extend(earlier.endpoints);
        }
        newest.insert(key, record);
    }
    newest.retain(|_, it| !it.is_undone);
    let count = newest.len();
    // The changes of one group are made in order: a successor must not be removed meanwhile, and members precede bans.
    let (mut groups, mut lists) = (BTreeMap::<u64, Vec<Removal>>::new(), Vec::new());
    for removal in newest.into_values().rev() {
        match removal.subject {
            Subject::Group(group)
            | Subject::Member { group, .. }
            | Subject::Sanction {
                group: Some(group), ..
            } => groups.entry(group).or_default().push(removal),
            _ => lists.push(vec![removal]),
        }
    }
    lists.extend(groups.into_values());
    let repeated = |list: Vec<Removal>| async move {
        let mut failures = Vec::new();
        for removal in list {
            failures.extend(until_repeated(caller, &removal).await);
        }
        failures
    };
    let all = stream::iter(lists).map(repeated);
    let failures: Vec<String> = all.buffer_unordered(CONCURRENCY).concat().await;
    tracing::info!(
        count = count - failures.len(),
        "the restore has repeated the later revocations, bans and deletions"
    );
    failures
}

/// Returns the description of a failure.
async fn until_repeated(caller: &Caller, removal: &Removal) -> Option<String> {
    let subject = match &removal.subject {
        // The address of a file is a secret.
        Subject::File { user, id, .. } => format!("File {{ user: {user}, id: {id} }}"),
        subject => format!("{subject:?}"),
    };
    let (app, mut attempts) = (&removal.app, 0);
    loop {
        let refusal = Box::pin(repeat_one(caller, removal)).await.err()?;
        attempts += 1;
        let may_pass = match refusal.code {
            // The record lacks the name with which the user would have been created.
            Code::NotFound if removal.is_incomplete => false,
            // The backup does not have the subject, or has its removal already.
            Code::NotFound | Code::MessageDeleted => return None,
            Code::Damaged | Code::Internal => attempts < FAULTY_ATTEMPTS,
            code => code.retryable(),
        };
        if !may_pass {
            return Some(format!("{subject} in the app \"{app}\": {refusal}"));
        }
        if attempts % ATTEMPTS_PER_LOG == 2 {
            tracing::info!(app, subject, %refusal, "the restore waits to repeat a removal");
        }
        sleep(RETRY).await;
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
            if newer::has_webhook(caller, removal, &name).await? {
                return Ok(());
            }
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
        Subject::Device { user, device } => revoke_device(caller, removal, user, device).await,
        Subject::Sanction {
            group,
            user,
            is_ban,
        } => sanction(caller, removal, group, user, is_ban).await,
        Subject::Member { group, user } => remove_member(caller, removal, group, user).await,
        Subject::Group(group) => delete_group(caller, removal, group).await,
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

async fn revoke_device(
    caller: &Caller,
    removal: &Removal,
    user: u64,
    device: u64,
) -> Result<(), Refusal> {
    let has_tokens = caller.check_feature(Feature::DeviceTokens).is_ok();
    let tokens = removal.tokens.iter().filter(|_| has_tokens);
    let revoke = RevokeDevice {
        device,
        even_unknown: true,
        is_sign_out: removal.is_sign_out && has_tokens,
        tokens: Vec::from_iter(tokens.map(|&(expires_ms, digest)| Token { expires_ms, digest })),
    };
    change_account(caller, removal, user, AccountChange::RevokeDevice(revoke)).await?;
    if removal.is_incomplete || !has_tokens && !removal.tokens.is_empty() {
        let valid = "the device's tokens may still be valid: revoke all tokens of the user";
        return Err(Refusal::new(Code::Unsupported, valid));
    }
    Ok(())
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
    let id = group_id(group)?;
    let removes = ban && is_member(caller, &removal.app, id, user).await?;
    if newer::has_group(caller, removal, id).await?
        || removes && newer::has_member(caller, removal, id, user).await?
    {
        return Ok(());
    }
    let sanction = frame::GroupSanction {
        ban,
        duration_seconds,
        reason,
        ..group_sanction(group, user)
    };
    with_successor(
        caller,
        &removal.app,
        id,
        user,
        Body::GroupSanction(sanction),
    )
    .await
}

fn group_sanction(group: u64, user: u64) -> frame::GroupSanction {
    frame::GroupSanction {
        op_id: new_op_id(),
        group,
        user: Some(frame::Target {
            to: Some(To::User(user)),
        }),
        ban: true,
        ..frame::GroupSanction::default()
    }
}

fn group_id(id: u64) -> Result<GroupId, Refusal> {
    ConversationId(id).group().ok_or_else(unexpected)
}

/// Reads a group as this user, or as the server if that is 0.
async fn read_group(
    caller: &Caller,
    app: &str,
    group: GroupId,
    user: u64,
    read: GroupRead,
) -> Result<Body, Refusal> {
    let map = caller.map();
    let build = |origin| {
        let request = Request::ReadGroup {
            origin,
            user: UserId(user),
            app: app.to_owned(),
            group,
            read: read.clone(),
        };
        Ok(ToShard::new(&map, router::of_group(&map, group), request))
    };
    caller.frame(build).await
}

async fn is_member(caller: &Caller, app: &str, group: GroupId, user: u64) -> Result<bool, Refusal> {
    match read_group(caller, app, group, user, GroupRead::State).await {
        Err(refusal) if matches!(refusal.code, Code::NotMember | Code::NotFound) => Ok(false),
        read => read.map(|_| true),
    }
}

async fn remove_member(
    caller: &Caller,
    removal: &Removal,
    group: u64,
    user: u64,
) -> Result<(), Refusal> {
    let (app, id) = (&removal.app, group_id(group)?);
    let is_member = is_member(caller, app, id, user).await?;
    if !is_member && removal.by_ban
        || newer::has_group(caller, removal, id).await?
        || is_member && newer::has_member(caller, removal, id, user).await?
    {
        return Ok(());
    }
    if !removal.by_ban {
        let remove = frame::GroupRemove {
            op_id: new_op_id(),
            group,
            members: vec![user],
        };
        if is_member {
            return with_successor(caller, app, id, user, Body::GroupRemove(remove)).await;
        }
        // The user has joined after the backup. Before feature level 7, no removal keeps a user out.
        if caller.check_feature(Feature::Removals).is_ok() {
            let salt = rand::random();
            as_server(caller, app, |it, origin| {
                it.bar_join(remove.clone(), origin, salt)
            })
            .await?;
        }
        return Ok(());
    }
    // Unlike a removal, a short ban lets the user join again. A ban that still holds has a record of its own.
    let ban = frame::GroupSanction {
        duration_seconds: 1,
        ..group_sanction(group, user)
    };
    with_successor(caller, app, id, user, Body::GroupSanction(ban)).await?;
    let lift = frame::GroupSanction {
        lift: true,
        ..group_sanction(group, user)
    };
    change_group(caller, app, Body::GroupSanction(lift)).await
}

/// Makes a change that may remove a user. The last owner first gets a successor, as in an erasure.
async fn with_successor(
    caller: &Caller,
    app: &str,
    group: GroupId,
    user: u64,
    change: Body,
) -> Result<(), Refusal> {
    let refusal = match change_group(caller, app, change.clone()).await {
        Err(refusal) if refusal.code == Code::LastOwner => refusal,
        changed => return changed,
    };
    let user = UserId(user);
    let query = erasure::Query::Successor { group, user };
    let found = erasures::ask_home(caller, group.key(), query).await?;
    if found.successor == 0 {
        return Err(refusal);
    }
    let role = frame::GroupRole {
        op_id: new_op_id(),
        group: group.0,
        member: found.successor,
        role: frame::Role::Owner.into(),
    };
    change_group(caller, app, Body::GroupRole(role)).await?;
    change_group(caller, app, change).await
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

/// Submits the request that `build` makes in the server's name.
async fn as_server(
    caller: &Caller,
    app: &str,
    build: impl Fn(Actor<'_>, Origin) -> Result<ToShard, Refusal>,
) -> Result<ToSession, Refusal> {
    let (map, limits, level) = (
        caller.map(),
        Limits::default(),
        caller.shards.peers().level(),
    );
    let actor = || Actor::new(app, SERVER_NAME, &limits, &map, level);
    caller.request(|origin| build(actor(), origin)).await
}

async fn change_group(caller: &Caller, app: &str, frame: Body) -> Result<(), Refusal> {
    let salt = rand::random();
    let changed = as_server(caller, app, |it, origin| {
        it.group_op(frame.clone(), origin, salt)
    });
    changed.await.map(drop)
}

async fn delete_group(caller: &Caller, removal: &Removal, id: u64) -> Result<(), Refusal> {
    let (app, group) = (&removal.app, group_id(id)?);
    loop {
        let read = GroupRead::Members {
            cursor: Bytes::new(),
            limit: STEP_MEMBERS,
        };
        let Body::MembersPage(page) = read_group(caller, app, group, 0, read).await? else {
            return Err(unexpected());
        };
        if newer::has_group(caller, removal, group).await? {
            return Ok(());
        }
        let members = page.members.iter().map(|it| it.user).collect();
        let remove = frame::GroupRemove {
            op_id: new_op_id(),
            group: id,
            members,
        };
        let salt = rand::random();
        let deleted = as_server(caller, app, |it, origin| {
            it.delete_group(&remove, origin, salt)
        });
        let is_empty = matches!(deleted.await?, ToSession::Answer { body: Body::GroupState(it), .. } if it.members == 0);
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
    for attempt in 0..OPERATION_ATTEMPTS {
        let build = |actor: Actor<'_>, origin| {
            let actor = actor.with_id(user);
            let first = actor.operation(frame.clone(), origin)?;
            let mut chain = std::iter::successors(Some(first), |it| actor.build_fallback(it));
            let missing = || Refusal::new(Code::NotFound, "no such message");
            chain.nth(attempt).ok_or_else(missing)
        };
        match as_server(caller, app, build).await {
            Err(refusal) if refusal.code == Code::NotFound => {}
            answer => return answer.map(drop),
        }
    }
    Ok(())
}
