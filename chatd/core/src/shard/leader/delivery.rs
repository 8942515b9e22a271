//! Tracks the cursor and credits of each attached session, and decides what it receives next.
//!
//! A session at the head of its inbox receives new events as they are applied, without a read. A
//! session that is behind, because it resumed or ran out of credit, catches up with pages from the
//! store as its credits allow. Pages are served round robin, a few in each pass, so that no session
//! starves. Receipts take the same two paths.
//!
//! Nothing is buffered beyond the credits: events that a session cannot take stay in the inbox. A
//! session that stays behind for too long without sending CREDIT or ACK is closed.
//!
//! Known limit: all sessions of a shard are in one map, which suits tens of thousands but not millions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

use chat_proto::{
    body::Body as Stored,
    codec::Encoding,
    error::{Code, Refusal},
    event::Header,
    frame::{self, Body},
    ids::{DeviceId, NodeId, SessionId, UserId},
    limits::EVENT_BATCH,
};
use smallvec::SmallVec;

use crate::access::visible::{Visible, VisibleEvents};
use crate::rpc::session::{MAX_RETAINED_ITEMS, ToSession};
use crate::schema::rows::account::Token;

/// The most credits that a session can hold. Further grants are ignored.
const MAX_CREDITS: u32 = 1 << 20;

/// The delivery state of one session at its user's shard.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The user whose inbox it follows.
    pub user: UserId,
    pub device: DeviceId,
    /// The session's current token. Its digest is 0 if no revocation can list it.
    pub token: Token,
    /// The log index at which the session first attached, possibly under another leader.
    pub first: u64,
    /// When the session's HELLO arrived, in seconds of its node's clock.
    pub hello_s: u32,
    /// The encoding of the session's connection.
    pub encoding: Encoding,
    /// Whether the session counts for its user's presence.
    pub foreground: bool,
    /// The last event sent.
    pub cursor: u64,
    /// The newest event of the inbox.
    pub head: u64,
    /// The highest ACK.
    pub acked: u64,
    /// The last version of marks sent.
    pub marks_sent: u64,
    /// The version of the newest mark of the inbox.
    pub marks_head: u64,
    /// The number of further events that the client accepts.
    pub credits: u32,
    /// Set while the session's page is postponed or being read from disk. It gets no other page
    /// meanwhile.
    pub waits_for_page: bool,
    /// Since when the session has been behind without sending CREDIT or ACK.
    pub slow_since_ms: Option<u64>,
    /// The events of this pass that are not yet handed out.
    pub pending: VisibleEvents,
}

/// The range by which an ACK advanced a device's cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acked {
    pub device: DeviceId,
    /// The cursor before the ACK.
    pub from: u64,
    /// The cursor after the ACK.
    pub to: u64,
}

/// A page that a session waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Events after `after`, at most `limit`.
    Events {
        /// The user whose inbox is read.
        user: UserId,
        /// The last event sent.
        after: u64,
        /// The most events that the credits and the batch size allow.
        limit: usize,
    },
    /// Receipts after a version.
    Receipts {
        /// The user whose marks are read.
        user: UserId,
        /// The last version sent.
        after: u64,
    },
}

/// The attached sessions of a shard.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    /// Feeds are boxed, because sessions arrive in rising order, which leaves each B-tree node half empty.
    feeds: BTreeMap<SessionId, Box<Feed>>,
    by_user: BTreeMap<UserId, SmallVec<SessionId, 1>>,
    /// Sessions that want a page and may have one.
    wanting: BTreeSet<SessionId>,
    /// The session that was last sent a page. The one after it is served next.
    served: SessionId,
    slow: BTreeSet<(u64, SessionId)>,
    /// Sessions with pending events.
    pending: Vec<SessionId>,
    /// The messages that the next drain hands out.
    out: Vec<(SessionId, ToSession)>,
}

impl Delivery {
    /// Registers a session. An older one of the same device must be detached first.
    pub(crate) fn attach(&mut self, session: SessionId, mut feed: Feed) {
        feed.credits = feed.credits.min(MAX_CREDITS);
        self.by_user.entry(feed.user).or_default().push(session);
        self.feeds.insert(session, Box::new(feed));
        self.wanting.insert(session);
    }

    /// Forgets a session.
    pub(crate) fn detach(&mut self, session: SessionId) -> Option<Feed> {
        let feed = self.feeds.remove(&session)?;
        self.wanting.remove(&session);
        if let Some(since) = feed.slow_since_ms {
            self.slow.remove(&(since, session));
        }
        if let Some(sessions) = self.by_user.get_mut(&feed.user) {
            sessions.retain(|id| *id != session);
            if sessions.is_empty() {
                self.by_user.remove(&feed.user);
            }
        }
        Some(*feed)
    }

    /// The sessions of a device: at most its own, and a read-only one.
    pub(crate) fn of_device(
        &self,
        user: UserId,
        device: DeviceId,
    ) -> impl Iterator<Item = SessionId> {
        self.of_user(user)
            .iter()
            .copied()
            .filter(move |id| self.feeds[id].device == device)
    }

    /// The sessions of a user.
    #[must_use]
    pub(crate) fn of_user(&self, user: UserId) -> &[SessionId] {
        self.by_user.get(&user).map_or(&[], |sessions| sessions)
    }

    /// A session's feed, or `None` if the session is not attached here.
    #[must_use]
    pub(crate) fn feed(&self, session: SessionId) -> Option<&Feed> {
        self.feeds.get(&session).map(Box::as_ref)
    }

    /// Records the token with which a session continues.
    pub(crate) fn set_token(&mut self, session: SessionId, token: Token) {
        if let Some(feed) = self.feeds.get_mut(&session) {
            feed.token = token;
        }
    }

    /// The number of attached sessions.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.feeds.len()
    }

    /// Whether no session is attached.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.feeds.is_empty()
    }

    /// All attached sessions.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.feeds.keys().copied()
    }

    /// Since when the slowest session has been behind without sending CREDIT or ACK.
    #[must_use]
    pub(crate) fn slowest_since_ms(&self) -> Option<u64> {
        self.slow.first().map(|(since, _)| *since)
    }

    /// Delivers a new event to the sessions of a user, which share its body. A session on a busy node
    /// gets it with its next page, because a long message to a large group could otherwise overflow the
    /// peer link. Without a `body` every session does.
    pub(crate) fn event(
        &mut self,
        now_ms: u64,
        busy: &[NodeId],
        user: UserId,
        inbox_seq: u64,
        header: &Header,
        body: Option<&Stored>,
    ) {
        let Some(sessions) = self.by_user.get(&user) else {
            return;
        };
        for &session in sessions {
            let feed = self.feeds.get_mut(&session).expect("by_user names feeds");
            assert!(
                feed.head < inbox_seq,
                "an inbox at {} gets event {inbox_seq}: its numbers rise",
                feed.head
            );
            feed.head = inbox_seq;
            let is_behind = feed.cursor + 1 != inbox_seq;
            let must_wait = is_behind || feed.credits == 0 || busy.contains(&session.node);
            let Some(body) = body.filter(|_| !must_wait) else {
                fall_behind(&mut self.slow, session, feed, now_ms);
                if feed.credits > 0 {
                    want(&mut self.wanting, session, feed);
                }
                continue;
            };
            feed.cursor = inbox_seq;
            feed.credits -= 1;
            if feed.pending.is_empty() {
                self.pending.push(session);
            }
            feed.pending
                .push(Visible::appended(inbox_seq, header, body));
            if feed.pending.len() >= EVENT_BATCH {
                let events = std::mem::take(&mut feed.pending);
                self.out.push((session, ToSession::Events(events)));
            }
        }
    }

    /// Delivers a changed mark of a user's inbox to that user's sessions.
    pub(crate) fn receipt(&mut self, user: UserId, receipt: &frame::Receipt) {
        let Some(sessions) = self.by_user.get(&user) else {
            return;
        };
        for &session in sessions {
            let feed = self.feeds.get_mut(&session).expect("by_user names feeds");
            feed.marks_head = receipt.to_version.max(feed.marks_head);
            // The receipts of a session that is behind or has no credits wait in the store, where they coalesce.
            if feed.marks_sent == receipt.from_version && feed.credits > 0 {
                feed.marks_sent = receipt.to_version;
                self.out
                    .push((session, ToSession::Signal(Body::Receipt(*receipt))));
            } else if feed.credits > 0 {
                want(&mut self.wanting, session, feed);
            }
        }
    }

    /// Sends a frame that is not an event to a session, if that is attached.
    pub(crate) fn signal(&mut self, session: SessionId, body: Body) {
        if self.feeds.contains_key(&session) {
            self.out.push((session, ToSession::Signal(body)));
        }
    }

    /// Sends a signal to the sessions of a user that are at the head and have credits. The others miss it.
    pub(crate) fn lossy_signal(&mut self, user: UserId, body: &Body) {
        let Some(sessions) = self.by_user.get(&user) else {
            return;
        };
        for &session in sessions {
            let feed = &self.feeds[&session];
            if feed.credits > 0 && feed.cursor == feed.head {
                self.out.push((session, ToSession::Signal(body.clone())));
            }
        }
    }

    /// Adds event credits that a session's client has granted.
    pub(crate) fn credit(&mut self, now_ms: u64, session: SessionId, events: u32) {
        let Some(feed) = self.feeds.get_mut(&session) else {
            return;
        };
        feed.credits = feed.credits.saturating_add(events).min(MAX_CREDITS);
        if feed.credits > 0 {
            want(&mut self.wanting, session, feed);
        }
        update_slow_timer(&mut self.slow, session, feed, now_ms);
    }

    /// Records a cumulative ACK. Returns `None` if it acknowledges nothing new.
    ///
    /// The session has already checked that its client received these events. That cannot be checked
    /// here, because an earlier leader may have sent some of them.
    ///
    /// # Errors
    /// OUT_OF_RANGE for an ACK beyond the inbox.
    pub(crate) fn ack(
        &mut self,
        now_ms: u64,
        session: SessionId,
        inbox_seq: u64,
    ) -> Result<Option<Acked>, Refusal> {
        let Some(feed) = self.feeds.get_mut(&session) else {
            return Ok(None);
        };
        if inbox_seq > feed.head {
            let beyond = format!(
                "ACK of event {inbox_seq}, but the last one is {}",
                feed.head
            );
            return Err(Refusal::new(Code::OutOfRange, beyond));
        }
        update_slow_timer(&mut self.slow, session, feed, now_ms);
        if inbox_seq <= feed.acked {
            return Ok(None);
        }
        let acked = Acked {
            device: feed.device,
            from: feed.acked,
            to: inbox_seq,
        };
        feed.acked = inbox_seq;
        Ok(Some(acked))
    }

    /// Takes the next session that waits for a page, round robin, together with the page that it wants.
    pub(crate) fn next_wanted(&mut self, now_ms: u64) -> Option<(SessionId, Wanted)> {
        loop {
            let mut behind = self.wanting.range((Excluded(self.served), Unbounded));
            let session = *behind.next().or(self.wanting.first())?;
            self.served = session;
            let feed = self
                .feeds
                .get_mut(&session)
                .expect("who wants a page is attached");
            let limit = (feed.credits as usize).min(EVENT_BATCH);
            if feed.cursor < feed.head && limit > 0 {
                let user = feed.user;
                let after = feed.cursor;
                return Some((session, Wanted::Events { user, after, limit }));
            }
            if feed.cursor < feed.head {
                fall_behind(&mut self.slow, session, feed, now_ms);
            } else if feed.marks_sent < feed.marks_head && feed.credits > 0 {
                let user = feed.user;
                let after = feed.marks_sent;
                return Some((session, Wanted::Receipts { user, after }));
            }
            self.wanting.remove(&session);
        }
    }

    /// Stops offering pages to a session until [`Delivery::release`].
    pub(crate) fn hold(&mut self, session: SessionId) {
        if let Some(feed) = self.feeds.get_mut(&session) {
            feed.waits_for_page = true;
            self.wanting.remove(&session);
        }
    }

    /// Offers pages to a held session again.
    pub(crate) fn release(&mut self, session: SessionId) {
        if let Some(feed) = self.feeds.get_mut(&session) {
            feed.waits_for_page = false;
            self.wanting.insert(session);
        }
    }

    /// Whether any session waits for a page.
    #[must_use]
    pub(crate) fn wants_pages(&self) -> bool {
        !self.wanting.is_empty()
    }

    /// Delivers the page of [`Wanted::Events`]. If events before it have expired, the session gets
    /// GAP and continues from the head, which is returned.
    pub(crate) fn events_page(
        &mut self,
        session: SessionId,
        oldest: u64,
        events: Vec<Visible>,
    ) -> Option<u64> {
        let feed = self.feeds.get_mut(&session)?;
        if !feed.pending.is_empty() {
            let pending = std::mem::take(&mut feed.pending);
            self.out.push((session, ToSession::Events(pending)));
        }
        if events
            .first()
            .is_none_or(|event| event.inbox_seq != feed.cursor + 1)
        {
            let gap = frame::Gap {
                oldest,
                head: feed.head,
            };
            (feed.cursor, feed.acked) = (feed.head, feed.head);
            self.out.push((session, ToSession::Signal(Body::Gap(gap))));
            return Some(feed.head);
        }
        let last = events.last().map_or(feed.cursor, |event| event.inbox_seq);
        assert!(
            feed.cursor < last && events.len() <= feed.credits as usize,
            "a page goes on from {} within the credits, and ends with {last}",
            feed.cursor
        );
        feed.cursor = last;
        feed.credits -= u32::try_from(events.len()).expect("a page is within the credits");
        self.out.push((session, ToSession::Events(events.into())));
        None
    }

    /// Delivers the page of [`Wanted::Receipts`]. `done` says that it is the last one.
    pub(crate) fn receipts_page(
        &mut self,
        session: SessionId,
        receipts: Vec<frame::Receipt>,
        done: bool,
    ) {
        let Some(feed) = self.feeds.get_mut(&session) else {
            return;
        };
        if let Some(last) = receipts.last() {
            feed.marks_sent = last.to_version.max(feed.marks_sent);
            self.out.push((session, ToSession::Receipts(receipts)));
        }
        if done {
            feed.marks_sent = feed.marks_head.max(feed.marks_sent);
        }
    }

    /// The sessions that have been behind without sending CREDIT or ACK since `before_ms` or earlier.
    #[must_use]
    pub(crate) fn slow(&self, before_ms: u64) -> Vec<SessionId> {
        let late = self
            .slow
            .iter()
            .take_while(|(since, _)| *since <= before_ms);
        late.map(|(_, session)| *session).collect()
    }

    /// Hands out the messages of this pass, in order for each session.
    pub(crate) fn drain(&mut self, mut each: impl FnMut(SessionId, ToSession)) {
        for (session, message) in self.out.drain(..) {
            each(session, message);
        }
        self.out.shrink_to(MAX_RETAINED_ITEMS);
        for session in self.pending.drain(..) {
            // The session may have been detached meanwhile, or its events may have left with a page.
            let Some(feed) = self.feeds.get_mut(&session) else {
                continue;
            };
            if !feed.pending.is_empty() {
                each(
                    session,
                    ToSession::Events(std::mem::take(&mut feed.pending)),
                );
            }
        }
    }
}

fn want(wanting: &mut BTreeSet<SessionId>, session: SessionId, feed: &Feed) {
    if !feed.waits_for_page {
        wanting.insert(session);
    }
}

fn fall_behind(
    slow: &mut BTreeSet<(u64, SessionId)>,
    session: SessionId,
    feed: &mut Feed,
    now_ms: u64,
) {
    if feed.credits == 0 && feed.slow_since_ms.is_none() {
        feed.slow_since_ms = Some(now_ms);
        slow.insert((now_ms, session));
    }
}

/// Restarts the slow-consumer timer after a CREDIT or ACK, or stops it if the session has credits.
fn update_slow_timer(
    slow: &mut BTreeSet<(u64, SessionId)>,
    session: SessionId,
    feed: &mut Feed,
    now_ms: u64,
) {
    if let Some(since) = feed.slow_since_ms.take() {
        slow.remove(&(since, session));
        if feed.credits == 0 {
            feed.slow_since_ms = Some(now_ms);
            slow.insert((now_ms, session));
        }
    }
}

#[cfg(test)]
mod tests;
