//! Reads queues: their counters, the events that are due, and the dead letters.

use chat_proto::ids::InboxKey;

use crate::access::notification;
use crate::access::queued::Item;
use crate::base::level::Feature;
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::service::PageFrom;
use crate::rpc::service::Reply;
use crate::rpc::service::queues::{Batch, QueueStatus};
use crate::schema::command::queues::ClaimTokens;
use crate::schema::command::queues::Endpoint;
use crate::schema::rows::family::{self, API_KEY, ENDPOINT};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::queue::{
    self, MAX_BATCH, PUSH_QUEUE, QueueState, Share, TokenScan, all_credentials, backoff_ms,
    decode_rows,
};
use crate::schema::settings::Settings;

/// How long a device has to acknowledge a message before it is notified.
pub(crate) const PUSH_DELAY_MS: u64 = 5_000;
/// A batch ends with the event at which its bodies reach this size.
const BATCH_BYTES: usize = 256 * 1024;
/// The inboxes and groups that one read searches for subscriptions.
const SCANNED_INBOXES: usize = 64;

pub(crate) fn is_orphaned(settings: Option<&Settings>, queue: u64, state: &QueueState) -> bool {
    let is_unknown = |it: &Settings| it.webhooks.iter().all(|hook| hook.queue != queue);
    queue != PUSH_QUEUE && !state.is_in_policy && settings.is_some_and(is_unknown)
}

pub(crate) fn state(store: &impl ReadRows, queue: u64) -> Result<QueueState, Unreadable> {
    Ok(store
        .load(&keys::of_shard(family::QUEUE, &[queue]))?
        .unwrap_or_default())
}

/// The state of all queues.
pub(crate) fn queues(store: &impl ReadRows) -> Result<Reply, Unreadable> {
    let settings: Option<Settings> = store.load(&keys::settings())?;
    let mut queues = Vec::new();
    let revision = settings.as_ref().map_or(0, |it| it.webhooks_revision);
    // A range reads a block of every segment. Before the first revision, there is only one queue.
    let rows = if revision == 0 {
        let key = keys::of_shard(family::QUEUE, &[PUSH_QUEUE]);
        Vec::from_iter(store.get(&key)?.map(|row| (key, row)))
    } else {
        store.range(&queue::all_states())?
    };
    for (key, row) in rows {
        let (queue, state) = (key.number(0), keys::decode(&key, &row)?);
        queues.push(QueueStatus {
            queue,
            state,
            is_orphaned: is_orphaned(settings.as_ref(), queue, &state),
        });
    }
    Ok(Reply::Queues { revision, queues })
}

/// The retries that are due, and then the events after the cursor. Retries take at most half of a
/// batch, so that neither kind starves the other.
///
/// A time further ahead than its delay allows was written by a clock that was ahead, and counts as due.
pub(crate) fn due(
    store: &impl ReadRows,
    queue: u64,
    limit: u32,
    now_ms: u64,
) -> Result<Batch, Unreadable> {
    let (state, limit) = (state(store, queue)?, (limit as usize).min(MAX_BATCH));
    let settings: Option<Settings> = store.load(&keys::settings())?;
    let own = match &settings {
        Some(it) if it.epoch > 1 => Share::load(store)?,
        _ => None,
    };
    let mut batch = Batch {
        version: state.version,
        accepts_leases: settings.is_some_and(|it| it.level().has(Feature::Privacy)),
        ..Batch::default()
    };
    if state.undivided_from > 0 {
        return Ok(batch);
    }
    if state.retrying > 0 {
        let share = if state.unattempted() > 0 {
            limit.div_ceil(2)
        } else {
            limit
        };
        let by_time = queue::range_from(
            family::RETRY_BY_TIME,
            queue,
            state.earliest_ms,
            share.max(1),
        );
        for (key, _) in store.range(&by_time)? {
            let wait_ms = key.number(8).saturating_sub(now_ms);
            let item = item(
                store,
                own.as_ref(),
                queue,
                key.number(16),
                Some(family::RETRY),
            )?;
            let delays = item.failure.as_ref().map(|it| (it.attempts, it.wait_ms));
            let (attempts, asked_ms) = delays.unwrap_or_default();
            if (1..=backoff_ms(attempts).max(asked_ms.saturating_mul(2))).contains(&wait_ms) {
                batch.wait_ms = Some(wait_ms);
                break;
            }
            if share == 0 || is_full(&batch, limit) {
                break;
            }
            batch.items.push(item);
        }
    }
    let mut number = state.cursor;
    for _ in 0..state.unattempted() {
        if is_full(&batch, limit) {
            break;
        }
        number += 1;
        if state.gaps > 0 {
            let next = store.range(&queue::range_from(family::QUEUED_EVENT, queue, number, 1))?;
            number = next.first().map_or(number, |(key, _)| key.number(8));
        }
        let item = item(store, own.as_ref(), queue, number, None)?;
        let wait_ms = (item.event.queued_ms + PUSH_DELAY_MS).saturating_sub(now_ms);
        if queue == PUSH_QUEUE && (1..=2 * PUSH_DELAY_MS).contains(&wait_ms) {
            batch.wait_ms = Some(batch.wait_ms.map_or(wait_ms, |it| it.min(wait_ms)));
            break;
        }
        batch.items.push(item);
    }
    Ok(batch)
}

/// The dead letters after a number.
pub(crate) fn dead_letters(
    store: &impl ReadRows,
    queue: u64,
    mut after: u64,
    limit: u32,
) -> Result<Batch, Unreadable> {
    let limit = (limit as usize).min(MAX_BATCH);
    let (mut batch, own) = (Batch::default(), Share::load(store)?);
    // Only a queue that is still being divided can need a second page.
    loop {
        let page = store.range(&queue::range_from(
            family::DEAD_LETTER,
            queue,
            after.saturating_add(1),
            limit + 1,
        ))?;
        for (key, _) in &page {
            if is_full(&batch, limit) {
                batch.more = true;
                return Ok(batch);
            }
            after = key.number(8);
            let item = item(store, own.as_ref(), queue, after, Some(family::DEAD_LETTER))?;
            if own.as_ref().is_none_or(|it| it.has(&item.event)) {
                batch.items.push(item);
            }
        }
        if page.len() <= limit {
            return Ok(batch);
        }
    }
}

fn is_full(batch: &Batch, limit: usize) -> bool {
    let bytes: usize = batch.items.iter().map(|item| item.body().len()).sum();
    batch.items.len() >= limit || bytes >= BATCH_BYTES
}

/// An event that must exist, with its row of the family `failure`.
fn item(
    store: &impl ReadRows,
    own: Option<&Share>,
    queue: u64,
    number: u64,
    failure: Option<u8>,
) -> Result<Item, Unreadable> {
    let key = keys::of_shard(family::QUEUED_EVENT, &[queue, number]);
    let missing = || Unreadable(format!("event {number} of queue {queue:016x} is missing"));
    let row = store.get(&key)?.ok_or_else(missing)?;
    let failure = failure.map(|family| store.load(&keys::of_shard(family, &[queue, number])));
    let mut item = Item::new(store, &key, row, failure.transpose()?.flatten())?;
    item.origin = own.map_or(0, |it| it.origin(&item.event).0.into());
    notification::resolve(store, queue, &mut item)?;
    Ok(item)
}

/// The next step in claiming the tokens of stored subscriptions, or `None` if nothing is left to do.
pub(crate) fn unclaimed_tokens(store: &impl ReadRows) -> Result<Option<ClaimTokens>, Unreadable> {
    let scan: TokenScan = store.load(&queue::token_scan_key())?.unwrap_or_default();
    if scan.through == u64::MAX {
        return Ok(None);
    }
    let (mut through, mut inboxes) = (scan.through, Vec::new());
    for _ in 0..SCANNED_INBOXES {
        if through == u64::MAX {
            break;
        }
        through = keys::next_inbox(store, through)?.unwrap_or(u64::MAX);
        if !store
            .range(&queue::subscriptions(InboxKey(through)))?
            .is_empty()
        {
            inboxes.push(through);
        }
    }
    Ok(Some(ClaimTokens { inboxes, through }))
}

/// One API key, or all.
pub(crate) fn api_keys(store: &impl ReadRows, id: Option<u64>) -> Result<Reply, Unreadable> {
    Ok(Reply::ApiKeys(match id {
        Some(id) => Vec::from_iter(store.load(&keys::of_shard(API_KEY, &[id]))?),
        None => decode_rows(&store.range(&all_credentials(API_KEY))?)?,
    }))
}

/// All endpoints.
pub(crate) fn endpoints(store: &impl ReadRows) -> Result<Reply, Unreadable> {
    let settings: Option<Settings> = store.load(&keys::settings())?;
    Ok(Reply::Endpoints {
        revision: settings.map_or(0, |settings| settings.webhooks_revision),
        endpoints: decode_rows(&store.range(&all_credentials(ENDPOINT))?)?,
    })
}

/// The endpoints of one app, or a page of all. There are none at the revision that the caller knows.
pub(crate) fn endpoint_page(
    store: &impl ReadRows,
    app: Option<u64>,
    page: PageFrom,
) -> Result<Reply, Unreadable> {
    let settings: Settings = store.load(&keys::settings())?.unwrap_or_default();
    let (revision, mut endpoints) = (settings.webhooks_revision, Vec::<Endpoint>::new());
    if page.known != Some(revision) {
        let mut range = all_credentials(ENDPOINT);
        if app.is_none() {
            (range.from, range.limit) = (keys::of_shard(ENDPOINT, &[page.from]), MAX_BATCH);
        }
        endpoints = decode_rows(&store.range(&range)?)?;
        endpoints.retain(|it| app.is_none_or(|app| it.subscription().app == app));
    }
    Ok(Reply::Endpoints {
        revision,
        endpoints,
    })
}
