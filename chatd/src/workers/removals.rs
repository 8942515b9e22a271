//! Repeats the revocations, bans and deletions that a restored cluster has forgotten. The server makes each of them.

mod groups;
mod newer;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::UserId,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::router;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::service::{Call, Query, Reply};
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

use self::server::{as_server, new_op_id};
use super::apps;
use crate::base::clock;
use crate::object_storage::ownership::receiver_digest;
use crate::shards::caller::Caller;
use crate::shards::removals::{Removal, Subject};

/// The removals that are repeated at once.
const CONCURRENCY: usize = 32;
const RETRY: Duration = Duration::from_millis(500);
/// The attempts after which a damaged shard or an internal error counts as a failure.
const FAULTY_ATTEMPTS: u64 = 5;
/// A removal that waits for a leader is logged once in so many attempts.
const ATTEMPTS_PER_LOG: u64 = 20;
/// The most shards that an operation on a message tries.
const OPERATION_ATTEMPTS: usize = 3;

/// Repeats the removals that no later record has undone. It waits for leaders, and returns a line for each failure.
pub(crate) async fn repeat(caller: &Caller, mut records: Vec<Removal>) -> Vec<String> {
    records.sort_by_key(|it| (it.unix_ms, !it.is_incomplete));
    let mut newest = BTreeMap::<(String, Subject), Removal>::new();
    for mut record in records {
        let key = (record.app.clone(), record.subject.clone());
        if let Subject::Member { group, user } = record.subject {
            // A role ends with its membership.
            newest.remove(&(record.app.clone(), Subject::Owner { group, user }));
        }
        if let Some(earlier) = newest.remove(&key) {
            record.endpoints.extend(earlier.endpoints);
        }
        newest.insert(key, record);
    }
    newest.retain(|_, it| !it.is_undone);
    let count = newest.len();
    let importing = &importing_apps(caller, count > 0).await;
    // The changes of one group are made in order: a successor must not be removed meanwhile, and members precede bans.
    let (mut groups, mut lists) = (BTreeMap::<u64, Vec<Removal>>::new(), Vec::new());
    for removal in newest.into_values().rev() {
        match removal.subject {
            Subject::Group(group)
            | Subject::Member { group, .. }
            | Subject::Owner { group, .. }
            | Subject::Sanction {
                group: Some(group), ..
            } => groups.entry(group).or_default().push(removal),
            _ => lists.push(vec![removal]),
        }
    }
    lists.extend(groups.into_values());
    let repeated = |list: Vec<Removal>| async move {
        let mut failures = Vec::new();
        let owners = Vec::from_iter(list.iter().filter_map(|it| match it.subject {
            Subject::Owner { user, .. } => Some(user),
            _ => None,
        }));
        for removal in list {
            failures.extend(until_repeated(caller, &removal, &owners, importing).await);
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

/// The hashes of the apps whose import was unfinished at the backup. Their users and groups take no request.
async fn importing_apps(caller: &Caller, is_needed: bool) -> BTreeSet<u64> {
    let mut apps = BTreeSet::new();
    let asks = is_needed && caller.check_feature(Feature::AppMoves).is_ok();
    for shard in caller.map().shards().filter(|_| asks) {
        let read = Call::Read(Query::Move { app: 0, export: 0 });
        loop {
            match caller.call(shard, read.clone()).await {
                Ok(Reply::Move(state)) => break apps.extend(state.locked),
                Err(refusal) if refusal.code.retryable() && refusal.code != Code::Damaged => {
                    sleep(RETRY).await
                }
                _ => break,
            }
        }
    }
    apps
}

/// Returns the description of a failure.
async fn until_repeated(
    caller: &Caller,
    removal: &Removal,
    owners: &[u64],
    importing: &BTreeSet<u64>,
) -> Option<String> {
    let subject = match &removal.subject {
        // The address of a file is a secret.
        Subject::File { user, id, .. } => format!("File {{ user: {user}, id: {id} }}"),
        subject => format!("{subject:?}"),
    };
    let (app, mut attempts) = (&removal.app, 0);
    let is_setting = matches!(
        removal.subject,
        Subject::App | Subject::Webhook(_) | Subject::WebhookUrl { .. }
    );
    if !is_setting && importing.contains(&Subscription::hash_of(app)) {
        return Some(format!(
            "{subject} in the app \"{app}\": the backup was taken during the app's import"
        ));
    }
    loop {
        let refusal = Box::pin(repeat_one(caller, removal, owners)).await.err()?;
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

/// `owners` are those who have become owners of the removal's group.
async fn repeat_one(caller: &Caller, removal: &Removal, owners: &[u64]) -> Result<(), Refusal> {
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
            let is_deleted = |it: &Endpoint| removal.endpoints.contains(&it.id);
            delete_webhook(caller, app, &name, is_deleted).await
        }
        Subject::WebhookUrl { name, digest } => clear_webhook_url(caller, app, &name, digest).await,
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
        } => sanction(caller, removal, owners, group, user, is_ban).await,
        Subject::Member { group, user } => {
            groups::remove_member(caller, removal, owners, (group, user)).await
        }
        Subject::Owner { .. } => Ok(()),
        Subject::Group(group) => groups::delete_group(caller, removal, group).await,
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

/// Deletes the webhook with this name if it `is_meant`.
async fn delete_webhook(
    caller: &Caller,
    app: &str,
    name: &str,
    is_meant: impl Fn(&Endpoint) -> bool,
) -> Result<(), Refusal> {
    let found = newer::find_webhook(caller, app, name).await?;
    let Some(Endpoint { id, app, name, .. }) = found.filter(is_meant) else {
        return Ok(());
    };
    let change = WebhookChange {
        endpoint: Endpoint {
            id,
            app,
            name,
            ..Endpoint::default()
        },
        delete: true,
        ..WebhookChange::default()
    };
    caller.call(SYSTEM, Call::Webhook(change)).await.map(drop)
}

/// Takes a replaced URL from its webhook. The webhook stays, so that its events are retried and a hook still fails closed.
async fn clear_webhook_url(
    caller: &Caller,
    app: &str,
    name: &str,
    digest: u64,
) -> Result<(), Refusal> {
    let found = newer::find_webhook(caller, app, name).await?;
    let Some(mut endpoint) = found.filter(|it| receiver_digest(&it.url) == digest) else {
        return Ok(());
    };
    endpoint.url = "replaced://".into();
    let change = WebhookChange {
        endpoint,
        keep_secret: true,
        ..WebhookChange::default()
    };
    caller.call(SYSTEM, Call::Webhook(change)).await?;
    let lost =
        "the webhook has no receiver, because its URL was replaced after the backup: set it again";
    Err(Refusal::new(Code::Conflict, lost))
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
        let partly = "the device is revoked, but its tokens may still be valid: revoke all tokens of the user";
        return Err(Refusal::new(Code::Conflict, partly));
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
    owners: &[u64],
    group: Option<u64>,
    user: u64,
    ban: bool,
) -> Result<(), Refusal> {
    let left_ms = removal.until_ms.saturating_sub(clock::now().unix_ms);
    if removal.until_ms != 0 && left_ms == 0 {
        return Ok(());
    }
    let duration_seconds = u32::try_from(left_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
    if let Some(group) = group {
        return groups::sanction(
            caller,
            removal,
            owners,
            (group, user),
            ban,
            duration_seconds,
        )
        .await;
    }
    let change = SanctionChange {
        ban,
        duration_seconds,
        reason: removal.reason.clone(),
        ..SanctionChange::default()
    };
    change_account(caller, removal, user, AccountChange::Sanction(change)).await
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
