//! Decides when a replica applies its committed entries, and starts leading once it has applied its own term.

use super::apply::Applied;
use super::prefetch::Prefetch;
use super::replay;
use super::shard::Shard;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::split::Stage;
use crate::runtime::dispatch::soft_state::Features;
use crate::runtime::interface::Effect;
use crate::runtime::interface::settings::HostSettings;
use crate::runtime::leader::Leader;
use crate::runtime::shared::Shared;
use crate::runtime::timers::align;
use crate::schema::rows::settings;
use crate::shard::message_id;

/// A follower applies committed entries within this time, or after the WAL bytes below, so that a row
/// which several entries change is written once. This also bounds what a new leader must apply first.
const FOLLOWS_WITHIN_MS: u64 = 200;

const FOLLOWS_WITHIN_BYTES: u64 = 256 * 1024;

impl<S: ShardStore> Shard<S> {
    /// Whether something is committed and not applied.
    const fn has_committed(&self) -> bool {
        self.committed > self.state.applied
    }

    /// Whether committed entries should be applied now, instead of waiting for a larger batch.
    pub(super) fn is_time_to_apply(&mut self, shared: &Shared) -> bool {
        if !self.has_committed() || self.awaits_turn {
            (self.waits, self.lacks_memory) = (None, false);
            return false;
        }
        // A replica cannot campaign before it has applied a committed membership change.
        if self.may_lead_soon() || self.state.replica.has_pending_change() {
            return true;
        }
        // Writes wait until a quorum has applied its Split.
        if matches!(shared.split_stage(), Stage::Preparing | Stage::Splitting) {
            return true;
        }
        let now = shared.now;
        let log_bytes = self.state.log_bytes();
        let (since_ms, bytes) = *self.waits.get_or_insert((now.mono_ms, log_bytes));
        now.mono_ms >= align(since_ms + FOLLOWS_WITHIN_MS)
            || log_bytes >= bytes + FOLLOWS_WITHIN_BYTES
    }

    /// Whether the next entry waits for a flush, for its rows or for memory.
    pub(super) fn must_wait(&mut self, shared: &Shared) -> bool {
        self.lacks_memory = self.leader.is_none() && replay::lacks_memory(&self.state, shared);
        self.prefetch.waits(shared.now.mono_ms) || self.state.is_blocked() || self.lacks_memory
    }

    fn record_applied(&mut self, position: u64) {
        self.state.applied = position;
        self.state.replica.applied(position);
        self.prefetch = Prefetch::default();
    }

    /// Applies what is committed, as far as the disk allows.
    pub(super) fn apply_committed(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        if !self.is_time_to_apply(shared) {
            return Ok(());
        }
        while self.has_committed()
            && !self.must_wait(shared)
            && self.state.stopped.is_none()
            && shared.apply_bytes > 0
        {
            let blocks = self.prefetch.blocks();
            if self.leader.is_none() && self.state.unfinished.is_none() {
                let through = self.prefetch.limit(self.committed);
                let Some(last) = self.state.follow(shared, through, blocks)? else {
                    self.state
                        .prefetch(shared, &mut self.prefetch, self.committed);
                    continue;
                };
                if last > self.state.applied || self.state.unfinished.is_some() {
                    self.record_applied(last);
                    continue;
                }
            }
            let entry = self.state.replica.committed(self.state.applied + 1);
            let shard = self.state.id;
            let position = entry.position;
            let term = entry.term;
            shared.panic_context.apply(position);
            let applied = match self.state.apply(shared, &entry, blocks)? {
                Applied::Not => break,
                Applied::Uncached => {
                    self.state
                        .prefetch(shared, &mut self.prefetch, self.committed);
                    continue;
                }
                applied => applied,
            };
            let left = self.state.unfinished.as_ref().map(|it| it.rest.items.len());
            let leader = self.leader.as_mut();
            let waiters =
                leader.map(|it| it.take_waiters(shared, shard, position, term, left.unwrap_or(0)));
            if let Applied::Ran {
                batch,
                effects,
                froze,
                has_split,
            } = applied
            {
                if has_split {
                    // The leader's soft state covers both halves, so it starts again as after an election.
                    self.end_leadership(shared);
                }
                self.admit_early(shared);
                if let Some(mut leading) = self.leading() {
                    if froze {
                        leading.leader.flush.applied();
                    }
                    leading.take_effects(shared, &batch, effects, waiters.unwrap_or_default())?;
                }
            }
            if left.is_some() {
                self.prefetch = Prefetch::default();
                continue;
            }
            shared.apply_bytes = shared.apply_bytes.saturating_sub(entry.payload_bytes());
            self.record_applied(position);
            let replica = &self.state.replica;
            if self.leader.is_none() && replica.is_leader() && term == replica.term() {
                let features = if replica.is_sole_voter() {
                    Features::default()
                } else {
                    Features::after_failover(shared.now)
                };
                self.leader = Some(Box::new(Leader {
                    since_ms: shared.now.mono_ms,
                    inherited_id: message_id::highest(replica.store())?,
                    earliest_seen_ms: shared.now.unix_ms,
                    features,
                    ..Leader::default()
                }));
                self.begin_to_lead(shared)?;
            }
        }
        Ok(())
    }

    /// When the shard's next timer expires.
    pub(crate) fn due_ms(&self, settings: &HostSettings) -> Option<u64> {
        if self.state.stopped.is_some() {
            return None;
        }
        let prefetch_ms = self.prefetch.deadline_ms();
        let Some(leader) = self.leader.as_ref() else {
            let waits = self
                .waits
                .filter(|_| !self.state.is_blocked() && !self.lacks_memory);
            return prefetch_ms.or(waits.map(|(since_ms, _)| align(since_ms + FOLLOWS_WITHIN_MS)));
        };
        let repeats_settings = self.state.id.0 == 0 && self.state.settings.is_some();
        let due_ms = if self.state.has_map(&settings.map) {
            leader.due_ms(settings, repeats_settings)
        } else {
            leader.split.due_ms
        };
        due_ms.into_iter().chain(prefetch_ms).min()
    }

    /// Starts leading, with the whole log applied. This resends the outboxes and pending marks, and
    /// bootstraps a new cluster on shard 0.
    fn begin_to_lead(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        assert!(
            self.state.applied <= self.committed,
            "it leads by an entry that is not committed"
        );
        let shard = self.state.id;
        let term = Some(self.state.replica.term());
        shared.effects().push(Effect::Led { shard, term });
        self.state.settings = settings::current(self.state.replica.store())?;
        let inbound = self.received_settings.take();
        if let Some(mut leading) = self.leading() {
            leading.load_cut()?;
            leading.load_outboxes(shared)?;
            leading.leader.outbox.begin(shared.now.mono_ms);
            leading.place(shared)?;
            if leading.state.id.0 == 0 && leading.state.settings.is_none() {
                leading.bootstrap(shared);
            }
            if let Some(received) = inbound {
                leading.receive_settings(shared, received);
            }
        }
        self.admit_early(shared);
        Ok(())
    }
}
