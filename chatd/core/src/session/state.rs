//! The fields of a session, and the basic operations that write frames to the client, submit messages to
//! shards and end the session.

use std::{collections::BTreeSet, sync::Arc};

use chat_proto::{
    capability::{Capabilities, Capability},
    codec::{self, Encoding},
    error::{Code, Refusal},
    frame::{self, Body, Frame},
    ids::{DeviceId, SessionId, ShardId, UserId},
    limits::{HELLO_TIMEOUT_MS, Limits},
};

use super::description::describe_frame;
use super::interface::{Output, SessionSettings};
use super::progress::{Progress, RetryState};
use super::rate_limiter::SessionRateLimiter;
use super::resend::{MAX_MARKS, Resend};
use super::voice::VoiceState;
use super::window::Window;
use super::work::{Sizes, Work};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::replication::router;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::Identity;

/// The delay before resubmitting what a full queue has returned.
const RETRY_MS: u64 = 50;
/// The most credits that a client can have granted. Further ones are ignored.
pub(super) const MAX_CREDITS: u32 = 1 << 20;

/// One device's session. Call `step_session` with every input, perform the outputs in order, and step it
/// with `Input::Tick` when its deadline is due.
#[derive(Debug)]
pub struct Session {
    pub(crate) settings: Arc<SessionSettings>,
    /// The limits announced to the client, if the cluster's differ from this node's.
    pub(super) other_limits: Option<Box<Limits>>,
    pub(crate) map: Arc<ShardMap>,
    pub(crate) id: SessionId,
    pub(crate) encoding: Encoding,
    /// The capabilities that the client announced in HELLO.
    pub(super) capabilities: Capabilities,
    pub(super) state: State,
    pub(crate) salts: Salts,
    /// The client's identity, once it is authenticated.
    pub(crate) identity: Option<Box<Authenticated>>,
    pub(crate) device: DeviceId,
    /// When the token expires, on the monotonic clock.
    pub(super) expires_at_ms: u64,
    pub(super) expiry_told: bool,
    /// The request number of a REAUTH whose token is being checked or recorded.
    pub(super) reauth: Option<u32>,
    pub(super) rate_limiter: SessionRateLimiter,
    /// The length of the next frame.
    pub(super) frame_bytes: u32,
    pub(crate) sizes: Sizes,
    pub(super) bulk_credits: u32,
    pub(super) window: Window,
    pub(crate) progress: Progress,
    pub(super) retry: Option<Box<RetryState>>,
    pub(crate) work: Option<Box<Work>>,
    pub(super) resend: Option<Box<Resend>>,
}

/// A client's identity, with the counters of its app.
#[derive(Debug)]
pub(crate) struct Authenticated {
    pub(crate) identity: Identity,
    pub(super) usage: Arc<super::usage::Usage>,
}

impl std::ops::Deref for Authenticated {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.identity
    }
}

#[derive(Debug)]
pub(super) enum State {
    /// The session waits for HELLO.
    Hello { until_ms: u64 },
    /// The token is being checked.
    Authenticating {
        until_ms: u64,
        hello: Box<frame::Hello>,
    },
    /// The session waits for the user's shard to attach it.
    Attaching {
        until_ms: u64,
        event_credits: u32,
        highest_id: i64,
    },
    /// The session is attached, and serves requests.
    Live,
    /// The session has ended, and writes nothing more.
    Over,
}

/// Generates the salts of message bodies: BLAKE3 over a counter, keyed with the session's seed.
#[derive(Debug)]
pub(crate) struct Salts {
    seed: [u8; 32],
    drawn: u64,
}

impl Salts {
    pub(crate) fn draw(&mut self) -> [u8; 16] {
        self.drawn += 1;
        let hash = blake3::keyed_hash(&self.seed, &self.drawn.to_be_bytes());
        let mut salt = [0; 16];
        salt.copy_from_slice(&hash.as_bytes()[..16]);
        salt
    }
}

impl Session {
    /// Creates the session of a newly accepted connection, which waits for HELLO. `salt_seed` must be drawn anew for
    /// every session.
    #[must_use]
    pub fn new(
        settings: Arc<SessionSettings>,
        id: SessionId,
        encoding: Encoding,
        map: Arc<ShardMap>,
        salt_seed: [u8; 32],
        now: Now,
    ) -> Self {
        let rate_limiter = SessionRateLimiter::new(&settings.limits, now);
        let bulk_credits = settings.limits.bulk_credits;
        let window = Window::new(settings.mailbox_bytes);
        Self {
            other_limits: None,
            settings,
            map,
            id,
            encoding,
            capabilities: Capabilities::default(),
            state: State::Hello {
                until_ms: now.mono_ms + HELLO_TIMEOUT_MS,
            },
            salts: Salts {
                seed: salt_seed,
                drawn: 0,
            },
            identity: None,
            device: DeviceId(0),
            expires_at_ms: u64::MAX,
            expiry_told: false,
            reauth: None,
            rate_limiter,
            frame_bytes: 0,
            sizes: Sizes::default(),
            bulk_credits,
            window,
            progress: Progress::default(),
            retry: None,
            work: None,
            resend: None,
        }
    }

    /// Sets an earlier deadline for HELLO, because part of the timeout passed before the session existed.
    #[must_use]
    pub fn hello_by(mut self, until_ms: u64) -> Self {
        self.state = State::Hello { until_ms };
        self
    }

    /// The limits that the client was told.
    pub(crate) fn limits(&self) -> &Limits {
        self.other_limits
            .as_deref()
            .unwrap_or(&self.settings.limits)
    }

    /// Whether the client announced a capability in HELLO.
    #[must_use]
    pub const fn announced(&self, capability: Capability) -> bool {
        self.capabilities.has(capability)
    }

    /// The salt for the body of a message or an operation, unless the cluster has short bodies.
    pub(crate) fn salt(&mut self) -> Option<[u8; 16]> {
        (!self.has(Feature::ShortBodies)).then(|| self.salts.draw())
    }

    /// Whether the cluster had a feature when the session last attached.
    pub(crate) const fn has(&self, feature: Feature) -> bool {
        self.progress.level.has(feature)
    }

    /// Refuses a request for a feature that the cluster lacked when the session last attached.
    pub(crate) fn check_feature(&self, feature: Feature) -> Result<(), Refusal> {
        if self.has(feature) {
            return Ok(());
        }
        let early = "this request needs a finalized cluster: an operator runs `chatctl cluster finalize`, and the client then connects again";
        Err(Refusal::new(Code::Unsupported, early))
    }

    /// Whether the session listens, speaks or asks to. Only then does it expect datagrams.
    #[must_use]
    pub fn uses_voice(&self) -> bool {
        self.voice().is_some()
    }

    pub(crate) fn voice(&self) -> Option<&VoiceState> {
        self.work.as_ref()?.voice.as_deref()
    }

    pub(crate) fn voice_mut(&mut self) -> Option<&mut VoiceState> {
        self.work.as_mut()?.voice.as_deref_mut()
    }

    /// Frees the state for requests and for voice once nothing needs it.
    pub(crate) fn tidy(&mut self) {
        if let Some(work) = &mut self.work {
            work.voice.take_if(|voice| voice.is_empty());
        }
        self.work = self.work.take().filter(|work| {
            !(work.in_flight.is_empty()
                && work.lanes.is_empty()
                && work.waiting_reads.is_empty()
                && work.voice.is_none()
                && work.followed.is_empty())
        });
    }

    /// The session's user, once the token has been verified.
    #[must_use]
    pub fn user(&self) -> Option<UserId> {
        self.identity.as_ref().map(|identity| identity.user)
    }

    /// Whether the session is attached and serves requests.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        matches!(self.state, State::Live)
    }

    /// Whether the session waits for a shard's leader, to which it will then resubmit everything for that shard.
    pub(super) fn waits_for(&self, shard: ShardId) -> bool {
        let retry = self.retry.as_ref();
        retry.is_some_and(|retry| retry.shards.contains_key(&shard))
    }

    /// Whether the session waits for a leader of its user's shard.
    pub(super) fn is_away(&self) -> bool {
        let own = self.user().map(|user| router::of_user(&self.map, user));
        self.retry.is_some() && own.is_some_and(|own| self.waits_for(own))
    }

    /// Ends the session of a client that has sent a frame at the wrong time.
    pub(crate) fn unexpected(&mut self, why: &str, out: &mut Vec<Output>) {
        self.end(Refusal::new(Code::UnexpectedFrame, why), out);
    }

    /// Tells the client the reason, and ends the session.
    pub(super) fn end(&mut self, refusal: Refusal, out: &mut Vec<Output>) {
        self.write_frame(&refusal.to_frame(0), false, out);
        self.over(out);
        out.push(Output::Close(Some(refusal)));
    }

    /// Ends the session without writing to the client. Shards are notified.
    pub(super) fn over(&mut self, out: &mut Vec<Output>) {
        let attached = matches!(self.state, State::Attaching { .. } | State::Live);
        // An Attach that no queue has taken needs no Detach, but one does no harm.
        self.state = State::Over;
        if let Some(resend) = &mut self.resend {
            resend.only_detach();
        }
        self.resend = self.resend.take().filter(|resend| !resend.is_empty());
        self.retry = None;
        let work = self.work.take();
        if let Some(work) = &work {
            let more = work.settle_unanswered(&mut self.rate_limiter);
            if let Some(identity) = &self.identity {
                self.settings.apps.charge_unanswered(&identity.app, more);
            }
        }
        let Some(user) = self.user().filter(|_| attached) else {
            return;
        };
        self.report_spending(out);
        let shards = self.list_homes(user, work.as_deref());
        let request = Request::Detach {
            session: self.id,
            user,
        };
        out.extend(shards.into_iter().map(|shard| {
            Output::Submit(ToShard {
                shard,
                epoch: self.map.epoch,
                request: request.clone(),
            })
        }));
    }

    /// The shards whose leaders keep state for the session.
    pub(super) fn list_homes(&self, user: UserId, work: Option<&Work>) -> BTreeSet<ShardId> {
        let mut shards = BTreeSet::from([router::of_user(&self.map, user)]);
        if let Some(work) = work {
            let floors = work.voice.iter().flat_map(|it| it.conversations());
            shards.extend(floors.map(|it| router::of_floor(&self.map, user, it)));
            shards.extend(
                work.followed
                    .keys()
                    .map(|it| router::of_group(&self.map, *it)),
            );
        }
        shards
    }

    /// Reports the session's spending to the user's shard.
    pub(super) fn report_spending(&mut self, out: &mut Vec<Output>) {
        let Some(user) = self.user() else { return };
        // The spending will be reported to the next leader.
        if self.is_away() && self.is_live() {
            return;
        }
        if let Some((units, inboxes)) = self.rate_limiter.take_report() {
            let request = Request::Spent {
                session: self.id,
                user,
                device: self.device,
                units,
                inboxes,
            };
            let shard = router::of_user(&self.map, user);
            out.push(Output::Submit(ToShard::new(&self.map, shard, request)));
        }
    }

    /// Submits a signal to the user's shard. It is kept and coalesced while that shard's queue is full.
    pub(super) fn tell(&mut self, user: UserId, request: Request, out: &mut Vec<Output>) {
        // The session's progress already records this, and passes it to the next leader.
        if self.is_away() {
            return;
        }
        let shard = router::of_user(&self.map, user);
        let to = ToShard::new(&self.map, shard, request);
        if self.resend.is_some() {
            self.keep_for_resend(to, out);
        } else {
            out.push(Output::Submit(to));
        }
    }

    pub(super) fn keep(&mut self, now: Now, to: ToShard, out: &mut Vec<Output>) {
        self.resend.get_or_insert_default().due_ms = now.mono_ms + RETRY_MS;
        self.keep_for_resend(to, out);
    }

    /// Keeps a request for a resend, or ends the session as OVERLOADED if too many marks wait.
    pub(super) fn keep_for_resend(&mut self, to: ToShard, out: &mut Vec<Output>) {
        if !self.resend.get_or_insert_default().keep(to) {
            let many = format!(
                "the shard's queue is full and {} marks wait: connect again",
                MAX_MARKS
            );
            self.end(Refusal::new(Code::Overloaded, many), out);
        }
    }

    pub(super) fn retry_offer(&mut self, now: Now, out: &mut Vec<Output>) {
        let Some(resend) = self.resend.take_if(|resend| now.mono_ms >= resend.due_ms) else {
            return;
        };
        let Some(user) = self.user() else { return };
        let shard = router::of_user(&self.map, user);
        out.extend(
            resend
                .offer(self.id, user, self.device, shard)
                .into_iter()
                .map(Output::Submit),
        );
    }

    pub(crate) fn write(&self, req: u32, body: Body, out: &mut Vec<Output>) {
        let bulk = describe_frame(&body).is_bulk;
        self.write_frame(&Frame::new(req, body), bulk, out);
    }

    pub(super) fn write_frame(&self, frame: &Frame, bulk: bool, out: &mut Vec<Output>) {
        out.push(Output::Write {
            bytes: codec::encode(self.encoding, frame),
            bulk,
        });
    }
}
