//! Batches the ACKs and MARKs of devices, and turns them into commands at most every 200 ms by default.
//! Delivered marks are computed when the command is built, from the events between a device's old
//! cursor and its ACK. The times at which users go offline travel in the same commands.
//!
//! Bounds: each device has one entry, with at most [`MAX_MARKS`] conversations. One more MARK closes
//! the session as OVERLOADED, and the client repeats it when it resumes.

use std::collections::BTreeMap;

use chat_proto::ids::{ConversationId, DeviceId, MsgId, UserId};

use crate::base::time::Now;
use crate::replication::store::Unreadable;
use crate::runtime::interface::HostSettings;
use crate::schema::command::marks::{self, ConversationMark, Departure, DeviceAck};

/// The most last-seen times that wait for a command.
const MAX_SEEN_TIMES: usize = 100_000;
/// The most conversations that a device may mark between two commands.
pub(crate) const MAX_MARKS: usize = 256;
/// The most devices in one command.
const DEVICES_PER_COMMAND: usize = 256;
/// The most marks in one command.
const MARKS_PER_COMMAND: usize = 256;
/// The most events that are scanned for one device and command. The rest goes into a later command.
const EVENTS_PER_DEVICE: usize = 4096;
/// The most commands that the marks of one device can span.
pub(crate) const COMMANDS_PER_DEVICE: usize =
    (EVENTS_PER_DEVICE + MAX_MARKS) / MARKS_PER_COMMAND + 1;
/// The number of scanned events after which the remaining devices wait for the next batch.
const EVENTS_PER_FLUSH: u64 = 4 * EVENTS_PER_DEVICE as u64;

#[derive(Debug, Default)]
struct Collected {
    /// The device's cursor before the ACK. `to` is the ACK, or 0 if there is none.
    from: u64,
    to: u64,
    /// The end of the last GAP that the device was sent.
    gap: u64,
    seen: BTreeMap<ConversationId, MsgId>,
}

/// The ACKs and MARKs of a shard that are not yet proposed.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    devices: BTreeMap<(UserId, DeviceId), Collected>,
    /// At most [`MAX_SEEN_TIMES`] users, with their times. Further departures are not stored.
    departures: BTreeMap<UserId, u64>,
    /// The device that was served last in the round robin.
    last: (UserId, DeviceId),
    since_ms: u64,
    flushed_ms: u64,
    /// The last batch left devices behind, so the next one follows after a quarter of the usual interval.
    is_behind: bool,
}

impl Acks {
    /// Records that a device has acknowledged all events up to `to`. Its cursor was at `from`.
    pub(crate) fn ack(&mut self, now_ms: u64, user: UserId, device: DeviceId, from: u64, to: u64) {
        self.begin(now_ms);
        let collected = self.devices.entry((user, device)).or_default();
        if collected.to == 0 {
            collected.from = from;
        }
        collected.from = collected.from.min(from).max(collected.gap);
        collected.to = collected.to.max(to);
    }

    /// Moves a device's cursor past a GAP without marking the skipped events as delivered. Otherwise
    /// its next resume would acknowledge them. An earlier ACK that is still pending marks nothing
    /// either.
    pub(crate) fn pass_gap(&mut self, now_ms: u64, user: UserId, device: DeviceId, gap: u64) {
        self.begin(now_ms);
        self.devices.entry((user, device)).or_default().gap = gap;
        self.ack(now_ms, user, device, gap, gap);
    }

    /// Records that a device has seen a conversation up to a message. Returns false if it marks too many conversations.
    pub(crate) fn seen(
        &mut self,
        now_ms: u64,
        user: UserId,
        device: DeviceId,
        conversation: ConversationId,
        seen: MsgId,
    ) -> bool {
        self.begin(now_ms);
        let marks = &mut self.devices.entry((user, device)).or_default().seen;
        if marks.len() >= MAX_MARKS && !marks.contains_key(&conversation) {
            return false;
        }
        let mark = marks.entry(conversation).or_default();
        *mark = seen.max(*mark);
        true
    }

    /// Records the time at which a foreground session of a user has ended.
    pub(crate) fn departed(&mut self, now: Now, user: UserId) {
        self.begin(now.mono_ms);
        if self.departures.len() < MAX_SEEN_TIMES {
            self.departures.insert(user, now.unix_ms);
        }
    }

    fn is_empty(&self) -> bool {
        self.devices.is_empty() && self.departures.is_empty()
    }

    fn begin(&mut self, now_ms: u64) {
        if self.is_empty() {
            self.since_ms = now_ms;
        }
    }

    /// Takes the next device round robin, so that a busy device cannot starve the others.
    fn next(&mut self) -> Option<((UserId, DeviceId), Collected)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let mut behind = self.devices.range((Excluded(self.last), Unbounded));
        let next = behind.next().or_else(|| self.devices.iter().next())?;
        self.last = *next.0;
        self.devices.remove_entry(&self.last)
    }

    /// When the next batch is due: at once, unless the previous one is too recent.
    pub(crate) fn due_ms(&self, settings: &HostSettings) -> Option<u64> {
        let interval_ms = settings.ack_flush_ms / if self.is_behind { 4 } else { 1 };
        let due = self
            .since_ms
            .max(self.flushed_ms.saturating_add(interval_ms));
        (!self.is_empty()).then_some(due)
    }

    /// Whether a batch is due. If so, the interval restarts, whatever is then [taken](Self::take).
    pub(crate) fn begin_batch_if_due(&mut self, now_ms: u64, settings: &HostSettings) -> bool {
        let is_due = self.due_ms(settings).is_some_and(|due| due <= now_ms);
        if is_due {
            self.flushed_ms = now_ms;
        }
        is_due
    }

    /// Builds `commands` commands, and up to [`COMMANDS_PER_DEVICE`] more for the last device.
    /// `marks(user, from, to, limit)` returns the delivered marks
    /// for the events in `(from, to]`, scanning at most `limit`, and the last event that it reached.
    pub(crate) fn take(
        &mut self,
        commands: usize,
        marks: impl Fn(UserId, u64, u64, usize) -> Result<(Vec<ConversationMark>, u64), Unreadable>,
    ) -> Result<Vec<marks::Acks>, Unreadable> {
        let mut taken = vec![];
        let mut devices = vec![];
        let mut rests = vec![];
        let mut looked = 0;
        let mut marked = 0;
        while looked < EVENTS_PER_FLUSH
            && taken.len() < commands
            && let Some(((user, device), collected)) = self.next()
        {
            let mut found = Vec::new();
            let mut reached = collected.to;
            if collected.to > collected.from {
                let from = collected.from;
                let to = collected.to;
                (found, reached) = marks(user, from, to, EVENTS_PER_DEVICE)?;
            }
            add_seen(&mut found, &collected.seen);
            looked += reached.saturating_sub(collected.from);
            let ack = |cursor, marks| DeviceAck {
                user: user.0,
                device: device.0,
                cursor,
                marks,
            };
            // The cursor comes last, because the marks of the events before it are never computed again.
            while marked + found.len() > MARKS_PER_COMMAND {
                let rest = found.split_off(MARKS_PER_COMMAND - marked);
                devices.push(ack(0, std::mem::replace(&mut found, rest)));
                taken.push(self.command(std::mem::take(&mut devices)));
                marked = 0;
            }
            marked += found.len();
            devices.push(ack(reached, found));
            if reached < collected.to {
                // The remaining events go into a later command.
                let rest = Collected {
                    from: reached,
                    seen: BTreeMap::new(),
                    ..collected
                };
                rests.push(((user, device), rest));
            }
            if devices.len() >= DEVICES_PER_COMMAND {
                taken.push(self.command(std::mem::take(&mut devices)));
                marked = 0;
            }
        }
        self.is_behind = !self.devices.is_empty();
        self.devices.extend(rests);
        while !devices.is_empty() || taken.len() < commands && !self.departures.is_empty() {
            taken.push(self.command(std::mem::take(&mut devices)));
        }
        Ok(taken)
    }

    fn command(&mut self, devices: Vec<DeviceAck>) -> marks::Acks {
        let departures = std::iter::from_fn(|| self.departures.pop_first());
        let departures = departures.map(|(UserId(user), unix_ms)| Departure { user, unix_ms });
        marks::Acks {
            devices,
            departures: departures.take(DEVICES_PER_COMMAND).collect(),
        }
    }
}

/// Merges a device's read marks into the delivered marks that follow from its ACK.
fn add_seen(marks: &mut Vec<ConversationMark>, seen: &BTreeMap<ConversationId, MsgId>) {
    for (conversation, seen) in seen {
        match marks
            .iter_mut()
            .find(|mark| mark.conversation == conversation.0)
        {
            Some(mark) => mark.seen = seen.0,
            None => marks.push(ConversationMark {
                conversation: conversation.0,
                delivered: 0,
                seen: seen.0,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A busy first device must not starve the receipts of the others.
    #[test]
    fn devices_take_turns_also_if_the_first_has_something_new() {
        let mut acks = Acks::default();
        for user in [1, 2] {
            acks.ack(0, UserId(user), DeviceId(1), 0, 1);
        }
        let next = |acks: &mut Acks| acks.next().map(|((user, _), _)| user.0);
        assert_eq!(next(&mut acks), Some(1));
        acks.ack(0, UserId(1), DeviceId(1), 1, 2);
        assert_eq!(next(&mut acks), Some(2));
        assert_eq!(next(&mut acks), Some(1));
        assert_eq!(next(&mut acks), None);
    }

    #[test]
    fn many_marks_are_cut_into_commands_and_the_cursor_comes_last() {
        let mut acks = Acks::default();
        acks.ack(0, UserId(1), DeviceId(1), 0, 600);
        let mark = |conversation| ConversationMark {
            conversation,
            ..ConversationMark::default()
        };
        let commands = acks
            .take(100, |_, _, to, _| Ok(((0..to).map(mark).collect(), to)))
            .unwrap();
        let parts = commands
            .iter()
            .map(|it| (it.devices[0].marks.len(), it.devices[0].cursor));
        assert_eq!(Vec::from_iter(parts), [(256, 0), (256, 0), (88, 600)]);
    }

    #[test]
    fn a_lower_mark_does_not_take_back_one_that_waits() {
        let (mut acks, conversation) = (Acks::default(), ConversationId(5));
        for seen in [9, 4] {
            acks.seen(0, UserId(1), DeviceId(1), conversation, MsgId(seen));
        }
        assert_eq!(acks.next().unwrap().1.seen[&conversation], MsgId(9));
    }

    #[test]
    fn a_full_batch_leaves_devices_to_the_next_one_which_comes_sooner() {
        use chat_proto::ids::NodeId;

        use crate::replication::placement::map::ShardMap;

        let settings = HostSettings::new(NodeId(1), 1, ShardMap::even(1).into());
        let mut acks = Acks::default();
        for user in 0..=DEVICES_PER_COMMAND as u64 {
            acks.ack(0, UserId(user), DeviceId(1), 0, 1);
        }
        let commands = acks.take(1, |_, _, to, _| Ok((Vec::new(), to))).unwrap();
        assert_eq!(commands.len(), 1);
        assert_eq!(acks.due_ms(&settings), Some(settings.ack_flush_ms / 4));
    }
}
