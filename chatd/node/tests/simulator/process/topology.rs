//! Drives a node's cached topology as the daemon does: writes it, exchanges it with peers, and gives it
//! to the links and the workers. Only runs with membership changes or doublings have one.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use chat_node::topology::{Cache, FromCache};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::split::Stage;
use chatd_core::rpc::peer::ToNode;

use super::*;

/// The interval of the daemon's heartbeat, with which the cache repeats its messages.
const TICK_MS: u64 = 250;
/// The mean time for writing the topology.
const WRITE_MS: u64 = 10;

/// What a node and the world tell each other about a split.
#[derive(Default)]
pub(crate) struct SplitState {
    /// The flag in the settings of the node's sessions.
    pub(crate) is_doubling: Arc<AtomicBool>,
    /// The sessions have yet to get the node's map.
    pub(crate) has_new_map: bool,
    /// The topology that the local replica of shard 0 has reported in this step.
    pub(crate) applied: Option<Arc<Topology>>,
    /// A child has asked for its parent's segments in this step.
    pub(crate) is_forking: bool,
    /// For each shard, the size of the map by which its worker last decided to retire it.
    pub(crate) retired_by: BTreeMap<ShardId, u16>,
    /// No topology is stored before this time.
    pub(crate) stores_from_ms: u64,
}

impl Process {
    /// Takes the map from the stored topology.
    pub(super) fn follow_map(&mut self) {
        let stored = self.topology.as_ref().map(|it| it.map());
        if let Some(map) = stored.filter(|it| *it != *self.config.host.map) {
            (self.config.shards, self.config.doublings) = (map.count(), map.doublings());
            self.config.host.map = Arc::new(map);
            self.split.has_new_map = true;
        }
    }

    /// Starts the cache of a new process with the stored topology.
    pub(super) fn load_topology(&mut self) {
        if let Some(stored) = self.topology.clone() {
            let peers = Peers::new(self.config.host.node, []).in_cluster();
            self.peers = Arc::new(peers.with_level(self.config.host.level.clone()));
            self.with(|running| running.cache = Some(Cache::new(Arc::clone(&stored))));
            self.adopt(&stored);
        }
    }

    fn adopt(&mut self, topology: &Arc<Topology>) {
        let is_doubling = matches!(topology.split_stage(), Stage::Preparing | Stage::Splitting);
        self.split.is_doubling.store(is_doubling, Ordering::Relaxed);
        self.follow_map();
        self.dropped_peers.extend(self.peers.follow(topology));
        for worker in 0..WORKERS {
            drop(self.give(worker, ToWorker::Topology(Arc::clone(topology))));
        }
    }

    /// One millisecond of the task that owns the cache.
    pub(crate) fn tend_topology(&mut self, now: Now, chance: &mut Chance) {
        let Some(running) = self.running.as_mut().filter(|it| it.cache.is_some()) else {
            return;
        };
        if now.mono_ms >= self.split.stores_from_ms
            && let Some(written) = running.to_store.take_if(|_| chance.below(WRITE_MS) == 0)
        {
            let (revision, before) = (written.revision, self.topology.replace(written).unwrap());
            assert!(
                revision >= before.revision,
                "topology: an older revision overwrites a newer one"
            );
            self.note(|| format!("stores topology {revision}"));
            self.use_cache(now, Cache::persisted);
        }
        if now.mono_ms.is_multiple_of(TICK_MS)
            && self.config.host.level.get().has(Feature::Membership)
        {
            self.use_cache(now, Cache::tick);
        }
    }

    pub(crate) fn offer_topology(&mut self, now: Now, topology: Arc<Topology>) {
        self.use_cache(now, |cache, out| cache.offer(topology, out));
    }

    /// Takes a message for which [`Cache::is_recipient`] holds.
    pub(crate) fn hear_topology(&mut self, now: Now, from: NodeId, message: ToNode) {
        self.use_cache(now, |cache, out| {
            drop(cache.hear(now.mono_ms, from, message, out));
        });
    }

    fn use_cache(&mut self, now: Now, call: impl FnOnce(&mut Cache, &mut Vec<FromCache>)) {
        let mut out = Vec::new();
        if let Some(cache) = self.running.as_mut().and_then(|it| it.cache.as_mut()) {
            call(cache, &mut out);
        }
        for action in out {
            match action {
                FromCache::Persist(topology) => self.with(|it| it.to_store = Some(topology)),
                FromCache::Adopt(topology) => self.adopt(&topology),
                FromCache::Send(node, message) => drop(self.peers.send_to_node(node, &message)),
                FromCache::Broadcast(message) => self.peers.broadcast(&message),
                FromCache::Initialize(topology) => self.with(|running| {
                    let worker = &mut running.node.workers[worker_of(SYSTEM, WORKERS)];
                    worker.host_mut().initialize_topology(now, &topology);
                }),
            }
        }
    }

    /// Writes a waiting commit only up to its second membership entry, as a crash between two of its
    /// frames would. Returns false if no such commit waits. The caller must end the process.
    pub(crate) fn tear_commit(&mut self, now: Now) -> bool {
        let Some(running) = &mut self.running else {
            return false;
        };
        let Some(at) = running.to_log.iter_mut().position(tear) else {
            return false;
        };
        running.to_log.truncate(at + 1);
        self.log(now, u64::MAX);
        true
    }
}

fn tear(to: &mut ToLog) -> bool {
    let ToLog::Commit(commit) = to else {
        return false;
    };
    let cut = |append: &mut Append| {
        let Append::Entries { entries, .. } = append else {
            return false;
        };
        let second = (0..entries.len())
            .filter(|at| entries[*at].kind != 0)
            .nth(1);
        second.inspect(|at| entries.truncate(at + 1)).is_some()
    };
    let torn = commit.appends.iter_mut().position(cut);
    torn.inspect(|at| commit.appends.truncate(at + 1)).is_some()
}
