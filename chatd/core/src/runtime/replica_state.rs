//! The state that every replica of a shard has, whether it leads or follows.

pub(super) mod unfinished;

use chat_proto::{error::Refusal, ids::ShardId};

use self::unfinished::Unfinished;
use super::compaction::Findings;
use super::refusals;
use super::state_machine::Cache;
use super::storage::flushes::Flushes;
use super::storage::unsent::Unsent;
use crate::base::level::{Feature, Level};
use crate::base::plant::is_planted;
use crate::base::rules::Rules;
use crate::replication::placement::map::ShardMap;
use crate::replication::replica::{PeerMessage, Replica};
use crate::replication::store::{InboxFloors, ShardStore, Unreadable};
use crate::schema::rows::{erasure, progress, trimming};
use crate::schema::settings::Settings;

/// The slots of the cache of small rows, until the host sets its limit.
const CACHE_SLOTS: usize = 64;

/// A shard's Raft member, together with the state that results from applying its log.
pub(crate) struct ReplicaState<S: ShardStore> {
    pub(crate) id: ShardId,
    pub(crate) replica: Replica<S>,
    pub(super) cache: Cache,
    /// The inboxes that erasures have deleted. A send to any other needs no check for an erased name.
    pub(super) deleted_inboxes: InboxFloors,
    pub(super) applied: u64,
    /// The entry after `applied`, if some of its commands are applied.
    pub(super) unfinished: Option<Unfinished>,
    /// The cluster's settings, as this shard has applied them from its log.
    pub(crate) settings: Option<Settings>,
    /// Proposed entries that have reserved WAL space and are not yet handed to the WAL.
    pub(super) unsent: Unsent,
    pub(super) flushes: Flushes,
    /// Rises whenever the runs or the merge plans change.
    pub(super) layout_version: u64,
    /// The findings outlast a term, so that changing leaders still finish a purge round.
    pub(super) findings: Findings,
    /// On shard 0, the applied index at which the topology was last read.
    pub(super) topology_read_at: Option<u64>,
    pub(super) stopped: Option<Stopped>,
    /// Whether the replica has stopped because its log lacks entries that it had acknowledged.
    pub(super) has_lost_log: bool,
    /// The next entry is a Split to this epoch, which waits until the local child has the flushed segments.
    pub(super) awaits_child: Option<u32>,
    /// The epoch of the last Split that need not wait any more.
    pub(super) forked_epoch: u32,
}

/// Why a shard stopped.
#[derive(Clone, Debug)]
pub(super) struct Stopped {
    pub(super) reason: String,
    pub(super) told: bool,
}

impl<S: ShardStore> ReplicaState<S> {
    pub(super) fn new(id: ShardId, replica: Replica<S>) -> Self {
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
    pub(super) fn hide_expired(&mut self) -> Result<(), Unreadable> {
        let retention_limit = progress::progress(self.replica.store())?.expired_through;
        debug_assert!(
            retention_limit <= self.applied.max(self.replica.store().flushed()),
            "only applied entries expire"
        );
        if !is_planted!(ShowsExpiredRows) {
            self.replica.store_mut().hide_through(retention_limit);
        }
        Ok(())
    }

    /// Hides the inboxes that erasures have deleted.
    pub(super) fn hide_inboxes(&mut self) -> Result<(), Unreadable> {
        if erasure::load_state(self.replica.store())?.emptied_at > 0 {
            let tombstones = erasure::read_tombstones(self.replica.store())?;
            self.deleted_inboxes = tombstones.clone();
            self.replica.store_mut().hide_inboxes(tombstones);
            self.cache.clear();
        }
        Ok(())
    }

    /// Hides the rows that the shard has given up in its splits.
    pub(super) fn hide_other_half(&mut self) -> Result<(), Unreadable> {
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
    pub(super) fn has_map(&self, map: &ShardMap) -> bool {
        self.id.0 == 0
            || self
                .settings
                .as_ref()
                .is_none_or(|it| it.epoch == map.epoch)
    }

    /// Whether the next entry waits for a flush or for the shard's child.
    pub(super) const fn is_blocked(&self) -> bool {
        self.flushes.is_blocked() || self.awaits_child.is_some()
    }

    /// Whether the replica can serve as soon as it leads.
    pub(super) const fn is_ready(&self) -> bool {
        self.settings.is_some() && self.stopped.is_none()
    }

    /// The batch format that this replica writes as a leader.
    pub(super) fn rules(&self) -> Rules {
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
        self.level().check(feature)
    }

    /// Steps a Raft message from another replica.
    pub(super) fn hear(&mut self, message: PeerMessage) {
        if self.stopped.is_none()
            && let Err(lost) = self.replica.step(message)
        {
            self.has_lost_log = true;
            self.stop(lost.to_string());
        }
    }

    /// Stops the shard until an operator intervenes. The first reason is kept.
    pub(super) fn stop(&mut self, reason: String) {
        if self.stopped.is_none() {
            self.stopped = Some(Stopped {
                reason,
                told: false,
            });
        }
    }

    /// The refusal while the shard has stopped or is still starting.
    pub(super) fn unavailable(&self) -> Refusal {
        match &self.stopped {
            Some(stopped) => refusals::stopped(self.id, &stopped.reason),
            None => refusals::starting(self.id),
        }
    }

    /// The bytes of the WAL that this shard has not yet flushed.
    pub(super) fn log_bytes(&self) -> u64 {
        self.replica.store().log_bytes()
    }
}
