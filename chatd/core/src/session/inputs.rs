//! Takes a session's inputs, and runs its timers.

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::SessionId,
};

use super::interface::{Input, Output, VoiceOutput};
use super::serving::FeatureFrame;
use super::state::{Session, State};
use crate::base::time::Now;
use crate::rpc::cost;
use crate::rpc::request::{Request, ToShard};

/// How long before its token expires a client is warned.
const EXPIRY_NOTICE_MS: u64 = 60_000;

impl Session {
    /// Reports the session's spending if enough has accumulated. Every step ends with this.
    pub(crate) fn report_spending_if_due(&mut self, out: &mut Vec<Output>) {
        if self.rate_limiter.should_report(&self.settings.limits) {
            self.report_spending(out);
        }
    }

    /// Handles one input, unless it is a frame for a feature.
    pub(crate) fn take(
        &mut self,
        now: Now,
        input: Input,
        out: &mut Vec<Output>,
    ) -> Option<FeatureFrame> {
        if let State::Over = self.state {
            match input {
                Input::Overloaded(to)
                    if matches!(to.request, Request::Detach { .. } | Request::Spent { .. }) =>
                {
                    self.keep(now, to, out);
                }
                Input::Tick => self.retry_offer(now, out),
                _ => {}
            }
            return None;
        }
        match input {
            Input::Frame(frame) => return self.frame(now, frame, out),
            Input::BadFrame(refusal) => self.end(refusal, out),
            Input::BadRequest(bad) => self.bad_request(bad, out),
            Input::Authenticated(result) => self.authenticated(now, result, out),
            Input::Host(message) => {
                self.progress.observe(&message);
                self.host(now, message, out);
            }
            Input::Overloaded(to) => self.came_back(now, to, out),
            Input::Drain {
                reconnect_within_ms,
                endpoint,
            } => self.drain(reconnect_within_ms, endpoint, out),
            Input::Redirect {
                reconnect_within_ms,
                endpoint,
            } => self.redirect(reconnect_within_ms, endpoint, out),
            Input::Map(map) => self.change_map(now, map, out),
            Input::Lost => self.over(out),
            Input::Tick => self.tick(now, out),
        }
        None
    }

    /// When [`Input::Tick`] is due, on the monotonic clock.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        let resend = self.resend.as_ref().map(|resend| resend.due_ms);
        let own = match self.state {
            State::Hello { until_ms }
            | State::Authenticating { until_ms, .. }
            | State::Attaching { until_ms, .. } => Some(until_ms),
            State::Live if self.expires_at_ms == u64::MAX => None,
            State::Live if self.expiry_told => Some(self.expires_at_ms),
            State::Live => Some(self.expires_at_ms.saturating_sub(EXPIRY_NOTICE_MS)),
            State::Over => None,
        };
        let retry = self
            .retry
            .iter()
            .flat_map(|retry| [retry.due_ms, retry.renew_ms]);
        own.into_iter().chain(resend).chain(retry.flatten()).min()
    }

    /// The part of [`Self::deadline_ms`] that a client waits for: the next retry, or the refusal of a
    /// request that found no leader. It is `None` for a session without requests, because without a quorum
    /// every session looks for a leader.
    #[must_use]
    pub fn next_retry_ms(&self) -> Option<u64> {
        let waits = self
            .work
            .as_ref()
            .is_some_and(|it| !it.in_flight.is_empty());
        self.retry.as_ref().filter(|_| waits)?.due_ms
    }

    /// The app of the session's user, once the token has been verified.
    #[must_use]
    pub fn app(&self) -> Option<&str> {
        self.identity.as_ref().map(|identity| identity.app.as_str())
    }

    /// The [`key_digest`](crate::rpc::session::Identity::key_digest) of the session's newest token, or 0 before the first.
    #[must_use]
    pub fn key_digest(&self) -> u64 {
        self.identity.as_ref().map_or(0, |it| it.key_digest)
    }

    /// What the session's requests have cost since it began, in the units of [`crate::rpc::cost`].
    #[must_use]
    pub const fn spent(&self) -> u64 {
        self.rate_limiter.total()
    }

    /// Notes the length of the next frame. A long frame that is refused counts as several refusals.
    pub fn set_next_frame_bytes(&mut self, bytes: usize) {
        self.frame_bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    }

    /// Charges for input that is not a frame, such as a transport ping or a message fragment. Each costs
    /// the node about as much as a PING.
    pub fn charge_non_frame_input(&mut self, now: Now) {
        if self.is_live() {
            let verdict = self
                .rate_limiter
                .signal(&self.settings.limits, now, cost::SIGNAL);
            self.rate_limiter.record_frame(verdict, 0);
        }
    }

    /// How long to stop reading from a client that ignores its rate limit, in ms. Call it after each read.
    pub fn take_pause_ms(&mut self) -> Option<u64> {
        self.rate_limiter.take_pause_ms()
    }

    /// The session's id.
    #[must_use]
    pub const fn id(&self) -> SessionId {
        self.id
    }

    /// Whether the session has ended and has notified its shards, so that it can be dropped.
    #[must_use]
    pub const fn is_over(&self) -> bool {
        matches!(self.state, State::Over) && self.resend.is_none()
    }

    fn tick(&mut self, now: Now, out: &mut Vec<Output>) {
        match self.state {
            State::Hello { until_ms } if now.mono_ms >= until_ms => {
                let late = "no HELLO in time: send HELLO right after connecting";
                return self.end(Refusal::new(Code::HelloTimeout, late), out);
            }
            State::Authenticating { until_ms, .. } | State::Attaching { until_ms, .. }
                if now.mono_ms >= until_ms =>
            {
                let late = "the server did not get ready for this session in time: connect again";
                return self.end(Refusal::new(Code::Unavailable, late), out);
            }
            State::Live if now.mono_ms >= self.expires_at_ms => {
                let ended = "the token has expired: connect with a new one";
                return self.end(Refusal::new(Code::TokenExpired, ended), out);
            }
            State::Live
                if !self.expiry_told
                    && now.mono_ms >= self.expires_at_ms.saturating_sub(EXPIRY_NOTICE_MS) =>
            {
                self.expiry_told = true;
                let in_ms = self.expires_at_ms - now.mono_ms;
                self.write(0, Body::TokenExpiring(frame::TokenExpiring { in_ms }), out);
            }
            _ => {}
        }
        self.retry_offer(now, out);
        self.run_due_retries(now, out);
    }

    fn redirect(&mut self, reconnect_within_ms: u32, endpoint: String, out: &mut Vec<Output>) {
        if self.is_live() {
            let goaway = frame::Goaway {
                reason: "another server has fewer clients".into(),
                reconnect_within_ms,
                endpoint,
            };
            self.write(0, Body::Goaway(goaway), out);
        }
    }

    fn drain(&mut self, reconnect_within_ms: u32, endpoint: String, out: &mut Vec<Output>) {
        if !self.is_live() {
            let going = "the server is going away: connect again";
            return self.end(Refusal::new(Code::GoingAway, going), out);
        }
        let away = self.retry.as_mut().filter(|retry| retry.away_ms.is_some());
        let reason = match away {
            Some(retry) => {
                retry.leaves = true;
                "this server cannot reach a leader of your shard"
            }
            None => "the server is going away",
        };
        let goaway = frame::Goaway {
            reason: reason.into(),
            reconnect_within_ms,
            endpoint,
        };
        self.write(0, Body::Goaway(goaway), out);
    }

    /// Handles a request that a full shard queue has returned.
    fn came_back(&mut self, now: Now, to: ToShard, out: &mut Vec<Output>) {
        match to.request.describe().req {
            Some(req @ 1..) => {
                let full = "the shard's queue is full: try again";
                self.refused(now, req, Refusal::new(Code::Overloaded, full), out);
            }
            None if matches!(to.request, Request::Audio { .. }) => {
                out.push(Output::Voice(VoiceOutput::Dropped("overloaded")));
            }
            Some(_) if matches!(to.request, Request::Voice { .. }) => {
                self.refused_unasked(now, &Refusal::new(Code::Overloaded, "the queue is full"));
            }
            // TYPING is the first request to be dropped under load.
            None if matches!(to.request, Request::Typing { .. }) => {}
            // The session's own requests are kept too, because no client would see their refusal and retry.
            _ => self.keep(now, to, out),
        }
    }
}
