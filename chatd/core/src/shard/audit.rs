//! The background scrub of inboxes, which detects lost events. Each page takes a few of the inboxes that the store
//! lists for one shard, and reads every event that they should have.
//!
//! Known limit: an inbox is compared only with its own head and retention low-water mark. The scrub does not check that
//! a group message reached every member.

use bytes::Bytes;
use chat_proto::ids::{InboxKey, ShardId};

use super::compaction;
use crate::replication::store::{Direction, Range, ReadRows};
use crate::schema::rows::keys;

/// The most inboxes in one page. It is small because a page runs on the shard's thread.
pub const INBOXES_PER_PAGE: usize = 8;
/// The most events in one page. A longer inbox continues in the next page.
const EVENTS_PER_PAGE: u64 = 2_000;
/// The bytes of bodies read per inbox and page. The shard serves nothing else meanwhile.
const BYTES_PER_PAGE: usize = 512 << 10;

/// The position at which the scrub of a shard continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalkRequest {
    /// The shard whose inboxes are checked.
    pub shard: ShardId,
    /// The first inbox key to check.
    pub inbox: u64,
    /// The first event of that inbox to check.
    pub inbox_seq: u64,
}

/// An inbox that has events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Walked {
    /// The inbox key, which is not the user's id.
    pub inbox: u64,
    /// The inbox's last stored event.
    pub last: u64,
}

/// The findings of one page of the scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalkPage {
    /// Where the next page starts, or `None` at the end of the shard.
    pub next: Option<WalkRequest>,
    /// The number of inboxes that were checked.
    pub inboxes: u64,
    /// The number of events that were read and verified.
    pub events: u64,
    /// The number of events that are missing or cannot be read. A lost head counts as one.
    pub lost: u64,
    /// The number of gaps, each of which is a sequence of consecutive lost events.
    pub gaps: u64,
    /// The inbox key and sequence number of the first lost event. The number 0 stands for the head.
    pub first_lost: Option<(u64, u64)>,
}

impl WalkPage {
    /// Records the first lost event of a gap.
    fn lose(&mut self, inbox: u64, seq: u64) {
        self.lost += 1;
        self.gaps += 1;
        self.first_lost.get_or_insert((inbox, seq));
    }
}

impl WalkRequest {
    /// Reads one page, over the first [`INBOXES_PER_PAGE`] inboxes from `self.inbox` on.
    pub fn read(self, store: &impl ReadRows, inboxes: &[Walked]) -> WalkPage {
        let mut page = WalkPage::default();
        let full = inboxes.len() == INBOXES_PER_PAGE;
        for walked in inboxes {
            let first = if walked.inbox == self.inbox {
                self.inbox_seq.max(1)
            } else {
                1
            };
            let budget = EVENTS_PER_PAGE - page.events.min(EVENTS_PER_PAGE);
            if budget == 0 {
                page.next = Some(Self {
                    inbox: walked.inbox,
                    inbox_seq: first,
                    ..self
                });
                return page;
            }
            let (oldest, head) = match bounds(store, walked.inbox) {
                Some(bounds) => bounds,
                // The events prove that there was a head. Its counters are lost, so only the stored events
                // are checked.
                None => {
                    if first == 1 {
                        page.lose(walked.inbox, 0);
                    }
                    (1, walked.last)
                }
            };
            let from = first.max(oldest);
            let to = head.min(from.saturating_add(budget - 1));
            let to = check(store, walked.inbox, from, to, &mut page);
            if to < head {
                page.next = Some(Self {
                    inbox: walked.inbox,
                    inbox_seq: to + 1,
                    ..self
                });
                return page;
            }
            page.inboxes += 1;
            page.next = walked.inbox.checked_add(1).map(|inbox| Self {
                inbox,
                inbox_seq: 1,
                ..self
            });
        }
        if !full {
            page.next = None;
        }
        page
    }
}

/// The first and the last event that an inbox should have according to its head. Returns `None` if the head is missing
/// or cannot be read or decoded, although every inbox with events has one.
fn bounds(store: &impl ReadRows, inbox: u64) -> Option<(u64, u64)> {
    let key = keys::head(InboxKey(inbox));
    let row = store.get(&key).ok()??;
    let head: keys::Head = keys::decode(&key, &row).ok()?;
    let oldest = compaction::oldest_event(store, InboxKey(inbox), &head);
    Some((oldest.unwrap_or(head.oldest()), head.seq))
}

/// Checks the events `from ..= to` of an inbox. Returns the last one checked, which is lower if bodies are long.
fn check(store: &impl ReadRows, inbox: u64, from: u64, mut to: u64, page: &mut WalkPage) -> u64 {
    if from > to {
        return to;
    }
    let event = |seq| keys::event(InboxKey(inbox), seq);
    let range = Range {
        from: event(from),
        to: event(to),
        direction: Direction::Rising,
        limit: usize::try_from(to - from + 1).unwrap_or(usize::MAX),
        body_bytes: BYTES_PER_PAGE,
    };
    let mut missing = Vec::new();
    match store.range(&range) {
        Ok(rows) => {
            page.events += rows.len() as u64;
            let bodies = rows.iter().filter_map(|(_, row)| row.body.as_ref());
            if bodies.map(Bytes::len).sum::<usize>() >= BYTES_PER_PAGE
                && let Some((last, _)) = rows.last()
            {
                to = last.number(0);
            }
            let mut rows = rows.iter().map(|(key, _)| key.number(0)).peekable();
            for seq in from..=to {
                if rows.next_if_eq(&seq).is_none() {
                    missing.push(seq);
                }
            }
        }
        // A block in the range is corrupt, so the events are read one by one to find those that it held.
        Err(_) => {
            for seq in from..=to {
                match store.get(&event(seq)) {
                    Ok(Some(_)) => page.events += 1,
                    Ok(None) | Err(_) => missing.push(seq),
                }
            }
        }
    }
    let mut previous = None;
    for seq in missing {
        if previous == Some(seq - 1) {
            page.lost += 1;
        } else {
            page.lose(inbox, seq);
        }
        previous = Some(seq);
    }
    to
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::ReplicaId;
    use prost::Message as _;

    use super::*;
    use crate::replication::store::memory::MemoryStore;
    use crate::replication::store::{LogEntry, ShardStore as _, Value, Write};
    use crate::schema::rows::family;

    /// A test inbox: its key, its encoded head if it has one, and its events.
    type Inbox<'a> = (u64, Option<Vec<u8>>, &'a [u64]);

    fn store(inboxes: &[Inbox<'_>]) -> MemoryStore {
        let mut store = MemoryStore::new(ReplicaId(1));
        let write = |key, header: &[u8]| Write {
            key,
            value: Some(Value {
                header: header.to_vec().into(),
                body: None,
            }),
        };
        for (position, (inbox, head, events)) in (1..).zip(inboxes) {
            store.append(&[LogEntry {
                position,
                term: 1,
                kind: 0,
                payload: "the entry".into(),
            }]);
            let inbox = InboxKey(*inbox);
            let events = events.iter();
            let mut writes: Vec<_> = events
                .map(|seq| write(keys::event(inbox, *seq), b"event"))
                .collect();
            writes.extend(head.iter().map(|head| write(keys::head(inbox), head)));
            store.apply(position, writes);
        }
        store
    }

    fn head(seq: u64) -> Option<Vec<u8>> {
        let head = keys::Head {
            seq,
            ..keys::Head::default()
        };
        Some(head.encode_to_vec())
    }

    /// The inboxes with events from the key `from` on, as the engine lists them.
    fn listed(store: &MemoryStore, from: u64) -> Vec<Walked> {
        let mut listed: Vec<Walked> = Vec::new();
        let events = store.rows().filter(|(key, _)| key.family == family::EVENT);
        for (key, _) in events.filter(|(key, _)| key.inbox >= from) {
            let (inbox, last) = (key.inbox, key.number(0));
            match listed.last_mut().filter(|walked| walked.inbox == inbox) {
                Some(walked) => walked.last = last,
                None => listed.push(Walked { inbox, last }),
            }
        }
        listed.truncate(INBOXES_PER_PAGE);
        listed
    }

    fn walk(store: &MemoryStore) -> WalkPage {
        let mut total = WalkPage::default();
        let mut next = Some(WalkRequest {
            shard: ShardId(1),
            inbox: 0,
            inbox_seq: 1,
        });
        while let Some(request) = next {
            let page = request.read(store, &listed(store, request.inbox));
            total.inboxes += page.inboxes;
            total.events += page.events;
            total.lost += page.lost;
            total.gaps += page.gaps;
            total.first_lost = total.first_lost.or(page.first_lost);
            next = page.next;
        }
        total
    }

    #[test]
    fn the_lost_end_of_an_inbox_is_counted() {
        let page = walk(&store(&[(5, head(10), &[1, 2, 3, 4, 5, 6, 7])]));
        assert_eq!((page.inboxes, page.events), (1, 7));
        assert_eq!((page.lost, page.gaps), (3, 1));
        assert_eq!(page.first_lost, Some((5, 8)));
    }

    #[test]
    fn runs_of_lost_events_are_counted_once_each() {
        let page = walk(&store(&[(5, head(9), &[2, 5, 6, 9])]));
        assert_eq!((page.events, page.lost, page.gaps), (4, 5, 3));
        assert_eq!(page.first_lost, Some((5, 1)));
    }

    #[test]
    fn what_stands_before_the_low_water_mark_of_an_inbox_is_not_lost() {
        let head = keys::Head {
            seq: 6,
            oldest_seq: 4,
            ..keys::Head::default()
        };
        let page = walk(&store(&[(5, Some(head.encode_to_vec()), &[4, 5, 6])]));
        assert_eq!((page.inboxes, page.events, page.lost), (1, 3, 0));
    }

    /// A page ends when its bodies reach the byte limit, and the next page checks the rest.
    #[test]
    fn events_behind_long_ones_are_read_by_the_next_page_and_not_lost() {
        let mut store = store(&[(5, head(5), &[])]);
        let payload = Bytes::from(vec![7; BYTES_PER_PAGE / 2 + 1]);
        for seq in 1..=5 {
            let position = seq + 1;
            let place = crate::replication::store::BodyRef {
                position,
                offset: 0,
                len: u32::try_from(payload.len()).unwrap(),
                group: 0,
                order: seq,
            };
            store.append(&[LogEntry {
                position,
                term: 1,
                kind: 0,
                payload: payload.clone(),
            }]);
            let value = Value {
                header: "event".into(),
                body: Some(place),
            };
            let key = keys::event(InboxKey(5), seq);
            store.apply(
                position,
                vec![Write {
                    key,
                    value: Some(value),
                }],
            );
        }
        let page = walk(&store);
        assert_eq!((page.inboxes, page.events, page.lost), (1, 5, 0));
    }

    /// Such an inbox counts as a loss, and a whole page of them must not end the shard's scrub.
    #[test]
    fn an_inbox_whose_head_is_missing_or_cannot_be_decoded_is_not_passed_over() {
        for lost in [None, Some(vec![0xFF; 7])] {
            let mut inboxes: Vec<Inbox<'_>> = Vec::new();
            for inbox in 1..=9 {
                inboxes.push((inbox, lost.clone(), &[1, 3]));
            }
            inboxes.push((10, head(2), &[1, 2]));
            let page = walk(&store(&inboxes));
            assert_eq!((page.inboxes, page.events), (10, 9 * 2 + 2));
            // The losses are the head and the gap before the last stored event.
            assert_eq!((page.lost, page.gaps), (9 * 2, 9 * 2));
            assert_eq!(page.first_lost, Some((1, 0)));
        }
    }
}
