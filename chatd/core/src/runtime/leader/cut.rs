//! The leader's part of a backup's consistent cut.
//!
//! For every outbox, a backup needs `source.confirmed <= destination.applied <= source.last`. A shard
//! whose cut is open therefore marks its outbox entries, its marks and the confirmations of both with
//! the cut's number. A receiver that has not applied that cut proposes it, and keeps the message until
//! then. Nothing that happened after one shard's cut thus takes effect before the cut of another.

use chat_proto::ids::ShardId;

use super::Leading;
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::split::Stage;
use crate::rpc::between_shards::ShardPayload;
use crate::runtime::compaction::Hold;
use crate::runtime::shared::Shared;
use crate::schema::command::backup::Cut;
use crate::schema::rows::app_move::Moves;
use crate::schema::settings::Settings;
use crate::shard::backup;

/// The most messages that wait for a cut. Further ones are dropped, and their sources resend them.
const MAX_WAITING: usize = 256;
/// The most bytes of bodies in the outbox entries of the waiting messages.
const MAX_WAITING_BYTES: usize = 1 << 20;

impl<S: ShardStore> Leading<'_, S> {
    /// Reads the shard's cuts, when leadership begins and after they have changed.
    pub(crate) fn load_cut(&mut self) -> Result<(), Unreadable> {
        self.leader.cut.applied = backup::last_cut(self.state.replica.store())?;
        self.leader.cut.moves = Moves::load(self.state.replica.store())?;
        Ok(())
    }

    /// The number of the last backup whose end this shard has applied.
    pub(super) fn backup_ended(&self) -> u64 {
        self.state.settings.as_ref().map_or(0, |it| it.backup_ended)
    }

    fn lacks_cut(&self, number: u64) -> bool {
        number > self.leader.cut.applied.number.max(self.backup_ended())
    }

    /// The cut that this shard has to propose.
    pub(super) fn wanted_cut(&self) -> Option<Cut> {
        let settings = self.state.settings.as_ref()?;
        let number = self.leader.cut.received.max(settings.backup_begun);
        (self.lacks_cut(number) && settings.level().has(Feature::Backups)).then_some(Cut { number })
    }

    /// Handles a message that its source sent after the cut with this number.
    pub(super) fn after_cut(
        &mut self,
        shared: &mut Shared,
        from: ShardId,
        cut: u64,
        payload: ShardPayload,
    ) {
        if self.lacks_cut(cut) {
            return self.wait_for_cut(from, cut, payload);
        }
        self.message(shared, from, payload);
    }

    /// Whether settings from shard 0 must wait, because they announce a backup that this shard has yet
    /// to cut. A shard that is not finalized needs them first.
    pub(super) fn settings_wait_for_cut(&self, received: &Settings) -> bool {
        received.backup_begun > received.backup_ended
            && self.lacks_cut(received.backup_begun)
            && self.state.level().has(Feature::Backups)
    }

    pub(super) fn wait_for_cut(&mut self, from: ShardId, number: u64, payload: ShardPayload) {
        let cut = &mut self.leader.cut;
        cut.received = cut.received.max(number);
        if cut.waiting.len() < MAX_WAITING && cut.waiting_bytes < MAX_WAITING_BYTES {
            if let ShardPayload::Outbox(items) = &payload {
                cut.waiting_bytes += items.iter().map(|item| item.body.len()).sum::<usize>();
            }
            cut.waiting.push((from, payload));
        }
    }

    /// Handles the waiting messages once the cut is applied, or its backup has ended.
    pub(super) fn resume_after_cut(&mut self, shared: &mut Shared) {
        if self.leader.cut.waiting.is_empty() || self.lacks_cut(self.leader.cut.received) {
            return;
        }
        self.leader.cut.waiting_bytes = 0;
        for (from, payload) in std::mem::take(&mut self.leader.cut.waiting) {
            self.message(shared, from, payload);
        }
    }

    /// The runs that compaction must leave alone. A change makes the planner look again.
    pub(super) fn compaction_hold(&mut self, shared: &Shared) -> Hold {
        let applied = self.leader.cut.applied;
        let mut hold = if self.wanted_cut().is_some() {
            Hold::new(u64::MAX, shared.disk_full)
        } else if applied.number > self.backup_ended() {
            Hold::new(applied.position, shared.disk_full)
        } else {
            Hold::default()
        };
        if let Some(through) = self.leader.cut.moves.held_through(shared.now.unix_ms) {
            hold = Hold::new(through.max(hold.through), shared.disk_full);
        }
        let stage = shared.split_stage();
        hold.delays_trimming = stage == Stage::Splitting;
        if self.leader.split.delays_merges(shared.now.mono_ms, stage) {
            hold.through = u64::MAX;
        }
        if std::mem::replace(&mut self.leader.cut.hold, hold) != hold {
            self.state.layout_version += 1;
        }
        hold
    }
}
