//! Turns the shards' answers and events into frames for an attached client, and settles the cost of each
//! answered request with the rate limiter.

use std::borrow::Cow;

use chat_proto::{
    capability::Capability,
    codec::{self, Encoding},
    error::{Code, Refusal},
    event::{Event, EventError},
    frame::{self, Body},
    limits::{EVENT_BATCH, EVENT_BATCH_BYTES},
};

use super::description::{Description, describe_frame};
use super::interface::{Output, VoiceOutput};
use super::state::{Session, State};
use super::work::{Pending, Waiting};
use super::{hook, listener, sanctions};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::replication::router;
use crate::rpc::cost;
use crate::rpc::request::Request;
use crate::rpc::session::{Attached, ToSession};

impl Session {
    /// Handles the refusal of a request by its shard or by a full queue.
    pub(super) fn refused(
        &mut self,
        now: Now,
        req: u32,
        mut refusal: Refusal,
        out: &mut Vec<Output>,
    ) {
        let Some(work) = &mut self.work else { return };
        if refusal.code == Code::OutOfOrder && work.is_behind(req) {
            // The request's predecessor went to another leader and will be retried.
            if let Some(shard) = work.unanswered.shard_of(req) {
                return self.not_led(now, shard);
            }
        }
        let is_uncertain = !refusal.code.retryable() && work.unanswered.may_yet_be_done(req);
        // After a doubling or a move, NOT_FOUND is the usual answer of the first shard that is asked for an older message.
        // Any other fallback needs a certain answer, because this one may be a duplicate from that shard.
        if refusal.code == Code::NotFound
            && let Some(at) = work.fallbacks.iter().position(|(of, _)| *of == req)
            && (!is_uncertain
                || matches!(&work.fallbacks[at].1.request, Request::Operation { op, .. } if op.is_received || op.may_have_moved))
        {
            let (_, fallback) = work.fallbacks.swap_remove(at);
            work.unanswered.answered(req);
            hook::apply_mute_and_forward(self, now, req, fallback, out);
            if is_uncertain && let Some(work) = &mut self.work {
                work.unanswered.mark_last_repeated();
            }
            return;
        }
        if is_uncertain {
            let unknown = "the shard's leader has changed meanwhile: try again";
            refusal = Refusal::new(Code::Unavailable, unknown);
        }
        // Otherwise the session has forgotten the request, and nothing waits for it.
        let Some(pending) = work.answered(req) else {
            return;
        };
        if let Some(voice) = &mut work.voice {
            voice.record_refusal(req, &refusal);
        }
        let waiting = pending.waiting;
        match waiting {
            Waiting::Send {
                id,
                conversation,
                known_only,
                ..
            } => {
                if known_only && refusal.code == Code::NotFound {
                    refusal = self.rate_limiter.new_inbox_refusal(now);
                }
                if refusal.code.retryable() {
                    work.lanes.record_failure(now, conversation, id);
                } else {
                    work.lanes.record_answer(conversation, id);
                }
                self.refuse_send(req, Some(id), &refusal, out);
            }
            Waiting::Asked { id } => {
                if !refusal.code.retryable() {
                    work.lanes.record_refusal(id);
                }
                self.refuse_send(req, Some(id), &refusal, out);
            }
            Waiting::Bulk | Waiting::Marks { .. } => {
                if !refusal.code.retryable() {
                    // A user who may not read the marks gets no subscription.
                    work.cancel_subscription(req, waiting);
                }
                self.refuse(req, refusal, out);
                self.bulk_credits += 1;
                self.release_reads(now, out);
            }
            Waiting::Operation { id, .. } => self.refuse_send(req, Some(id), &refusal, out),
            Waiting::Token => {
                // The device has the token, whether or not it repeats its REAUTH.
                self.reauth = None;
                self.refused_unasked(now, &refusal);
                self.refuse(req, refusal, out);
            }
            Waiting::Change | Waiting::Other => self.refuse(req, refusal, out),
        }
        self.settle(now, pending, pending.least);
        self.tidy();
    }

    pub(super) fn host(&mut self, now: Now, message: ToSession, out: &mut Vec<Output>) {
        // A former leader may have attached the session while the next one is already being asked.
        let is_for_attached = matches!(
            message,
            ToSession::Events(_) | ToSession::Signal(_) | ToSession::Receipts(_)
        );
        if is_for_attached && !self.is_live() {
            return;
        }
        if let ToSession::NotLed(shard) | ToSession::Led(shard) = message {
            listener::drop_floor(self, shard, out);
        }
        match message {
            ToSession::Attached(attached) if self.is_live() => self.reattached(now, &attached, out),
            ToSession::Attached(attached) => self.attached(now, &attached, out),
            ToSession::NotLed(shard) => self.not_led(now, shard),
            ToSession::Audio(audio) => listener::play(self, now, &audio.packet, out),
            ToSession::AudioDropped => out.push(Output::Voice(VoiceOutput::Dropped("overloaded"))),
            ToSession::Led(shard) => self.led(now, shard, out),
            ToSession::Answer { req, body } => self.answered(now, req, body, out),
            ToSession::Sent {
                req,
                sent,
                members,
                inboxes,
                ..
            } => {
                self.sent(now, req, sent, members, inboxes, out);
            }
            // The read has been asked again by the newer map.
            ToSession::Part { epoch, .. } if epoch.0 < self.map.epoch => {}
            ToSession::Part {
                req, shard, part, ..
            } => {
                if let Some(body) = self.take_part(now, req, shard, *part, out) {
                    self.write_answer(now, req, body, out);
                }
            }
            ToSession::TokensNotBefore(unix_ms) => self.tokens_revoked(unix_ms, out),
            ToSession::Restriction(news) => {
                let had_tokens = self.has(Feature::DeviceTokens);
                self.progress.restrict(news);
                if !had_tokens {
                    out.extend(self.record_token());
                }
            }
            ToSession::Verdict { req, verdict } => {
                if let Err(refusal) = hook::take_verdict(self, now, req, *verdict, out) {
                    self.refused(now, req, refusal, out);
                }
            }
            ToSession::Refused { req: 0, refusal } => self.refused_unasked(now, &refusal),
            ToSession::Refused { req, refusal } => self.refused(now, req, refusal, out),
            ToSession::Wait { what, ms } => self.rate_limiter.wait(now, what, ms),
            ToSession::SpentBefore { units } => {
                self.rate_limiter
                    .spent_before(&self.settings.limits, now, units);
            }
            ToSession::Events(events) => self.events(now, &events, out),
            ToSession::Signal(body) => self.write_signal(body, out),
            ToSession::Service(_) => {}
            ToSession::Receipts(receipts) => {
                for receipt in receipts {
                    self.write_signal(Body::Receipt(receipt), out);
                }
            }
            ToSession::ReceiptsUnsubscribed(group) => {
                if let Some(work) = &mut self.work {
                    work.subscription_dropped(group);
                    self.tidy();
                }
            }
            ToSession::Replaced => self.replaced(out),
            ToSession::Close(refusal) => self.end(sanctions::adapt_refusal(self, refusal), out),
        }
    }

    /// Writes SENT, and settles the cost by the members reached and the inboxes made.
    fn sent(
        &mut self,
        now: Now,
        req: u32,
        sent: frame::Sent,
        members: u32,
        inboxes: u32,
        out: &mut Vec<Output>,
    ) {
        let Some(work) = &mut self.work else { return };
        let Some(pending) = work.answered(req) else {
            return;
        };
        let cost = match pending.waiting {
            Waiting::Send {
                id,
                conversation,
                bytes,
                ..
            } => {
                work.lanes.record_answer(conversation, id);
                match conversation.group() {
                    _ if sent.duplicate => pending.least,
                    Some(group) => {
                        self.sizes.learn(group, members);
                        cost::group_send(bytes, members)
                    }
                    None => cost::send(bytes) + inboxes * cost::INBOX,
                }
            }
            Waiting::Asked { id } => {
                work.lanes.record_refusal(id);
                pending.least
            }
            Waiting::Operation { .. } if sent.duplicate => pending.least,
            Waiting::Operation {
                group: Some(group),
                bytes,
                ..
            } => {
                self.sizes.learn(group, members);
                cost::group_send(bytes, members)
            }
            Waiting::Operation { .. } => pending.charged,
            _ => return,
        };
        if !sent.duplicate {
            self.identity.iter().for_each(|it| it.usage.count_message());
        }
        self.rate_limiter.made_inboxes(inboxes);
        self.settle(now, pending, cost);
        self.write(req, Body::Sent(sent), out);
        self.tidy();
    }

    fn replaced(&mut self, out: &mut Vec<Output>) {
        self.write(0, Body::Replaced(frame::Replaced {}), out);
        self.over(out);
        let newer = "a newer session of this device took over";
        out.push(Output::Close(Some(Refusal::new(Code::Replaced, newer))));
    }

    fn reattached(&mut self, now: Now, attached: &Attached, out: &mut Vec<Output>) {
        self.continue_at_leader(now, attached, out);
        // The new leader gets the credits that the client granted meanwhile.
        if let Some(user) = self.user() {
            self.release_events(user, out);
        }
    }

    /// Writes an unsolicited frame, unless the client has it already or has not announced its feature.
    fn write_signal(&mut self, mut body: Body, out: &mut Vec<Output>) {
        if !self.passes_blocks(&mut body) {
            return;
        }
        let is_wanted = match &body {
            Body::GroupHead(_) => self.announced(Capability::Channels),
            Body::Signal(_) => self.announced(Capability::Signals),
            Body::Floor(floor) => listener::track_floor(self, floor, out),
            Body::AccountDataPage(_) => self.announced(Capability::Accounts),
            other => self.progress.advance_by_signal(other),
        };
        if is_wanted {
            self.write(0, self.understood_of_channel(body), out);
        }
    }

    /// Applies the user's blocks to a frame. Returns false if nothing is left of it.
    fn passes_blocks(&self, body: &mut Body) -> bool {
        let restrictions = self.progress.restrictions();
        restrictions.is_none_or(|it| it.filter(self.user(), body))
    }

    /// Handles the answer to a request of the client, or with the number 0 to one of the session itself.
    fn answered(&mut self, now: Now, req: u32, mut body: Body, out: &mut Vec<Output>) {
        self.passes_blocks(&mut body);
        match req {
            0 => self.answer_unasked(body, out),
            _ => self.write_answer(now, req, body, out),
        }
    }

    /// Writes the answer to a request that still waits for one.
    fn write_answer(&mut self, now: Now, req: u32, body: Body, out: &mut Vec<Output>) {
        let Some(work) = &mut self.work else { return };
        let Some(pending) = work.answered(req) else {
            return;
        };
        if let Some(voice) = &mut work.voice {
            voice.record_answer(req, &body, out);
        }
        if !matches!(pending.waiting, Waiting::Marks { follow: true, .. }) {
            work.cancel_subscription(req, pending.waiting);
        }
        let (shown, at) = (describe_frame(&body), out.len());
        self.write(req, self.understood_of_channel(body), out);
        self.settle_answer(now, pending, shown, written(&out[at..]));
        self.tidy();
    }

    /// Settles the difference between a request's charge and its actual cost.
    fn settle(&mut self, now: Now, pending: Pending, cost: u32) {
        self.settle_units(now, pending.charged, cost);
    }

    /// Settles the cost of an answered request, for which `bytes` were written.
    fn settle_answer(&mut self, now: Now, pending: Pending, shown: Description, bytes: usize) {
        if let Some((group, members)) = shown.group {
            self.sizes.learn(group, members);
        }
        match pending.waiting {
            Waiting::Change if shown.entries == 0 => {
                self.settle(now, pending, pending.least);
            }
            Waiting::Change => {
                self.rate_limiter.made_inboxes(pending.inboxes);
                let members = shown.group.map_or(0, |(_, members)| members);
                self.spend(now, cost::deliveries(members));
            }
            Waiting::Bulk | Waiting::Marks { .. } => {
                self.settle(now, pending, cost::page(shown.entries, bytes) + shown.scan);
            }
            Waiting::Send { .. }
            | Waiting::Asked { .. }
            | Waiting::Operation { .. }
            | Waiting::Other => {}
            Waiting::Token => self.extend_to_token(now),
        }
    }

    /// The same as [`Self::understood`] for the events of a channel.
    fn understood_of_channel(&self, mut body: Body) -> Body {
        if let Body::GroupHead(frame::GroupHead { events, .. })
        | Body::HistoryPage(frame::HistoryPage { events, .. }) = &mut body
            && !self.announced(Capability::Edits)
        {
            for event in events {
                event
                    .what
                    .take_if(|what| matches!(what, frame::event::What::Operation(_)));
            }
        }
        body
    }

    /// The events as this client may get them. Without the capability `edits`, an operation keeps its
    /// place in the inbox and has no content.
    pub(super) fn understood<'a>(&self, events: &'a [Event]) -> Cow<'a, [Event]> {
        let is_operation = |event: &Event| event.header.is_operation();
        if self.announced(Capability::Edits) || !events.iter().any(is_operation) {
            return Cow::Borrowed(events);
        }
        let emptied = events.iter().map(|event| {
            if is_operation(event) {
                event.overlaid(&frame::Event::default())
            } else {
                event.clone()
            }
        });
        emptied.collect()
    }

    fn events(&mut self, now: Now, events: &[Event], out: &mut Vec<Output>) {
        let Ok(events) = self.progress.new_events(events) else {
            if let Some(user) = self.user() {
                self.not_led(now, router::of_user(&self.map, user));
            }
            return;
        };
        if events.is_empty() {
            return;
        }
        self.rate_limiter.delivers(events.len());
        let events = &*self.understood(events);
        if let State::Live = self.state
            && write_events(self.encoding, events, out).is_err()
        {
            let damaged = "a stored message cannot be read; the error is reported to the operators";
            self.end(Refusal::new(Code::Damaged, damaged), out);
        }
        let bytes = events.iter().map(|event| event.body.content.len()).sum();
        self.window.took(events.len(), bytes);
        if let Some(user) = self.user().filter(|_| self.is_live()) {
            self.release_events(user, out);
        }
    }
}

/// The number of bytes that these outputs write to the client.
fn written(out: &[Output]) -> usize {
    let bytes = |output: &Output| match output {
        Output::Write { bytes, .. } => bytes.len(),
        _ => 0,
    };
    out.iter().map(bytes).sum()
}

/// Writes events in frames of at most [`EVENT_BATCH`] events and
/// [`EVENT_BATCH_BYTES`] encoded bytes; one event alone may be longer.
fn write_events(
    encoding: Encoding,
    events: &[Event],
    out: &mut Vec<Output>,
) -> Result<(), EventError> {
    let mut rest = events;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fit = rest
            .iter()
            .take(EVENT_BATCH)
            .take_while(|event| {
                bytes += event.proto_len() + 4;
                bytes <= EVENT_BATCH_BYTES
            })
            .count();
        let (batch, behind) = rest.split_at(fit.max(1));
        write_batch(encoding, batch, out)?;
        rest = behind;
    }
    Ok(())
}

/// Writes events as one frame, or halves them if it turns out too long. Only the encoder knows its length in JSON.
fn write_batch(
    encoding: Encoding,
    batch: &[Event],
    out: &mut Vec<Output>,
) -> Result<(), EventError> {
    let bytes = codec::encode_events(encoding, batch)?;
    if bytes.len() > EVENT_BATCH_BYTES && batch.len() > 1 {
        let (first, second) = batch.split_at(batch.len() / 2);
        write_batch(encoding, first, out)?;
        return write_batch(encoding, second, out);
    }
    out.push(Output::Write { bytes, bulk: false });
    Ok(())
}
