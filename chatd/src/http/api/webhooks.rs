//! The routes for webhook endpoints and their dead letters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::queues::{Batch, QueueStatus};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::queues::{Endpoint, Replay, WebhookChange};
use chatd_core::schema::rows::queue::{MAX_BATCH, PUSH_QUEUE};
use chatd_core::schema::settings::subscription::EventKind;
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, WEBHOOKS_READ, WEBHOOKS_WRITE};
use super::error::Error;
use super::input::{self, Context, Page, PageQuery};
use crate::object_storage::ownership::receiver_digest;
use crate::shards::caller::{Caller, unexpected};
use crate::workers::webhooks::payload::{self, EventType};
use crate::workers::webhooks::signature;
use crate::workers::webhooks::subscriptions;

const DEFAULT_RETRY_SECONDS: u32 = 86_400;
const DEFAULT_TIMEOUT_MS: u32 = 1_000;
const MAX_TIMEOUT_MS: u32 = 5_000;
const MAX_RETRY_SECONDS: u32 = 7 * 86_400;
/// How often a shard is asked whether it has applied a new subscription.
const SPREAD_POLL: Duration = Duration::from_millis(20);

/// The settings of an endpoint.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WebhookUpdate {
    /// Where events are posted.
    #[schema(example = "https://example.com/hooks/chat", max_length = 2048)]
    url: String,
    #[schema(min_items = 1)]
    events: Vec<EventType>,
    /// `whsec_` and 24 to 64 bytes in base64. Without it, a new endpoint gets a random secret and an
    /// existing one keeps its own.
    secret: Option<String>,
    /// For how long an event is retried before it becomes a dead letter. The default is one day.
    #[schema(maximum = 604800)]
    retry_seconds: Option<u32>,
    /// How long a message waits for the answer to `message.before_send`. The default is 1,000.
    #[schema(minimum = 1, maximum = 5000)]
    timeout_ms: Option<u32>,
    /// Whether a message without such an answer is held back instead of sent. The default is true, and an existing
    /// hook keeps its value.
    fail_closed: Option<bool>,
}

/// An endpoint.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Webhook {
    name: String,
    url: String,
    events: Vec<EventType>,
    retry_seconds: u64,
    /// Only an endpoint with `message.before_send` has this field and the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fail_closed: Option<bool>,
    /// The key of the signatures. Only the response to PUT has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    /// Only the response to a GET of one endpoint has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<QueueCounts>,
}

/// The events of an endpoint in all shards.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct QueueCounts {
    /// Events that wait for their first attempt or for a retry.
    pending: u64,
    dead_letters: u64,
    /// Events that were lost because the queue was full.
    dropped: u64,
}

/// An event whose retries have ended.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DeadLetter {
    /// Its `webhook-id`.
    id: String,
    attempts: u32,
    /// When the last attempt failed, in ms since 1970.
    failed_ms: u64,
    /// Why the last attempt failed.
    error: String,
    /// The body of the webhook.
    #[schema(value_type = Object)]
    payload: serde_json::Value,
}

/// Which dead letters are meant.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// Their ids. Without this field, all dead letters are meant.
    #[schema(min_items = 1, max_items = 1000)]
    ids: Option<Vec<String>>,
}

/// How many dead letters a request found.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Count {
    count: u64,
}

impl From<&Endpoint> for Webhook {
    fn from(endpoint: &Endpoint) -> Self {
        let is_subscribed = |it: &EventType| endpoint.events & it.kind().bit() != 0;
        let is_hook = is_subscribed(&EventType::BeforeSend);
        Self {
            name: endpoint.name.clone(),
            url: endpoint.url.clone(),
            events: EventType::ALL.into_iter().filter(is_subscribed).collect(),
            retry_seconds: endpoint.retry_ms / 1000,
            timeout_ms: is_hook.then_some(endpoint.timeout_ms),
            fail_closed: is_hook.then_some(endpoint.fails_closed),
            secret: None,
            queue: None,
        }
    }
}

/// Lists the app's endpoints. They always fit one page.
#[utoipa::path(get, path = "/webhooks", tag = "webhooks", security(("key" = ["webhooks:read"])),
    responses((status = OK, description = "The endpoints.", body = Page<Webhook>)))]
pub(super) async fn list_webhooks(
    Access(context): Access<WEBHOOKS_READ>,
) -> Result<Json<Page<Webhook>>, Error> {
    let mut items: Vec<_> = endpoints(&context)
        .await?
        .iter()
        .map(Webhook::from)
        .collect();
    items.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(Page {
        items,
        next_cursor: None,
    }))
}

/// Returns an endpoint with the counts of its queue.
#[utoipa::path(get, path = "/webhooks/{webhook}", tag = "webhooks", security(("key" = ["webhooks:read"])),
    responses((status = OK, description = "The endpoint.", body = Webhook)))]
pub(super) async fn get_webhook(
    Access(context): Access<WEBHOOKS_READ>,
) -> Result<Json<Webhook>, Error> {
    let endpoint = endpoint(&context).await?;
    let mut counts = QueueCounts::default();
    for (_, QueueStatus { state, .. }) in queues(&context, endpoint.id).await? {
        counts.pending += state.pending();
        counts.dead_letters += state.dead;
        counts.dropped += state.dropped;
    }
    Ok(Json(Webhook {
        queue: Some(counts),
        ..Webhook::from(&endpoint)
    }))
}

/// Creates or replaces an endpoint. It receives every event that is committed after the response.
#[utoipa::path(put, path = "/webhooks/{webhook}", tag = "webhooks", security(("key" = ["webhooks:write"])),
    request_body = WebhookUpdate, responses((status = OK, description = "The endpoint with its secret.", body = Webhook)))]
pub(super) async fn put_webhook(
    Access(context): Access<WEBHOOKS_WRITE>,
    body: Bytes,
) -> Result<Json<Webhook>, Error> {
    let update: WebhookUpdate = input::json(&body)?;
    if let Err(reason) = context.api.policy.url(&update.url) {
        let message = format!("`url` is not allowed: {reason}");
        return Err(Error::new(
            StatusCode::BAD_REQUEST,
            "URL_NOT_ALLOWED",
            message,
        ));
    }
    if update.events.is_empty() {
        return Err(Error::invalid(
            "`events` is empty: name at least one, such as message.created",
        ));
    }
    let retry_seconds = update.retry_seconds.unwrap_or(DEFAULT_RETRY_SECONDS);
    if retry_seconds > MAX_RETRY_SECONDS {
        return Err(Error::invalid(format!(
            "`retry_seconds` must be at most {MAX_RETRY_SECONDS}"
        )));
    }
    let has = |kind| update.events.iter().any(|it| it.kind() == kind);
    if has(EventKind::BeforeSend) || has(EventKind::ReportCreated) {
        context.api.caller.check_feature(Feature::Moderation)?;
    }
    if has(EventKind::BeforePublish) {
        context.api.caller.check_feature(Feature::PublicTexts)?;
        if !has(EventKind::BeforeSend) {
            return Err(Error::invalid(
                "text.before_publish needs message.before_send in the same `events`",
            ));
        }
    }
    let timeout_ms = match update.timeout_ms {
        None if has(EventKind::BeforeSend) => DEFAULT_TIMEOUT_MS,
        Some(ms @ 1..=MAX_TIMEOUT_MS) if has(EventKind::BeforeSend) => ms,
        None if update.fail_closed != Some(true) => 0,
        _ => {
            let invalid = format!(
                "`timeout_ms`, from 1 to {MAX_TIMEOUT_MS}, and `fail_closed` are for the event message.before_send"
            );
            return Err(Error::invalid(invalid));
        }
    };
    let keep_fails_closed = update.fail_closed.is_none() && has(EventKind::BeforeSend);
    let fails_closed = update.fail_closed == Some(true)
        || keep_fails_closed && default_fails_closed(&context).await?;
    let secret = match &update.secret {
        Some(text) => signature::parse_secret(text).ok_or_else(|| {
            Error::invalid("`secret` must be whsec_ and 24 to 64 bytes in base64")
        })?,
        None => rand::random::<[u8; 32]>().to_vec(),
    };
    let change = WebhookChange {
        endpoint: Endpoint {
            id: rand::random_range(PUSH_QUEUE + 1..u64::MAX),
            app: context.app.clone(),
            name: context.name("webhook")?.to_owned(),
            url: update.url,
            secret: secret.into(),
            events: update
                .events
                .iter()
                .fold(0, |bits, it| bits | it.kind().bit()),
            retry_ms: u64::from(retry_seconds) * 1000,
            timeout_ms,
            fails_closed,
            url_revision: 0,
            has_source_url: false,
        },
        delete: false,
        keep_secret: update.secret.is_none(),
        keep_fails_closed,
    };
    let mut old = endpoints(&context).await?.into_iter();
    let old = old.find(|it| it.name == change.endpoint.name);
    let endpoint = commit(&context, change).await?.ok_or_else(unexpected)?;
    let digest = |it: &Endpoint| receiver_digest(&it.url);
    let (sessions, old) = (&context.api.caller.sessions, old.as_ref().map(digest));
    (sessions.removals).note_url(&endpoint.app, &endpoint.name, old, digest(&endpoint));
    sessions.save_removals().await;
    let secret = Some(signature::show_secret(&endpoint.secret));
    Ok(Json(Webhook {
        secret,
        ..Webhook::from(&endpoint)
    }))
}

/// Deletes an endpoint with its pending events and dead letters.
#[utoipa::path(delete, path = "/webhooks/{webhook}", tag = "webhooks", security(("key" = ["webhooks:write"])),
    responses((status = NO_CONTENT, description = "The endpoint no longer exists.")))]
pub(super) async fn delete_webhook(
    Access(context): Access<WEBHOOKS_WRITE>,
) -> Result<StatusCode, Error> {
    let name = context.name("webhook")?.to_owned();
    // By the id, a restore tells this endpoint from a later one with its name.
    let all = endpoints(&context).await?;
    let endpoint = Endpoint {
        id: all.iter().find(|it| it.name == name).map_or(0, |it| it.id),
        app: context.app.clone(),
        name,
        ..Endpoint::default()
    };
    commit(
        &context,
        WebhookChange {
            endpoint,
            delete: true,
            keep_secret: false,
            keep_fails_closed: false,
        },
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the dead letters of an endpoint, shard by shard.
#[utoipa::path(get, path = "/webhooks/{webhook}/dead-letters", tag = "webhooks", security(("key" = ["webhooks:read"])),
    params(PageQuery), responses((status = OK, description = "The dead letters.", body = Page<DeadLetter>)))]
pub(super) async fn list_dead_letters(
    Access(context): Access<WEBHOOKS_READ>,
) -> Result<Json<Page<DeadLetter>>, Error> {
    let endpoint = endpoint(&context).await?;
    let page = |caller| read_dead_letters(&context, caller, &endpoint);
    context.api.caller.under_one_map(page).await
}

/// The epoch, the shard and the number in a cursor. Before the first doubling, it is the id of an event.
fn parse_cursor(queue: u64, cursor: &str) -> Option<(u32, (ShardId, u64))> {
    let Some((epoch, place)) = cursor.split_once('.') else {
        return Some((1, payload::place_of(queue, cursor)?));
    };
    let (shard, number) = place.split_once('.')?;
    Some((
        epoch.parse().ok()?,
        (ShardId(shard.parse().ok()?), number.parse().ok()?),
    ))
}

async fn read_dead_letters(
    context: &Context,
    caller: Caller,
    endpoint: &Endpoint,
) -> Result<Json<Page<DeadLetter>>, Error> {
    let (limit, cursor) = context.page(|it| parse_cursor(endpoint.id, it))?;
    let epoch = caller.map().epoch;
    // A doubling moves dead letters to other shards, so the list starts again.
    let (_, (first, after)) = cursor.filter(|it| it.0 == epoch).unwrap_or_default();
    let mut place = String::new();
    let mut items: Vec<DeadLetter> = Vec::new();
    let mut more = false;
    for (shard, status) in queues(context, endpoint.id).await? {
        if shard < first || status.state.dead == 0 || more {
            continue;
        }
        let after = if shard == first { after } else { 0 };
        let batch = dead_letters(
            &caller,
            shard,
            endpoint.id,
            after,
            limit as usize - items.len(),
        )
        .await?;
        more = batch.more;
        if let Some(last) = batch.items.last() {
            place = format!("{epoch}.{shard}.{}", last.number);
        }
        items.extend(batch.items.iter().map(|item| {
            let failure = item.failure.clone().unwrap_or_default();
            DeadLetter {
                id: payload::id(endpoint.id, shard, item),
                attempts: failure.attempts,
                failed_ms: failure.due_ms,
                error: failure.error,
                payload: payload::body(&endpoint.app, item),
            }
        }));
    }
    let next_cursor = items
        .last()
        .filter(|_| more)
        .map(|last| if epoch == 1 { last.id.clone() } else { place });
    Ok(Json(Page { items, next_cursor }))
}

/// Queues dead letters again, with their original ids and a new retry period.
#[utoipa::path(post, path = "/webhooks/{webhook}/dead-letters/replay", tag = "webhooks", security(("key" = ["webhooks:write"])),
    request_body = Option<Selection>, responses((status = OK, description = "How many were queued.", body = Count)))]
pub(super) async fn replay_dead_letters(
    Access(context): Access<WEBHOOKS_WRITE>,
    body: Bytes,
) -> Result<Json<Count>, Error> {
    replay(&context, input::json(&body)?, false).await
}

/// Deletes dead letters.
#[utoipa::path(post, path = "/webhooks/{webhook}/dead-letters/discard", tag = "webhooks", security(("key" = ["webhooks:write"])),
    request_body = Option<Selection>, responses((status = OK, description = "How many were deleted.", body = Count)))]
pub(super) async fn discard_dead_letters(
    Access(context): Access<WEBHOOKS_WRITE>,
    body: Bytes,
) -> Result<Json<Count>, Error> {
    replay(&context, input::json(&body)?, true).await
}

async fn replay(
    context: &Context,
    selection: Selection,
    discard: bool,
) -> Result<Json<Count>, Error> {
    let queue = endpoint(context).await?.id;
    let count = AtomicU64::new(0);
    let once = |caller| replay_once(context, caller, queue, &selection, discard, &count);
    context.api.caller.under_one_map(once).await?;
    Ok(Json(Count {
        count: count.load(Ordering::Relaxed),
    }))
}

async fn replay_once(
    context: &Context,
    caller: Caller,
    queue: u64,
    selection: &Selection,
    discard: bool,
    count: &AtomicU64,
) -> Result<(), Error> {
    let mut chosen: BTreeMap<ShardId, Vec<u64>> = BTreeMap::new();
    if let Some(ids) = &selection.ids {
        input::check_batch("ids", ids.len())?;
        for id in ids {
            let foreign =
                || Error::invalid("`ids` has an entry that is not an event id of this webhook");
            let (shard, number) = payload::place_of(queue, id).ok_or_else(foreign)?;
            chosen.entry(shard).or_default().push(number);
        }
    }
    let apply = |shard, numbers| {
        requeue(
            &caller,
            shard,
            Replay {
                queue,
                numbers,
                discard,
            },
        )
    };
    let map = caller.map();
    for (shard, status) in queues(context, queue).await? {
        if map.epoch == 1
            && let Some(numbers) = chosen.remove(&shard)
        {
            count.fetch_add(apply(shard, numbers).await?, Ordering::Relaxed);
        }
        // An id names the shard that queued the event, and any heir of that shard may have it now.
        let wanted: BTreeSet<u64> = map
            .lineage(shard)
            .filter_map(|it| chosen.get(&it))
            .flatten()
            .copied()
            .collect();
        let mut after = 0;
        let mut more = status.state.dead > 0;
        while more {
            if selection.ids.is_some() {
                let Some(next) = wanted.range(after + 1..).next() else {
                    break;
                };
                after = next - 1;
            }
            let mut batch = dead_letters(&caller, shard, queue, after, MAX_BATCH).await?;
            (after, more) = (batch.items.last().map_or(after, |it| it.number), batch.more);
            if let Some(ids) = &selection.ids {
                batch
                    .items
                    .retain(|it| ids.contains(&payload::id(queue, shard, it)));
            }
            let numbers: Vec<_> = batch.items.iter().map(|item| item.number).collect();
            if !numbers.is_empty() {
                count.fetch_add(apply(shard, numbers).await?, Ordering::Relaxed);
            }
        }
    }
    Ok(())
}

async fn requeue(caller: &Caller, shard: ShardId, replay: Replay) -> Result<u64, Error> {
    match caller.call(shard, Call::Replay(replay)).await? {
        Reply::Count(count) => Ok(count),
        _ => Err(unexpected().into()),
    }
}

async fn dead_letters(
    caller: &Caller,
    shard: ShardId,
    queue: u64,
    after: u64,
    limit: usize,
) -> Result<Batch, Error> {
    let limit = u32::try_from(limit).expect("a page is short");
    match caller
        .call(
            shard,
            Call::Read(Query::DeadLetters {
                queue,
                after,
                limit,
            }),
        )
        .await?
    {
        Reply::Batch(batch) => Ok(batch),
        _ => Err(unexpected().into()),
    }
}

async fn endpoints(context: &Context) -> Result<Vec<Endpoint>, Error> {
    let app = Subscription::hash_of(&context.app);
    Ok(subscriptions::of_app(&context.api.caller, app).await?.1)
}

/// A new hook fails closed, and the one that the path names keeps its choice. From feature level 7 on, shard 0
/// replaces this value with that of the hook at the commit.
async fn default_fails_closed(context: &Context) -> Result<bool, Error> {
    let name = context.name("webhook")?;
    let is_this_hook =
        |it: &Endpoint| it.name == name && it.events & EventKind::BeforeSend.bit() != 0;
    let existing = endpoints(context).await?.into_iter().find(is_this_hook);
    Ok(existing.is_none_or(|it| it.fails_closed))
}

/// The endpoint that the path names.
async fn endpoint(context: &Context) -> Result<Endpoint, Error> {
    let name = context.name("webhook")?;
    let found = endpoints(context)
        .await?
        .into_iter()
        .find(|it| it.name == name);
    Ok(
        found
            .ok_or_else(|| Refusal::new(Code::NotFound, "this app has no webhook of that name"))?,
    )
}

/// Commits a change, and waits until every shard has applied it.
async fn commit(context: &Context, change: WebhookChange) -> Result<Option<Endpoint>, Error> {
    let reply = context
        .api
        .caller
        .call(SYSTEM, Call::Webhook(change))
        .await?;
    let Reply::Endpoints {
        revision,
        mut endpoints,
    } = reply
    else {
        return Err(unexpected().into());
    };
    let caller = &context.api.caller;
    if endpoints.first().is_none_or(Endpoint::is_in_policy)
        && caller.check_feature(Feature::Backend).is_ok()
    {
        subscriptions::copy(caller, Subscription::hash_of(&context.app)).await?;
    }
    if !endpoints.first().is_some_and(Endpoint::is_in_policy) {
        of_all_shards(context, revision).await?;
    }
    Ok(endpoints.pop())
}

/// The state of a queue in the shards that have it, in their order.
async fn queues(context: &Context, queue: u64) -> Result<Vec<(ShardId, QueueStatus)>, Error> {
    let all = of_all_shards(context, 0).await?.into_iter();
    Ok(all
        .filter_map(|(shard, all)| Some((shard, all.into_iter().find(|it| it.queue == queue)?)))
        .collect())
}

/// The queues of every shard, once it has applied the subscriptions of `revision`.
async fn of_all_shards(
    context: &Context,
    revision: u64,
) -> Result<Vec<(ShardId, Vec<QueueStatus>)>, Error> {
    let all = |_| async move {
        context
            .at_every_shard(|shard| of_shard(context, shard, revision))
            .try_collect::<Vec<_>>()
            .await
    };
    context.api.caller.under_one_map(all).await
}

async fn of_shard(
    context: &Context,
    shard: ShardId,
    wanted: u64,
) -> Result<(ShardId, Vec<QueueStatus>), Error> {
    loop {
        match context
            .api
            .caller
            .call(shard, Call::Read(Query::Queues))
            .await?
        {
            Reply::Queues { revision, queues } if revision >= wanted => return Ok((shard, queues)),
            _ => tokio::time::sleep(SPREAD_POLL).await,
        }
    }
}
