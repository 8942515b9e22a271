//! What a node knows of whether its storage holds the cluster's files.

use std::{path::PathBuf, sync::atomic::AtomicBool, time::Duration};

use chat_proto::error::{Code, Refusal};
use chatd_core::schema::command::places::MediaPlace;
use tokio::{sync::watch, time::timeout};

use crate::object_storage::media_place::Place;
use crate::settings::Settings;

/// How long a request waits for the first comparison.
const FIRST_VERDICT_TIMEOUT: Duration = Duration::from_secs(10);

/// What a node knows of its storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Unknown,
    /// The storage is the recorded one, or the node has none and the cluster has no files.
    Right,
    /// The files are elsewhere. The sentence has the remedy.
    Wrong(String),
}

/// A node's storage, and what it knows of it.
pub(super) struct Location {
    /// It has the default value if the node stores no files.
    pub place: MediaPlace,
    /// The same storage, unless it is in the data directory, which no other node reaches.
    pub shared: Option<Place>,
    /// The folder of the files in the data directory.
    pub local_files: PathBuf,
    pub verdict: watch::Sender<Verdict>,
    /// Whether shard 0 is known to record that the cluster has files.
    pub has_noted_upload: AtomicBool,
    /// Whether the storage has replaced another one. It is set before the verdict is `Right`.
    pub has_moved: AtomicBool,
}

impl Location {
    pub(super) fn new(settings: &Settings, is_cluster: bool) -> anyhow::Result<Self> {
        let place = Place::of(settings, is_cluster)?;
        Ok(Self {
            place: place
                .as_ref()
                .map(|it| it.record(settings))
                .unwrap_or_default(),
            shared: place.filter(|it| it.has_url),
            has_moved: AtomicBool::new(false),
            local_files: settings.data.join("media/files"),
            verdict: watch::Sender::new(Verdict::Unknown),
            has_noted_upload: AtomicBool::new(false),
        })
    }

    pub(super) fn is_right(&self) -> bool {
        *self.verdict.borrow() == Verdict::Right
    }

    /// Waits for the first verdict, and fails unless the storage is the right one.
    pub(super) async fn check(&self) -> Result<(), Refusal> {
        let mut verdict = self.verdict.subscribe();
        let first = async { verdict.wait_for(|it| *it != Verdict::Unknown).await.is_ok() };
        if timeout(FIRST_VERDICT_TIMEOUT, first).await.is_ok() && self.is_right() {
            return Ok(());
        }
        let message = "the media store may not be the one that holds the files: try again later; the server's log has \
                       the details";
        Err(Refusal::new(Code::StorageUnavailable, message))
    }
}
