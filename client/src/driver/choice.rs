//! Decides how the client dials: which transport comes first, and how soon a resume may restart an attempt.

use std::time::Duration;

use tokio::time::Instant;

use crate::{TransportKind, shared::Shared, transport::Preference};

/// On a good network QUIC connects within this time, which saves the server a second handshake.
const QUIC_HEAD_START: Duration = Duration::from_millis(700);
/// The head start just after the application has resumed, because its user is waiting.
const URGENT_HEAD_START: Duration = Duration::from_millis(200);
const URGENT_FOR: Duration = Duration::from_secs(5);
/// A WebSocket needs three round trips, and QUIC only one.
pub(super) const WEBSOCKET_FIRST: Preference = Preference::WebSocket(Duration::from_secs(5));
/// How long WebSocket is preferred after QUIC has gone silent.
const AVOID_QUIC_FOR: Duration = Duration::from_mins(5);

/// The time for which a resume does not restart an attempt. It doubles with each one, so that a handshake can finish.
const RESUME_INTERVAL: Duration = Duration::from_millis(250);
const MAX_DOUBLINGS: u32 = 6;

#[derive(Default)]
pub(super) struct Choice {
    quic_silent_at: Option<Instant>,
    resumed_at: Option<Instant>,
    unanswered_resumes: u32,
}

impl Choice {
    pub(super) fn went_silent(&mut self, transport: TransportKind) {
        self.quic_silent_at = (transport == TransportKind::Quic).then(Instant::now);
    }

    pub(super) fn resumed(&mut self, has_new_network: bool) {
        let last = self.resumed_at.replace(Instant::now());
        if last.is_some_and(|at| at.elapsed() > 2 * self.resume_interval()) {
            self.unanswered_resumes = 0;
        }
        self.unanswered_resumes = MAX_DOUBLINGS.min(self.unanswered_resumes + 1);
        self.quic_silent_at.take_if(|_| has_new_network);
    }

    fn resume_interval(&self) -> Duration {
        RESUME_INTERVAL * (1 << self.unanswered_resumes)
    }

    pub(super) const fn answered(&mut self) {
        self.unanswered_resumes = 0;
    }

    /// Waits for the application's next resume, while a connection is being opened.
    pub(super) fn next_resume<'a>(&self, shared: &'a Shared) -> impl Future<Output = ()> + use<'a> {
        let not_before = self.resumed_at.map(|at| at + self.resume_interval());
        async move {
            if let Some(at) = not_before {
                tokio::time::sleep_until(at).await;
            }
            shared.resumed.notified().await;
        }
    }

    pub(super) fn preference(&self) -> Preference {
        let is_within = |at: Option<Instant>, span| at.is_some_and(|at| at.elapsed() < span);
        if is_within(self.quic_silent_at, AVOID_QUIC_FOR) {
            WEBSOCKET_FIRST
        } else if is_within(self.resumed_at, URGENT_FOR) {
            Preference::Quic(URGENT_HEAD_START)
        } else {
            Preference::Quic(QUIC_HEAD_START)
        }
    }
}
