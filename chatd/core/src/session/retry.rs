//! Retries after a leader change. A session remembers its client's position and its unanswered requests.
//! When a shard's leader changes, the session resubmits everything for that shard until a leader answers,
//! so the client sees only a pause.
//!
//! A partitioned node finds no leader, although other nodes may have one. Its clients are told to connect
//! elsewhere, and a session ends once its own shard has had no leader for the attach timeout. If no quorum
//! exists anywhere, sessions stay, because no node could serve their clients.
//!
//! A request may be executed twice, but it has one effect: messages and group changes are deduplicated by
//! their ids, and reads change nothing. A refusal is not recorded, so the refusal of one attempt says
//! nothing about another, and the client is told to retry.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use chat_proto::{
    capability::Capability,
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, GroupId, MsgId, ShardId},
};

use super::interface::Output;
use super::listener;
use super::progress::RetryState;
use super::state::{Session, State};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::replication::router;
use crate::rpc::request::{GroupRead, Request, ToShard};
use crate::rpc::session::{Attach, Attached, Origin, Reattach as Before, Resume, Resumed};

/// The retry interval for a shard whose leader is unknown.
const RETRY_MS: u64 = 300;
/// The pause before the session repeats a failed request that it made on its own behalf.
const RESEND_MS: u64 = 2_000;
/// An attach request that has no answer for this long counts as lost.
const ANSWER_MS: u64 = 5_000;
/// After this long without a leader, another node might serve the client better.
const UNSERVED_MS: u64 = 5_000;

impl Session {
    /// Submits a request to a shard, and keeps it for retries until it is answered.
    pub(crate) fn forward(&mut self, now: Now, req: u32, to: ToShard, out: &mut Vec<Output>) {
        // Only now does the request have its verdict, which the fallback needs too.
        if let Some(fallback) = to.build_fallback(&self.map, self.progress.level) {
            let work = self.work.get_or_insert_default();
            work.fallbacks.push((req, fallback));
        }
        if self.settings.retries {
            let unanswered = &mut self.work.get_or_insert_default().unanswered;
            let is_doubling = self.settings.is_doubling.load(Ordering::Relaxed);
            unanswered.keep(now, req, &to, &self.settings.kept_bytes, is_doubling);
        }
        if !self.waits_for(to.shard) {
            out.push(Output::Submit(to));
        }
    }

    /// Handles the news that a shard has lost its leader, or that messages to or from it were lost.
    pub(super) fn not_led(&mut self, now: Now, shard: ShardId) {
        if !matches!(self.state, State::Attaching { .. } | State::Live) {
            return;
        }
        let own = self.user().map(|user| router::of_user(&self.map, user));
        let retry = self.retry.get_or_insert_default();
        retry.shards.insert(shard, None);
        if own == Some(shard) {
            retry.away_ms.get_or_insert(now.mono_ms);
        }
        let due_ms = now.mono_ms + RETRY_MS;
        retry.due_ms = Some(retry.due_ms.map_or(due_ms, |earlier| earlier.min(due_ms)));
    }

    /// When the user's own shard last had a leader, as far as this node knows.
    pub(crate) fn led_ms(&self, now: Now) -> u64 {
        let away_ms = self.retry.as_ref().and_then(|retry| retry.away_ms);
        away_ms.unwrap_or(now.mono_ms)
    }

    /// Handles the news that a shard has a new leader.
    pub(super) fn led(&mut self, now: Now, shard: ShardId, out: &mut Vec<Output>) {
        self.not_led(now, shard);
        self.retry_requests(now, Some(shard), out);
    }

    /// Runs the retries that are due.
    pub(super) fn run_due_retries(&mut self, now: Now, out: &mut Vec<Output>) {
        let away_ms = now.mono_ms - self.led_ms(now);
        let leaves = self.retry.as_ref().is_some_and(|retry| retry.leaves);
        if leaves && away_ms >= self.settings.attach_timeout_ms {
            let away = "this node cannot reach a leader of your shard: connect again, to another node if you can";
            return self.end(Refusal::new(Code::Unavailable, away), out);
        }
        if !leaves && away_ms >= UNSERVED_MS {
            out.push(Output::Unserved);
        }
        self.renew_subscriptions(now, out);
        let due_ms = self.retry.as_ref().and_then(|retry| retry.due_ms);
        if due_ms.is_some_and(|due_ms| now.mono_ms >= due_ms) {
            self.retry_requests(now, None, out);
        }
    }

    /// Resubmits unanswered requests. `led` is a shard that is known to have a leader.
    pub(super) fn retry_requests(&mut self, now: Now, led: Option<ShardId>, out: &mut Vec<Output>) {
        let (Some(retry), Some(identity)) = (&mut self.retry, &self.identity) else {
            return;
        };
        let own = router::of_user(&self.map, identity.user);
        let is_due =
            |asked_ms: &Option<u64>| asked_ms.is_none_or(|at| now.mono_ms >= at + ANSWER_MS);
        let due = retry.shards.iter().filter(|(_, asked_ms)| is_due(asked_ms));
        let due: Vec<_> = due.map(|(shard, _)| *shard).collect();
        let late = self.work.as_ref().map_or_else(Vec::new, |work| {
            let unanswered = &work.unanswered;
            unanswered.late(now, led, |shard| retry.shards.contains_key(&shard))
        });
        for shard in &due {
            // The session must attach before it can submit anything to its own shard.
            if *shard == own {
                retry.shards.insert(own, Some(now.mono_ms));
            } else {
                retry.shards.remove(shard);
            }
        }
        let asked_ms = retry.shards.values().flatten().min();
        retry.due_ms = asked_ms.map(|at| at + ANSWER_MS);
        for req in late {
            let gone = "the shard has no leader now: try again";
            self.refused(now, req, Refusal::new(Code::Unavailable, gone), out);
        }
        for shard in due {
            if shard == own {
                out.extend(self.attach_request(now).map(Output::Submit));
            } else {
                self.repeat(shard, out);
            }
        }
    }

    /// Resubmits a shard's unanswered requests, and renews the receipt subscriptions of its groups.
    fn repeat(&mut self, shard: ShardId, out: &mut Vec<Output>) {
        let Some(work) = &mut self.work else { return };
        let requests = work.unanswered.repeat(shard);
        out.extend(requests.map(|request| Output::Submit(ToShard::new(&self.map, shard, request))));
        for group in self.work.iter().flat_map(|work| work.followed.keys()) {
            if router::of_group(&self.map, *group) == shard {
                out.extend(self.renew_receipt_subscription(*group, Bytes::new()));
            }
        }
        listener::renew(self, Some(shard), out);
    }

    /// Renews a receipt subscription. No request awaits the answer, which is delivered as RECEIPTs.
    fn renew_receipt_subscription(&self, group: GroupId, cursor: Bytes) -> Option<Output> {
        let identity = self.identity.as_ref()?;
        let read = GroupRead::Marks {
            follow: true,
            cursor,
            limit: self.settings.limits.history_page,
        };
        let to = ToShard::read_group(&self.map, self.unnumbered(), identity, group, read);
        Some(Output::Submit(to))
    }

    const fn unnumbered(&self) -> Origin {
        Origin {
            session: self.id,
            req: 0,
        }
    }

    /// Handles the answer to a renewed receipt subscription, which the client has not requested.
    pub(super) fn answer_unasked(&mut self, body: Body, out: &mut Vec<Output>) {
        let Body::MarksPage(page) = body else { return };
        for mark in &page.marks {
            let receipt = frame::Receipt {
                from_version: 0,
                to_version: 0,
                conversation: page.group,
                user: mark.user,
                delivered_up_to: mark.delivered_up_to,
                seen_up_to: mark.seen_up_to,
            };
            self.write(0, Body::Receipt(receipt), out);
        }
        if let Some(group) = ConversationId(page.group).group().filter(|_| page.more) {
            out.extend(self.renew_receipt_subscription(group, page.next));
        }
    }

    /// Schedules a retry of a refused request that the session made on its own behalf, if a retry can help.
    pub(super) fn refused_unasked(&mut self, now: Now, refusal: &Refusal) {
        if refusal.code.retryable() {
            let retry = self.retry.get_or_insert_default();
            retry.renew_ms.get_or_insert(now.mono_ms + RESEND_MS);
        }
    }

    /// Renews the client's presence and receipt subscriptions, and the record of its token.
    fn renew_subscriptions(&mut self, now: Now, out: &mut Vec<Output>) {
        let retry = self.retry.as_mut();
        let due = retry.and_then(|retry| retry.renew_ms.take_if(|due_ms| now.mono_ms >= *due_ms));
        if due.is_none() {
            return;
        }
        let followed = self.work.iter().flat_map(|work| work.followed.keys());
        out.extend(
            followed.filter_map(|group| self.renew_receipt_subscription(*group, Bytes::new())),
        );
        out.extend(self.renew_watches());
        out.extend(self.record_token());
        listener::renew(self, None, out);
        self.clear_retry_state();
    }

    /// Asks the user's shard to record the session's token, if the cluster does that.
    pub(super) fn record_token(&self) -> Option<Output> {
        let identity = self
            .identity
            .as_ref()
            .filter(|_| self.has(Feature::DeviceTokens))?;
        let account = Box::new(identity.record_token(self.device)?);
        let origin = self.unnumbered();
        let shard = router::of_user(&self.map, identity.user);
        let request = Request::Account { origin, account };
        Some(Output::Submit(ToShard::new(&self.map, shard, request)))
    }

    fn renew_watches(&self) -> Option<Output> {
        let user = self
            .user()
            .filter(|_| !self.progress.watched().is_empty())?;
        let request = Request::PresenceSubscribe {
            origin: self.unnumbered(),
            user,
            users: self.progress.watched().to_vec(),
        };
        let shard = router::of_user(&self.map, user);
        Some(Output::Submit(ToShard::new(&self.map, shard, request)))
    }

    /// Frees the retry state if no shard is awaited and no renewal is scheduled.
    fn clear_retry_state(&mut self) {
        let is_over =
            |retry: &mut Box<RetryState>| retry.shards.is_empty() && retry.renew_ms.is_none();
        self.retry.take_if(is_over);
    }

    /// Builds the request that attaches the session at the leader of its user's shard.
    pub(super) fn attach_request(&mut self, now: Now) -> Option<ToShard> {
        let identity = self.identity.as_ref()?.identity.clone();
        let shard = router::of_user(&self.map, identity.user);
        if let Some(resend) = &mut self.resend {
            resend.forget_attachment();
        }
        let units = self.rate_limiter.left(&self.settings.limits, now);
        let place = &mut self.progress;
        place.attachment += 1;
        let attach = Attach {
            session: self.id,
            identity,
            device: self.device,
            resume: place.resume,
            highest_id: match self.state {
                State::Attaching { highest_id, .. } => MsgId(highest_id),
                _ => MsgId(0),
            },
            encoding: self.encoding,
            event_credits: self.window.open(),
            foreground: !self.capabilities.has(Capability::ReadOnly),
            attachment: place.attachment,
            hello_s: place.hello_s,
            device_name: place.device_name(),
            reattach: (place.first > 0).then_some(Before {
                first: place.first,
                acked: place.acked,
                gap: place.gap(),
                units,
            }),
        };
        let request = Request::Attach(Box::new(attach));
        Some(ToShard::new(&self.map, shard, request))
    }

    /// Records an attachment. Returns false if the session was not waiting for it.
    pub(super) fn record_attachment(&mut self, attached: &Attached) -> bool {
        let place = &mut self.progress;
        if attached.attachment != place.attachment {
            return false;
        }
        let (head, marks_head) = (attached.inbox_head, attached.marks_version);
        let inbox_seq = match attached.resumed {
            Resumed::From(from) => from,
            Resumed::Fresh | Resumed::Gap { .. } => head,
        };
        // A position in another generation means nothing in this one.
        let known = |resume: &Resume| [0, attached.generation].contains(&resume.generation);
        let known = place.resume.filter(known);
        let mut marks_version = known.map_or(marks_head, |resume| resume.marks_version);
        // An earlier leader may have delivered more in the meantime.
        let mut inbox_seq = known.map_or(inbox_seq, |resume| resume.inbox_seq.max(inbox_seq));
        if place.first == 0 {
            if let Resumed::Gap { head, .. } = attached.resumed {
                // The position that the client has claimed may be ahead.
                (inbox_seq, marks_version) = (head, marks_version.min(marks_head));
                place.set_gap(head);
            }
            place.acked = inbox_seq;
        }
        place.first = attached.first;
        place.resume = Some(Resume {
            inbox_seq,
            marks_version,
            generation: attached.generation,
        });
        true
    }

    /// Whether an earlier leader has delivered the expired events since this attachment was requested.
    fn is_gap_outdated(&self, attached: &Attached) -> bool {
        let (Resumed::Gap { oldest, .. }, Some(has)) = (attached.resumed, self.progress.resume)
        else {
            return false;
        };
        attached.attachment == self.progress.attachment
            && has.generation == attached.generation
            && has.inbox_seq + 1 >= oldest
    }

    /// Continues the session at a new leader.
    pub(super) fn continue_at_leader(
        &mut self,
        now: Now,
        attached: &Attached,
        out: &mut Vec<Output>,
    ) {
        if self.is_gap_outdated(attached) {
            return out.extend(self.attach_request(now).map(Output::Submit));
        }
        let (Some(user), true) = (self.user(), self.record_attachment(attached)) else {
            return;
        };
        let (shard, led_ms) = (router::of_user(&self.map, user), self.led_ms(now));
        if let Some(retry) = &mut self.retry {
            retry.shards.remove(&shard);
            (retry.away_ms, retry.leaves) = (None, false);
        }
        self.clear_retry_state();
        if let Resumed::Gap { oldest, head } = attached.resumed {
            self.write(0, Body::Gap(frame::Gap { oldest, head }), out);
        }
        let Some(marks) = self.progress.marks_to_resend(now, led_ms) else {
            let many = "too many MARKs waited for a leader: connect again and repeat them";
            return self.end(Refusal::new(Code::Unavailable, many), out);
        };
        let session = self.id;
        let mut say = |request| out.push(Output::Submit(ToShard::new(&self.map, shard, request)));
        say(Request::Ack {
            session,
            user,
            inbox_seq: self.progress.acked,
        });
        for (conversation, seen) in marks {
            say(Request::Mark {
                session,
                user,
                conversation,
                seen,
            });
        }
        out.extend(self.renew_watches());
        let lost = self.work.as_ref();
        for req in lost.map_or_else(Vec::new, |work| work.unanswered.not_kept(shard)) {
            let long = "the shard has no leader, and too many requests wait for one: try again";
            self.refused(now, req, Refusal::new(Code::Unavailable, long), out);
        }
        self.repeat(shard, out);
    }
}
