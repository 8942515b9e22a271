//! Batches reads into rounds of Raft's ReadIndex.
//!
//! A partitioned leader may not know that a newer leader has committed more. A read therefore waits
//! until a quorum has confirmed the leadership, and until everything that was committed at the start of
//! the round is applied. All reads of one pass share a round.

use std::collections::VecDeque;

use crate::base::plant::is_planted;
use crate::rpc::request::Request;

/// The most reads that wait at a shard. One more is refused as OVERLOADED.
pub(crate) const MAX_WAITING: usize = 4096;
/// The most rounds in flight. Reads that arrive meanwhile join the next round.
const MAX_ROUNDS: usize = 2;
/// A round without an answer is retried after this time, because its messages may be lost.
const RETRY_MS: u64 = 200;

#[derive(Debug)]
struct Round {
    number: u64,
    asked_ms: u64,
    reads: Vec<Request>,
    /// The log index that must be applied first, or `None` until the round is confirmed.
    position: Option<u64>,
}

/// The reads of one shard that wait for ReadIndex.
#[derive(Debug, Default)]
pub(crate) struct ReadIndex {
    next: Vec<Request>,
    rounds: VecDeque<Round>,
    last_round: u64,
}

impl ReadIndex {
    /// Adds a read, or gives it back if too many wait.
    pub(crate) fn push(&mut self, read: Request) -> Result<(), Request> {
        let waiting = self.rounds.iter().map(|round| round.reads.len());
        if self.next.len() + waiting.sum::<usize>() >= MAX_WAITING {
            return Err(read);
        }
        self.next.push(read);
        Ok(())
    }

    /// Returns the number of a round to start or retry now.
    pub(crate) fn ask(&mut self, now_ms: u64) -> Option<u64> {
        let late =
            |round: &&mut Round| round.position.is_none() && now_ms >= round.asked_ms + RETRY_MS;
        if let Some(round) = self.rounds.iter_mut().rfind(late) {
            round.asked_ms = now_ms;
            return Some(round.number);
        }
        if self.next.is_empty() || self.rounds.len() >= MAX_ROUNDS {
            return None;
        }
        self.last_round += 1;
        self.rounds.push_back(Round {
            number: self.last_round,
            asked_ms: now_ms,
            reads: std::mem::take(&mut self.next),
            position: None,
        });
        Some(self.last_round)
    }

    /// When an unanswered round is retried.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let open = self.rounds.iter().filter(|round| round.position.is_none());
        open.map(|round| round.asked_ms + RETRY_MS).min()
    }

    /// Records that a quorum confirmed a round, which also confirms all earlier rounds.
    pub(crate) fn confirm(&mut self, number: u64, position: u64) {
        for round in &mut self.rounds {
            if round.number <= number || is_planted!(ConfirmsLaterReads) {
                round.position.get_or_insert(position);
            }
        }
    }

    /// Takes the reads whose round is confirmed and whose log index is applied.
    pub(crate) fn take(&mut self, applied: u64) -> Vec<Request> {
        let mut reads = Vec::new();
        let is_ready = |round: &Round| round.position.is_some_and(|position| position <= applied);
        while let Some(round) = self.rounds.pop_front_if(|round| is_ready(round)) {
            reads.extend(round.reads);
        }
        reads
    }

    /// All waiting reads, so that their sessions can be notified when leadership is lost.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        let asked = self.rounds.iter().flat_map(|round| &round.reads);
        asked.chain(&self.next)
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::UserId;

    use super::*;
    use crate::runtime::fixtures::simulated::nth;
    use crate::runtime::fixtures::simulated::requests::short_read;

    fn read(req: u32) -> Request {
        short_read(nth(1), req, UserId(1))
    }

    #[test]
    fn a_read_waits_for_its_round_and_for_what_was_committed_then() {
        let mut read_index = ReadIndex::default();
        read_index.push(read(1)).unwrap();
        assert_eq!(read_index.ask(0), Some(1));
        read_index.push(read(2)).unwrap();
        assert_eq!(read_index.ask(0), Some(2));
        read_index.push(read(3)).unwrap();
        assert_eq!(read_index.ask(0), None, "two rounds are on their way");
        assert_eq!(read_index.take(9), []);
        // Confirming the second round also confirms the first.
        read_index.confirm(2, 7);
        assert_eq!(read_index.take(6), []);
        assert_eq!(read_index.take(7), [read(1), read(2)]);
        assert_eq!(read_index.ask(0), Some(3));
    }

    /// Raft silently drops a round before the first commit of its term.
    #[test]
    fn a_round_without_an_answer_is_asked_again() {
        let mut read_index = ReadIndex::default();
        read_index.push(read(1)).unwrap();
        assert_eq!(read_index.ask(0), Some(1));
        assert_eq!(read_index.due_ms(), Some(RETRY_MS));
        assert_eq!(read_index.ask(RETRY_MS - 1), None);
        assert_eq!(read_index.ask(RETRY_MS), Some(1));
        assert_eq!(read_index.ask(RETRY_MS), None, "once each time");
        read_index.confirm(1, 0);
        assert_eq!(read_index.due_ms(), None);
    }

    #[test]
    fn reads_that_wait_have_a_bound() {
        let mut read_index = ReadIndex::default();
        for req in 0..u32::try_from(MAX_WAITING).unwrap() {
            read_index.push(read(req)).unwrap();
            if req == 7 {
                read_index.ask(0);
            }
        }
        assert!(read_index.push(read(1)).is_err());
    }

    /// Another replica may have become the leader between the two rounds.
    #[test]
    fn the_answer_to_a_round_says_nothing_of_a_later_one() {
        let mut read_index = ReadIndex::default();
        for req in [1, 2] {
            read_index.push(read(req)).unwrap();
            read_index.ask(0);
        }
        read_index.confirm(1, 7);
        assert_eq!(read_index.take(7), [read(1)]);
    }
}
