//! Sends a shard's outbox entries, in one stream for each destination. A new entry leaves in the pass
//! that applied it, without a read. Entries that a destination missed, or that a new leader inherits,
//! are read from the store.
//!
//! Messages may be lost. A stream restarts after its last confirmed entry when it makes no progress or
//! its destination has a new leader, and the destination applies each number once.
//!
//! Bound: at most [`WINDOW`] entries are unconfirmed for each destination. The rest waits in the store. An idle
//! stream is dropped, because one for each pair of shards would fill the memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use chat_proto::ids::ShardId;

use crate::replication::store::Unreadable;
use crate::rpc::between_shards::{OutboxApplied, OutboxItem};
use crate::runtime::backpressure::charge::Charge;
use crate::runtime::backpressure::undelivered::Undelivered;
use crate::runtime::interface::HostSettings;
use crate::schema::command::outbox::{Handshake, OutboxConfirm};
use crate::shard::effects::NewOutboxEntry;
use crate::shard::outbox::Outbox;

/// The most unconfirmed entries in flight to one destination.
pub(crate) const WINDOW: u64 = 1024;
/// The most entries in one message.
pub(crate) const ITEMS_PER_MESSAGE: usize = 256;
/// The most bytes of bodies in one message, unless a single body is longer.
pub(crate) const BYTES_PER_MESSAGE: usize = 1024 * 1024;
/// The number of confirmed entries after which the confirmation is queued at once. It may still linger
/// there.
const CONFIRM_ENTRIES: u64 = 256;
/// The shortest interval between two restarts of a stream whose destination reports a gap.
const REWIND_MS: u64 = 100;
/// After a resend, the timer waits 1 ms longer for each multiple of this size, up to the time below for the first,
/// second and each further resend without progress. A destination that is only slow would otherwise spend its time and
/// memory on duplicates, but one that has refused the entries for a moment should get them again soon.
const RESENT_BYTES_PER_MS: usize = 32;
const MAX_BACKOFF_MS: [usize; 3] = [0, 1_000, 3_000];
/// The granularity at which the times of entries are sampled.
const SAMPLE_MS: u64 = 100;
/// The most samples that are kept. Beyond it, the age of the oldest entry is a lower bound.
const MAX_SAMPLES: usize = 1024;

#[derive(Debug, Default)]
struct Stream {
    /// The number of the newest entry.
    last: u64,
    /// The number of the newest entry that was sent.
    sent: u64,
    /// The number up to which the destination has applied all entries.
    confirmed: u64,
    /// The number up to which the confirmation has been proposed as a command.
    confirm_proposed: u64,
    incarnation: u64,
    confirm_due_ms: Option<u64>,
    /// When an entry was last sent or confirmed.
    progress_ms: u64,
    rewound_ms: u64,
    /// Set while the stream waits for a handshake. Only the handshake is sent meanwhile.
    handshake: bool,
    asked: bool,
    /// The resend timer has fired, and the entries have yet to be sent.
    is_overdue: bool,
    /// The resends since the last confirmation, as an index of [`MAX_BACKOFF_MS`].
    resends: usize,
    batch: Vec<OutboxItem>,
    /// Samples of (entry number, time written), for the age of the oldest entry.
    samples: VecDeque<(u64, u64)>,
    undelivered: Undelivered,
}

impl Stream {
    fn outstanding(&self) -> bool {
        self.confirmed < self.last || self.handshake
    }

    fn window_is_open(&self) -> bool {
        self.sent - self.confirmed < WINDOW
    }

    /// Whether there are entries that may be sent now and must first be read from the store.
    fn is_behind(&self) -> bool {
        !self.handshake && self.sent < self.last && self.window_is_open()
    }

    /// Makes the stream send all unconfirmed entries again.
    fn rewind(&mut self) {
        self.sent = self.confirmed;
        self.batch.clear();
    }

    /// Sends all unconfirmed entries again, or the handshake, and restarts the resend timer.
    fn restart(&mut self, now_ms: u64) {
        self.progress_ms = now_ms;
        self.asked = false;
        self.rewind();
    }

    /// Asserts the stream's invariants. Values from a destination or from the disk are validated before
    /// they get here.
    fn check(&self) {
        assert!(
            self.confirmed <= self.sent && self.sent <= self.last,
            "an outbox is confirmed to {}, sent to {} and ends with {}",
            self.confirmed,
            self.sent,
            self.last
        );
        assert!(
            self.confirm_proposed <= self.confirmed,
            "what is proposed as confirmed was confirmed"
        );
    }

    fn sample(&mut self, now_ms: u64) {
        let fresh = self
            .samples
            .back()
            .is_some_and(|(_, at)| at + SAMPLE_MS > now_ms);
        if !fresh && self.samples.len() < MAX_SAMPLES {
            self.samples.push_back((self.last, now_ms));
        }
    }

    fn confirm(&mut self, number: u64) {
        (self.confirmed, self.resends) = (number, 0);
        self.sent = self.sent.max(number);
        while self.samples.len() > 1 && self.samples[1].0 <= number + 1 {
            self.samples.pop_front();
        }
        if self.confirmed >= self.last {
            self.samples.clear();
        }
    }
}

/// The outgoing outbox streams of one leader.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    streams: BTreeMap<ShardId, Stream>,
    /// Streams that may have something to send.
    active: BTreeSet<ShardId>,
    /// A lower bound on the next deadline of any stream.
    due_ms: Option<u64>,
}

impl Outgoing {
    /// Builds the streams from the stored outboxes. All unconfirmed entries will be resent.
    pub(crate) fn new(now_ms: u64, outboxes: Vec<Outbox>) -> Result<Self, Unreadable> {
        let mut outgoing = Self::default();
        for outbox in outboxes {
            if outbox.confirmed > outbox.last {
                return Err(Unreadable(format!(
                    "the outbox for shard {} is confirmed up to entry {}, but ends at entry {}",
                    outbox.destination, outbox.confirmed, outbox.last
                )));
            }
            let mut stream = Stream {
                last: outbox.last,
                sent: outbox.confirmed,
                confirmed: outbox.confirmed,
                confirm_proposed: outbox.confirmed,
                progress_ms: now_ms,
                handshake: outbox.handshake,
                ..Stream::default()
            };
            if stream.outstanding() {
                stream.sample(now_ms);
                outgoing.active.insert(outbox.destination);
                outgoing.streams.insert(outbox.destination, stream);
            }
        }
        Ok(outgoing)
    }

    /// Adds a newly written entry to the stream of its destination.
    pub(super) fn add(
        &mut self,
        now_ms: u64,
        entry: NewOutboxEntry,
        body: &Bytes,
        charge: Option<Charge>,
    ) {
        let number = entry.deliver.number;
        // Without a stream, all earlier entries are confirmed.
        let last = number.saturating_sub(1);
        let stream = self
            .streams
            .entry(entry.destination)
            .or_insert_with(|| Stream {
                last,
                sent: last,
                confirmed: last,
                confirm_proposed: last,
                ..Stream::default()
            });
        if number == 0 {
            // The outbox is new, so it needs a handshake with its destination first.
            stream.handshake = true;
            self.active.insert(entry.destination);
            return;
        }
        if !stream.outstanding() {
            stream.progress_ms = now_ms;
            stream.undelivered.begin(now_ms);
        }
        if let Some(charge) = charge {
            let lingers = entry.deliver.sent_copy_of().is_some();
            stream.undelivered.add(now_ms, number, lingers, charge);
        }
        stream.check();
        stream.last = stream.last.max(number);
        stream.sample(now_ms);
        if !stream.handshake && stream.sent + 1 == number && stream.window_is_open() {
            stream.sent = number;
            let omits_body = entry.deliver.omits_body();
            stream.batch.push(OutboxItem {
                deliver: entry.deliver,
                body: if omits_body {
                    Bytes::new()
                } else {
                    body.clone()
                },
            });
        }
        stream.check();
        self.active.insert(entry.destination);
    }

    /// Returns the messages to send now: new entries, and missed ones that `read` fetches from the
    /// store.
    pub(crate) fn send(
        &mut self,
        now_ms: u64,
        settings: &HostSettings,
        read: impl Fn(ShardId, u64) -> Result<Vec<OutboxItem>, Unreadable>,
    ) -> Result<Vec<(ShardId, Vec<OutboxItem>)>, Unreadable> {
        let mut leave = Vec::new();
        for destination in std::mem::take(&mut self.active) {
            let Some(stream) = self.streams.get_mut(&destination) else {
                continue;
            };
            stream.check();
            let mut items = std::mem::take(&mut stream.batch);
            if (stream.handshake && !stream.asked) || stream.is_behind() {
                let found = read(destination, stream.sent)?;
                stream.asked = stream.handshake;
                if let Some(last) = found.last()
                    && !stream.handshake
                {
                    stream.sent = last.deliver.number;
                    if stream.is_behind() {
                        self.active.insert(destination);
                    }
                }
                items.extend(found);
            }
            stream.check();
            if items.is_empty() {
                continue;
            }
            stream.progress_ms = now_ms;
            if std::mem::take(&mut stream.is_overdue) {
                let bytes: usize = items.iter().map(|it| it.body.len()).sum();
                let most_ms = MAX_BACKOFF_MS[stream.resends];
                stream.progress_ms += (bytes / RESENT_BYTES_PER_MS).min(most_ms) as u64;
                stream.resends = (stream.resends + 1).min(MAX_BACKOFF_MS.len() - 1);
            }
            self.schedule(now_ms + settings.outbox_resend_ms);
            let messages = messages(items).into_iter();
            leave.extend(messages.map(|items| (destination, items)));
        }
        Ok(leave)
    }

    /// Takes a destination's progress report. Returns the command to propose if the report answers a
    /// handshake.
    pub(crate) fn applied(
        &mut self,
        now_ms: u64,
        settings: &HostSettings,
        destination: ShardId,
        confirmation: OutboxApplied,
    ) -> Option<Handshake> {
        let OutboxApplied {
            incarnation,
            number,
            previous,
        } = confirmation;
        let stream = self.streams.get_mut(&destination)?;
        if stream.handshake {
            return previous.map(|applied| Handshake {
                destination: u32::from(destination.0),
                incarnation,
                applied,
            });
        }
        if previous.is_some() || number > stream.last {
            return None;
        }
        if number > stream.confirmed {
            stream
                .undelivered
                .confirm(now_ms, number, number - stream.confirmed);
            stream.confirm(number);
            stream.check();
            stream.incarnation = incarnation;
            stream.progress_ms = now_ms;
            let full = number - stream.confirm_proposed >= CONFIRM_ENTRIES;
            let wait_ms = if full { 0 } else { settings.confirm_ms };
            let due = stream.confirm_due_ms.unwrap_or(u64::MAX);
            let due = due.min(now_ms + wait_ms);
            stream.confirm_due_ms = Some(due);
            self.schedule(due);
            self.active.insert(destination);
        } else if number == stream.confirmed
            && stream.sent > number
            && now_ms >= stream.rewound_ms + REWIND_MS
        {
            // The destination has seen a gap, so the entries after `number` were lost.
            stream.rewound_ms = now_ms;
            stream.rewind();
            self.active.insert(destination);
        }
        None
    }

    /// Restarts the unconfirmed streams to shards that have a new leader. The previous leader
    /// dropped what it had not proposed, and entries sent during the election reached no leader.
    /// Returns whether there is anything to send.
    pub(super) fn leaders_changed(&mut self, now_ms: u64, shards: &BTreeSet<ShardId>) -> bool {
        for (destination, stream) in &mut self.streams {
            if stream.outstanding() && shards.contains(destination) {
                stream.restart(now_ms);
                self.active.insert(*destination);
            }
        }
        !self.active.is_empty()
    }

    /// Proposes the confirmations that are due, and restarts the streams without progress. Returns the number of
    /// streams whose resend timer fired.
    pub(crate) fn on_time(
        &mut self,
        now_ms: u64,
        settings: &HostSettings,
        propose: impl FnMut(OutboxConfirm) -> bool,
    ) -> u64 {
        if self.due_ms.is_none_or(|due| due > now_ms) {
            return 0;
        }
        let due = |stream: &Stream| stream.confirm_due_ms.is_some_and(|due| due <= now_ms);
        if self.streams.values().any(due) {
            self.confirm(now_ms + settings.confirm_ms, propose);
        }
        let mut next: Option<u64> = None;
        let mut resends = 0;
        for (destination, stream) in &mut self.streams {
            let mut resend_ms = None;
            if stream.outstanding() {
                if stream.progress_ms + settings.outbox_resend_ms <= now_ms {
                    stream.restart(now_ms);
                    stream.is_overdue = true;
                    resends += 1;
                    self.active.insert(*destination);
                }
                resend_ms = Some(stream.progress_ms + settings.outbox_resend_ms);
            }
            let due = resend_ms.into_iter().chain(stream.confirm_due_ms);
            next = next.into_iter().chain(due).min();
        }
        self.due_ms = next;
        resends
    }

    /// Proposes the confirmations of all streams together, so that they share an entry. A refused one
    /// is retried at `retry_ms`.
    pub(crate) fn confirm(
        &mut self,
        retry_ms: u64,
        mut propose: impl FnMut(OutboxConfirm) -> bool,
    ) {
        for (destination, stream) in &mut self.streams {
            if stream.confirm_due_ms.is_none() {
                continue;
            }
            let confirm = OutboxConfirm {
                destination: u32::from(destination.0),
                incarnation: stream.incarnation,
                number: stream.confirmed,
            };
            if propose(confirm) {
                stream.confirm_proposed = stream.confirmed;
                stream.confirm_due_ms = None;
            } else {
                stream.confirm_due_ms = Some(retry_ms);
            }
        }
        self.streams
            .retain(|_, it| it.outstanding() || it.confirm_due_ms.is_some());
    }

    pub(super) fn expire_charges(&mut self, now_ms: u64) {
        for stream in self.streams.values_mut() {
            stream.undelivered.expire(now_ms);
        }
    }

    /// Estimates the memory in use, assuming that B-tree nodes are about half full.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |it: &Stream| 2 * size_of::<Stream>() + it.undelivered.bytes();
        self.streams.values().map(bytes).sum()
    }

    /// The number of unconfirmed entries, and since when the oldest has waited.
    pub(super) fn depth(&self) -> (u64, Option<u64>) {
        let entries = self
            .streams
            .values()
            .map(|stream| stream.last - stream.confirmed)
            .sum();
        let oldest = |stream: &Stream| stream.samples.front().map(|(_, at)| *at);
        (entries, self.streams.values().filter_map(oldest).min())
    }

    pub(crate) const fn due_ms(&self) -> Option<u64> {
        self.due_ms
    }

    fn schedule(&mut self, at_ms: u64) {
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due| due.min(at_ms)));
    }
}

/// Splits entries into messages.
fn messages(items: Vec<OutboxItem>) -> Vec<Vec<OutboxItem>> {
    let mut messages = vec![Vec::new()];
    let mut bytes = 0;
    for item in items {
        let last = messages.last_mut().expect("one at least");
        let full = last.len() >= ITEMS_PER_MESSAGE || bytes + item.body.len() > BYTES_PER_MESSAGE;
        if full && !last.is_empty() {
            messages.push(Vec::new());
            bytes = 0;
        }
        bytes += item.body.len();
        messages.last_mut().expect("one at least").push(item);
    }
    messages
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::NodeId;

    use super::*;
    use crate::replication::placement::map::ShardMap;
    use crate::schema::command::outbox::Deliver;

    #[test]
    fn the_age_of_the_oldest_entry_is_known_within_a_sample() {
        let mut stream = Stream::default();
        for now_ms in (0..10 * SAMPLE_MS).step_by(10) {
            stream.last += 1;
            stream.sent += 1;
            stream.sample(now_ms);
        }
        assert_eq!(stream.samples.len(), 10);
        stream.confirm(35);
        assert_eq!(stream.samples.front().map(|(_, at)| *at), Some(300));
        stream.confirm(100);
        assert!(stream.samples.is_empty());
    }

    #[test]
    fn a_long_entry_is_resent_at_growing_intervals() {
        let settings = HostSettings::new(NodeId(1), 1, ShardMap::even(1).into());
        let item = OutboxItem {
            deliver: Deliver {
                number: 1,
                ..Deliver::default()
            },
            body: vec![7; BYTES_PER_MESSAGE].into(),
        };
        let mut outgoing = Outgoing::default();
        outgoing.streams.insert(
            ShardId(1),
            Stream {
                last: 1,
                ..Stream::default()
            },
        );
        outgoing.active.insert(ShardId(1));
        let is_sent = |second: &u64| {
            outgoing.on_time(second * 1_000, &settings, |_| true);
            let sent = outgoing.send(second * 1_000, &settings, |_, _| Ok(vec![item.clone()]));
            !sent.unwrap().is_empty()
        };
        assert_eq!(Vec::from_iter((0..13).filter(is_sent)), [0, 1, 2, 4, 8, 12]);
    }

    #[test]
    fn entries_are_cut_into_messages_by_their_number_and_by_their_bytes() {
        let items = |count: usize, bytes: usize| {
            let item = OutboxItem {
                deliver: Deliver::default(),
                body: Bytes::from(vec![7; bytes]),
            };
            messages(vec![item; count])
                .iter()
                .map(Vec::len)
                .collect::<Vec<_>>()
        };
        assert_eq!(items(ITEMS_PER_MESSAGE, 10), [ITEMS_PER_MESSAGE]);
        assert_eq!(items(ITEMS_PER_MESSAGE + 1, 10), [ITEMS_PER_MESSAGE, 1]);
        assert_eq!(items(4, BYTES_PER_MESSAGE / 2), [2, 2]);
        // A single entry may exceed the limit.
        assert_eq!(items(2, BYTES_PER_MESSAGE + 1), [1, 1]);
    }
}
