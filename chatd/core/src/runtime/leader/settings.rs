//! Proposes a shard's voter list and the cluster's settings. Shard 0 creates the settings at bootstrap,
//! commits changes to them, and sends them to all other shards.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::ids::{ReplicaId, ShardId};

use super::Leading;
use crate::base::level::{Feature, Level};
use crate::base::time::Now;
use crate::replication::placement::map::SYSTEM;
use crate::replication::store::{ShardStore, Unreadable};
use crate::replication::topology::placement::PlacedReplica;
use crate::rpc::between_shards::ShardPayload;
use crate::runtime::shared::Shared;
use crate::schema::command::Command;
use crate::schema::command::backup::EndBackupJob;
use crate::schema::command::outbox::Incarnation;
use crate::schema::settings::{Bootstrap, Settings, SettingsChange};
use crate::shard::settings;

/// The commands that a shard must propose after an accepted data loss.
pub(crate) fn generation_bump(
    shard: ShardId,
    settings: &Settings,
    now: Now,
    generation: u32,
    incarnation: Option<u64>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    if settings.generation != generation {
        commands.push(Command::Settings(Settings {
            // An interrupted start may have left this shard ahead of shard 0 or behind it. The clock
            // makes each loss newer than all earlier ones.
            version: (settings.version + 1).max(now.unix_ms),
            generation,
            ..settings.clone()
        }));
    }
    commands.extend(incarnation.map(|incarnation| Incarnation { incarnation }.into()));
    if shard == SYSTEM && settings.level().has(Feature::Backups) {
        commands.extend(supersede_lost_changes(settings, now));
    }
    commands
}

/// Other shards may have applied a backup's start or a change of the webhooks that shard 0 has lost. The
/// numbers of both follow the clock, so the current time supersedes them. A running backup fails, because
/// its cuts would be from both sides of the loss.
fn supersede_lost_changes(settings: &Settings, now: Now) -> impl Iterator<Item = Command> {
    let end = (settings.backup_begun > settings.backup_ended).then(|| EndBackupJob {
        number: settings.backup_begun,
        error: Some("the cluster was restored or recovered meanwhile: take another backup".into()),
        ..EndBackupJob::default()
    });
    let backup = settings.backup_begun.max(now.unix_ms);
    let newer = Settings {
        backup_begun: backup,
        backup_ended: backup,
        webhooks_revision: settings.webhooks_revision.max(now.unix_ms),
        ..settings.clone()
    };
    // The end of a job sets `backup_ended` to its number, so it goes first.
    end.map(Command::from).into_iter().chain([newer.into()])
}

/// The state of a [`SettingsChange`].
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeOutcome {
    /// Shard 0 has applied these settings, which contain the change.
    Committed(Settings),
    /// The change is not applied yet. The caller asks again.
    Pending,
    /// This host does not lead shard 0.
    NotLeader,
    /// The change needs a finalized cluster.
    NotFinalized,
}

impl<S: ShardStore> Leading<'_, S> {
    /// Proposes the shard's voters if its log does not have them yet, because the shard is new, or this
    /// node or replica has a new id.
    pub(crate) fn place(&mut self, shared: &Shared) -> Result<(), Unreadable> {
        let replica = &self.state.replica;
        let members = replica.members();
        let old = settings::placed(replica.store())?.unwrap_or_default();
        let mut new = old.clone();
        // The only member has a new id if its identity was lost with a corrupt part of the WAL.
        let recorded = old.sole_member_on(shared.settings.node);
        if old.revision == 0
            || replica.is_only_member() && recorded.is_some_and(|it| it != replica.id())
        {
            new.voters = replica.store().voters().to_vec();
        }
        let votes = |it: &PlacedReplica| members.is_voter(ReplicaId(it.replica));
        if new.voters.len() != members.voters().len() || !new.voters.iter().all(votes) {
            self.state
                .stop(settings::MISSING_CLUSTER_CONFIGURATION.to_owned());
            return Ok(());
        }
        let voters = new.voters.iter_mut();
        for own in voters.filter(|it| it.replica == replica.id().0) {
            own.node = shared.settings.node.0;
        }
        if old != new {
            new.revision += 1;
            self.leader.proposals.push_own(new, Bytes::new());
        }
        Ok(())
    }

    /// Proposes the first entries of a new cluster.
    pub(crate) fn bootstrap(&mut self, shared: &mut Shared) {
        let seed = shared.settings.seed;
        let random = |what: &str| {
            let mut hash = blake3::Hasher::new_derive_key("chatd a new cluster");
            hash.update(&seed.to_be_bytes());
            hash.update(what.as_bytes());
            hash.finalize()
        };
        let id = random("cluster id");
        let generation = random("generation");
        let generation = u32::from_be_bytes([
            generation.as_bytes()[0],
            generation.as_bytes()[1],
            generation.as_bytes()[2],
            generation.as_bytes()[3],
        ])
        .max(1);
        let shards = u32::try_from(shared.settings.map.len()).expect("at most 4,095");
        let drawn = Bootstrap {
            cluster_id: Bytes::copy_from_slice(&id.as_bytes()[..16]),
            generation,
            shards,
            ..Bootstrap::default()
        };
        let bootstrap = shared
            .settings
            .bootstrap
            .as_deref()
            .cloned()
            .unwrap_or(drawn);
        let limits = &shared.settings.limits;
        let settings = Settings {
            version: 1,
            generation: bootstrap.generation,
            epoch: shared.settings.map.epoch,
            shards,
            group_members: limits.group_members,
            devices: limits.devices,
            content_bytes: limits.content_bytes,
            mentions: limits.mentions,
            outbox_bytes: shared.settings.outbox_bytes,
            known_users_only: shared.settings.known_users_only,
            incarnation: self.first_incarnation(seed),
            level: shared.settings.level.get().0,
            ..Settings::default()
        };
        // The queue is empty: the shard just began to lead.
        self.leader.proposals.push_own(bootstrap, Bytes::new());
        self.leader.proposals.push_own(settings, Bytes::new());
    }

    /// Takes the cluster's settings from shard 0.
    pub(crate) fn receive_settings(&mut self, shared: &Shared, received: Settings) {
        if self.state.id.0 != 0 {
            self.propose_settings(Settings {
                incarnation: self.first_incarnation(shared.settings.seed),
                ..received
            });
        }
    }

    /// Proposes settings, unless the shard has them already or will have them.
    fn propose_settings(&mut self, new: Settings) {
        let applied = &self.state.settings;
        let proposed = &self.leader.settings_proposed;
        let mut known = applied.iter().chain(proposed);
        let expected = known.try_fold(new.clone(), |new, known| known.merged(&new));
        if expected.is_some() && self.leader.proposals.push_own(new, Bytes::new()) {
            self.leader.settings_proposed = expected;
        }
    }

    /// On shard 0, proposes this node's feature level once that is higher than the cluster's.
    pub(super) fn commit_level(&mut self, shared: &Shared) {
        let Some(settings) = self
            .state
            .settings
            .as_ref()
            .filter(|_| self.state.id.0 == 0)
        else {
            return;
        };
        let Level(level) = shared.settings.level.get();
        if level > settings.level {
            self.propose_settings(Settings {
                level,
                ..settings.clone()
            });
        }
    }

    pub(crate) fn change_settings(
        &mut self,
        shared: &Shared,
        mut change: SettingsChange,
    ) -> ChangeOutcome {
        let Some(settings) = self.state.settings.clone() else {
            return ChangeOutcome::Pending;
        };
        // Any change lets the shards expire again, so the first one carries the pause that they await.
        // Revision 0 has no limits.
        if (1..shared.settings.expiry_needs_revision).contains(&settings.revision) {
            change.retention_paused.get_or_insert(true);
        }
        let Some(changed) = settings.changed(change, shared.now.unix_ms) else {
            return ChangeOutcome::Committed(settings);
        };
        if !settings.level().has(Feature::ClusterSettings) {
            return if shared.settings.level.get().has(Feature::ClusterSettings) {
                ChangeOutcome::Pending
            } else {
                ChangeOutcome::NotFinalized
            };
        }
        // One change is in flight at a time, so that each builds on the one before it.
        let proposed = self.leader.settings_proposed.as_ref();
        if proposed.is_none_or(|proposed| proposed.revision <= settings.revision) {
            self.propose_settings(changed);
        }
        ChangeOutcome::Pending
    }

    /// Resends the settings from shard 0 periodically, for shards that missed them.
    pub(super) fn repeat_settings(&mut self, shared: &mut Shared) {
        let of_cluster = self.state.id.0 == 0;
        let Some(settings) = self.state.settings.clone().filter(|_| of_cluster) else {
            return;
        };
        if shared.now.mono_ms < self.leader.settings_due_ms {
            return;
        }
        self.leader.settings_due_ms = shared.now.mono_ms + shared.settings.settings_repeat_ms;
        for shard in Arc::clone(&shared.settings.map).shards() {
            shared.send_to_shard(
                self.state.id,
                shard,
                ShardPayload::Settings(settings.clone()),
            );
        }
    }

    fn first_incarnation(&self, seed: u64) -> u64 {
        chat_proto::ids::mix64(
            seed ^ u64::from(self.state.id.0).rotate_left(40) ^ self.state.replica.id().0,
        )
        .max(1)
    }
}
