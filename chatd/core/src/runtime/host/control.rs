//! The calls by which a node inspects its host and changes the cluster's settings.

use chat_proto::ids::ShardId;

use super::Host;
use crate::base::time::Now;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::ShardStore;
use crate::runtime::compaction::Limits;
use crate::runtime::leader::settings::ChangeOutcome;
use crate::schema::settings::SettingsChange;

impl<S: ShardStore> Host<S> {
    /// The size and pace of this node's merges.
    #[must_use]
    pub const fn compaction_limits(&self) -> Limits {
        self.shared.settings.compaction
    }

    /// Whether a shard is here and has not stopped.
    #[must_use]
    pub fn is_running(&self, shard: ShardId) -> bool {
        let shard = self.shards.get(&shard);
        shard.is_some_and(|shard| shard.state.stopped.is_none())
    }

    /// Commits a change of the cluster's settings through shard 0, which passes them on to all other
    /// shards. The call is idempotent, and the caller repeats it while the outcome is pending. An
    /// empty change reads the settings.
    pub fn change_settings(&mut self, now: Now, change: SettingsChange) -> ChangeOutcome {
        self.shared.now = now;
        let mut outcome = ChangeOutcome::NotLeader;
        self.at(SYSTEM, |shard, shared| {
            if let Some(mut leading) = shard.leading() {
                outcome = leading.change_settings(shared, change);
            }
        });
        outcome
    }
}
