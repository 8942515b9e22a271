//! The session handshake from HELLO to WELCOME, and REAUTH. Both establish the client's identity.

use std::cell::Cell;

use bytes::{BufMut as _, Bytes, BytesMut};
use chat_proto::{
    capability::{Capabilities, Capability},
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{DeviceId, UserId},
    limits::{Limits, VERSIONS},
};

use super::exchange::Exchange;
use super::interface::Output;
use super::state::{MAX_CREDITS, Session, State};
use super::work::{Pending, Waiting};
use crate::access::check_issued;
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::rpc::cost;
use crate::rpc::request::Request;
use crate::rpc::session::{Attached, Identity, Resume, Resumed};

/// The size of a resume token: a generation (u32) and 16 bytes of MAC.
const RESUME_TOKEN_BYTES: usize = 20;

thread_local! {
    /// The strings of the last WELCOME's capabilities. The next one overwrites them, and so allocates none.
    static NAME_BUFFERS: Cell<Vec<String>> = const { Cell::new(Vec::new()) };
}

impl Session {
    pub(super) fn hello(&mut self, now: Now, hello: frame::Hello, out: &mut Vec<Output>) {
        if hello.min_version > *VERSIONS.end() || hello.max_version < *VERSIONS.start() {
            let versions = format!(
                "this server speaks versions {} to {} of the protocol",
                VERSIONS.start(),
                VERSIONS.end()
            );
            return self.end(Refusal::new(Code::Unsupported, versions), out);
        }
        if let Err(refusal) = check_token(&hello.token) {
            return self.end(refusal, out);
        }
        if !hello.device_name.is_empty()
            && let Err(refusal) = super::check::name("deviceName", &hello.device_name)
        {
            return self.end(refusal, out);
        }
        self.progress.name_device(&hello.device_name);
        self.progress.hello_s = u32::try_from(now.unix_ms / 1_000).unwrap_or(u32::MAX);
        let mut hello = Box::new(hello);
        out.push(Output::Authenticate(std::mem::take(&mut hello.token)));
        self.capabilities = Capabilities::from_names(&std::mem::take(&mut hello.capabilities));
        // A new timeout starts, because the client has done its part and now waits for the server.
        self.state = State::Authenticating {
            until_ms: now.mono_ms + self.settings.attach_timeout_ms,
            hello,
        };
    }

    pub(super) fn reauth(&mut self, now: Now, req: u32, token: String, out: &mut Vec<Output>) {
        if self.reauth.is_some() {
            let busy = "another REAUTH is being checked: wait for its answer";
            return self.refuse(req, Refusal::new(Code::Overloaded, busy), out);
        }
        if let Err(refusal) = check_token(&token) {
            return self.refuse(req, refusal, out);
        }
        // The app's limit does not apply, because other users' spending must not end this session.
        if let Err(refusal) = self.rate_limiter.passes(&self.settings.limits, now) {
            return self.refuse(req, refusal, out);
        }
        // A refused REAUTH costs nothing and must not count as served, so it is charged only here.
        self.spend(now, cost::REAUTH);
        self.reauth = Some(req);
        out.push(Output::Authenticate(token));
    }

    pub(super) fn authenticated(
        &mut self,
        now: Now,
        result: Result<Identity, Refusal>,
        out: &mut Vec<Output>,
    ) {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Authenticating { hello, .. } => match result {
                Ok(identity) => {
                    self.state = State::Hello { until_ms: 0 };
                    self.attach(now, identity, &hello, out);
                }
                Err(refusal) => {
                    self.state = State::Hello { until_ms: 0 };
                    self.end(refusal, out);
                }
            },
            other => {
                self.state = other;
                if let Some(req) = self.reauth.take() {
                    self.reauthenticated(now, req, result, out);
                }
            }
        }
    }

    fn attach(
        &mut self,
        now: Now,
        identity: Identity,
        hello: &frame::Hello,
        out: &mut Vec<Output>,
    ) {
        let device = match identity.device {
            Some(device) if hello.device != 0 && hello.device != device.0 => {
                let other = "the token is for another device than HELLO names";
                return self.end(Refusal::new(Code::NotAllowed, other), out);
            }
            Some(device) => device,
            None => DeviceId(hello.device),
        };
        if device.0 == 0 {
            let none = "`device` is missing: choose a number once for this device, and keep it";
            return self.end(Refusal::new(Code::InvalidArgument, none), out);
        }
        self.expires_at_ms = expiry(now, &identity);
        if now.mono_ms >= self.expires_at_ms {
            let ended = "the token has expired: connect with a new one";
            return self.end(Refusal::new(Code::TokenExpired, ended), out);
        }
        let apps = &self.settings.apps;
        if let Err(refusal) = apps.check_not_suspended(&identity.app) {
            apps.usage.with(&identity.app, |it| it.count_refusal());
            return self.end(refusal, out);
        }
        let usage = apps.usage.hold(&identity.app);
        self.device = device;
        let limit = self.settings.limits.event_credits;
        let event_credits = hello.event_credits.unwrap_or(limit).min(MAX_CREDITS);
        // No quorum confirms the leader that admits a read-only session, so that leader must not replay the inbox.
        let resume = hello
            .resume
            .as_ref()
            .filter(|_| !self.capabilities.has(Capability::ReadOnly));
        self.progress.resume = resume.map(|resume| Resume {
            inbox_seq: resume.inbox_seq,
            marks_version: resume.marks_version,
            generation: self.resume_generation(identity.user, resume),
        });
        self.window.grant(event_credits);
        self.identity = Some(Box::new(super::state::Authenticated { identity, usage }));
        self.state = State::Attaching {
            until_ms: now.mono_ms + self.settings.attach_timeout_ms,
            event_credits,
            highest_id: resume.map_or(0, |it| it.highest_id),
        };
        out.extend(self.attach_request(now).map(Output::Submit));
    }

    fn reauthenticated(
        &mut self,
        now: Now,
        req: u32,
        result: Result<Identity, Refusal>,
        out: &mut Vec<Output>,
    ) {
        let new = match result {
            Ok(new) => new,
            Err(refusal) => return self.refuse(req, refusal, out),
        };
        let same = self.identity.as_ref().is_some_and(|old| {
            old.app == new.app
                && old.name == new.name
                && new.device.is_none_or(|device| device == self.device)
        });
        if !same {
            let other = "REAUTH must name the same app, user and device: connect anew instead";
            return self.refuse(req, Refusal::new(Code::IdentityChanged, other), out);
        }
        if let Err(refusal) = check_issued(new.issued_ms, self.progress.tokens_not_before_ms()) {
            return self.refuse(req, refusal, out);
        }
        let record = new.record_token(self.device);
        let record = record.filter(|_| self.has(Feature::DeviceTokens));
        if record.is_some()
            && let Err(refusal) = self.check_req(req).and(self.check_in_flight_limit())
        {
            return self.refuse(req, refusal, out);
        }
        self.expires_at_ms = self.expires_at_ms.min(expiry(now, &new));
        if let Some(identity) = self.identity.as_mut().map(|it| &mut it.identity) {
            identity.expires_ms = new.expires_ms;
            identity.issued_ms = new.issued_ms;
            (identity.token_digest, identity.key_digest) = (new.token_digest, new.key_digest);
        }
        let Some(account) = record.map(Box::new) else {
            self.extend_to_token(now);
            return self.write(req, Body::Done(frame::Done {}), out);
        };
        // A revocation refuses only the tokens that are recorded. No other REAUTH may replace this one meanwhile.
        self.reauth = Some(req);
        let mut ex = Exchange {
            session: self,
            now,
            req,
            out,
        };
        let origin = ex.origin();
        let to = ex.to_own_shard(Request::Account { origin, account });
        ex.ask(Pending::new(0, Waiting::Token), to);
    }

    /// Ends a REAUTH, and lets the session last until its token expires.
    pub(super) fn extend_to_token(&mut self, now: Now) {
        if let Some(identity) = &self.identity {
            self.expires_at_ms = expiry(now, identity);
        }
        (self.reauth, self.expiry_told) = (None, false);
    }

    /// Records the user's token cutoff, and ends the session if its own token is older.
    pub(super) fn tokens_revoked(&mut self, not_before_ms: u64, out: &mut Vec<Output>) {
        self.progress.revoke_tokens(not_before_ms);
        let issued_ms = self.identity.as_ref().and_then(|it| it.issued_ms);
        if let Err(refusal) = check_issued(issued_ms, not_before_ms) {
            self.end(refusal, out);
        }
    }

    pub(super) fn attached(&mut self, now: Now, attached: &Attached, out: &mut Vec<Output>) {
        let State::Attaching { event_credits, .. } = self.state else {
            return;
        };
        if !self.record_attachment(attached) {
            return;
        }
        self.retry = None;
        let Some(identity) = &self.identity else {
            return;
        };
        self.rate_limiter
            .filled(&self.settings.limits, now, &attached.allowance);
        // The cluster's limits apply, except where this node's operator has set lower ones.
        let (own, theirs) = (&self.settings.limits, &attached.limits);
        let limits = Limits {
            content_bytes: theirs.content_bytes.min(own.content_bytes),
            mentions: theirs.mentions.min(own.mentions),
            group_members: theirs.group_members.min(own.group_members),
            ..*theirs
        };
        self.other_limits = (limits != *own).then(|| Box::new(limits));
        let welcome = frame::Welcome {
            version: *VERSIONS.end(),
            session: u64::from(self.id.number),
            user: identity.user.0,
            name: identity.name.clone(),
            server_time_ms: now.unix_ms,
            heartbeat_ms: self.settings.heartbeat_ms,
            limits: Some(frame::Limits {
                frame_bytes: limits.frame_bytes,
                content_bytes: limits.content_bytes,
                sends_per_second: limits.sends_per_second,
                sends_burst: limits.sends_burst,
                presence_subscriptions: limits.presence_subscriptions,
                group_members: limits.group_members,
                devices: limits.devices,
                mentions: limits.mentions,
                history_page: limits.history_page,
                in_flight: limits.in_flight,
            }),
            credits: Some(frame::Credits {
                events: event_credits,
                bulk: self.bulk_credits,
            }),
            inbox_head: attached.inbox_head,
            highest_id: attached.shard.inbox_bound.0,
            generation: attached.generation,
            resume_token: self.resume_token(identity.user, attached.generation),
            capabilities: self.offered_capabilities(),
            marks_version: attached.marks_version,
            push_public_key: (self.settings.web_push.as_ref())
                .filter(|_| self.has(Feature::Push))
                .map_or_else(Bytes::new, |it| it.public_key.clone()),
        };
        self.state = State::Live;
        let frame = Body::Welcome(welcome).into();
        self.write_frame(&frame, false, out);
        if let Some(Body::Welcome(welcome)) = frame.body {
            NAME_BUFFERS.set(welcome.capabilities);
        }
        match attached.resumed {
            Resumed::Fresh => {}
            Resumed::From(from) => self.write(0, Body::Resumed(frame::Resumed { from }), out),
            Resumed::Gap { oldest, head } => {
                self.write(0, Body::Gap(frame::Gap { oldest, head }), out);
            }
        }
    }

    /// The configured capabilities whose feature level the cluster has reached.
    fn offered_capabilities(&self) -> Vec<String> {
        let mut names = NAME_BUFFERS.take();
        names.clone_from(&self.settings.capabilities);
        names.retain(|name| Feature::of_capability(name).is_none_or(|it| self.has(it)));
        names
    }

    /// Builds a resume token: the generation, followed by MAC(user, device, generation).
    pub(super) fn resume_token(&self, user: UserId, generation: u32) -> Bytes {
        let mut claimed = [0; 20];
        claimed[..8].copy_from_slice(&user.0.to_be_bytes());
        claimed[8..16].copy_from_slice(&self.device.0.to_be_bytes());
        claimed[16..].copy_from_slice(&generation.to_be_bytes());
        let mac = blake3::keyed_hash(&self.settings.resume_key, &claimed);
        let mut token = BytesMut::with_capacity(RESUME_TOKEN_BYTES);
        token.put_u32(generation);
        token.put_slice(&mac.as_bytes()[..16]);
        token.freeze()
    }

    /// The generation from which a client resumes, as stated directly or in its resume token. An
    /// invalid token is ignored.
    fn resume_generation(&self, user: UserId, resume: &frame::Resume) -> u32 {
        let token = &resume.resume_token;
        if resume.generation != 0 || token.len() != RESUME_TOKEN_BYTES {
            return resume.generation;
        }
        let generation = u32::from_be_bytes([token[0], token[1], token[2], token[3]]);
        // The comparison need not take constant time, because the generation is public.
        if self.resume_token(user, generation) == *token {
            generation
        } else {
            0
        }
    }
}

/// Checks a token, apart from its size. The daemon checks that, because the limit is one of its settings.
fn check_token(token: &str) -> Result<(), Refusal> {
    if token.is_empty() {
        let missing = "`token` is empty: send the JWT from the identity provider";
        return Err(Refusal::new(Code::BadToken, missing));
    }
    Ok(())
}

/// When a token expires, on the monotonic clock.
fn expiry(now: Now, identity: &Identity) -> u64 {
    if identity.expires_ms == u64::MAX {
        return u64::MAX;
    }
    now.mono_ms
        .saturating_add(identity.expires_ms.saturating_sub(now.unix_ms))
}
