//! Moves an app to another cluster: `chatctl export`, and `chatctl import` of its file.
//!
//! The nodes read and write the rows. This side only carries them, and keeps the file.

mod erased;
pub(crate) mod export;
pub(crate) mod file;
pub(crate) mod import;
mod partial;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::future::OptionFuture;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use crate::failure::{FAILED, Failure};
use crate::server_api::Api;

/// For how long a request is repeated, so that a move outlasts a restart of a node.
const PATIENCE: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(250);

/// The server API waits only 5 s for a body. After a large request has failed that late, they take turns on the slow link.
const SLOW: Duration = Duration::from_secs(4);
const LARGE_BYTES: usize = 64 << 10;
static IS_SLOW: AtomicBool = AtomicBool::new(false);
static TURN: Mutex<()> = Mutex::const_new(());

/// Makes a request of a move, all of which can be repeated.
async fn request(api: &Api, method: &str, path: &str, body: &str) -> Result<String, Failure> {
    let mut failed_since = None;
    loop {
        let turn = OptionFuture::from(IS_SLOW.load(Relaxed).then(|| TURN.lock())).await;
        let began = Instant::now();
        let failure = match api.send(method, &format!("/move{path}"), body).await {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        drop(turn);
        if failure.is_missing && failure.message().contains("no such route") {
            return Err(failure.hint("a move needs feature level 7: upgrade this cluster, and run `chatctl cluster finalize`"));
        }
        let is_slow = body.len() >= LARGE_BYTES && began.elapsed() >= SLOW;
        if !failure.is_transient
            || !api.has_answered()
            || failed_since.get_or_insert(began).elapsed() >= PATIENCE
        {
            return Err(match failure.is_transient && is_slow {
                true => failure.hint("check the node, and that the link carries the 3 Mbit/s which an import needs: the app stays unavailable here until the same command has finished"),
                false => failure,
            });
        }
        IS_SLOW.fetch_or(is_slow, Relaxed);
        tracing::info!(%failure, "a request is repeated");
        tokio::time::sleep(PAUSE).await;
    }
}

fn parse<T: DeserializeOwned>(answer: &str) -> Result<T, Failure> {
    serde_json::from_str(answer)
        .map_err(|_| Failure::new(FAILED, "this is not the server API: check --api"))
}
