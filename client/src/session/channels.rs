//! Turns the heads of channels into events in the order of each channel's log, without gaps or
//! duplicates.
//!
//! Each channel has a cursor. Events that come with a head and continue the cursor are taken, and
//! everything else is read with HISTORY. No credit holds heads back, so the client stops taking and
//! reading while the application has a full buffer of channel events.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::frame::{self, event::What, group_change::Kind};

use crate::channel_item::ChannelItem;

/// Channels that are read at the same time.
const MAX_READS: usize = 8;

#[derive(Clone, Copy, Debug)]
struct Position {
    /// The last entry that was passed on.
    cursor: u64,
    /// The newest entry that is known to exist.
    head: u64,
}

/// The positions in the user's channels.
#[derive(Debug)]
pub(super) struct Channels {
    positions: BTreeMap<u64, Position>,
    /// The channels that have to be read.
    behind: BTreeSet<u64>,
    /// The channel of each unanswered read, by its ticket.
    reads: BTreeMap<u64, u64>,
    /// Events that the application has not taken yet.
    buffered: u32,
    buffer: u32,
}

impl Channels {
    pub(super) fn new(cursors: &BTreeMap<u64, u64>, buffer: u32) -> Self {
        let position = |(group, &cursor): (&u64, &u64)| {
            (
                *group,
                Position {
                    cursor,
                    head: cursor,
                },
            )
        };
        Self {
            positions: cursors.iter().map(position).collect(),
            behind: BTreeSet::new(),
            reads: BTreeMap::new(),
            buffered: 0,
            buffer,
        }
    }

    /// Forgets all positions, which mean nothing in another generation.
    pub(super) fn start_generation(&mut self) {
        self.positions.clear();
        self.behind.clear();
        self.reads.clear();
    }

    pub(super) const fn taken(&mut self, events: u32) {
        self.buffered = self.buffered.saturating_sub(events);
    }

    /// Looks at an inbox event. A channel's change in the inbox is the user's own join or leave.
    pub(super) fn inbox_event(&mut self, event: &frame::Event, out: &mut Vec<ChannelItem>) {
        let Some(What::GroupChange(change)) = &event.what else {
            return;
        };
        let (group, seq) = (event.conversation, event.group_seq);
        let known = self.positions.get(&group);
        // A device that catches up may have read past a later join already.
        if !change.channel || known.is_some_and(|it| it.cursor >= seq) {
            return;
        }
        if matches!(change.kind(), Kind::Created | Kind::Added) {
            let (cursor, head) = (seq, known.map_or(seq, |it| it.head.max(seq)));
            self.positions.insert(group, Position { cursor, head });
            self.behind.insert(group);
            out.push(ChannelItem::Cursor {
                group,
                seq: Some(seq),
            });
        } else {
            self.forget(group, out);
        }
    }

    fn forget(&mut self, group: u64, out: &mut Vec<ChannelItem>) {
        self.positions.remove(&group);
        self.behind.remove(&group);
        out.push(ChannelItem::Cursor { group, seq: None });
    }

    /// Takes a head. A channel without a cursor starts there, as a new device's inbox does.
    pub(super) fn head(&mut self, head: frame::GroupHead, out: &mut Vec<ChannelItem>) {
        let group = head.group;
        let position = self.positions.entry(group).or_insert_with(|| {
            let first = head.events.first();
            let cursor = first.map_or(head.group_seq, |it| it.group_seq.saturating_sub(1));
            out.push(ChannelItem::Cursor {
                group,
                seq: Some(cursor),
            });
            Position {
                cursor,
                head: cursor,
            }
        });
        position.head = position.head.max(head.group_seq);
        for event in head.events {
            if event.group_seq == position.cursor + 1 && self.buffered < self.buffer {
                position.cursor += 1;
                self.buffered += 1;
                out.push(ChannelItem::event(event));
            }
        }
        if position.cursor < position.head {
            self.behind.insert(group);
        }
    }

    /// Starts the reads that are due. `request` queues one and returns its ticket.
    pub(super) fn read(&mut self, mut request: impl FnMut(frame::HistoryGet) -> u64) {
        while self.reads.len() < MAX_READS && self.buffered < self.buffer {
            let is_idle = |group: &&u64| !self.reads.values().any(|read| read == *group);
            let Some(&group) = self.behind.iter().find(is_idle) else {
                return;
            };
            self.behind.remove(&group);
            if let Some(position) = self.positions.get(&group) {
                let ticket = request(frame::HistoryGet {
                    conversation: group,
                    from: Some(frame::history_get::From::AfterSeq(position.cursor)),
                    limit: (self.buffer - self.buffered).min(chat_wire::limits::PAGE),
                });
                self.reads.insert(ticket, group);
            }
        }
    }

    pub(super) fn is_read(&self, ticket: u64) -> bool {
        self.reads.contains_key(&ticket)
    }

    /// Ends a read that was refused for good. The cursor stays, because the inbox reports a removal,
    /// and the next head starts another read.
    pub(super) fn refused(&mut self, ticket: u64) {
        self.reads.remove(&ticket);
    }

    /// Takes the answer to a read.
    pub(super) fn page(
        &mut self,
        ticket: u64,
        user: u64,
        page: frame::HistoryPage,
        out: &mut Vec<ChannelItem>,
    ) {
        let Some(group) = self.reads.remove(&ticket) else {
            return;
        };
        let Some(position) = self.positions.get_mut(&group) else {
            return;
        };
        for event in page.events {
            let seq = event.group_seq;
            if seq <= position.cursor {
                continue;
            }
            let is_next = seq == position.cursor + 1;
            position.cursor = seq;
            // After a removal, the log continues with the join, which the inbox reports as well.
            if !is_next && adds(&event, user) {
                out.push(ChannelItem::Cursor {
                    group,
                    seq: Some(seq),
                });
                continue;
            }
            if !is_next {
                out.push(ChannelItem::Gap {
                    group,
                    next_seq: seq,
                });
            }
            self.buffered += 1;
            out.push(ChannelItem::event(event));
        }
        let next = page.next.cast_unsigned();
        if next > position.cursor {
            position.cursor = next;
            out.push(ChannelItem::Gap {
                group,
                next_seq: next + 1,
            });
        }
        // A head or a join that came during the read has marked the channel again.
        if page.more {
            self.behind.insert(group);
        }
    }
}

fn adds(event: &frame::Event, user: u64) -> bool {
    matches!(&event.what, Some(What::GroupChange(change))
        if matches!(change.kind(), Kind::Added | Kind::Created) && change.members.iter().any(|it| it.user == user))
}

#[cfg(test)]
mod tests;
