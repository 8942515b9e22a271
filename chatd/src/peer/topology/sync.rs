//! Drives the node's topology [`Cache`]. One task feeds it from shard 0 and from peers, writes each
//! newer topology to the file CLUSTER, and then hands it to the links and the shards.

use std::{
    collections::VecDeque,
    sync::{Arc, Once},
    time::Duration,
};

use anyhow::Result;
use chat_node::topology::{Cache, FromCache};
use chat_proto::ids::NodeId;
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::topology::Topology;
use chatd_core::rpc::peer::ToNode;
use tokio::{
    sync::{Notify, mpsc, watch},
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::fetch;
use crate::base::clock;
use crate::base::watchdog::Watchdog;
use crate::peer::finalization::DirectoryLevel;
use crate::peer::membership::Membership;
use crate::peer::membership::cluster_config::level_of;
use crate::peer::status::failure_detector::HEARTBEAT_INTERVAL;
use crate::shards::Shards;

/// The most inputs that wait during a write. Further ones are dropped, because all are repeated.
const MAX_INPUTS: usize = 1024;
/// How often a node fetches the topology while it has no links to a quorum of the members.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between fetches. The result of a fetch counts as current for as long.
const FETCH_PAUSE: Duration = Duration::from_secs(1);
/// How long a caller waits for a topology to become durable.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps this node's topology current.
pub struct TopologySync {
    membership: Arc<Membership>,
    level: Arc<DirectoryLevel>,
    shards: Shards,
    inputs: mpsc::Sender<Input>,
    fetch_wanted: Notify,
    /// When the last fetch ended.
    fetched: watch::Sender<Option<Instant>>,
    warned_of_second_cluster: Once,
}

enum Input {
    Received(NodeId, Box<ToNode>),
    Offer(Arc<Topology>),
}

impl TopologySync {
    /// Spawns the tasks of a member whose shards run.
    pub(crate) fn open(
        membership: &Arc<Membership>,
        level: &Arc<DirectoryLevel>,
        shards: &Shards,
        watchdog: &Arc<Watchdog>,
    ) -> Arc<Self> {
        let (inputs, receiver) = mpsc::channel(MAX_INPUTS);
        let sync = Arc::new(Self {
            membership: Arc::clone(membership),
            level: Arc::clone(level),
            shards: shards.clone(),
            inputs,
            fetch_wanted: Notify::new(),
            fetched: watch::Sender::new(None),
            warned_of_second_cluster: Once::new(),
        });
        tokio::spawn(watchdog.task("topology", Arc::clone(&sync).drive(receiver)));
        tokio::spawn(watchdog.task("topology fetch", Arc::clone(&sync).keep_fetching()));
        sync
    }

    pub(super) const fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    pub(super) const fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Consumes a peer's message about the topology, and returns any other message.
    pub(in crate::peer) fn hear(&self, node: NodeId, message: ToNode) -> Option<ToNode> {
        if !Cache::is_recipient(&message) {
            return Some(message);
        }
        drop(
            self.inputs
                .try_send(Input::Received(node, Box::new(message))),
        );
        None
    }

    /// Offers a committed topology, and waits a bounded time until this node has it or a newer one.
    pub(super) async fn adopt(&self, topology: Arc<Topology>) {
        let own = self.membership.topology();
        let mut members = topology.members.iter();
        let node = self.membership.node().0;
        // Two recovered disks have removed each other, whatever their revisions are.
        let removes_this_node = topology.is_removed(node) && !own.is_removed(node);
        // Otherwise a forced recovery of a removed node's stale disk would remove the running members.
        if (topology.revision > own.revision || removes_this_node)
            && let Some(removed) = members.find(|it| own.is_removed(it.id()))
        {
            return self.warned_of_second_cluster.call_once(|| {
                tracing::error!(
                    node = format!("{:016x}", removed.id()),
                    "a removed node runs as a second cluster after --force-new-cluster, and is \
                    ignored. Both clusters accept writes: stop the one that clients should not use, and \
                    keep its data directory"
                );
            });
        }
        let (revision, mut current) = (topology.revision, self.membership.watch_topology());
        let adopted = async {
            drop(self.inputs.send(Input::Offer(topology)).await);
            drop(current.wait_for(|it| it.revision >= revision).await);
        };
        drop(timeout(ADOPT_TIMEOUT, adopted).await);
    }

    /// Asks other nodes for a newer topology, without waiting for the result.
    pub(in crate::peer) fn fetch_soon(&self) {
        self.fetch_wanted.notify_one();
    }

    /// Waits until this node has the newest topology that reachable nodes know. Returns false if that
    /// takes longer than `within`.
    pub(in crate::peer) async fn catch_up(&self, within: Duration) -> bool {
        let mut fetched = self.fetched.subscribe();
        if (fetched.borrow_and_update()).is_some_and(|at| at.elapsed() < FETCH_PAUSE) {
            return true;
        }
        self.fetch_soon();
        timeout(within, fetched.changed()).await.is_ok()
    }

    async fn keep_fetching(self: Arc<Self>) {
        loop {
            let is_wanted = timeout(FETCH_INTERVAL, self.fetch_wanted.notified()).await;
            let topology = self.membership.topology();
            let has_majority = 2 * self.shards.peers().linked().len() > topology.members.len();
            let is_removed = topology.is_removed(self.membership.node().0);
            if is_removed || (is_wanted.is_err() && has_majority) {
                continue;
            }
            if let Some(newer) = fetch::newer(&self.membership).await {
                self.adopt(newer).await;
            }
            self.fetched.send_replace(Some(Instant::now()));
            sleep(FETCH_PAUSE).await;
        }
    }

    async fn drive(self: Arc<Self>, mut inputs: mpsc::Receiver<Input>) {
        let mut cache = Cache::new(self.membership.topology());
        self.tell_shards(self.membership.topology()).await;
        let mut committed = self.shards.committed_topology();
        committed.mark_changed();
        let mut ticks = interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_failing = false;
        loop {
            let mut out = Vec::new();
            tokio::select! {
                Some(input) = inputs.recv() => match input {
                    Input::Received(node, message) => drop(cache.hear(clock::mono_ms(), node, *message, &mut out)),
                    Input::Offer(topology) => cache.offer(topology, &mut out),
                },
                Ok(()) = committed.changed() => cache.offer(committed.borrow_and_update().clone(), &mut out),
                _ = ticks.tick() => if self.level.get().has(Feature::Membership) {
                    cache.tick(&mut out);
                },
            }
            self.carry_out(&mut cache, out.into(), &mut is_failing)
                .await;
        }
    }

    async fn carry_out(
        &self,
        cache: &mut Cache,
        mut actions: VecDeque<FromCache>,
        is_failing: &mut bool,
    ) {
        let peers = self.shards.peers();
        while let Some(action) = actions.pop_front() {
            match action {
                FromCache::Persist(topology) => {
                    let (written, mut out) = (self.persist(topology).await, Vec::new());
                    if let (Err(error), false) = (&written, *is_failing) {
                        let error = format!("{error:#}");
                        tracing::error!(
                            error,
                            "the topology cannot be saved, so this node does not \
                            follow changes of the cluster: check the disk and its free space"
                        );
                    }
                    *is_failing = written.is_err();
                    match written {
                        Ok(()) => cache.persisted(&mut out),
                        Err(_) => cache.not_persisted(),
                    }
                    actions.extend(out);
                }
                FromCache::Adopt(topology) => self.hand_out(topology).await,
                FromCache::Send(node, message) => drop(peers.send_to_node(node, &message)),
                FromCache::Broadcast(message) => peers.broadcast(&message),
                FromCache::Initialize(topology) => {
                    if peers.leader_elsewhere(SYSTEM).is_none() {
                        self.shards.initialize_topology(topology);
                    }
                }
            }
        }
    }

    async fn persist(&self, topology: Arc<Topology>) -> Result<()> {
        // A node that was down during the finalization learns of it from the topology.
        self.level.raise(level_of(&topology)).await?;
        let membership = Arc::clone(&self.membership);
        Ok(spawn_blocking(move || membership.persist(topology)).await??)
    }

    async fn hand_out(&self, topology: Arc<Topology>) {
        if topology.placement_revision != self.membership.topology().placement_revision {
            let (revision, members) = (topology.placement_revision, topology.members.len());
            tracing::info!(
                revision,
                members,
                "the members or the desired placement changed"
            );
        }
        if topology.split_stage() != self.membership.topology().split_stage() {
            let (split, shards) = (topology.split_progress(), topology.map().count());
            let (stage, reason) = (split.stage(), split.reason);
            tracing::info!(shards, ?stage, reason, "the split has reached a stage");
        }
        self.shards.peers().follow(&topology);
        self.membership.adopt(Arc::clone(&topology));
        // A removed node keeps its replicas. After a recovery they may hold the only copy of some writes.
        if !topology.is_removed(self.membership.node().0) {
            self.tell_shards(topology).await;
        }
    }

    async fn tell_shards(&self, topology: Arc<Topology>) {
        let shards = self.shards.clone();
        let told = spawn_blocking(move || shards.set_topology(topology)).await;
        told.expect("queueing a message does not panic");
    }
}
