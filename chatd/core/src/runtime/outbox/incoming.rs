//! Receives the outbox entries of other shards, and proposes each number once and in order. It reports
//! its progress to the source, which also reveals gaps.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::ids::ShardId;

use crate::rpc::between_shards::{OutboxApplied, OutboxItem};
use crate::schema::command::outbox::Deliver;
use crate::schema::rows::keys;

/// Beyond this many sources, an idle one is dropped and read from the store again.
const KEPT_SOURCES: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    /// The incarnation of the source's outbox, or 0 until its first entry.
    incarnation: u64,
    applied: u64,
    proposed: u64,
}

/// The progress of each source shard's outbox at this destination.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    sources: BTreeMap<ShardId, Source>,
    /// The newest answer for each source, sent at the end of the pass.
    answers: BTreeMap<ShardId, OutboxApplied>,
}

impl Incoming {
    /// Whether a source is known. If not, it must [begin](Self::begin) from its stored row.
    pub(crate) fn knows(&self, source: ShardId) -> bool {
        self.sources.contains_key(&source)
    }

    /// Initializes a source from its stored row.
    pub(crate) fn begin(&mut self, source: ShardId, state: &keys::Source) {
        let known = Source {
            incarnation: state.incarnation,
            applied: state.applied,
            proposed: state.applied,
        };
        self.sources.insert(source, known);
    }

    /// Takes entries from a source, and proposes those that are next in order, as long as `propose` accepts them.
    pub(crate) fn arrive(
        &mut self,
        from: ShardId,
        items: Vec<OutboxItem>,
        mut propose: impl FnMut(Deliver, Bytes) -> bool,
    ) {
        let source = self.sources.entry(from).or_default();
        let mut send_applied = false;
        for OutboxItem { deliver, body } in items {
            let number = deliver.number;
            if number == 0 {
                // Number 0 is the handshake of a new incarnation, which is answered when it is applied.
                propose(deliver, Bytes::new());
                continue;
            }
            if source.incarnation == 0 {
                source.incarnation = deliver.incarnation;
            }
            if source.incarnation != deliver.incarnation {
                continue;
            }
            if number <= source.proposed {
                send_applied |= number <= source.applied;
                continue;
            }
            // Entries that this shard had confirmed to the source and has since lost are skipped.
            if number != source.proposed.max(deliver.confirmed) + 1 {
                send_applied = true;
                break;
            }
            if !propose(deliver, body) {
                break;
            }
            source.proposed = number;
        }
        debug_assert!(
            source.applied <= source.proposed,
            "{source:?} would propose an entry twice"
        );
        if send_applied {
            let applied = OutboxApplied {
                incarnation: source.incarnation,
                number: source.applied,
                previous: None,
            };
            self.answer(from, applied);
        }
    }

    /// Records that an entry was applied, or was refused because of a gap before it.
    pub(crate) fn applied(
        &mut self,
        source: ShardId,
        incarnation: u64,
        number: u64,
        proposed: u64,
    ) {
        let known = self.sources.entry(source).or_default();
        let refused = proposed > number;
        if known.incarnation != incarnation || refused {
            known.proposed = number;
        }
        known.incarnation = incarnation;
        known.applied = number;
        known.proposed = known.proposed.max(number);
    }

    /// Records that an entry was refused because the map or the settings had changed. The source gets
    /// no answer and resends the entry, which is then proposed again.
    pub(super) fn refused(&mut self, source: ShardId) {
        if let Some(known) = self.sources.get_mut(&source) {
            known.proposed = known.applied;
        }
    }

    /// Queues an answer for the end of the pass. A progress report never overwrites the answer to a
    /// handshake.
    pub(super) fn answer(&mut self, source: ShardId, applied: OutboxApplied) {
        let answers_question = |confirmation: &OutboxApplied| confirmation.previous.is_some();
        if answers_question(&applied) || !self.answers.get(&source).is_some_and(answers_question) {
            self.answers.insert(source, applied);
        }
    }

    pub(crate) fn take_answers(&mut self) -> BTreeMap<ShardId, OutboxApplied> {
        for source in self.answers.keys() {
            if self.sources.len() > KEPT_SOURCES
                && self
                    .sources
                    .get(source)
                    .is_some_and(|it| it.proposed == it.applied)
            {
                self.sources.remove(source);
            }
        }
        std::mem::take(&mut self.answers)
    }

    /// Estimates the memory in use, assuming that B-tree nodes are about half full.
    pub(crate) fn bytes(&self) -> usize {
        2 * self.sources.len() * size_of::<Source>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behind_a_hole_all_is_proposed_anew_and_what_is_under_way_is_not() {
        let source = ShardId(3);
        let mut incoming = Incoming::default();
        incoming.applied(source, 7, 1, 1);
        let proposed = |incoming: &mut Incoming| {
            let known = incoming.sources.get_mut(&source).unwrap();
            std::mem::replace(&mut known.proposed, 9)
        };
        assert_eq!(proposed(&mut incoming), 1);
        incoming.applied(source, 7, 2, 2);
        assert_eq!(proposed(&mut incoming), 9, "3 to 9 are under way");
        incoming.applied(source, 7, 2, 4);
        assert_eq!(proposed(&mut incoming), 2, "3 never came: 4 was refused");
        incoming.applied(source, 8, 2, 2);
        assert_eq!(proposed(&mut incoming), 2, "the source began anew");
    }

    #[test]
    fn the_answer_to_a_new_incarnation_is_not_overwritten_in_its_pass() {
        let applied = |previous| OutboxApplied {
            incarnation: 7,
            number: 0,
            previous,
        };
        let mut incoming = Incoming::default();
        for previous in [None, Some(5), None] {
            incoming.answer(ShardId(3), applied(previous));
        }
        assert_eq!(incoming.take_answers()[&ShardId(3)], applied(Some(5)));
    }

    #[test]
    fn an_entry_that_found_no_place_is_proposed_when_it_comes_again() {
        let (mut incoming, mut asked) = (Incoming::default(), 0);
        for has_place in [false, true, true] {
            let deliver = Deliver {
                number: 1,
                ..Deliver::default()
            };
            let body = Bytes::new();
            incoming.arrive(ShardId(3), vec![OutboxItem { deliver, body }], |_, _| {
                asked += 1;
                has_place
            });
        }
        assert_eq!(asked, 2);
    }
}
