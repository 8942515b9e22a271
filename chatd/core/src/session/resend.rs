//! Keeps the requests of a session that a full queue rejected and that must not be lost. They are
//! coalesced until they are resent: ACK and MARK by maximum, and CREDIT and spending reports by sum.
//! DETACH is kept for each shard.

use std::collections::BTreeMap;

use chat_proto::ids::{ConversationId, DeviceId, MsgId, SessionId, UserId};

use crate::rpc::request::{Request, ToShard};

/// The most conversations with a waiting MARK. One more closes the session as OVERLOADED, and the
/// client repeats its marks when it resumes.
pub(crate) const MAX_MARKS: usize = 256;

/// The coalesced requests of one session that wait to be resent.
#[derive(Debug, Default)]
pub struct Resend {
    /// When the owner should resend the requests.
    pub(crate) due_ms: u64,
    /// The epoch under which the coalesced requests are resent.
    pub(crate) epoch: u32,
    attach: Option<ToShard>,
    ack: u64,
    credits: u32,
    spent: i64,
    inboxes: u32,
    marks: BTreeMap<ConversationId, MsgId>,
    /// The requests that the session makes by itself: a presence subscription, and a read for each
    /// subscribed group.
    unasked: Vec<ToShard>,
    detach: Vec<ToShard>,
}

impl Resend {
    /// Keeps a request. Returns false if too many marks wait.
    pub fn keep(&mut self, to: ToShard) -> bool {
        self.epoch = self.epoch.max(to.epoch);
        match to.request {
            Request::Attach(_) => self.attach = Some(to),
            Request::Ack { inbox_seq, .. } => self.ack = self.ack.max(inbox_seq),
            Request::Credit { events, .. } => self.credits = self.credits.saturating_add(events),
            Request::Mark {
                conversation, seen, ..
            } => {
                if self.marks.len() >= MAX_MARKS && !self.marks.contains_key(&conversation) {
                    return false;
                }
                let mark = self.marks.entry(conversation).or_default();
                *mark = seen.max(*mark);
            }
            Request::Spent { units, inboxes, .. } => {
                self.spent = self.spent.saturating_add(units);
                self.inboxes = self.inboxes.saturating_add(inboxes);
            }
            Request::Detach { .. } => self.detach.push(to),
            Request::PresenceSubscribe { .. } | Request::ReadGroup { .. } => self.unasked.push(to),
            // The session refuses or drops any other request when the queue returns it.
            _ => {}
        }
        true
    }

    /// Drops what belongs to the previous attachment, which a reattaching session requests again.
    pub(crate) fn forget_attachment(&mut self) {
        // The new attachment carries the client's remaining credits.
        self.credits = 0;
        self.attach = None;
        self.unasked.clear();
    }

    /// Keeps only the spending report and the DETACHes, because the session has ended.
    pub(crate) fn only_detach(&mut self) {
        *self = Self {
            due_ms: self.due_ms,
            epoch: self.epoch,
            spent: self.spent,
            inboxes: self.inboxes,
            detach: std::mem::take(&mut self.detach),
            ..Self::default()
        };
    }

    /// Whether nothing waits to be resent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attach.is_none()
            && self.ack == 0
            && self.credits == 0
            && self.spent == 0
            && self.inboxes == 0
            && self.marks.is_empty()
            && self.unasked.is_empty()
            && self.detach.is_empty()
    }

    /// Returns all kept requests for another attempt.
    #[must_use]
    pub fn offer(
        self,
        session: SessionId,
        user: UserId,
        device: DeviceId,
        shard: chat_proto::ids::ShardId,
    ) -> Vec<ToShard> {
        let mut offers: Vec<_> = self.attach.into_iter().collect();
        let mut push = |request| {
            offers.push(ToShard {
                shard,
                epoch: self.epoch,
                request,
            })
        };
        if self.credits > 0 {
            push(Request::Credit {
                session,
                user,
                events: self.credits,
            });
        }
        if self.ack > 0 {
            push(Request::Ack {
                session,
                user,
                inbox_seq: self.ack,
            });
        }
        for (conversation, seen) in self.marks {
            push(Request::Mark {
                session,
                user,
                conversation,
                seen,
            });
        }
        if self.spent != 0 || self.inboxes != 0 {
            push(Request::Spent {
                session,
                user,
                device,
                units: self.spent,
                inboxes: self.inboxes,
            });
        }
        offers.extend(self.unasked);
        offers.extend(self.detach);
        offers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fixtures::simulated::nth;
    use chat_proto::ids::ShardId;

    const WHO: (UserId, DeviceId) = (UserId(1), DeviceId(2));
    const SHARD: ShardId = ShardId(3);

    fn resend(requests: Vec<Request>) -> Resend {
        let mut resend = Resend::default();
        for request in requests {
            let to = ToShard {
                epoch: 1,
                shard: SHARD,
                request,
            };
            assert!(resend.keep(to));
        }
        resend
    }

    /// An ended session must still send its spending report and its DETACH.
    #[test]
    fn an_ended_session_resends_only_its_end_and_its_spending() {
        let (session, user) = (nth(9), WHO.0);
        let credit = Request::Credit {
            session,
            user,
            events: 5,
        };
        let spent = |units| Request::Spent {
            session,
            user,
            device: WHO.1,
            units,
            inboxes: 1,
        };
        let detach = Request::Detach { session, user };
        let mut resend = resend(vec![credit, spent(7), detach.clone(), spent(-3)]);
        assert!(!resend.is_empty());
        resend.only_detach();
        let sent = resend.offer(session, WHO.0, WHO.1, SHARD);
        let sent: Vec<_> = sent.into_iter().map(|to| to.request).collect();
        let both = Request::Spent {
            session,
            user,
            device: WHO.1,
            units: 4,
            inboxes: 2,
        };
        assert_eq!(sent, [both, detach]);
    }

    /// Dropped credits never come back, so each full queue would shrink the client's window.
    #[test]
    fn credits_that_a_full_queue_gave_back_add_up() {
        let (session, user) = (nth(9), WHO.0);
        let credit = |events| Request::Credit {
            session,
            user,
            events,
        };
        let message = resend(vec![credit(5), credit(3)]).offer(session, WHO.0, WHO.1, SHARD);
        assert_eq!(message[0].request, credit(8));
    }

    #[test]
    fn a_pending_request_keeps_the_session_until_it_is_sent() {
        let (session, user) = (nth(9), WHO.0);
        assert!(Resend::default().is_empty());
        for request in [
            Request::Ack {
                session,
                user,
                inbox_seq: 1,
            },
            Request::Credit {
                session,
                user,
                events: 1,
            },
            Request::Mark {
                session,
                user,
                conversation: ConversationId(4),
                seen: MsgId(5),
            },
            Request::Detach { session, user },
        ] {
            assert!(!resend(vec![request.clone()]).is_empty(), "{request:?}");
        }
    }

    /// A spending report must be resent even if nothing else is kept.
    #[test]
    fn unreported_spending_keeps_the_session_until_it_is_sent() {
        for (units, inboxes) in [(5, 0), (-5, 0), (0, 1)] {
            let spent = Request::Spent {
                session: nth(9),
                user: WHO.0,
                device: WHO.1,
                units,
                inboxes,
            };
            assert!(!resend(vec![spent]).is_empty(), "{units} {inboxes}");
        }
    }

    #[test]
    fn a_mark_that_waits_rises_also_when_there_is_no_place_for_another() {
        let (session, user) = (nth(9), WHO.0);
        let mark = |conversation, seen| Request::Mark {
            session,
            user,
            conversation: ConversationId(conversation),
            seen: MsgId(seen),
        };
        let mut resend = resend((1..=MAX_MARKS as u64).map(|of| mark(of, 5)).collect());
        let mut keep = |request| {
            resend.keep(ToShard {
                epoch: 1,
                shard: SHARD,
                request,
            })
        };
        assert!(keep(mark(1, 9)) && keep(mark(1, 7)));
        assert!(!keep(mark(1_000, 1)));
        let message = resend.offer(session, WHO.0, WHO.1, SHARD);
        assert_eq!(message[0].request, mark(1, 9));
    }
}
