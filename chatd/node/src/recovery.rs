//! Makes a stopped member the only one of its cluster, after the quorum is lost for good.
//!
//! The caller stores the new topology first, and then [commits](Survivor::commit) the recovery. After a
//! crash in between, the node links with no former member, and a second run completes the work.

use std::{collections::BTreeMap, io, sync::Arc};

use chat_proto::ids::ShardId;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::runtime::recovery::{LogEnd, Recovery};
use logstore::{
    engine::{Append, Log, LogError},
    loss,
    replicas::ReplicaKey,
    storage::Storage,
};

use crate::{
    startup::{self, Config, Hooks, OpenError},
    store::RaftStore,
};

/// Why a data directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The node has no voter of some shards.
    #[error(
        "it has no voting replica of {} shards, such as shard {}: use a disk that has every shard, \
         or restore a backup", .0.len(), .0[0]
    )]
    Missing(Vec<u16>),
    /// A replica is corrupt.
    #[error("its replica of shard {0} cannot be read ({1}): use another disk, or restore a backup")]
    Corrupt(u16, String),
    /// The WAL cannot be written.
    #[error("the WAL cannot be written: {0}; correct that and repeat the command")]
    Log(#[from] LogError),
    /// The data loss cannot be recorded.
    #[error("the data loss cannot be recorded: {0}; correct that and repeat the command")]
    Note(#[from] io::Error),
}

/// An open data directory that has an intact voter of every shard.
pub struct Survivor {
    log: Log,
    storage: Arc<dyn Storage>,
    keys: Vec<ReplicaKey>,
    /// The end of each shard's log, shard 0 first.
    pub ends: Vec<LogEnd>,
}

impl Survivor {
    /// Opens the directory of a member, and appends nothing.
    pub fn open(config: &Config) -> Result<Self, RecoveryError> {
        let opened = startup::open_directory(config)?;
        if let Some(down) = opened.down.first() {
            return Err(RecoveryError::Corrupt(down.shard, down.reason.clone()));
        }
        let mut found = BTreeMap::new();
        for (identity, shard) in opened.shards {
            let key = shard.key();
            let corrupt = |why: String| RecoveryError::Corrupt(key.shard, why);
            if shard.has_corrupt_segment() {
                return Err(corrupt("a segment is corrupt or missing".into()));
            }
            let store = RaftStore::new(shard, identity.voters, Hooks::NONE.applies);
            let end = LogEnd::read(identity.id, &store).map_err(|it| corrupt(it.to_string()))?;
            found.insert(key.shard, (key, end));
        }
        let mut map = ShardMap::new(config.shards, config.doublings);
        if found.values().any(|(_, end)| end.epoch > map.epoch) {
            map = map.doubled();
        }
        let voter = |shard: u16| {
            let (key, end) = found.get(&shard)?;
            let parent = map
                .lineage(ShardId(shard))
                .nth(1)
                .filter(|_| shard > map.count() / 2);
            let forked = parent.and_then(|it| found.get(&it.0)?.1.forked(end, map.epoch));
            Some((*key, forked.unwrap_or_else(|| end.clone()))).filter(|(_, end)| end.is_voter())
        };
        let (keys, ends) = (0..=map.count()).filter_map(voter).unzip();
        let missing: Vec<_> = (0..=map.count())
            .filter(|shard| voter(*shard).is_none())
            .collect();
        if !missing.is_empty() {
            return Err(RecoveryError::Missing(missing));
        }
        Ok(Self {
            log: opened.log,
            storage: Arc::clone(&config.storage),
            keys,
            ends,
        })
    }

    /// Makes every replica the sole voter of its shard. The next start begins a new generation.
    pub fn commit(mut self, recovery: &Recovery) -> Result<(), RecoveryError> {
        // Every shard may have lost outbox entries, and none may serve before that is recorded.
        for key in &self.keys {
            loss::note(&*self.storage, key.shard)?;
        }
        for (&key, (entry, state)) in self.keys.iter().zip(&recovery.entries) {
            if self.ends[usize::from(key.shard)].awaits_parent {
                continue;
            }
            let (entries, state) = (vec![entry.clone()], *state);
            let appends = [
                Append::Entries { key, entries },
                Append::HardState { key, state },
            ];
            // The WAL of a node without a quorum may be at its budget, and only a leader can flush it.
            self.log.commit_counted(&appends)?;
        }
        self.log.prove()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chatd_core::base::time::Now;
    use chatd_core::replication::topology::Topology;
    use chatd_core::replication::topology::placement::Placement;
    use chatd_core::replication::topology::registry::RegisteredNode;
    use logstore::storage::simulated::{Fault, SimulatedDisk};

    use super::*;
    use crate::startup::tests::cluster_config;

    fn bootstrapped(config: &Config) -> Topology {
        let shards = config.initial_voters.clone().unwrap();
        let nodes = shards[0].iter().map(|voter| RegisteredNode {
            node: voter.node,
            ..RegisteredNode::default()
        });
        let placement = |voters| Placement {
            voters,
            ..Placement::default()
        };
        Topology::initial(nodes.collect(), shards.into_iter().map(placement).collect())
    }

    /// Returns whether there was work to do.
    fn recover(disk: &SimulatedDisk, topology: &mut Topology) -> Result<bool, RecoveryError> {
        let survivor = Survivor::open(&cluster_config(disk))?;
        let own = &topology.members[0];
        let Some(recovery) = Recovery::plan(topology, own, &survivor.ends, Now::default()) else {
            return Ok(false);
        };
        topology.clone_from(&recovery.topology);
        survivor.commit(&recovery).map(|()| true)
    }

    #[test]
    fn a_second_run_completes_a_recovery_after_a_power_cut_at_any_point() {
        let disk = SimulatedDisk::new();
        let initial = bootstrapped(&cluster_config(&disk));
        drop(Survivor::open(&cluster_config(&disk)).unwrap());
        for effect in 1.. {
            let (disk, mut topology) = (disk.duplicate(), initial.clone());
            disk.plan(disk.effects() + effect, Fault::PowerOff);
            let first = recover(&disk, &mut topology);
            if !disk.is_off() {
                assert!(first.unwrap() && effect > 10);
                return;
            }
            disk.crash(effect);
            recover(&disk, &mut topology).unwrap();
            disk.crash(effect);
            assert!(!recover(&disk, &mut topology).unwrap(), "effect {effect}");
            assert_eq!(loss::pending(&disk).unwrap().len(), 4, "effect {effect}");
            assert_eq!(
                (topology.members.len(), &topology.removed[..]),
                (1, &[8, 9][..])
            );
        }
    }

    #[test]
    fn a_disk_that_lacks_a_shard_is_refused() {
        let mut config = cluster_config(&SimulatedDisk::new());
        config.initial_voters.as_mut().unwrap()[2].remove(0);
        let refused = Survivor::open(&config).err().unwrap();
        assert!(matches!(refused, RecoveryError::Missing(shards) if shards == [2]));
    }
}
