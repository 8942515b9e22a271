//! Stores users' files. Rows at the user's shard record each file and the quota, and the bytes go from
//! the client to a folder or a bucket without entering the log.
//!
//! Every step is idempotent and keeps nothing in memory, so any node can continue an upload. The store
//! changes before the row does: a file is `Stored` only once it is whole, and its row is deleted only
//! once its bytes are gone.

pub(super) mod backend;
mod blocks;
pub(super) mod bucket;
pub(super) mod folder;
mod headers;
pub(crate) mod http;
mod location;
pub(crate) mod moving;
mod orphans;
pub(super) mod parts;
mod pieces;
mod receiving;
mod relay;
mod relocation;
mod removal;
mod requests;
mod signature;
pub(crate) mod store;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::UserId,
    media::{Address, PATH},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::media::{MediaQuery, MediaRows};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::media::{MediaChange, MediaFile, MediaState, MediaStep};
use tokio::sync::Semaphore;

use self::backend::{StoreError, base_url};
use self::location::Location;
use self::store::Store;
use super::ownership::Ownership;
use crate::base::memory_limit::memory_budget_bytes;
use crate::settings::Settings;
use crate::shards::caller::{Caller, unexpected};
use crate::telemetry::metrics::Metrics;

/// The most requests of sessions that a node serves at once. Further ones get OVERLOADED.
const MAX_REQUESTS: usize = 512;
/// The most HTTP requests that a node serves at once. Further ones get status 503.
const MAX_TRANSFERS: usize = 1024;
/// The buffers of one HTTP request: those of hyper and TLS, and the chunks on their way to or from the disk.
const TRANSFER_BYTES: u64 = 256 << 10;

/// The number of HTTP requests whose buffers fit into an eighth of the memory budget.
fn max_transfers(budget_bytes: u64) -> usize {
    let fitting = usize::try_from(budget_bytes / 8 / TRANSFER_BYTES);
    fitting.map_or(MAX_TRANSFERS, |it| it.clamp(16, MAX_TRANSFERS))
}

/// The media service of one node.
pub(crate) struct Media {
    caller: Caller,
    pub(crate) ownership: Arc<Ownership>,
    metrics: Arc<Metrics>,
    /// The file store, or `None` if the node stores no files.
    store: Option<Store>,
    location: Location,
    /// The prefix before the path of a stable address. It may be empty.
    public_url: String,
    file_bytes: u64,
    quota_bytes: u64,
    upload_timeout_ms: u64,
    /// The setting `media.expire_with_messages`.
    pub(crate) expires_with_messages: bool,
    url_lifetime_s: u64,
    requests: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
}

/// The row of the file with an address.
pub(super) async fn file_at(
    caller: &Caller,
    address: Address,
) -> Result<Option<MediaFile>, Refusal> {
    let Address { user, id, secret } = address;
    #[expect(clippy::cast_possible_truncation, reason = "these are its two halves")]
    let (high, low) = ((secret >> 64) as u64, secret as u64);
    let displaced = caller.check_feature(Feature::Backend).ok();
    let displaced = displaced.map(|()| MediaQuery::Displaced {
        user,
        id,
        high,
        low,
    });
    for query in [MediaQuery::File { user, id }].into_iter().chain(displaced) {
        let read = Call::Read(Query::Media(query));
        let Reply::Media(mut rows) = caller.call_home(UserId(user).key(), read).await? else {
            return Err(unexpected());
        };
        if let Some(file) = rows.files.pop_if(|it| it.address() == address) {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

pub(crate) fn not_found() -> Refusal {
    let gone = "there is no such file: it was deleted, or its upload was not finished in time";
    Refusal::new(Code::NotFound, gone)
}

impl Media {
    /// Opens the store that the settings name, without touching it.
    pub(crate) fn open(
        settings: &Settings,
        is_cluster: bool,
        caller: Caller,
        ownership: &Arc<Ownership>,
        metrics: &Arc<Metrics>,
    ) -> Result<Arc<Self>> {
        let own = &settings.media;
        let store = Store::open(settings, is_cluster)?;
        if store.is_none() && own.enabled {
            tracing::info!("media is off, because a cluster needs media.url to store files");
        }
        Ok(Arc::new(Self {
            caller,
            ownership: Arc::clone(ownership),
            metrics: Arc::clone(metrics),
            store,
            location: Location::new(settings, is_cluster)?,
            public_url: base_url("media.public_url", own.public_url.as_deref())?,
            file_bytes: own.file_bytes,
            quota_bytes: own.quota_bytes,
            upload_timeout_ms: own.upload_timeout_s * 1_000,
            expires_with_messages: own.expire_with_messages,
            url_lifetime_s: own.url_lifetime_s,
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
            transfers: Arc::new(Semaphore::new(max_transfers(memory_budget_bytes(
                settings.edge.memory_bytes,
            )))),
        }))
    }

    /// Whether the node has a store.
    pub(crate) const fn is_on(&self) -> bool {
        self.store.is_some()
    }

    pub(crate) const fn upload_timeout(&self) -> Duration {
        Duration::from_millis(self.upload_timeout_ms)
    }

    /// Whether a file is gone for its user and for those who have its URL. A report may still keep it.
    fn is_gone(&self, file: &MediaFile) -> bool {
        file.is_deleted() || self.expires_with_messages && file.is_unused()
    }

    /// Whether every node can continue an upload within a part.
    fn resumes(&self) -> bool {
        self.caller.check_feature(Feature::Resumable).is_ok()
    }

    /// The other origins that a browser contacts for files.
    pub(crate) fn origins(&self) -> Vec<String> {
        self.store.as_ref().map(Store::origins).unwrap_or_default()
    }

    fn store(&self) -> Result<&Store, Refusal> {
        let off = || {
            Refusal::new(
                Code::Unsupported,
                "this node stores no files: see media.url",
            )
        };
        self.store.as_ref().ok_or_else(off)
    }

    /// Refuses an upload if the files are elsewhere, or if this cluster is a restored copy and the store belongs to its source.
    async fn check_writable(&self) -> Result<(), Refusal> {
        let is_read_only = self
            .ownership
            .is_read_only(self.ownership.media.as_ref(), &self.caller)
            .await;
        if is_read_only.map_err(|error| self.owner_unknown(error))? {
            let copy = "this server is a copy of another one, and cannot store files without a media.url of its own";
            return Err(Refusal::new(Code::NotAllowed, copy));
        }
        self.check_location().await
    }

    /// Whether shard 0 records where the files are.
    fn has_places(&self) -> bool {
        self.caller.check_feature(Feature::Places).is_ok()
    }

    /// Refuses to change a storage that is not known to hold the cluster's files.
    pub(crate) async fn check_location(&self) -> Result<(), Refusal> {
        if self.has_places() && self.is_on() {
            self.location.check().await?;
        }
        Ok(())
    }

    fn owner_unknown(&self, error: anyhow::Error) -> Refusal {
        error
            .downcast()
            .unwrap_or_else(|error| self.failed(StoreError::Unreachable(format!("{error:#}"))))
    }

    /// Makes a call at a user's shard.
    async fn call(&self, user: u64, call: Call) -> Result<MediaRows, Refusal> {
        match self.caller.call_home(UserId(user).key(), call).await? {
            Reply::Media(rows) => Ok(rows),
            _ => Err(unexpected()),
        }
    }

    /// Reads the row of a file, and its user's usage.
    async fn rows(&self, user: u64, id: u64) -> Result<MediaRows, Refusal> {
        let query = Query::Media(MediaQuery::File { user, id });
        self.call(user, Call::Read(query)).await
    }

    /// Reads a page of a user's files, and the usage.
    async fn page(&self, user: u64, after: u64) -> Result<MediaRows, Refusal> {
        let query = Query::Media(MediaQuery::List { user, after });
        self.call(user, Call::Read(query)).await
    }

    /// Commits a step, and returns the row that the file's id has afterwards.
    async fn commit(
        &self,
        file: &MediaFile,
        step: MediaStep,
    ) -> Result<Option<MediaFile>, Refusal> {
        let change = MediaChange {
            user: file.user,
            id: file.id,
            secret: file.secret.clone(),
            step: Some(step),
        };
        let mut rows = self.call(file.user, Call::Media(change)).await?;
        Ok(rows.files.pop())
    }

    /// Counts and logs a failure of the store. The client learns its kind, but not the store's address.
    fn failed(&self, error: StoreError) -> Refusal {
        let cause = match &error {
            StoreError::Gone => return not_found(),
            StoreError::Full(_) => "is full",
            StoreError::Unreachable(_) => "is unreachable",
            StoreError::Other(_) => "refuses the request",
        };
        self.metrics.media.store_errors.inc();
        self.metrics.refusals.record(
            &crate::telemetry::refusals::causes::MEDIA_STORE,
            None,
            &error,
        );
        let message =
            format!("the media store {cause}: try again later; the server's log has the details");
        Refusal::new(Code::StorageUnavailable, message)
    }

    async fn file_in(&self, state: MediaState, address: Address) -> Result<MediaFile, Refusal> {
        let file = file_at(&self.caller, address).await?;
        file.filter(|it| it.state() == state).ok_or_else(not_found)
    }

    fn shown(&self, file: &MediaFile) -> frame::MediaFile {
        frame::MediaFile {
            id: file.id,
            url: format!("{}{PATH}{}", self.public_url, file.address()),
            size_bytes: file.size_bytes,
            mime_type: file.mime_type.clone(),
            name: file.name.clone(),
            created_ms: file.created_ms,
            finished: file.state() == MediaState::Stored,
        }
    }
}
