//! Caches the newest events of channels for all shards that one thread leads. Without it, every
//! online member would read each long message from the channel's home.
//!
//! The cache is as current as the last announcement. It therefore holds only events that were too long
//! to be sent with their head, and every other read goes to the home.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use chat_proto::{ids::GroupId, limits::EVENT_BATCH};

use crate::access::announced::Announced;
use crate::rpc::between_shards::head::ChannelHead;

/// The most bytes in the cache. The channel that was announced longest ago is evicted first.
const MAX_BYTES: usize = 8 << 20;
/// The most bytes of one channel.
const MAX_TAIL_BYTES: usize = 512 << 10;
/// The memory of an event apart from its content.
const EVENT_BYTES: usize = 256;
/// An event is served for this long. Readers follow an announcement at once, and the cache learns
/// of neither retention nor lost announcements.
const LIFETIME_MS: u64 = CACHED_MS;

#[derive(Debug, Default)]
struct Tail {
    generation: u32,
    /// Consecutive events, each with the time at which it expires.
    events: VecDeque<(u64, Announced)>,
    bytes: usize,
    announced_ms: u64,
}

impl Tail {
    fn last_seq(&self) -> u64 {
        self.events
            .back()
            .map_or(0, |(_, it)| it.header().group_seq)
    }
}

const fn bytes_of(event: &Announced) -> usize {
    EVENT_BYTES + event.content_bytes()
}

/// The tails of the channels that were announced recently.
#[derive(Debug, Default)]
pub(crate) struct TailCache {
    tails: BTreeMap<GroupId, Tail>,
    by_age: BTreeSet<(u64, GroupId)>,
    bytes: usize,
}

impl TailCache {
    /// Adds the events of an announcement that the cache does not have yet.
    pub(crate) fn insert(&mut self, now_ms: u64, head: &ChannelHead) {
        let known = self.tails.get(&head.group);
        let is_known = |it: &Tail| it.generation == head.generation && it.last_seq() >= head.seq;
        if known.is_some_and(is_known) {
            return;
        }
        let old = self.take(head.group);
        let Some(first) = head.events.first() else {
            return;
        };
        // A deletion or an edit empties the tail, which may hold the old text.
        let is_continued = |old: &Tail| {
            old.generation == head.generation
                && first.header().group_seq <= old.last_seq() + 1
                && !head.events.iter().any(Announced::may_remove_text)
        };
        let mut tail = old.filter(is_continued).unwrap_or_default();
        (tail.generation, tail.announced_ms) = (head.generation, now_ms);
        for event in &head.events {
            if event.header().group_seq > tail.last_seq() {
                tail.bytes += bytes_of(event);
                tail.events.push_back((now_ms + LIFETIME_MS, event.clone()));
            }
        }
        while (tail.bytes > MAX_TAIL_BYTES || tail.events.len() > EVENT_BATCH)
            && let Some((_, oldest)) = tail.events.pop_front()
        {
            tail.bytes -= bytes_of(&oldest);
        }
        self.bytes += tail.bytes;
        self.by_age.insert((now_ms, head.group));
        self.tails.insert(head.group, tail);
        while let Some(&(announced_ms, group)) = self.by_age.first()
            && (self.bytes > MAX_BYTES || announced_ms + LIFETIME_MS <= now_ms)
        {
            self.take(group);
        }
    }

    /// Forgets a channel, whose newest announcement needs no cache.
    pub(crate) fn remove(&mut self, group: GroupId) {
        self.take(group);
    }

    fn take(&mut self, group: GroupId) -> Option<Tail> {
        let tail = self.tails.remove(&group)?;
        self.by_age.remove(&(tail.announced_ms, group));
        self.bytes -= tail.bytes;
        Some(tail)
    }

    /// Whether a tail includes every entry up to a head. An announcement that reaches another shard of this thread
    /// late can bring back a text that a newer entry has removed.
    pub(crate) fn reaches(&self, group: GroupId, seq: u64) -> bool {
        self.tails
            .get(&group)
            .is_some_and(|it| it.last_seq() >= seq)
    }

    /// The events from `first_seq` on, if the cache has that one.
    pub(crate) fn events(
        &self,
        now_ms: u64,
        group: GroupId,
        generation: u32,
        first_seq: u64,
    ) -> Option<impl Iterator<Item = &Announced>> {
        let tail = self.tails.get(&group)?;
        let oldest = tail.events.front()?.1.header().group_seq;
        let at = usize::try_from(first_seq.checked_sub(oldest)?).ok()?;
        let (expires_ms, _) = tail.events.get(at)?;
        let is_usable = tail.generation == generation && now_ms < *expires_ms;
        is_usable.then(|| tail.events.range(at..).map(|(_, event)| event))
    }
}

/// Other shards may serve a message from a cache for this long after its announcement. A younger run does
/// not expire, because a deletion would no longer find its messages and could not clear those caches.
pub(crate) const CACHED_MS: u64 = 2_000;
