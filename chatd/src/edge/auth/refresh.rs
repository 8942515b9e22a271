//! Lets a login with an unknown key ask for a reload of the key set and wait for it.
//!
//! A key is known to be missing only after a successful reload that began after the token arrived.
//! Until then, the provider may just have published it.

use std::time::Duration;

use tokio::sync::{Notify, Semaphore, watch};

use crate::base::clock;

/// Waiting logins hold connection slots without a valid token, so their number and time are small.
const MAX_WAITERS: usize = 128;
const MAX_WAIT: Duration = Duration::from_secs(3);
/// A login waits for the end of the cooldown if that is no further away than this.
const MAX_COOLDOWN_WAIT_MS: u64 = 1_000;

/// The state that logins share with the task that reloads the keys.
pub(super) struct Refresh {
    demand: Notify,
    progress: watch::Sender<Progress>,
    waiters: Semaphore,
}

#[derive(Default)]
struct Progress {
    /// The numbers of reloads that have begun and that have ended.
    begun: u64,
    finished: u64,
    /// Why the last reload failed.
    error: Option<String>,
    cooldown_until_ms: u64,
}

/// What is known about the keys after [`Refresh::request`].
pub(super) enum Freshness {
    /// The keys were loaded after the request was made.
    Current,
    /// A reload has not happened yet, and can be requested again after this time.
    Pending { retry_after_ms: u64 },
    /// The last reload failed for this reason.
    Failed(String),
}

impl Refresh {
    pub(super) fn new() -> Self {
        Self {
            demand: Notify::new(),
            progress: watch::Sender::default(),
            waiters: Semaphore::new(MAX_WAITERS),
        }
    }

    /// Asks for a reload unless the cooldown forbids one, and waits briefly for the result.
    pub(super) async fn request(&self) -> Freshness {
        let begun = self.progress.borrow().begun;
        let may_reload = self.cooldown_ms() <= MAX_COOLDOWN_WAIT_MS;
        if may_reload {
            self.demand.notify_one();
        }
        // During the cooldown, a reload that is already running may still bring the key.
        let awaited = begun + u64::from(may_reload);
        if let Ok(_waiting) = self.waiters.try_acquire() {
            let mut progress = self.progress.subscribe();
            let done = progress.wait_for(|progress| progress.finished >= awaited);
            drop(tokio::time::timeout(MAX_WAIT, done).await);
        }
        // The retry should arrive just before the cooldown ends, so that it can wait.
        let retry_after_ms = self.cooldown_ms().saturating_sub(MAX_COOLDOWN_WAIT_MS / 2);
        let progress = self.progress.borrow();
        match &progress.error {
            Some(error) => Freshness::Failed(error.clone()),
            None if progress.finished > begun => Freshness::Current,
            None => Freshness::Pending { retry_after_ms },
        }
    }

    /// Why the last reload failed, if it did.
    pub(super) fn error(&self) -> Option<String> {
        self.progress.borrow().error.clone()
    }

    /// Waits until a login asks for a reload and the cooldown is over, then starts a new cooldown.
    pub(super) async fn demanded(&self, cooldown_ms: u64) {
        self.demand.notified().await;
        tokio::time::sleep(Duration::from_millis(self.cooldown_ms())).await;
        let until_ms = clock::mono_ms() + cooldown_ms;
        self.progress
            .send_modify(|it| it.cooldown_until_ms = until_ms);
    }

    pub(super) fn begin(&self) {
        self.progress.send_modify(|progress| progress.begun += 1);
    }

    pub(super) fn finish(&self, error: Option<String>) {
        self.progress.send_modify(|progress| {
            progress.finished = progress.begun;
            progress.error = error;
        });
    }

    fn cooldown_ms(&self) -> u64 {
        let until_ms = self.progress.borrow().cooldown_until_ms;
        until_ms.saturating_sub(clock::mono_ms())
    }
}
