//! Looks whether the destination has a backup that this node can read, for `GET /v1/backup-status`.
//!
//! A look runs in a task of its own, so a slow destination delays no report, and at most one runs at a time.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use arc_swap::ArcSwapOption;
use chat_admin::DestinationState;
use chatd_core::schema::command::backup::Backups;
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, timeout},
};

use crate::object_storage::backup_format::encryption::Keys;
use crate::object_storage::backup_format::layout::without_secrets;
use crate::object_storage::destination::Destination;

/// The age at which a result is replaced, and the age until which it is reported meanwhile.
const REFRESH_AGE: Duration = Duration::from_secs(20);
const MAX_AGE: Duration = Duration::from_secs(60);
/// A destination that takes longer counts as unreachable.
const TIMEOUT: Duration = Duration::from_secs(8);

/// What a result depends on besides the destination. A change replaces the result at once.
struct Inputs {
    /// The number of the newest job, and when it ended.
    job: Option<(u64, Option<u64>)>,
    /// The number of the newest job that has created a backup.
    last_success: Option<u64>,
    /// The IDs in the keys file, or `None` if that is unusable.
    keys: Option<Vec<u64>>,
}

struct Looked {
    at: Instant,
    inputs: Inputs,
    state: DestinationState,
}

/// The last look at the destination.
#[derive(Default)]
pub(crate) struct Inspection {
    /// It is locked while a look runs.
    turn: Arc<Mutex<()>>,
    last: Arc<ArcSwapOption<Looked>>,
}

impl Inspection {
    /// Returns once the result is up to date. The look goes on if the caller stops waiting.
    pub(crate) async fn refresh(&self, destination: &Destination, jobs: &Backups) {
        let keys = Keys::read(destination.keys_file.as_deref()).ok();
        let inputs = Inputs {
            job: jobs.job.as_ref().map(|it| (it.number, it.ended_ms)),
            last_success: jobs.last_success.as_ref().map(|it| it.number),
            keys: keys.map(|keys| keys.0.iter().map(|it| it.id).collect()),
        };
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let is_fresh = |it: Arc<Looked>| {
            let old = &it.inputs;
            // A job needs a look only when it has ended.
            (old.job == inputs.job || jobs.running().is_some())
                && (old.last_success, &old.keys) == (inputs.last_success, &inputs.keys)
                && it.at.elapsed() < REFRESH_AGE
        };
        if self.last.load_full().is_some_and(is_fresh) {
            return;
        }
        let (destination, last) = (destination.clone(), Arc::clone(&self.last));
        let lineage = [&jobs.ancestors[..], &[jobs.cluster]].concat();
        let task = tokio::spawn(async move {
            let mut state = DestinationState::default();
            let read = timeout(
                TIMEOUT,
                read_newest(destination, &lineage, &mut state.newest),
            );
            let read =
                (read.await).context("the destination in `backup.url` does not answer in time");
            let error = read.flatten().err();
            state.error = error.map(|it| without_secrets(&format!("{it:#}")));
            let at = Instant::now();
            last.store(Some(Arc::new(Looked { at, inputs, state })));
            drop(turn);
        });
        drop(task.await);
    }

    /// The result of the last look, unless it is too old or precedes the last backup.
    pub(crate) fn state(&self, jobs: &Backups) -> Option<DestinationState> {
        let last = self.last.load_full()?;
        let is_current = last.inputs.last_success >= jobs.last_success.as_ref().map(|it| it.number);
        (is_current && last.at.elapsed() < MAX_AGE).then(|| last.state.clone())
    }
}

/// Stores the ID of the newest backup of these clusters in `newest`, and reads its manifest.
async fn read_newest(
    destination: Destination,
    lineage: &[u64],
    newest: &mut Option<String>,
) -> Result<()> {
    // A share that hangs blocks the thread that opens it.
    let repository = spawn_blocking(move || destination.open()).await??;
    if let Some(found) = repository.newest(lineage).await? {
        *newest = Some(found.id);
        found.manifest?;
    }
    Ok(())
}
