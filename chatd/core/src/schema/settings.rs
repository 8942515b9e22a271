//! The commands that create the cluster and change its settings, and the merge of two copies of those.

pub mod seal;
pub mod subscription;

use std::cmp::Ordering;

use bytes::Bytes;

use self::seal::{Phase, SplitOrder};
use self::subscription::Subscription;
use crate::base::level::Level;
use crate::replication::placement::map::ShardMap;
use crate::replication::topology::placement::Placement;
use crate::replication::topology::registry::Registry;

/// The bit that pauses a retention limit in [`Settings`].
///
/// A version that does not know it reads a limit that is never reached. The pause therefore needs no
/// feature level, and holds after a rollback.
pub const RETENTION_PAUSED: u64 = 1 << 63;

/// The command that creates the cluster: its identity, shard count, members and desired placement.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Bootstrap {
    /// The cluster's ID: 16 random bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster_id: Bytes,
    /// The first generation. It is random and never 0.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// How many ranges the map has.
    #[prost(uint32, tag = "3")]
    pub shards: u32,
    /// The member list, or `None` for a standalone node.
    #[prost(message, optional, tag = "4")]
    pub registry: Option<Registry>,
    /// In a cluster, the desired voters of each shard, the system shard first. The first voter is the
    /// preferred leader.
    #[prost(message, repeated, tag = "5")]
    pub plan: Vec<Placement>,
}

/// The cluster's settings. In shard 0 the command changes them. Every other shard logs a copy, so that
/// `step` finds them in its own log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Settings {
    /// Orders changes of the generation.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The cluster's generation.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// The epoch of the shard map. Only a Split in the shard's own log changes the map.
    #[prost(uint32, tag = "3")]
    pub epoch: u32,
    /// How many ranges the map has.
    #[prost(uint32, tag = "4")]
    pub shards: u32,
    /// The most members of a group.
    #[prost(uint32, tag = "5")]
    pub group_members: u32,
    /// The most devices of a user.
    #[prost(uint32, tag = "6")]
    pub devices: u32,
    /// The most encoded bytes of a message's content.
    #[prost(uint32, tag = "7")]
    pub content_bytes: u32,
    /// The most users that a message mentions.
    #[prost(uint32, tag = "8")]
    pub mentions: u32,
    /// The most bytes of one destination's outbox, including the bodies that it pins.
    #[prost(uint64, tag = "9")]
    pub outbox_bytes: u64,
    /// A random number, which becomes the shard's first incarnation if it has none yet.
    #[prost(fixed64, tag = "10")]
    pub incarnation: u64,
    /// Whether messages can be sent only to users who have connected before. Naming a user then creates no
    /// inbox.
    #[prost(bool, tag = "11")]
    pub known_users_only: bool,
    /// The feature level: 0 until the cluster is first finalized. It never decreases.
    #[prost(uint32, tag = "20")]
    pub level: u32,
    /// Messages older than this are deleted; 0 keeps them. It is 0 until the cluster is finalized. Both
    /// limits can carry [`RETENTION_PAUSED`].
    #[prost(uint64, tag = "21")]
    pub retention_age_ms: u64,
    /// The size limit for one replica of all shards together; 0 is no limit. It is 0 until the
    /// cluster is finalized.
    #[prost(uint64, tag = "22")]
    pub retention_bytes: u64,
    /// Orders an administrator's changes of limits and retention. It is separate from `version`, which a shard raises
    /// by itself after a data loss.
    #[prost(uint64, tag = "23")]
    pub revision: u64,
    /// The number of the newest job that creates a backup. It never decreases.
    #[prost(uint64, tag = "52")]
    pub backup_begun: u64,
    /// The number of the newest such job that has ended. It never decreases.
    #[prost(uint64, tag = "53")]
    pub backup_ended: u64,
    /// What each webhook endpoint subscribes to. It is empty until the cluster is finalized.
    #[prost(message, repeated, tag = "32")]
    pub webhooks: Vec<Subscription>,
    /// Orders changes of `webhooks`.
    #[prost(uint64, tag = "33")]
    pub webhooks_revision: u64,
    /// One bit for each app that has ever restricted direct conversations, chosen by the app's hash. A SEND
    /// reads its app's policy only if that bit is set. Each shard sets the bits when it gets a policy.
    #[prost(fixed64, tag = "70")]
    pub restricted_apps: u64,
    /// One bit for each type of event to which a policy in this shard has ever subscribed. Other events read no policy.
    #[prost(uint32, tag = "71")]
    pub policy_events: u32,
    /// Counts this shard's changes of the policies that have limits or webhooks.
    #[prost(uint64, tag = "72")]
    pub policy_changes: u64,
    /// Whether this shard has paused an app for its export, or locked one for its import. Otherwise no command reads which.
    #[prost(bool, tag = "73")]
    pub stops_apps: bool,
    /// Whether this shard has ever locked an app for its import. Otherwise no command looks for imported inboxes.
    #[prost(bool, tag = "74")]
    pub has_imports: bool,
    /// The last order that has sealed or unsealed this shard. Like the map, it never comes from another shard.
    #[prost(message, optional, boxed, tag = "80")]
    pub seal: Option<Box<SplitOrder>>,
}

/// An administrator's change of the settings. A field that is `None` keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// The new [`Settings::retention_age_ms`], without [`RETENTION_PAUSED`].
    pub retention_age_ms: Option<u64>,
    /// The new [`Settings::retention_bytes`], without [`RETENTION_PAUSED`].
    pub retention_bytes: Option<u64>,
    /// Pauses or resumes retention.
    pub retention_paused: Option<bool>,
    /// The new [`Settings::group_members`].
    pub group_members: Option<u32>,
    /// The new [`Settings::devices`].
    pub devices: Option<u32>,
    /// The new [`Settings::content_bytes`].
    pub content_bytes: Option<u32>,
    /// The new [`Settings::mentions`].
    pub mentions: Option<u32>,
    /// The new [`Settings::known_users_only`].
    pub known_users_only: Option<bool>,
    /// The new [`Settings::outbox_bytes`].
    pub outbox_bytes: Option<u64>,
}

impl Settings {
    /// The feature level.
    #[must_use]
    pub const fn level(&self) -> Level {
        Level(self.level)
    }

    /// The shard map.
    #[must_use]
    pub fn map(&self) -> ShardMap {
        ShardMap::new(
            u16::try_from(self.shards).unwrap_or(u16::MAX),
            self.epoch.saturating_sub(1),
        )
    }

    /// The number of shards if they have ever doubled, and otherwise 0, which is not encoded.
    pub(crate) const fn doubled_shards(&self) -> u32 {
        if self.epoch > 1 { self.shards } else { 0 }
    }

    /// Whether the shard refuses all writes until it splits.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.seal
            .as_ref()
            .is_some_and(|it| it.phase() == Phase::Seal)
    }

    /// Whether retention waits for an operator, as after a restore.
    #[must_use]
    pub const fn is_retention_paused(&self) -> bool {
        (self.retention_age_ms | self.retention_bytes) & RETENTION_PAUSED != 0
    }

    /// The settings after `new` is applied, or `None` if it changes nothing.
    ///
    /// The level, the fields that an administrator changes and the rest are ordered independently.
    /// A generation bump that was built from stale settings thus cannot undo a finalization or a change.
    #[must_use]
    pub fn merged(&self, new: &Self) -> Option<Self> {
        let base = if new.version > self.version {
            new
        } else {
            self
        };
        let changed = match new.revision.cmp(&self.revision) {
            Ordering::Greater => new,
            Ordering::Equal => base,
            Ordering::Less => self,
        };
        let webhooks = if new.webhooks_revision > self.webhooks_revision {
            new
        } else {
            self
        };
        let merged = Self {
            epoch: self.epoch,
            shards: self.shards,
            seal: self.seal.clone(),
            level: self.level.max(new.level),
            restricted_apps: self.restricted_apps | new.restricted_apps,
            policy_events: self.policy_events,
            policy_changes: self.policy_changes,
            stops_apps: self.stops_apps,
            has_imports: self.has_imports,
            backup_begun: self.backup_begun.max(new.backup_begun),
            backup_ended: self.backup_ended.max(new.backup_ended),
            webhooks: webhooks.webhooks.clone(),
            webhooks_revision: webhooks.webhooks_revision,
            retention_age_ms: changed.retention_age_ms,
            retention_bytes: changed.retention_bytes,
            group_members: changed.group_members,
            devices: changed.devices,
            content_bytes: changed.content_bytes,
            mentions: changed.mentions,
            known_users_only: changed.known_users_only,
            outbox_bytes: changed.outbox_bytes,
            revision: changed.revision,
            ..base.clone()
        };
        (merged != *self).then_some(merged)
    }

    /// The settings after an administrator's change, or `None` if they already have its values.
    pub(crate) fn changed(&self, change: SettingsChange, unix_ms: u64) -> Option<Self> {
        let is_paused = change
            .retention_paused
            .unwrap_or(self.is_retention_paused());
        let pause = if is_paused { RETENTION_PAUSED } else { 0 };
        let limit = |new: Option<u64>, old: u64| {
            new.map_or(old & !RETENTION_PAUSED, |new| new.min(!RETENTION_PAUSED)) | pause
        };
        let changed = Self {
            retention_age_ms: limit(change.retention_age_ms, self.retention_age_ms),
            retention_bytes: limit(change.retention_bytes, self.retention_bytes),
            group_members: change.group_members.unwrap_or(self.group_members),
            devices: change.devices.unwrap_or(self.devices),
            content_bytes: change.content_bytes.unwrap_or(self.content_bytes),
            mentions: change.mentions.unwrap_or(self.mentions),
            known_users_only: change.known_users_only.unwrap_or(self.known_users_only),
            outbox_bytes: change.outbox_bytes.unwrap_or(self.outbox_bytes),
            ..self.clone()
        };
        (changed != *self).then(|| Self {
            // The clock keeps a change newer than one that shard 0 has lost and other shards kept.
            revision: (self.revision + 1).max(unix_ms),
            ..changed
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::base::rules::Rules;

    fn released() -> Settings {
        Settings {
            version: 1,
            generation: 7,
            ..Settings::default()
        }
    }

    #[test]
    fn settings_before_finalization_encode_no_new_field() {
        assert_eq!(released().encode_to_vec(), [0x08, 1, 0x10, 7]);
        assert_eq!(Rules::written_at(released().level()), Rules::Two);
    }

    #[test]
    fn a_generation_bump_and_a_retention_change_survive_each_other_in_either_order() {
        let finalized = Settings {
            level: 3,
            ..released()
        };
        let change = SettingsChange {
            retention_bytes: Some(5),
            devices: Some(3),
            ..SettingsChange::default()
        };
        let retained = finalized.changed(change, 100).unwrap();
        let bumped = Settings {
            version: 900,
            generation: 8,
            ..released()
        };
        let both = retained.merged(&bumped).unwrap();
        assert_eq!(bumped.merged(&retained).as_ref(), Some(&both));
        assert_eq!(
            (
                both.generation,
                both.level,
                both.retention_bytes,
                both.devices
            ),
            (8, 3, 5, 3)
        );
        for late in [released(), finalized, retained, bumped] {
            assert_eq!(both.merged(&late), None);
        }
        assert_eq!(both.changed(change, 200), None);
    }
}
