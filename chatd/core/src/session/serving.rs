//! Meters the frames of an attached client, and serves those that concern the session itself.

use chat_proto::{
    capability::Capability,
    codec::BadRequest,
    error::{Code, Refusal},
    frame::{self, Body, Frame},
    ids::UserId,
};

use super::exchange::Served;
use super::interface::Output;
use super::rate_limiter::Verdict;
use super::state::{MAX_CREDITS, Session, State};
use crate::base::time::Now;
use crate::rpc::cost;
use crate::rpc::request::Request;

/// A frame that the session leaves to a feature, with its request number.
pub(crate) type FeatureFrame = (u32, Body, Meter);

/// What the rate limiter knew of a frame before it was served.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Meter {
    /// The frame is a signal, which is charged in advance.
    Signal(Verdict),
    /// The session had spent so many units. A frame that adds none counts as refused.
    Spent(u64),
}

impl Session {
    pub(super) fn frame(
        &mut self,
        now: Now,
        frame: Frame,
        out: &mut Vec<Output>,
    ) -> Option<FeatureFrame> {
        let Frame { req, body } = frame;
        match (&self.state, body) {
            (State::Hello { .. }, Some(Body::Hello(hello))) => self.hello(now, hello, out),
            (State::Live, body) => {
                let meant_bytes = body.as_ref().map_or(0, Body::encoded_len);
                self.rate_limiter
                    .decoded(self.frame_bytes as usize, meant_bytes);
                let meter = match body.as_ref().and_then(signal) {
                    Some(units) => {
                        Meter::Signal(self.rate_limiter.signal(&self.settings.limits, now, units))
                    }
                    None => Meter::Spent(self.rate_limiter.total()),
                };
                let served = match self.serve(now, req, body, out) {
                    Ok(Some(body)) => return Some((req, body, meter)),
                    served => served.map(drop),
                };
                let verdict = self.conclude(req, served, meter, out);
                self.record_frame(verdict);
            }
            (State::Hello { .. }, _) => self.unexpected("HELLO must come first", out),
            _ => self.unexpected("only HELLO may come before WELCOME, and only once", out),
        }
        None
    }

    /// Writes the refusal of a frame that was served, and returns how the frame counts for the rate limiter.
    pub(crate) fn conclude(
        &mut self,
        req: u32,
        served: Served,
        meter: Meter,
        out: &mut Vec<Output>,
    ) -> Verdict {
        if let Err(refusal) = served {
            self.refuse(req, refusal, out);
        }
        match meter {
            Meter::Signal(verdict) => verdict,
            Meter::Spent(before) if self.rate_limiter.total() == before => Verdict::Refused,
            Meter::Spent(_) => Verdict::Served,
        }
    }

    pub(crate) fn record_frame(&mut self, verdict: Verdict) {
        let bytes = std::mem::take(&mut self.frame_bytes) as usize;
        self.rate_limiter.record_frame(verdict, bytes);
    }

    pub(super) fn bad_request(&mut self, bad: BadRequest, out: &mut Vec<Output>) {
        if !self.is_live() {
            return self.end(Refusal::new(Code::Malformed, bad.refusal.message), out);
        }
        if let (Some(id), Some(work)) = (bad.client_id, &mut self.work) {
            work.lanes.record_refusal(id);
        }
        self.refuse_send(bad.req, bad.client_id, &bad.refusal, out);
        let frame_bytes = std::mem::take(&mut self.frame_bytes) as usize;
        self.rate_limiter.decoded(frame_bytes, 0);
        self.rate_limiter
            .record_frame(Verdict::Refused, frame_bytes);
    }

    /// Serves a frame that concerns the session itself, and returns any other.
    fn serve(
        &mut self,
        now: Now,
        req: u32,
        body: Option<Body>,
        out: &mut Vec<Output>,
    ) -> Result<Option<Body>, Refusal> {
        let Some(user) = self.user() else {
            return Ok(None);
        };
        let unknown = "this server does not know the frame: see `capabilities` of WELCOME";
        match body.ok_or_else(|| Refusal::new(Code::Unsupported, unknown))? {
            audio @ Body::Voice(_) => return Ok(Some(audio)),
            body if self.capabilities.has(Capability::ReadOnly) && !is_read_only(&body) => {
                let only = "a read-only session can only read HISTORY";
                return Err(Refusal::new(Code::NotAllowed, only));
            }
            Body::Ack(ack) => self.ack(user, ack.inbox_seq, out),
            Body::Credit(credit) => self.credit(now, req, user, credit, out),
            Body::Hello(_) => self.unexpected("HELLO comes once", out),
            Body::Ping(_) => self.ping(now, req, out)?,
            Body::Reauth(reauth) => {
                self.check_req(req)?;
                self.reauth(now, req, reauth.token, out);
            }
            body => return Ok(Some(body)),
        }
        Ok(None)
    }

    fn ping(&self, now: Now, req: u32, out: &mut Vec<Output>) -> Served {
        if req != 0 {
            self.check_req(req)?;
        }
        let server_time_ms = now.unix_ms;
        self.write(req, Body::Pong(frame::Pong { server_time_ms }), out);
        Ok(())
    }

    fn ack(&mut self, user: UserId, inbox_seq: u64, out: &mut Vec<Output>) {
        let given = self.progress.given();
        if inbox_seq > given {
            let beyond =
                format!("ACK of event {inbox_seq}, but this session had events up to {given} only");
            return self.end(Refusal::new(Code::OutOfRange, beyond), out);
        }
        self.progress.acked = self.progress.acked.max(inbox_seq);
        let session = self.id;
        self.tell(
            user,
            Request::Ack {
                session,
                user,
                inbox_seq,
            },
            out,
        );
    }

    /// Gives the user's shard the credits that it may have.
    pub(super) fn release_events(&mut self, user: UserId, out: &mut Vec<Output>) {
        if self.is_away() {
            return;
        }
        let events = self.window.release();
        if events > 0 {
            let request = Request::Credit {
                session: self.id,
                user,
                events,
            };
            self.tell(user, request, out);
        }
    }

    fn credit(
        &mut self,
        now: Now,
        req: u32,
        user: UserId,
        credit: frame::Credit,
        out: &mut Vec<Output>,
    ) {
        match frame::Lane::try_from(credit.lane) {
            Ok(frame::Lane::Events) => {
                self.window.grant(credit.n.min(MAX_CREDITS));
                self.release_events(user, out);
            }
            Ok(frame::Lane::Bulk) => {
                self.bulk_credits = self.bulk_credits.saturating_add(credit.n).min(MAX_CREDITS);
                self.release_reads(now, out);
            }
            Err(_) => {
                let unknown = "`lane` must be LANE_EVENTS or LANE_BULK";
                self.refuse(req, Refusal::new(Code::InvalidArgument, unknown), out);
            }
        }
    }

    pub(super) fn release_reads(&mut self, now: Now, out: &mut Vec<Output>) {
        while self.bulk_credits > 0
            && let Some(work) = &mut self.work
            && let Some((req, to)) = work.waiting_reads.pop_front()
        {
            self.bulk_credits -= 1;
            self.forward(now, req, to, out);
        }
    }
}

const fn is_read_only(body: &Body) -> bool {
    matches!(
        body,
        Body::History(_) | Body::Credit(_) | Body::Ping(_) | Body::Reauth(_) | Body::Hello(_)
    )
}

/// The cost of a signal frame, which is never refused because of a limit.
const fn signal(body: &Body) -> Option<u32> {
    match body {
        Body::Ack(_) | Body::Credit(_) | Body::Ping(_) => Some(cost::SIGNAL),
        Body::Mark(_) => Some(cost::MARK),
        _ => None,
    }
}
