//! Tracks the sessions that subscribe to a group's marks, and sends them RECEIPTs. This is soft state
//! at the group's home, and a session restores it by sending MARKS again.
//!
//! If 1,000 members subscribe, each message can cause a million RECEIPTs. All shards of a thread
//! therefore share a [`Pace`], groups are served fairly by the number of RECEIPTs that they cause, and
//! a member's newer mark overwrites one that still waits.
//!
//! Bounds: a group has at most [`MAX_SUBSCRIBERS`] subscribers, and one waiting mark for each member.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{GroupId, SessionId, UserId},
};

use crate::base::pace::Pace;
use crate::schema::command::marks::RemoteMark;

/// The most sessions that subscribe to one group's marks. One more gets LIMIT_EXCEEDED.
const MAX_SUBSCRIBERS: usize = 1024;
/// The most RECEIPTs that a shard sends before it yields to the other shards.
const RECEIPTS_PER_QUANTUM: usize = 2_000;

/// The receipt subscriptions of the groups in one shard, and the marks that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct ReceiptSubscribers {
    groups: BTreeMap<GroupId, Group>,
    by_session: BTreeMap<SessionId, BTreeSet<GroupId>>,
    /// The groups with unsent marks, ordered by the RECEIPTs that they have had. The lowest goes next.
    untold: BTreeSet<(u64, GroupId)>,
    /// The count of the group that was served last. A group that becomes active starts here and not at
    /// 0.
    had: u64,
    tell_due_ms: u64,
}

/// A group with at least one subscriber.
#[derive(Debug, Default)]
struct Group {
    sessions: BTreeMap<SessionId, UserId>,
    /// The unsent marks, by member.
    untold: BTreeMap<u64, frame::Receipt>,
    /// The member whose mark was sent last.
    last: u64,
    /// The RECEIPTs counted against this group, which decide when it is served next.
    had: u64,
}

impl ReceiptSubscribers {
    pub(crate) fn follow(
        &mut self,
        of: GroupId,
        session: SessionId,
        user: UserId,
    ) -> Result<(), Refusal> {
        let sessions = &mut self.groups.entry(of).or_default().sessions;
        if sessions.len() >= MAX_SUBSCRIBERS && !sessions.contains_key(&session) {
            let many = format!("{MAX_SUBSCRIBERS} sessions follow this group's marks already");
            return Err(Refusal::new(Code::LimitExceeded, many));
        }
        sessions.insert(session, user);
        self.by_session.entry(session).or_default().insert(of);
        Ok(())
    }

    pub(crate) fn unfollow(&mut self, of: GroupId, session: SessionId) {
        if let Some(group) = self.groups.get_mut(&of) {
            group.sessions.remove(&session);
            if group.sessions.is_empty() {
                self.untold.remove(&(group.had, of));
                self.groups.remove(&of);
            }
        }
        if let Some(groups) = self.by_session.get_mut(&session) {
            groups.remove(&of);
            if groups.is_empty() {
                self.by_session.remove(&session);
            }
        }
    }

    pub(crate) fn unfollow_all(&mut self, session: SessionId) {
        for of in self.by_session.get(&session).cloned().unwrap_or_default() {
            self.unfollow(of, session);
        }
    }

    /// The subscribers of a group.
    pub(crate) fn of(&self, group: GroupId) -> impl Iterator<Item = (SessionId, UserId)> {
        let sessions = self.groups.get(&group).into_iter();
        let sessions = sessions.flat_map(|group| &group.sessions);
        sessions.map(|(session, user)| (*session, *user))
    }

    /// The sessions with any subscription.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.by_session.keys().copied()
    }

    /// The number of subscriptions in all groups.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.groups.values().map(|group| group.sessions.len()).sum()
    }

    /// Queues a member's changed mark for the subscribers of its group.
    pub(crate) fn changed(&mut self, mark: &RemoteMark) {
        let of = GroupId(mark.target);
        let Some(group) = self.groups.get_mut(&of) else {
            return;
        };
        let receipt = frame::Receipt {
            from_version: 0,
            to_version: 0,
            conversation: mark.target,
            user: mark.user,
            delivered_up_to: mark.delivered,
            seen_up_to: mark.seen,
        };
        if group.untold.is_empty() {
            group.had = group.had.max(self.had);
            self.untold.insert((group.had, of));
        }
        group.untold.insert(mark.user, receipt);
    }

    /// When [`ReceiptSubscribers::tell`] next has something to send.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.untold.is_empty()).then_some(self.tell_due_ms)
    }

    /// Returns the RECEIPTs to send now, within the pace and [`RECEIPTS_PER_QUANTUM`].
    pub(crate) fn tell(
        &mut self,
        now_ms: u64,
        pace: &mut Pace,
    ) -> Vec<(SessionId, frame::Receipt)> {
        let mut sent = Vec::new();
        while let Some((had, of)) = self.untold.first().copied() {
            if sent.len() >= RECEIPTS_PER_QUANTUM {
                self.tell_due_ms = now_ms;
                break;
            }
            if let Err(wait_ms) = pace.passes(now_ms) {
                self.tell_due_ms = now_ms + u64::from(wait_ms);
                break;
            }
            self.untold.pop_first();
            let group = self.groups.get_mut(&of).expect("it is followed");
            // Members are served round robin too, so that a busy member cannot starve the others.
            let mut behind = group.untold.range((Excluded(group.last), Unbounded));
            let next = behind.next().or_else(|| group.untold.iter().next());
            let (user, _) = next.expect("a group with nothing to tell has no turn");
            group.last = *user;
            let receipt = group.untold.remove(&group.last);
            let receipt = receipt.expect("it was just there");
            sent.extend(group.sessions.keys().map(|session| (*session, receipt)));
            let receipts = group.sessions.len() as u64;
            pace.take(now_ms, receipts);
            self.had = had;
            group.had = had + receipts;
            if !group.untold.is_empty() {
                self.untold.insert((group.had, of));
            }
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fixtures::simulated::nth;

    fn mark(group: u64, user: u64, delivered: i64) -> RemoteMark {
        RemoteMark {
            target: group,
            user,
            delivered,
            seen: 0,
        }
    }

    fn followed(
        receipt_subscribers: &mut ReceiptSubscribers,
        of: u64,
        sessions: std::ops::Range<u64>,
    ) {
        for session in sessions {
            receipt_subscribers
                .follow(GroupId(of), nth(session), UserId(session))
                .unwrap();
        }
    }

    /// Fairness must count RECEIPTs and not marks, or large groups delay a small one for seconds.
    #[test]
    fn large_groups_do_not_delay_the_receipts_of_a_small_one() {
        let (mut receipt_subscribers, mut pace) =
            (ReceiptSubscribers::default(), Pace::per_second(50_000));
        for large in 1..=30 {
            followed(&mut receipt_subscribers, large, 1..1_025);
        }
        followed(&mut receipt_subscribers, 99, 5_000..5_010);
        for member in 1..=1_024 {
            for large in 1..=30 {
                receipt_subscribers.changed(&mark(large, member, 7));
            }
        }
        for member in 1..=10 {
            receipt_subscribers.changed(&mark(99, member, 7));
        }
        let (mut all, mut small) = (0, 0);
        while small < 100 {
            assert_eq!(
                receipt_subscribers.due_ms(),
                Some(0),
                "within the first second's pace"
            );
            let told = receipt_subscribers.tell(0, &mut pace);
            all += told.len();
            let in_small = told.iter().filter(|(_, told)| told.conversation == 99);
            small += in_small.count();
        }
        assert!(all <= 30 * 1_024 + 100 + 2 * 1_024, "{all}");
    }

    /// A pace for each shard would multiply the rate by the number of shards.
    #[test]
    fn all_shards_of_a_thread_have_one_pace_and_each_gets_its_part_of_it() {
        let mut pace = Pace::per_second(50_000);
        let mut shards: Vec<_> = (0..64).map(|_| ReceiptSubscribers::default()).collect();
        for shard in &mut shards {
            followed(shard, 1, 1..301);
            (1..=300).for_each(|member| shard.changed(&mark(1, member, 7)));
        }
        let mut told = vec![0; shards.len()];
        for now_ms in 0..2_000 {
            for (shard, told) in shards.iter_mut().zip(&mut told) {
                if shard.due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
                    *told += shard.tell(now_ms, &mut pace).len();
                }
            }
        }
        let all: usize = told.iter().sum();
        assert!((100_000..=150_500).contains(&all), "{all}");
    }

    /// A member who was not served goes next, even if earlier members have new marks.
    #[test]
    fn members_whose_marks_wait_take_turns() {
        let (mut receipt_subscribers, mut pace) =
            (ReceiptSubscribers::default(), Pace::per_second(50_000));
        followed(&mut receipt_subscribers, 1, 1..1_001);
        (1..=1_000).for_each(|member| receipt_subscribers.changed(&mark(1, member, 7)));
        let told = receipt_subscribers.tell(0, &mut pace);
        let first: BTreeSet<_> = told.iter().map(|(_, receipt)| receipt.user).collect();
        assert_eq!(first.len(), 2, "one turn");
        (1..=20).for_each(|member| receipt_subscribers.changed(&mark(1, member, 8)));
        let told = receipt_subscribers.tell(0, &mut pace);
        assert!(told.iter().all(|(_, receipt)| receipt.user > 2));
    }

    /// A group must not save up a share while it is quiet.
    #[test]
    fn a_group_that_was_quiet_for_long_does_not_hold_up_the_others() {
        let (mut receipt_subscribers, mut pace) =
            (ReceiptSubscribers::default(), Pace::per_second(50_000));
        followed(&mut receipt_subscribers, 1, 1..1_001);
        followed(&mut receipt_subscribers, 2, 1..1_001);
        (1..=20).for_each(|member| receipt_subscribers.changed(&mark(1, member, 7)));
        while receipt_subscribers.due_ms().is_some() {
            receipt_subscribers.tell(0, &mut pace);
        }
        for member in 1..=10 {
            receipt_subscribers.changed(&mark(1, member, 8));
            receipt_subscribers.changed(&mark(2, member, 8));
        }
        let told = receipt_subscribers.tell(0, &mut pace);
        let groups: BTreeSet<_> = told.iter().map(|(_, told)| told.conversation).collect();
        assert_eq!(groups.len(), 2);
    }

    #[test]
    fn a_mark_that_waits_is_overwritten_and_nobody_is_told_who_does_not_follow() {
        let (mut receipt_subscribers, mut pace) =
            (ReceiptSubscribers::default(), Pace::per_second(50_000));
        receipt_subscribers.changed(&mark(1, 9, 1));
        assert_eq!(receipt_subscribers.due_ms(), None);
        followed(&mut receipt_subscribers, 1, 1..2);
        receipt_subscribers.changed(&mark(1, 9, 1));
        receipt_subscribers.changed(&mark(1, 9, 2));
        let told = receipt_subscribers.tell(0, &mut pace);
        let told = told
            .iter()
            .map(|(session, told)| (*session, told.delivered_up_to));
        assert_eq!(told.collect::<Vec<_>>(), [(nth(1), 2)]);
        receipt_subscribers.changed(&mark(1, 9, 3));
        receipt_subscribers.unfollow_all(nth(1));
        assert_eq!(
            (receipt_subscribers.due_ms(), receipt_subscribers.len()),
            (None, 0)
        );
    }

    /// A repeated subscription takes no further slot.
    #[test]
    fn who_follows_a_group_already_may_ask_again_when_it_is_full() {
        let mut receipt_subscribers = ReceiptSubscribers::default();
        followed(&mut receipt_subscribers, 1, 0..MAX_SUBSCRIBERS as u64);
        let mut follow =
            |session| receipt_subscribers.follow(GroupId(1), nth(session), UserId(session));
        assert_eq!(follow(0), Ok(()));
        assert_eq!(follow(5_000).unwrap_err().code, Code::LimitExceeded);
    }
}
