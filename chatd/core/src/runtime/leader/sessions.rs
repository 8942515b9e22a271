//! Attaches and detaches sessions at the leader of their user's shard, and takes their ACKs and MARKs.

use std::ops::RangeInclusive;

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::{ConversationId, DeviceId, MsgId, SessionId, UserId},
    limits::{EVENT_BATCH, Limits},
};

use super::Leading;
use crate::access;
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::split::Stage;
use crate::rpc::session::{Attach, Attached, Resume, Resumed, ShardState, ToSession};
use crate::runtime::delivery::acks::MAX_MARKS;
use crate::runtime::dispatch::soft_state::Features;
use crate::runtime::proposals::queue::{Waiter, WaitingAttach};
use crate::runtime::refusals::{disk_full, wal_full};
use crate::runtime::shared::Shared;
use crate::runtime::state_machine::Run;
use crate::schema::command::{Command, attach};
use crate::schema::rows::erasure;
use crate::schema::view::Context;
use crate::shard::conversation::receipts;
use crate::shard::effects::Answer;
use crate::shard::leader::delivery::Feed;

/// The most events that an unknown device acknowledges by resuming. They are the newest that it claims
/// to have.
const UNKNOWN_EVENTS: u64 = EVENT_BATCH as u64;
/// The range of seconds between two HELLOs of a client that gave up on the first.
const GIVEN_UP_S: RangeInclusive<u32> = 2..=60;

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes a session's Attach command, once the rows of its inbox and devices are cached.
    pub(crate) fn admit(&mut self, shared: &mut Shared, attach: Box<Attach>, cursor: Option<u64>) {
        // The devices of an erased user keep trying, and each proposal would put the name into the WAL
        // again. The command repeats the check, and meets the error if the row is unreadable.
        if let Ok(Some(erased)) =
            erasure::load_erased(self.state.replica.store(), attach.identity.user)
            && let Err(refusal) =
                access::check_erased(attach.identity.issued_ms, &erased, shared.now.unix_ms)
        {
            return shared.out.tell(attach.session, ToSession::Close(refusal));
        }
        // An unknown device has no stored cursor, and a client holds about one batch unacknowledged.
        // Scanning the whole inbox on such a device's claim would let it keep the shard busy.
        let claimed = attach.resume.map_or(0, |resume| resume.inbox_seq);
        let cursor = cursor.unwrap_or(claimed.saturating_sub(UNKNOWN_EVENTS));
        if !attach.foreground && !self.state.level().has(Feature::Previews) {
            let early = "a read-only session needs a cluster that is finalized at feature level 5";
            return shared.out.tell(
                attach.session,
                ToSession::Close(Refusal::new(Code::Unsupported, early)),
            );
        }
        if self.is_paused(shared) || !self.state.has_map(&shared.settings.map) {
            return shared
                .out
                .tell(attach.session, ToSession::NotLed(self.state.id));
        }
        if shared.disk_full || !attach.foreground {
            return self.attach_to_read(shared, attach, cursor);
        }
        let session = attach.session;
        let attachment = attach.attachment;
        let command = self.command_of(&attach);
        let waiter = Waiter::Attach(WaitingAttach { attach, cursor });
        if self
            .leader
            .proposals
            .push(command, Bytes::new(), waiter)
            .is_ok()
        {
            self.leader.sessions.attaching.insert(session, attachment);
        } else if shared.split_stage() != Stage::Ended {
            // In a split all sessions reattach at once, so a full queue makes this one retry.
            shared.out.tell(session, ToSession::NotLed(self.state.id));
        } else {
            let full = "the shard's queue is full: connect again";
            let refusal = Refusal::new(Code::Overloaded, full);
            shared.out.tell(session, ToSession::Close(refusal));
        }
    }

    fn command_of(&self, attach: &Attach) -> attach::Attach {
        let delivery = &self.leader.delivery;
        let sessions = delivery.of_user(attach.identity.user).iter();
        let present = sessions.filter_map(|session| delivery.feed(*session));
        let has_accounts = self.state.rules().has_accounts_and_channels();
        attach::Attach {
            app: attach.identity.app.clone(),
            name: attach.identity.name.clone(),
            user: attach.identity.user.0,
            device: attach.device.0,
            resume_seq: attach.resume.map(|resume| resume.inbox_seq),
            generation: attach.resume.map_or(0, |resume| resume.generation),
            present: present.map(|feed| feed.device.0).collect(),
            issued_ms: attach.identity.issued_ms.filter(|_| has_accounts),
            device_name: if has_accounts {
                attach.device_name.clone()
            } else {
                String::new()
            },
            foreground: attach.foreground && self.state.level().has(Feature::LastSeen),
            token: (attach.identity.token())
                .filter(|_| self.state.level().has(Feature::DeviceTokens)),
        }
    }

    /// Attaches a session read-only after its command has waited too long for WAL space.
    pub(super) fn attach_without_wal_space(&mut self, shared: &mut Shared, waiting: WaitingAttach) {
        // The connection may have been lost meanwhile.
        if self.take_pending_attach(&waiting.attach) {
            self.attach_to_read(shared, waiting.attach, waiting.cursor);
        }
    }

    /// Attaches a known device if it only reads, or while the disk or the WAL is full. Its command is evaluated
    /// and discarded, so the log does not record the session. Its ACKs wait for space.
    fn attach_to_read(&mut self, shared: &mut Shared, attach: Box<Attach>, cursor: u64) {
        let session = attach.session;
        let context = Context {
            shard: self.state.id,
            rules: self.state.rules(),
            ts_ms: shared.now.unix_ms,
            epoch: shared.settings.map.epoch,
            position: 0,
            body_offset: 0,
            body: &Bytes::new(),
        };
        let command = Command::Attach(self.command_of(&attach));
        let answer = Run::new(self.state.replica.store(), &mut self.state.cache)
            .step(&context, &command)
            .map(|effects| effects.answer);
        match answer {
            Ok(Some(answer @ Answer::Attached { known: true, .. })) => {
                self.leader
                    .sessions
                    .attaching
                    .insert(session, attach.attachment);
                if attach.foreground {
                    // No row records this session.
                    self.leader.earliest_seen_ms = 0;
                }
                self.attached(shared, &WaitingAttach { attach, cursor }, &answer, false);
            }
            Ok(Some(Answer::Refused(refusal))) => {
                shared.out.tell(session, ToSession::Close(refusal));
            }
            Ok(_) => {
                let refusal = if !attach.foreground {
                    Refusal::new(
                        Code::NotFound,
                        "a read-only session needs a device that has connected before",
                    )
                } else if shared.disk_full {
                    disk_full()
                } else {
                    wal_full()
                };
                shared.out.tell(session, ToSession::Close(refusal));
            }
            Err(unreadable) => self.state.stop(unreadable.to_string()),
        }
    }

    /// Whether the session still waits for this attachment, and has neither disconnected nor attached
    /// again. If so, the wait ends.
    fn take_pending_attach(&mut self, attach: &Attach) -> bool {
        let waits = self.leader.sessions.attaching.get(&attach.session) == Some(&attach.attachment);
        if waits {
            self.leader.sessions.attaching.remove(&attach.session);
        }
        waits
    }

    /// Begins a session whose Attach command has been evaluated. If it `is_committed`, no other leader has a newer inbox.
    pub(super) fn attached(
        &mut self,
        shared: &mut Shared,
        waiting: &WaitingAttach,
        answer: &Answer,
        is_committed: bool,
    ) {
        let attach = &waiting.attach;
        let session = attach.session;
        let Answer::Attached {
            head,
            cursor,
            oldest,
            marks_version,
            highest_id,
            inbox_bound,
            seen_ms,
            ..
        } = *answer
        else {
            return;
        };
        if !self.take_pending_attach(attach) {
            return;
        }
        let user = attach.identity.user;
        // The index of the entry being applied, or of the next one if nothing can be written.
        let first = attach
            .reattach
            .map_or(self.state.applied + 1, |again| again.first);
        let same = self.replaced_by(attach);
        let present = same.and_then(|other| self.leader.delivery.feed(other));
        if present.is_some_and(|present| is_later(present, attach.hello_s, first)) {
            return shared.out.tell(session, ToSession::Replaced);
        }
        let generation = self.state.generation();
        let inbox_state = InboxState {
            head,
            oldest,
            marks_version,
            generation,
        };
        let placed = self.place_resume(attach, &inbox_state, cursor, seen_ms, is_committed);
        let Some((resumed, from, marks)) = placed else {
            let ahead = "your cursor is ahead of this replica: connect again";
            let refusal = Refusal::new(Code::StaleLeader, ahead);
            return shared.out.tell(session, ToSession::Close(refusal));
        };
        let left = attach.reattach.map(|again| again.units);
        let allowance =
            self.leader
                .rate_limiter
                .begin(&shared.settings, shared.now, user, attach.device, left);

        let attached = Attached {
            attachment: attach.attachment,
            first,
            inbox_head: head,
            marks_version,
            generation,
            resumed,
            limits: self.limits(shared),
            allowance,
            shard: ShardState::new(self.state.level(), highest_id, inbox_bound),
        };
        // A client may have sent requests behind its HELLO, and they are served once it is attached.

        let (_, mut cx) = self.features(shared);
        let told = Features::prepare_session(&mut cx, attach);
        self.stop_unless(told);
        shared.out.tell(session, ToSession::Attached(attached));
        let (acked, gap) = acked_by_resume(attach, &resumed);
        let feed = Feed {
            user,
            device: attach.device,
            token: attach.identity.token().unwrap_or_default(),
            first,
            hello_s: attach.hello_s,
            encoding: attach.encoding,
            foreground: attach.foreground,
            cursor: from,
            head,
            // Attaching without `resume` has put the device's cursor at the head and marked nothing, so
            // events that it requests below the head still need an ACK.
            acked: cursor.min(from).max(acked).max(gap),
            marks_sent: marks,
            marks_head: marks_version,
            credits: attach.event_credits,
            ..Feed::default()
        };
        match same {
            Some(older) if older == session => self.detach(shared, older),
            Some(older) => self.replace(shared, older),
            None => {}
        }
        self.leader.delivery.attach(session, feed);
        shared.counters.attached += 1;
        let (features, mut cx) = self.features(shared);
        let started = features.attached(&mut cx, attach);
        self.stop_unless(started);
        // The Attach command may have been discarded, or proposed before the finalization.
        if let Some(record) = attach.identity.record_token(attach.device) {
            let queued = self.record_token(shared, session, record);
            self.stop_unless(queued);
        }
        self.advance_cursor(shared.now.mono_ms, waiting, cursor, acked, gap);
    }

    /// Like [`InboxState::resume`], but it also recognizes a cursor from another history.
    fn place_resume(
        &mut self,
        attach: &Attach,
        inbox_state: &InboxState,
        cursor: u64,
        seen_ms: u64,
        is_committed: bool,
    ) -> Option<(Resumed, u64, u64)> {
        let mut placed = inbox_state.resume(attach.resume);
        // A live session cannot go back in its inbox, so its client connects again first.
        if is_committed && attach.reattach.is_none() && self.state.level().has(Feature::LostCursors)
        {
            let is_lost = self.note_lost_cursor(attach, cursor, inbox_state.head, seen_ms);
            if is_lost || placed.is_none() {
                placed = Some(inbox_state.restart());
            }
        } else if let Some((Resumed::From(claimed), ..)) = placed
            && self.was_never_received(attach, cursor, claimed)
        {
            placed = None;
        }
        placed
    }

    /// Collects what a resume has `acked`, and the `gap` that it skips, for a device with this stored `cursor`.
    fn advance_cursor(
        &mut self,
        now_ms: u64,
        waiting: &WaitingAttach,
        cursor: u64,
        acked: u64,
        gap: u64,
    ) {
        let (user, device) = (waiting.attach.identity.user, waiting.attach.device);
        let acks = &mut self.leader.sessions.acks;
        if gap > cursor {
            acks.pass_gap(now_ms, user, device, gap);
        }
        let has = waiting.cursor.max(cursor).max(gap);
        if acked > has {
            acks.ack(now_ms, user, device, has, acked);
        }
    }

    /// The device's session of the same kind: its own, or its read-only one.
    fn replaced_by(&self, attach: &Attach) -> Option<SessionId> {
        let delivery = &self.leader.delivery;
        let is_alike = |other: &SessionId| {
            delivery
                .feed(*other)
                .is_some_and(|it| it.foreground == attach.foreground)
        };
        delivery
            .of_device(attach.identity.user, attach.device)
            .find(is_alike)
    }

    /// Closes the sessions of a device that was evicted for another one.
    pub(super) fn evict(&mut self, shared: &mut Shared, user: UserId, device: DeviceId) {
        for older in Vec::from_iter(self.leader.delivery.of_device(user, device)) {
            let more = "this user has more devices than the server keeps, and this one was \
                        inactive the longest: connect again to replace another device";
            shared.counters.replaced += 1;
            self.close(shared, older, Refusal::new(Code::Replaced, more));
        }
    }

    /// The node's limits, overridden by the cluster's settings.
    fn limits(&self, shared: &Shared) -> Limits {
        let limits = shared.settings.limits;
        self.state
            .settings
            .as_ref()
            .map_or(limits, |settings| Limits {
                group_members: settings.group_members,
                devices: settings.devices,
                content_bytes: settings.content_bytes,
                mentions: settings.mentions,
                ..limits
            })
    }

    fn replace(&mut self, shared: &mut Shared, older: SessionId) {
        self.detach(shared, older);
        shared.counters.replaced += 1;
        shared.out.tell(older, ToSession::Replaced);
    }

    /// Removes a session from this shard, with its subscriptions and pending reads.
    pub(crate) fn detach(&mut self, shared: &mut Shared, session: SessionId) {
        self.leader.sessions.attaching.remove(&session);
        shared.cold_reads.forget(self.state.id, session);
        self.leader
            .sessions
            .receipt_subscribers
            .unfollow_all(session);
        let feed = self.leader.delivery.detach(session);
        if let Some(feed) = &feed {
            self.leader.rate_limiter.left(feed.user);
            if feed.foreground && self.state.level().has(Feature::LastSeen) {
                self.leader.sessions.acks.departed(shared.now, feed.user);
            }
        }
        let (features, mut cx) = self.features(shared);
        features.detached(&mut cx, session, feed.as_ref());
    }

    /// Closes a session with an error.
    pub(crate) fn close(&mut self, shared: &mut Shared, session: SessionId, refusal: Refusal) {
        self.detach(shared, session);
        shared.out.tell(session, ToSession::Close(refusal));
    }

    /// Redirects a session that is not attached here. It is attached to an earlier leader, and has not
    /// yet learnt of the change.
    fn unknown(&self, shared: &mut Shared, session: SessionId) {
        if !self.state.replica.is_sole_voter()
            && !self.leader.sessions.attaching.contains_key(&session)
        {
            shared.out.tell(session, ToSession::NotLed(self.state.id));
        }
    }

    /// Takes a session's ACK of all events up to `inbox_seq`.
    pub(crate) fn acknowledge(&mut self, shared: &mut Shared, session: SessionId, inbox_seq: u64) {
        if self.leader.delivery.feed(session).is_none() {
            return self.unknown(shared, session);
        }
        let now_ms = shared.now.mono_ms;
        match self.leader.delivery.ack(now_ms, session, inbox_seq) {
            Ok(None) => {}
            Ok(Some(acked)) => {
                if let Some(feed) = self.leader.delivery.feed(session) {
                    self.leader
                        .sessions
                        .lost_cursors
                        .remove(&(feed.user, acked.device));
                    let acks = &mut self.leader.sessions.acks;
                    acks.ack(now_ms, feed.user, acked.device, acked.from, acked.to);
                }
            }
            Err(refusal) => self.close(shared, session, refusal),
        }
    }

    /// Takes a session's MARK, which says that its device has seen a conversation up to a message.
    pub(crate) fn seen(
        &mut self,
        shared: &mut Shared,
        session: SessionId,
        conversation: ConversationId,
        seen: MsgId,
    ) {
        let Some(feed) = self.leader.delivery.feed(session) else {
            return;
        };
        let now_ms = shared.now.mono_ms;
        let user = feed.user;
        let device = feed.device;
        if !self
            .leader
            .sessions
            .acks
            .seen(now_ms, user, device, conversation, seen)
        {
            let many =
                format!("more than {MAX_MARKS} MARKs at once: connect again and repeat them");
            self.close(shared, session, Refusal::new(Code::Overloaded, many));
        }
    }

    /// Proposes the collected ACKs and MARKs as commands, if a batch is due.
    pub(super) fn propose_acks(&mut self, shared: &Shared) -> Result<(), Unreadable> {
        if self
            .leader
            .sessions
            .acks
            .begin_batch_if_due(shared.now.mono_ms, &shared.settings)
        {
            // Deliveries wait behind these commands, whereas collected ACKs coalesce.
            const COMMANDS_PER_BATCH: usize = 4;
            let commands = if self.leader.proposals.has_acks() {
                0
            } else {
                COMMANDS_PER_BATCH
            };
            self.propose_some_acks(shared, commands)?;
        }
        Ok(())
    }

    pub(super) fn propose_acks_now(&mut self, shared: &Shared) -> Result<(), Unreadable> {
        self.propose_some_acks(shared, usize::MAX)
    }

    fn propose_some_acks(&mut self, shared: &Shared, commands: usize) -> Result<(), Unreadable> {
        if self.is_paused(shared) {
            return Ok(());
        }
        let leader = &mut *self.leader;
        // Without WAL space, ACKs and MARKs keep accumulating, which is safe because cursors and marks only grow.
        if shared.disk_full || !self.state.is_ready() || leader.proposals.is_short() {
            return Ok(());
        }
        let store = self.state.replica.store();
        let marks = |user, from, to, limit| receipts::marks_between(store, user, from, to, limit);
        let places = leader
            .proposals
            .places()
            .saturating_sub(crate::runtime::delivery::acks::COMMANDS_PER_DEVICE);
        for acks in leader.sessions.acks.take(commands.min(places), marks)? {
            leader.proposals.push_own(acks, Bytes::new());
        }
        Ok(())
    }
}

/// Whether the device's present session is newer than one that began at the log index `first`.
///
/// A client that gets no WELCOME gives up after seconds and connects elsewhere, and its first attempt
/// may be served last. The later HELLO therefore wins. A smaller difference may be clock skew, and a
/// much larger one may be a wrong clock, so in those cases the log order decides.
fn is_later(present: &Feed, hello_s: u32, first: u64) -> bool {
    if GIVEN_UP_S.contains(&present.hello_s.abs_diff(hello_s)) {
        present.hello_s > hello_s
    } else {
        present.first > first
    }
}

/// Returns the event that a device acknowledges by attaching, and the end of its gap. Events in a gap
/// were never delivered, so they are not acknowledged.
fn acked_by_resume(attach: &Attach, resumed: &Resumed) -> (u64, u64) {
    match (attach.reattach, *resumed) {
        _ if !attach.foreground => (0, 0),
        // No leader has validated what the client acknowledged during the failover.
        (Some(again), Resumed::From(from)) => (again.acked.min(from), again.gap),
        (Some(again), _) => (0, again.gap),
        (None, Resumed::From(from)) => (from, 0),
        (None, Resumed::Gap { head, .. }) => (0, head),
        (None, Resumed::Fresh) => (0, 0),
    }
}

/// The state of an inbox, against which a resume is checked.
struct InboxState {
    head: u64,
    oldest: u64,
    marks_version: u64,
    generation: u32,
}

impl InboxState {
    /// Like [`Self::resume`], for a device whose position is from another history.
    const fn restart(&self) -> (Resumed, u64, u64) {
        let (oldest, head) = (self.oldest, self.head);
        (Resumed::Gap { oldest, head }, head, self.marks_version)
    }

    /// Returns the answer to a resume, and the event and marks version after which delivery continues.
    /// Returns `None` if the device is ahead of this inbox.
    fn resume(&self, resume: Option<Resume>) -> Option<(Resumed, u64, u64)> {
        let Some(resume) = resume else {
            return Some((Resumed::Fresh, self.head, self.marks_version));
        };
        if resume.generation != 0 && resume.generation != self.generation {
            return Some(self.restart());
        }
        if resume.inbox_seq > self.head || resume.marks_version > self.marks_version {
            return None;
        }
        if resume.inbox_seq + 1 < self.oldest {
            let (gap, head, _) = self.restart();
            return Some((gap, head, resume.marks_version));
        }
        Some((
            Resumed::From(resume.inbox_seq),
            resume.inbox_seq,
            resume.marks_version,
        ))
    }
}
