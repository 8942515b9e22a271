//! The state that every replica of a shard has, whether it leads or follows.

use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};

use super::unfinished::Unfinished;
use crate::{
    command::{rules::Rules, settings::Settings},
    compaction::Findings,
    host::{proposals::unsent::Unsent, refusals, storage::flushes::Flushes},
    level::{Feature, Level},
    placement::map::ShardMap,
    plant::is_planted,
    replica::{PeerMessage, Replica},
    rows::erasure,
    shard::{compaction, run::Cache, trimming},
    store::{InboxFloors, ShardStore, Unreadable},
};

/// The slots of the cache of small rows, until the host sets its limit.
const CACHE_SLOTS: usize = 64;

/// A shard's Raft member, together with the state that results from applying its log.
pub(crate) struct ReplicaState<S: ShardStore> {
    pub(crate) id: ShardId,
    pub(crate) replica: Replica<S>,
    pub(in crate::host) cache: Cache,
    /// The inboxes that erasures have deleted. A send to any other needs no check for an erased name.
    pub(in crate::host) deleted_inboxes: InboxFloors,
    pub(in crate::host) applied: u64,
    /// The entry after `applied`, if some of its commands are applied.
    pub(in crate::host) unfinished: Option<Unfinished>,
    /// The cluster's settings, as this shard has applied them from its log.
    pub(crate) settings: Option<Settings>,
    /// Proposed entries that have reserved WAL space and are not yet handed to the WAL.
    pub(in crate::host) unsent: Unsent,
    pub(in crate::host) flushes: Flushes,
    /// Rises whenever the runs or the merge plans change.
    pub(in crate::host) layout_version: u64,
    /// The findings outlast a term, so that changing leaders still finish a purge round.
    pub(in crate::host) findings: Findings,
    /// On shard 0, the applied index at which the topology was last read.
    pub(in crate::host) topology_read_at: Option<u64>,
    pub(in crate::host) stopped: Option<Stopped>,
    /// Whether the replica has stopped because its log lacks entries that it had acknowledged.
    pub(in crate::host) has_lost_log: bool,
    /// The next entry is a Split to this epoch, which waits until the local child has the flushed segments.
    pub(in crate::host) awaits_child: Option<u32>,
    /// The epoch of the last Split that need not wait any more.
    pub(in crate::host) forked_epoch: u32,
}

/// Why a shard stopped.
#[derive(Clone, Debug)]
pub(in crate::host) struct Stopped {
    pub(in crate::host) reason: String,
    pub(in crate::host) told: bool,
}

impl<S: ShardStore> ReplicaState<S> {
    pub(in crate::host) fn new(id: ShardId, replica: Replica<S>) -> Self {
        let mut state = Self {
            id,
            cache: Cache::new(CACHE_SLOTS),
            deleted_inboxes: InboxFloors::default(),
            applied: replica.store().flushed(),
            unfinished: None,
            replica,
            settings: None,
            unsent: Unsent::default(),
            flushes: Flushes::default(),
            layout_version: 0,
            findings: Findings::default(),
            topology_read_at: None,
            stopped: None,
            has_lost_log: false,
            awaits_child: None,
            forked_epoch: 0,
        };
        if let Err(unreadable) = state
            .hide_expired()
            .and_then(|()| state.hide_other_half())
            .and_then(|()| state.hide_inboxes())
        {
            state.stop(unreadable.to_string());
        }
        state
    }

    /// Hides the runs below the stored retention floor.
    pub(in crate::host) fn hide_expired(&mut self) -> Result<(), Unreadable> {
        let retention_limit = compaction::progress(self.replica.store())?.expired_through;
        if !is_planted!(ShowsExpiredRows) {
            self.replica.store_mut().hide_through(retention_limit);
        }
        Ok(())
    }

    /// Hides the inboxes that erasures have deleted.
    pub(in crate::host) fn hide_inboxes(&mut self) -> Result<(), Unreadable> {
        if erasure::load_state(self.replica.store())?.emptied_at > 0 {
            let tombstones = erasure::read_tombstones(self.replica.store())?;
            self.deleted_inboxes = tombstones.clone();
            self.replica.store_mut().hide_inboxes(tombstones);
            self.cache.clear();
        }
        Ok(())
    }

    /// Hides the rows that the shard has given up in its splits.
    pub(in crate::host) fn hide_other_half(&mut self) -> Result<(), Unreadable> {
        if let Some(keys) = trimming::load(self.replica.store())?.keys
            && !is_planted!(ShowsOtherHalf)
        {
            self.replica.store_mut().show_only(keys.filter());
            self.cache.clear();
        }
        Ok(())
    }

    /// The epoch of the map that a leader has applied.
    pub(crate) fn epoch(&self) -> u32 {
        self.settings.as_ref().map_or(1, |it| it.epoch)
    }

    /// Whether a leader owns the keys that this map gives it. It serves only while that holds for its node's map.
    pub(in crate::host) fn has_map(&self, map: &ShardMap) -> bool {
        self.id.0 == 0
            || self
                .settings
                .as_ref()
                .is_none_or(|it| it.epoch == map.epoch)
    }

    /// Whether the next entry waits for a flush or for the shard's child.
    pub(in crate::host) const fn is_blocked(&self) -> bool {
        self.flushes.is_blocked() || self.awaits_child.is_some()
    }

    /// Whether the replica can serve as soon as it leads.
    pub(in crate::host) const fn is_ready(&self) -> bool {
        self.settings.is_some() && self.stopped.is_none()
    }

    /// The batch format that this replica writes as a leader.
    pub(in crate::host) fn rules(&self) -> Rules {
        if is_planted!(FormatBeforeFinalization) {
            return Rules::NEWEST;
        }
        Rules::written_at(self.level())
    }

    /// The feature level that this shard has applied.
    pub(crate) fn level(&self) -> Level {
        self.settings
            .as_ref()
            .map_or(Level::INITIAL, Settings::level)
    }

    /// The cluster's generation as this shard knows it, or 0.
    pub(crate) fn generation(&self) -> u32 {
        self.settings
            .as_ref()
            .map_or(0, |settings| settings.generation)
    }

    /// Refuses a request while the shard cannot serve any.
    pub(crate) fn check_ready(&self) -> Result<(), Refusal> {
        if self.is_ready() {
            return Ok(());
        }
        Err(self.unavailable())
    }

    /// Refuses a request for a feature until this shard has applied its level.
    pub(crate) fn check_feature(&self, feature: Feature) -> Result<(), Refusal> {
        self.check_ready()?;
        if self.level().has(feature) {
            return Ok(());
        }
        let early =
            "this request needs a finalized cluster: an operator runs `chatctl cluster finalize`";
        Err(Refusal::new(Code::Unsupported, early))
    }

    /// Steps a Raft message from another replica.
    pub(in crate::host) fn hear(&mut self, message: PeerMessage) {
        if self.stopped.is_none()
            && let Err(lost) = self.replica.step(message)
        {
            self.has_lost_log = true;
            self.stop(lost.to_string());
        }
    }

    /// Stops the shard until an operator intervenes. The first reason is kept.
    pub(in crate::host) fn stop(&mut self, reason: String) {
        if self.stopped.is_none() {
            self.stopped = Some(Stopped {
                reason,
                told: false,
            });
        }
    }

    /// The refusal while the shard has stopped or is still starting.
    pub(in crate::host) fn unavailable(&self) -> Refusal {
        match &self.stopped {
            Some(stopped) => refusals::stopped(self.id, &stopped.reason),
            None => refusals::starting(self.id),
        }
    }

    /// The bytes of the WAL that this shard has not yet flushed.
    pub(in crate::host) fn log_bytes(&self) -> u64 {
        self.replica.store().log_bytes()
    }
}
