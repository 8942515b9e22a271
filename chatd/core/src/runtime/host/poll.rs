//! Advances the shards that have work, within the limits of one poll.

use chat_proto::ids::ShardId;

use super::Host;
use crate::base::time::Now;
use crate::replication::store::ShardStore;
use crate::rpc::session::MAX_RETAINED_ITEMS;
use crate::runtime::interface::Effect;
use crate::runtime::multi_raft::memory;
use crate::runtime::reads::cold_reads::Purpose;
use crate::runtime::work::ROW_BYTES;

/// The most passes in one [`Host::poll`]. If work remains, [`Host::deadline_ms`] asks for another poll
/// at once.
const MAX_PASSES: usize = 32;
/// A poll ends once it has a group message for this many sessions, so that their sockets are written
/// while the remaining shards apply it.
const FAN_OUT_PER_POLL: usize = 32;
/// The extra bytes that single-replica shards may apply in one poll until they lead. Reconnecting
/// clients make polls long, and every group waits for the last shard. Replicated shards get no extra,
/// because other replicas serve meanwhile and heartbeats must not be delayed.
pub(super) const RECOVERY_BYTES: usize = 32 * 1024 * 1024;

impl<S: ShardStore> Host<S> {
    /// Proposes queued commands, takes Raft's ready state, applies committed entries and delivers their effects, until
    /// nothing more can be done without the disk.
    pub fn poll(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.shared.now = now;
        while now.mono_ms >= self.ticks.due_ms() && !self.shards.is_empty() {
            self.tick(now.mono_ms);
        }
        self.leadership_transfer
            .on_time(&mut self.shards, &self.shared, &mut self.dirty);
        while let Some(due) = self.timers.pop_due(now.mono_ms) {
            self.dirty.insert(due);
        }
        self.next_waiting();
        if !std::mem::take(&mut self.defers_new_quanta) {
            self.fair_queue.begin_pass();
            self.shared.confirmed_reads.begin_pass();
        }
        while let Some(to) = self.fair_queue.next(now.mono_ms) {
            self.serve(to);
        }
        self.serve_confirmed();
        self.recover();
        self.hand_out(out);
        self.advance_dirty(out);
    }

    /// When [`Host::poll`] is due if no event arrives earlier, on the monotonic clock.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        if self.shards.is_empty() {
            return None;
        }
        if !self.dirty.is_empty()
            || self.shared.has_effects()
            || self.has_requests_waiting()
            || self.shared.cold_reads.has_next()
        {
            return Some(self.shared.now.mono_ms);
        }
        let next_tick_ms = self.ticks.due_ms();
        Some(
            self.timers
                .first_ms()
                .map_or(next_tick_ms, |due| due.min(next_tick_ms)),
        )
    }

    /// Serves the reads that ReadIndex has confirmed and the fair queue releases.
    fn serve_confirmed(&mut self) {
        while let Some(to) = self.shared.confirmed_reads.next(self.shared.now.mono_ms) {
            if !self.leads(to.shard) || !self.has_epoch(to.shard, to.epoch) {
                self.shared.not_led(to.shard, &to.request);
                continue;
            }
            self.at(to.shard, |shard, shared| {
                let mut leading = shard.leading().expect("it leads");
                leading.serve_read(shared, to.request);
            });
        }
    }

    fn recover(&mut self) {
        let of_others = std::mem::replace(&mut self.shared.apply_bytes, RECOVERY_BYTES);
        let mut recovering = std::mem::take(&mut self.recovering);
        recovering.retain(|id| {
            let shard = self.shards.get(id);
            let shard = shard.filter(|it| it.state.replica.is_sole_voter());
            let goes_on = shard.is_some_and(|it| it.leader.is_none() && it.state.stopped.is_none());
            if goes_on && self.shared.apply_bytes > 0 {
                self.advance(*id);
            }
            goes_on
        });
        (self.recovering, self.shared.apply_bytes) = (recovering, of_others);
    }

    /// Applies one step of entries and rows, and leaves the following shards to the next poll. This bounds the delay
    /// that a large change causes, and replays long logs shard by shard, so that the first ones serve meanwhile.
    fn advance_dirty(&mut self, out: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.interrupted) {
            self.shared.apply_bytes = self.shared.settings.step_rows * ROW_BYTES;
        }
        (self.shared.out.fanned_out, self.shared.layouts_read) = (0, 0);
        for _ in 0..MAX_PASSES {
            let mut dirty = std::mem::take(&mut self.dirty);
            let mut next = self.next_shard;
            while let Some(id) = dirty.range(next..).next().or(dirty.first()).copied() {
                if self.shared.out.fanned_out >= FAN_OUT_PER_POLL && self.shared.apply_bytes > 0 {
                    self.defers_new_quanta = id > self.next_shard;
                    (self.interrupted, self.next_shard) = (true, id);
                    self.dirty.append(&mut dirty);
                    return self.hand_out(out);
                }
                dirty.remove(&id);
                next = ShardId(id.0.wrapping_add(1));
                let applies = self.shared.apply_bytes > 0;
                self.advance(id);
                // The remaining shards do everything except apply, and go first in the next poll.
                if applies && self.shared.apply_bytes == 0 {
                    self.next_shard = next;
                }
            }
            self.hand_out(out);
            if self.dirty.is_empty() || self.shared.apply_bytes == 0 {
                break;
            }
        }
    }

    fn tick(&mut self, now_ms: u64) {
        self.ticks
            .tick(&mut self.shards, &mut self.shared, &mut self.dirty);
        self.leadership_transfer
            .retry_transfers(&mut self.shards, &self.shared, &mut self.dirty);
        let shards = &mut self.shards;
        let settings = &self.shared.settings;
        self.shared.is_memory_full = self.pressure.measure(shards, settings);
        let waiting = shards.iter().filter(|(_, it)| it.lacks_memory);
        self.dirty.extend(waiting.map(|(id, _)| *id));
        let replays = self
            .pressure
            .begin_turns(now_ms, shards, settings, &mut self.dirty);
        if replays || self.shared.is_memory_full {
            self.flush_largest();
        }
        let held = memory::held(&self.shards);
        for id in self.memory.over(now_ms, held, &self.shared.settings) {
            self.want_flush(id);
        }
    }

    fn advance(&mut self, id: ShardId) {
        let Some(shard) = self.shards.get_mut(&id) else {
            return;
        };
        self.shared.panic_context.enter(shard.shard_position());
        let more = shard.advance(&mut self.shared);
        self.shared.panic_context.leave();
        // Anything that changes a shard's deadline also marks it dirty, so it passes through here.
        self.timers.set(id, shard.due_ms(&self.shared.settings));
        if more {
            self.dirty.insert(id);
        }
    }

    /// Retries the cold reads that waited for a free slot.
    fn next_waiting(&mut self) {
        for _ in 0..self.shared.cold_reads.free_slots() {
            let Some((id, waiting)) = self.shared.cold_reads.next_waiting() else {
                break;
            };
            self.at(id, |shard, shared| match waiting {
                Purpose::Page(session) => {
                    if let Some(leader) = &mut shard.leader {
                        leader.delivery.release(session);
                    }
                }
                Purpose::Attach(attach) => shard.attach(shared, *attach),
                _ => unreachable!("requests without room are refused"),
            });
        }
    }

    /// Moves the effects to `out`. Messages to shards that this host leads are delivered directly.
    fn hand_out(&mut self, out: &mut Vec<Effect>) {
        while self.shared.has_effects() {
            let mut leaving = std::mem::take(&mut self.leaving);
            std::mem::swap(&mut leaving, self.shared.effects());
            for effect in leaving.drain(..) {
                match effect {
                    Effect::ToShard(message)
                        if self.shared.settings.short_cut && self.leads(message.to) =>
                    {
                        self.message(*message);
                    }
                    other => out.push(other),
                }
            }
            leaving.shrink_to(MAX_RETAINED_ITEMS);
            self.leaving = leaving;
        }
    }
}
