//! Keeps the SENDs of a conversation in order. A SEND is forwarded only while its predecessors are
//! committed or in flight. It names the predecessor in flight, so that the shard can refuse it if that one
//! failed.
//!
//! A message that got a retryable refusal is *owed*, and keeps its place in the client's order. So do the
//! messages that were refused behind it.
//!
//! - No message passes the first owed one until the client retries or abandons it.
//! - A new message passes no owed message, because the client may have sent it before reading the refusals.
//! - A retry, or a message that abandons another, passes the messages that were refused earlier. The client
//!   knew of those refusals, so it will not retry them.
//!
//! The session waits [`WAITS_MS`] for a retry and then stops waiting, because the client may have received
//! a SENT that crossed its retry.
//!
//! Idle conversations take no memory. A session tracks about [`MAX_OWED`] owed messages at most.

use std::collections::BTreeMap;

use chat_proto::{
    error::{Code, Refusal},
    ids::{ClientId, ConversationId},
};

use crate::base::time::Now;

/// How long a conversation waits for the retry of its first failed message. It exceeds every retry delay
/// except that of the limit on new inboxes.
const WAITS_MS: u64 = 90_000;
/// The most refused messages that may await a retry, unless more may be in flight. One more ends the
/// session, and the client resends them all in its next session.
pub(crate) const MAX_OWED: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Lanes {
    lanes: BTreeMap<ConversationId, Lane>,
    owed: usize,
}

#[derive(Debug, Default)]
struct Lane {
    /// The place of the next new message.
    next: u64,
    /// The messages in flight with their places, in the client's order.
    in_flight: Vec<(u64, ClientId)>,
    /// The messages that await a retry, by place, each with the number of its refusal.
    owed: BTreeMap<u64, (ClientId, u64)>,
    /// The place of the first message that failed, and until when its retry is awaited.
    failed: Option<(u64, u64)>,
    refusals: u64,
}

impl Lane {
    /// The place of a message, and the number of its refusal if it is a retry.
    fn place(&self, id: ClientId) -> (u64, Option<u64>) {
        let owed = self.owed.iter().find(|(_, (other, _))| *other == id);
        owed.map_or((self.next, None), |(place, (_, refusal))| {
            (*place, Some(*refusal))
        })
    }

    /// The earlier message that blocks this one, if any.
    fn blocks(&self, now: Now, place: u64, refusal: Option<u64>) -> Option<ClientId> {
        let waits = |(failed, until_ms): &(u64, u64)| *failed < place && now.mono_ms < *until_ms;
        let failed = self.failed.filter(waits);
        let failed = failed.and_then(|(failed, _)| self.owed.get(&failed));
        let mut before = self.owed.range(..place).map(|(_, owed)| owed);
        let unknown = |owed: &&(ClientId, u64)| refusal.is_none_or(|refusal| owed.1 > refusal);
        failed.or_else(|| before.find(unknown)).map(|(id, _)| *id)
    }

    fn await_retry(&mut self, place: u64, id: ClientId) {
        self.next = self.next.max(place + 1);
        self.refusals += 1;
        self.owed.insert(place, (id, self.refusals));
    }

    fn fail(&mut self, now: Now, place: u64, id: ClientId) {
        self.await_retry(place, id);
        if self.failed.is_none_or(|(failed, _)| place <= failed) {
            self.failed = Some((place, now.mono_ms + WAITS_MS));
        }
    }

    /// Stops waiting for the owed messages that `gone` selects, because they have arrived or never will.
    fn forget(&mut self, gone: impl Fn(u64, ClientId) -> bool) {
        self.owed.retain(|place, (id, _)| !gone(*place, *id));
        self.failed = self
            .failed
            .filter(|(failed, _)| self.owed.contains_key(failed));
    }

    /// Removes a message from those in flight, and returns its place.
    fn take_in_flight(&mut self, id: ClientId) -> Option<u64> {
        let at = self.in_flight.iter().position(|(_, other)| *other == id)?;
        Some(self.in_flight.remove(at).0)
    }
}

impl Lanes {
    /// Whether `id` may be forwarded now, and the id in flight that it must name.
    ///
    /// # Errors
    /// OUT_OF_ORDER, and the message is owed.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        conversation: ConversationId,
        id: ClientId,
        abandons: Option<ClientId>,
    ) -> Result<Option<ClientId>, Refusal> {
        if !self.lanes.contains_key(&conversation) {
            return Ok(None);
        }
        self.change(conversation, |lane| {
            let (place, mut refusal) = lane.place(id);
            if let Some(abandoned) = abandons.filter(|abandoned| *abandoned != id)
                && lane.place(abandoned).1.is_some()
            {
                lane.forget(|_, owed| owed == abandoned);
                // A client that abandons a message knows of all refusals so far.
                refusal = Some(lane.refusals);
            }
            if let Some(failed) = lane.blocks(now, place, refusal) {
                lane.await_retry(place, id);
                return Err(Refusal::new(
                    Code::OutOfOrder,
                    format!(
                        "message {failed} of this conversation failed: send it again first, or name it in `abandons`"
                    ),
                ));
            }
            lane.forget(|other, _| other < place);
            let mut before = lane.in_flight.iter().rev();
            // Another attempt of the same message is not its predecessor.
            let previous = before.find(|(other, before)| *other < place && *before != id);
            Ok(previous.map(|(_, id)| *id))
        })
    }

    /// Records that an admitted message has been submitted.
    pub(crate) fn record_submission(&mut self, conversation: ConversationId, id: ClientId) {
        self.change(conversation, |lane| {
            let (place, _) = lane.place(id);
            // Another attempt of the same message may have failed at a place of its own.
            lane.forget(|owed, other| owed == place || other == id);
            lane.next = lane.next.max(place + 1);
            let at = lane.in_flight.partition_point(|(other, _)| *other < place);
            lane.in_flight.insert(at, (place, id));
        });
    }

    /// Records that an admitted message failed before it was submitted.
    pub(crate) fn hold_send(&mut self, now: Now, conversation: ConversationId, id: ClientId) {
        self.change(conversation, |lane| lane.fail(now, lane.place(id).0, id));
    }

    /// Records that a message in flight was committed or refused permanently. That also settles its
    /// retries, because the client has its answer.
    pub(crate) fn record_answer(&mut self, conversation: ConversationId, id: ClientId) {
        self.change(conversation, |lane| {
            while lane.take_in_flight(id).is_some() {}
            lane.forget(|_, owed| owed == id);
        });
    }

    /// Records a retryable failure of a message in flight. The conversation waits for the first failed
    /// message in the client's order, in whatever order the failures arrive.
    pub(crate) fn record_failure(&mut self, now: Now, conversation: ConversationId, id: ClientId) {
        self.change(conversation, |lane| {
            if let Some(place) = lane.take_in_flight(id) {
                lane.fail(now, place, id);
            }
        });
    }

    /// Records a permanent refusal before submission. No message waits for this one any more.
    pub(crate) fn record_refusal(&mut self, id: ClientId) {
        let owes = |lane: &Lane| lane.owed.values().any(|(owed, _)| *owed == id);
        let lanes = self.lanes.iter().filter(|(_, lane)| owes(lane));
        let conversations: Vec<_> = lanes.map(|(conversation, _)| *conversation).collect();
        for conversation in conversations {
            self.change(conversation, |lane| lane.forget(|_, owed| owed == id));
        }
    }

    /// Whether another message of the conversation is in flight before this one.
    pub(crate) fn is_behind(&self, conversation: ConversationId, id: ClientId) -> bool {
        let lane = self.lanes.get(&conversation);
        let first = lane.and_then(|lane| lane.in_flight.first());
        first.is_some_and(|(_, first)| *first != id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Whether more than `most` messages await a retry.
    pub(crate) const fn owe_more_than(&self, most: usize) -> bool {
        self.owed > most
    }

    /// Changes the lane of a conversation, and removes it if no message is in flight or owed.
    fn change<T>(
        &mut self,
        conversation: ConversationId,
        change: impl FnOnce(&mut Lane) -> T,
    ) -> T {
        let lane = self.lanes.entry(conversation).or_default();
        let before = lane.owed.len();
        let changed = change(lane);
        self.owed = self.owed - before + lane.owed.len();
        if lane.in_flight.is_empty() && lane.owed.is_empty() {
            self.lanes.remove(&conversation);
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fixtures::monotonic;

    const NOW: Now = monotonic(7);
    const HERE: ConversationId = ConversationId(7);
    const THERE: ConversationId = ConversationId(8);

    fn id(n: u8) -> ClientId {
        ClientId([n; 16])
    }

    fn refused(lanes: &mut Lanes, n: u8, abandons: Option<u8>) -> Option<Code> {
        lanes
            .admit(NOW, HERE, id(n), abandons.map(id))
            .err()
            .map(|refusal| refusal.code)
    }

    #[test]
    fn a_send_names_the_one_in_flight_before_it() {
        let mut lanes = Lanes::default();
        assert_eq!(lanes.admit(NOW, HERE, id(1), None), Ok(None));
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(2), None), Ok(Some(id(1))));
        lanes.record_submission(HERE, id(2));
        assert_eq!(lanes.admit(NOW, HERE, id(3), None), Ok(Some(id(2))));
        assert_eq!(lanes.admit(NOW, THERE, id(3), None), Ok(None));
        lanes.record_answer(HERE, id(1));
        lanes.record_answer(HERE, id(2));
        assert!(lanes.is_empty());
    }

    /// Message 2 must not pass while message 1 awaits its retry.
    #[test]
    fn a_held_send_yields_to_an_earlier_one_that_fails_later() {
        let mut lanes = Lanes::default();
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(2), None), Ok(Some(id(1))));
        lanes.hold_send(NOW, HERE, id(2));
        lanes.record_failure(NOW, HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(1), None), Ok(None));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        // The retry of 1 is held too, and 1 is still the first.
        lanes.hold_send(NOW, HERE, id(1));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(2), None), Ok(Some(id(1))));
    }

    #[test]
    fn of_two_in_flight_that_fail_the_earlier_one_is_waited_for_in_either_order() {
        for order in [[1, 2], [2, 1]] {
            let mut lanes = Lanes::default();
            for n in [7, 1, 8, 2] {
                lanes.record_submission(HERE, id(n));
            }
            lanes.record_failure(NOW, HERE, id(order[0]));
            lanes.record_answer(HERE, id(7));
            lanes.record_failure(NOW, HERE, id(order[1]));
            lanes.record_answer(HERE, id(8));
            assert_eq!(refused(&mut lanes, 1, None), None);
            assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        }
    }

    #[test]
    fn after_a_failure_the_conversation_waits_for_the_failed_id_or_its_end() {
        let mut lanes = Lanes::default();
        for n in [1, 2, 3] {
            lanes.record_submission(HERE, id(n));
        }
        lanes.record_failure(NOW, HERE, id(1));
        lanes.record_failure(NOW, HERE, id(2));
        lanes.record_failure(NOW, HERE, id(3));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        assert_eq!(refused(&mut lanes, 4, None), Some(Code::OutOfOrder));
        assert_eq!(lanes.admit(NOW, HERE, id(1), None), Ok(None));
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(2), None), Ok(Some(id(1))));
        // The client abandons 2 and sends 3.
        assert_eq!(lanes.admit(NOW, HERE, id(3), Some(id(2))), Ok(Some(id(1))));
        lanes.record_submission(HERE, id(3));
        assert_eq!(lanes.admit(NOW, HERE, id(4), None), Ok(Some(id(3))));
    }

    /// The client sends 4 before it reads that 2 and 3 were refused behind 1. Message 4 must not pass them.
    #[test]
    fn a_new_message_does_not_overtake_those_refused_after_a_failed_one() {
        let mut lanes = Lanes::default();
        lanes.hold_send(NOW, HERE, id(1));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        assert_eq!(refused(&mut lanes, 3, None), Some(Code::OutOfOrder));
        assert_eq!(lanes.admit(NOW, HERE, id(1), None), Ok(None));
        lanes.record_submission(HERE, id(1));
        assert_eq!(refused(&mut lanes, 4, None), Some(Code::OutOfOrder));
        for n in 2..=4 {
            assert_eq!(lanes.admit(NOW, HERE, id(n), None), Ok(Some(id(n - 1))));
            lanes.record_submission(HERE, id(n));
        }
        for n in 1..=4 {
            lanes.record_answer(HERE, id(n));
        }
        assert!(lanes.is_empty() && lanes.owed == 0);
    }

    /// The client retries a message in flight. The original commits and the retry meets a full queue. The
    /// conversation must not wait for the committed message.
    #[test]
    fn a_retry_that_fails_after_its_message_does_not_block_the_conversation() {
        let mut lanes = Lanes::default();
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(1), None), Ok(None));
        lanes.record_submission(HERE, id(1));
        lanes.record_answer(HERE, id(1));
        lanes.record_failure(NOW, HERE, id(1));
        assert_eq!(refused(&mut lanes, 2, None), None);
        // The same holds if the failure arrives before the answer.
        lanes.record_submission(HERE, id(3));
        lanes.record_submission(HERE, id(3));
        lanes.record_failure(NOW, HERE, id(3));
        lanes.record_answer(HERE, id(3));
        assert_eq!(refused(&mut lanes, 4, None), None);
    }

    /// A client names only one abandoned message, even if it has given up several.
    #[test]
    fn with_the_one_that_is_named_those_go_that_were_refused_behind_it() {
        let mut lanes = Lanes::default();
        for n in [1, 2, 3] {
            lanes.record_submission(HERE, id(n));
        }
        for n in [1, 2, 3] {
            lanes.record_failure(NOW, HERE, id(n));
        }
        assert_eq!(refused(&mut lanes, 4, Some(1)), None);
        lanes.record_submission(HERE, id(4));
        assert_eq!(refused(&mut lanes, 5, None), None);
    }

    #[test]
    fn what_is_owed_is_counted_and_has_a_bound() {
        let mut lanes = Lanes::default();
        for n in 0..=u16::try_from(MAX_OWED).unwrap() {
            assert!(!lanes.owe_more_than(MAX_OWED), "{n}");
            let mut bytes = [0; 16];
            bytes[..2].copy_from_slice(&n.to_be_bytes());
            lanes.hold_send(NOW, HERE, ClientId(bytes));
        }
        assert!(lanes.owe_more_than(MAX_OWED));
    }

    /// A retry that crosses its SENT is refused, and the client never sends it again. That must not block
    /// the conversation for ever.
    #[test]
    fn what_never_comes_again_is_not_waited_for_for_ever() {
        let mut lanes = Lanes::default();
        lanes.hold_send(NOW, HERE, id(1));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        assert_eq!(refused(&mut lanes, 2, None), Some(Code::OutOfOrder));
        let later = Now {
            mono_ms: NOW.mono_ms + WAITS_MS,
            ..NOW
        };
        assert_eq!(lanes.admit(later, HERE, id(2), None), Ok(None));
        lanes.record_submission(HERE, id(2));
        assert_eq!(refused(&mut lanes, 3, None), None);
    }

    /// The timeout restarts with each failure, so later messages do not overtake one that is still being
    /// retried.
    #[test]
    fn a_message_that_fails_again_is_waited_for_anew() {
        let at = |seconds: u64| Now {
            mono_ms: seconds * 1_000,
            ..NOW
        };
        let mut lanes = Lanes::default();
        lanes.hold_send(at(0), HERE, id(1));
        lanes.hold_send(at(80), HERE, id(1));
        let second = |lanes: &mut Lanes, seconds| lanes.admit(at(seconds), HERE, id(2), None);
        for seconds in [81, 100, 169] {
            let refused = second(&mut lanes, seconds).unwrap_err();
            assert_eq!(refused.code, Code::OutOfOrder, "{seconds}");
        }
        assert_eq!(second(&mut lanes, 171), Ok(None));
    }

    /// A message and its retry both fail. Later messages must be admitted while its next retry is in
    /// flight.
    #[test]
    fn a_message_in_flight_after_two_failures_does_not_block_the_next() {
        let mut lanes = Lanes::default();
        for _ in 0..2 {
            lanes.record_submission(HERE, id(1));
        }
        for _ in 0..2 {
            lanes.record_failure(NOW, HERE, id(1));
        }
        assert_eq!(refused(&mut lanes, 1, None), None);
        lanes.record_submission(HERE, id(1));
        assert_eq!(lanes.admit(NOW, HERE, id(2), None), Ok(Some(id(1))));
    }
}
