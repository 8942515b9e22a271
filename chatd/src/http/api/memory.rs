//! Bounds the memory of the requests that the server API works on at once. The others wait in their order.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Bytes, HttpBody as _, to_bytes},
    extract::{Request, State},
    http::Method,
    middleware::Next,
    response::Response,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use super::error::Error;
use super::state::{Api, MIN_POOL_BYTES};
use crate::shards::caller::MEMORY_POOLS;
use crate::telemetry::metrics::memory::Charge;

/// The longest wait for memory. It leaves most of the port's timeout to the request itself.
const MAX_WAIT: Duration = Duration::from_secs(4);
/// The memory of a write without its body, and of a read with its page.
const WRITE_BYTES: u64 = 32 << 10;
const READ_BYTES: u64 = 256 << 10;
/// The work on the items of a batch takes this multiple of their JSON, up to that of a full batch.
const ITEM_FACTOR: u64 = 64;
const BATCH_BYTES: u64 = 4 << 20;
/// The copies of a body that a request holds: the parsed text and its commands.
const COPIES: u64 = 2;

type Reservation = (OwnedSemaphorePermit, Charge);

/// A response body that keeps its memory reserved until it is sent.
struct Unsent {
    body: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

async fn take(
    pool: &Arc<Semaphore>,
    bytes: u64,
    until: Instant,
) -> Result<OwnedSemaphorePermit, Error> {
    // A pool is empty only if a request waits for it, or if several have filled it.
    let permits = u32::try_from(bytes.min(MIN_POOL_BYTES - 1)).unwrap_or(u32::MAX);
    let permit = timeout_at(until, Arc::clone(pool).acquire_many_owned(permits)).await;
    permit
        .ok()
        .and_then(Result::ok)
        .ok_or_else(Error::low_on_memory)
}

async fn acquire(
    api: &Api,
    pool: &Arc<Semaphore>,
    bytes: u64,
    until: Instant,
) -> Result<Reservation, Error> {
    match take(pool, bytes, until).await {
        Ok(permit) if !api.caller.shards.memory.is_exhausted() => {
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            Ok((permit, Charge::new(api.metrics.memory.part("api"), bytes)))
        }
        _ => Err(Error::low_on_memory()),
    }
}

/// Runs a request once its memory is free.
pub(super) async fn reserve(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Result<Response, Error> {
    let body = request.body().size_hint().lower();
    let is_read = request.method().is_safe()
        || request.method() == Method::POST && request.uri().path().ends_with("/search");
    let least = if is_read { READ_BYTES } else { WRITE_BYTES };
    let bytes = COPIES * body + (ITEM_FACTOR * body).clamp(least, BATCH_BYTES);
    let pool = if ITEM_FACTOR * body > READ_BYTES {
        &api.memory.batches
    } else {
        &api.memory.short
    };
    // The path is /server/v1/apps/{app}/…
    let share = pool.share_of(request.uri().path().split('/').nth(4).unwrap_or_default());
    let until = Instant::now() + MAX_WAIT;
    let _of_app = take(&share, bytes, until).await?;
    let (mut permit, charge) = acquire(&api, &pool.all, bytes, until).await?;
    let response = MEMORY_POOLS
        .scope([share, Arc::clone(&pool.all)], next.run(request))
        .await;
    let response_bytes = response.body().size_hint().lower();
    if response_bytes <= WRITE_BYTES {
        return Ok(response);
    }
    drop(charge);
    // A read has no effect, so it can be refused after it has run. It does not wait, because it still holds
    // memory of the short requests.
    let reservation = if is_read {
        acquire(&api, &api.memory.pages, response_bytes, Instant::now()).await?
    } else {
        let bytes = usize::try_from(response_bytes).unwrap_or(usize::MAX);
        let charge = Charge::new(api.metrics.memory.part("api"), bytes);
        (permit.split(bytes).unwrap_or(permit), charge)
    };
    let (head, body) = response.into_parts();
    let unsent = Unsent {
        // The handler has produced the whole body already.
        body: to_bytes(body, usize::MAX).await.unwrap_or_default(),
        _reservation: reservation,
    };
    Ok(Response::from_parts(head, Bytes::from_owner(unsent).into()))
}
