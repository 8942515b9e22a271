//! Process-wide set-up: transparent huge pages and the termination signals.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Turns transparent huge pages off. A page fault that clears 2 MiB stalls a shard thread for
/// milliseconds, and half-used huge pages waste memory. The node also works if the call fails.
pub(super) fn use_small_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "huge pages stay on");
    }
}

/// Receives SIGTERM and SIGINT.
pub(super) struct Stop {
    terminate: Signal,
    interrupt: Signal,
}

impl Stop {
    /// Installs the handlers, after which these signals no longer terminate the process. SIGHUP only reopens
    /// the audit log.
    pub(super) fn listen() -> io::Result<Self> {
        let mut hangup = signal(SignalKind::hangup())?;
        tokio::spawn(async move {
            while hangup.recv().await.is_some() {
                crate::telemetry::logging::audit::reopen();
                tracing::info!(
                    "SIGHUP reopens the audit log, if there is one, and reloads no setting"
                );
            }
        });
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
