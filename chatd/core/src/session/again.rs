//! A session outlives the leaders of its shards. It keeps how far its client is, and what was asked
//! and has no answer. When a shard is not led where it was asked, all that concerns it is asked again,
//! until somebody answers: the client sees a pause.
//!
//! Unless its node is cut off from the others: it finds no leader, and its client would elsewhere. Then the client is told
//! to go there, and the session ends when its own shard was not led for as long as a new session would wait for that.
//! Where no majority is left sessions stay, since nobody could serve their clients.
//!
//! A request may be done twice. It has one effect: a message and a change of a group have ids
//! of their own, and a read has no effect. A refusal leaves no trace, so that of one copy says nothing of the next: the
//! client is told to try again.

use bytes::Bytes;
use chat_wire::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, GroupId, ShardId},
};

use super::{
    interface::Output,
    progress::Again,
    state::{Session, State},
};
use crate::{
    message::{
        Again as Before, Attach, Attached, GroupRead, Now, Origin, Request, Resume, Resumed,
        ToShard,
    },
    router,
};

/// When a shard is asked again of which nobody has said where it is led.
const AGAIN_MS: u64 = 300;
/// When something that the client has not asked, and that could not be done, is said again.
const SAY_AGAIN_MS: u64 = 2_000;
/// An attachment without an answer for so long was lost.
const ANSWER_MS: u64 = 5_000;
/// Whoever has no leader for so long might find one elsewhere.
const UNSERVED_MS: u64 = 5_000;

impl Session {
    /// Asks a shard something that is answered, and keeps it until then.
    pub(super) fn forward(&mut self, now: Now, req: u32, to: ToShard, out: &mut Vec<Output>) {
        if self.settings.asks_again {
            let unanswered = &mut self.work.get_or_insert_default().unanswered;
            unanswered.keep(now, req, &to, &self.settings.kept_bytes);
        }
        if !self.waits_for(to.shard) {
            out.push(Output::Submit(to));
        }
    }

    /// A shard is not led where it was asked, or something of it was lost.
    pub(super) fn not_led(&mut self, now: Now, shard: ShardId) {
        if !matches!(self.state, State::Attaching { .. } | State::Live) {
            return;
        }
        let own = self.user().map(|user| router::of_user(&self.map, user));
        let again = self.again.get_or_insert_default();
        again.shards.insert(shard, None);
        if own == Some(shard) {
            again.away_ms.get_or_insert(now.mono_ms);
        }
        let due_ms = now.mono_ms + AGAIN_MS;
        again.due_ms = Some(again.due_ms.map_or(due_ms, |earlier| earlier.min(due_ms)));
    }

    /// When the user's own shard was led last, as far as is known here.
    pub(super) fn led_ms(&self, now: Now) -> u64 {
        let away_ms = self.again.as_ref().and_then(|again| again.away_ms);
        away_ms.unwrap_or(now.mono_ms)
    }

    /// A shard is led, and not where it was asked.
    pub(super) fn led(&mut self, now: Now, shard: ShardId, out: &mut Vec<Output>) {
        self.not_led(now, shard);
        self.ask_again(now, Some(shard), out);
    }

    /// Asks again what is due.
    pub(super) fn ask_in_time(&mut self, now: Now, out: &mut Vec<Output>) {
        let away_ms = now.mono_ms - self.led_ms(now);
        let leaves = self.again.as_ref().is_some_and(|again| again.leaves);
        if leaves && away_ms >= self.settings.attach_timeout_ms {
            let away = "this node finds nobody who leads your shard: connect again, to another one if you can";
            return self.end(Refusal::new(Code::Unavailable, away), out);
        }
        if !leaves && away_ms >= UNSERVED_MS {
            out.push(Output::Unserved);
        }
        self.say_again(now, out);
        let due_ms = self.again.as_ref().and_then(|again| again.due_ms);
        if due_ms.is_some_and(|due_ms| now.mono_ms >= due_ms) {
            self.ask_again(now, None, out);
        }
    }

    /// Asks again what has no answer; `led` has a leader, as is known.
    pub(super) fn ask_again(&mut self, now: Now, led: Option<ShardId>, out: &mut Vec<Output>) {
        let (Some(again), Some(identity)) = (&mut self.again, &self.identity) else {
            return;
        };
        let own = router::of_user(&self.map, identity.user);
        let is_due =
            |asked_ms: &Option<u64>| asked_ms.is_none_or(|at| now.mono_ms >= at + ANSWER_MS);
        let due = again.shards.iter().filter(|(_, asked_ms)| is_due(asked_ms));
        let due: Vec<_> = due.map(|(shard, _)| *shard).collect();
        let late = self.work.as_ref().map_or_else(Vec::new, |work| {
            let unanswered = &work.unanswered;
            unanswered.late(now, led, |shard| again.shards.contains_key(&shard))
        });
        for shard in &due {
            // The session has to be attached before it can ask anything there.
            if *shard == own {
                again.shards.insert(own, Some(now.mono_ms));
            } else {
                again.shards.remove(shard);
            }
        }
        let asked_ms = again.shards.values().flatten().min();
        again.due_ms = asked_ms.map(|at| at + ANSWER_MS);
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

    /// All that has no answer from a shard, and the groups there whose marks are followed.
    fn repeat(&mut self, shard: ShardId, out: &mut Vec<Output>) {
        let Some(work) = &mut self.work else { return };
        let requests = work.unanswered.repeat(shard);
        out.extend(requests.map(|request| Output::Submit(ToShard { shard, request })));
        for group in self.work.iter().flat_map(|work| work.followed.keys()) {
            if router::of_group(&self.map, *group) == shard {
                out.extend(self.follow_again(*group, Bytes::new()));
            }
        }
    }

    /// Nobody waits for the answer under a number: it is told as RECEIPTs.
    fn follow_again(&self, group: GroupId, cursor: Bytes) -> Option<Output> {
        let identity = self.identity.as_ref()?;
        let request = Request::ReadGroup {
            origin: self.unnumbered(),
            user: identity.user,
            app: identity.app.clone(),
            group,
            read: GroupRead::Marks {
                follow: true,
                cursor,
                limit: self.settings.limits.history_page,
            },
        };
        let shard = router::of_group(&self.map, group);
        Some(Output::Submit(ToShard { shard, request }))
    }

    const fn unnumbered(&self) -> Origin {
        Origin {
            session: self.id,
            req: 0,
        }
    }

    /// The answer to something that the client has not asked: marks of a group that it follows.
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
            out.extend(self.follow_again(group, page.next));
        }
    }

    /// Something that the client has not asked could not be done: it is said again after a pause, unless
    /// that is of no use.
    pub(super) fn refused_unasked(&mut self, now: Now, refusal: &Refusal) {
        if refusal.code.retryable() {
            let again = self.again.get_or_insert_default();
            again.say_ms.get_or_insert(now.mono_ms + SAY_AGAIN_MS);
        }
    }

    /// Says again what the client has said for as long as its session lasts.
    fn say_again(&mut self, now: Now, out: &mut Vec<Output>) {
        let again = self.again.as_mut();
        let due = again.and_then(|again| again.say_ms.take_if(|due_ms| now.mono_ms >= *due_ms));
        if due.is_none() {
            return;
        }
        let followed = self.work.iter().flat_map(|work| work.followed.keys());
        out.extend(followed.filter_map(|group| self.follow_again(*group, Bytes::new())));
        out.extend(self.watch_again());
        self.forget_again();
    }

    fn watch_again(&self) -> Option<Output> {
        let user = self
            .user()
            .filter(|_| !self.progress.watched().is_empty())?;
        let request = Request::PresenceSubscribe {
            origin: self.unnumbered(),
            user,
            users: self.progress.watched().to_vec(),
        };
        let shard = router::of_user(&self.map, user);
        Some(Output::Submit(ToShard { shard, request }))
    }

    /// Nothing is asked again any more.
    fn forget_again(&mut self) {
        let is_over = |again: &mut Box<Again>| again.shards.is_empty() && again.say_ms.is_none();
        self.again.take_if(is_over);
    }

    /// What begins the session at the leader of its user's shard, whoever that is.
    pub(super) fn attach_request(&mut self, now: Now) -> Option<ToShard> {
        let identity = self.identity.as_deref()?.clone();
        let shard = router::of_user(&self.map, identity.user);
        if let Some(resend) = &mut self.resend {
            resend.forget_attachment();
        }
        let units = self.purse.left(&self.settings.limits, now);
        let place = &mut self.progress;
        place.attachment += 1;
        let attach = Attach {
            session: self.id,
            identity,
            device: self.device,
            resume: place.resume,
            encoding: self.encoding,
            event_credits: self.window.open(),
            foreground: true,
            attachment: place.attachment,
            hello_s: place.hello_s,
            again: (place.first > 0).then_some(Before {
                first: place.first,
                acked: place.acked,
                gap: place.gap(),
                units,
            }),
        };
        let request = Request::Attach(attach);
        Some(ToShard { shard, request })
    }

    /// Takes note of an attachment. False if it is none that is waited for.
    pub(super) fn takes_place(&mut self, attached: &Attached) -> bool {
        let place = &mut self.progress;
        if attached.attachment != place.attachment {
            return false;
        }
        let (head, marks_head) = (attached.inbox_head, attached.marks_version);
        let inbox_seq = match attached.resumed {
            Resumed::From(from) => from,
            Resumed::Fresh | Resumed::Gap { .. } => head,
        };
        // Of another history nothing is known.
        let known = |resume: &Resume| [0, attached.generation].contains(&resume.generation);
        let known = place.resume.filter(known);
        let marks_version = known.map_or(marks_head, |resume| resume.marks_version);
        // An older leader may have said more meanwhile.
        let inbox_seq = known.map_or(inbox_seq, |resume| resume.inbox_seq.max(inbox_seq));
        if place.first == 0 {
            place.acked = inbox_seq;
            if let Resumed::Gap { head, .. } = attached.resumed {
                place.begins_behind(head);
            }
        }
        place.first = attached.first;
        place.resume = Some(Resume {
            inbox_seq,
            marks_version,
            generation: attached.generation,
        });
        true
    }

    /// The session goes on at another leader.
    pub(super) fn attached_again(&mut self, now: Now, attached: &Attached, out: &mut Vec<Output>) {
        let (Some(user), true) = (self.user(), self.takes_place(attached)) else {
            return;
        };
        let (shard, led_ms) = (router::of_user(&self.map, user), self.led_ms(now));
        if let Some(again) = &mut self.again {
            again.shards.remove(&shard);
            (again.away_ms, again.leaves) = (None, false);
        }
        self.forget_again();
        if let Resumed::Gap { oldest, head } = attached.resumed {
            self.write(0, Body::Gap(frame::Gap { oldest, head }), out);
        }
        let Some(marks) = self.progress.marks_again(now, led_ms) else {
            let many = "too many MARKs waited for a leader: connect again and repeat them";
            return self.end(Refusal::new(Code::Unavailable, many), out);
        };
        let session = self.id;
        let mut say = |request| out.push(Output::Submit(ToShard { shard, request }));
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
        out.extend(self.watch_again());
        let lost = self.work.as_ref();
        for req in lost.map_or_else(Vec::new, |work| work.unanswered.not_kept(shard)) {
            let long = "it came while the shard had no leader, behind too much else: try again";
            self.refused(now, req, Refusal::new(Code::Unavailable, long), out);
        }
        self.repeat(shard, out);
    }
}
