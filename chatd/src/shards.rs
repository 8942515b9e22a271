//! The shards of this node and the threads that run them.
//!
//! Shard threads step the Raft replicas. The WAL thread commits their entries with one write and one
//! sync. Flush threads write segments, compaction threads merge them, and reader threads load
//! data that is not in memory.
//!
//! Sessions reach the shards through [`Shards::submit`], and shards reach sessions through
//! `Sessions::send`. These two calls are the boundary between the async tasks and the threads.

use std::sync::{
    Arc, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use arc_swap::ArcSwap;
use chat_admin::SegmentList;
use chat_node::{
    message::ToWorker,
    peers::{Forwarded, Peers},
};
use chat_proto::ids::{NodeId, SessionId, ShardId};
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::TopologyChange;
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::{
    ChangeOutcome, MemoryUse, ThrottledConversations, ToHost, TopologyOutcome,
};
use chatd_core::schema::settings::SettingsChange;
use chatd_core::shard::audit::{WalkPage, WalkRequest};
use logstore::segment::SegmentFiles;
use tokio::sync::watch;

use self::mailboxes::Mailbox;
use self::shared::{Shared, ToThread};
use self::standby::Standby;
use crate::base::{clock, memory_limit};
use crate::telemetry::metrics::load_source::LoadSource;

mod app_gate;
pub(crate) mod caller;
mod commit;
mod corruption;
mod cuts;
mod deletions;
pub(crate) mod erasures;
mod flusher;
mod inline_commit;
mod load;
pub(crate) mod mailboxes;
mod merger;
mod moves;
pub(crate) mod priority;
mod purge;
mod readers;
pub(crate) mod removals;
mod scrub_positions;
mod segments;
mod shared;
mod standby;
pub(crate) mod start;
mod status;
mod storage;
mod summary;
mod thread;
mod wake;

pub(crate) use status::NodeStatus;
pub(crate) use summary::{ReplicaSummary, SplitLimits, Summary};

/// A handle to the shards of this node. It is cheap to clone.
#[derive(Clone)]
pub struct Shards {
    shared: Arc<Shared>,
    map: Arc<ArcSwap<ShardMap>>,
    /// Whether a doubling may pause writes now.
    pub(crate) is_doubling: Arc<AtomicBool>,
    pub(crate) app_gate: Arc<app_gate::AppGate>,
    pub(crate) memory: Arc<MemoryUse>,
    pub(crate) throttled: Arc<ThrottledConversations>,
    /// What the node throttles, for the diagnosis.
    pub(crate) load_sources: Arc<ArcSwap<Vec<LoadSource>>>,
    pub(crate) files: Arc<SegmentFiles>,
}

impl Shards {
    /// Routes a session's request to the leader of its shard. It never blocks.
    ///
    /// # Errors
    /// The request is returned if the queue is full, the memory is exhausted or the node is stopping.
    #[expect(clippy::result_large_err, reason = "as below")]
    pub fn submit(&self, mailbox: &Mailbox, to: ToShard) -> Result<(), ToShard> {
        if self.memory.is_exhausted() && to.request.describe().req.is_some() {
            return Err(to);
        }
        let sessions = &self.shared.sessions;
        if let Request::Attach(attach) = &to.request
            && let Some(refusal) = self.app_gate.refusal(&attach.identity.app, to.shard)
        {
            sessions.send(mailbox.session(), refusal);
            return Ok(());
        }
        sessions.removals.note_request(&to.request);
        match self.shared.peers.forward(&mailbox.asked, to) {
            Forwarded::Local(to) => return self.submit_here(to),
            Forwarded::Sent => {}
            Forwarded::Full(to) => return Err(to),
            Forwarded::NoLeader(node, shard) => {
                let not_led = ToSession::NotLed(shard);
                self.shared.tell_own(node, mailbox.session(), not_led);
            }
        }
        Ok(())
    }

    /// Sends a message to a shard's worker. A message that will be resent is dropped if the queue is
    /// full.
    pub(crate) fn tell(&self, shard: ShardId, to: ToWorker) {
        self.shared.tell(shard, to);
    }

    /// Queues a session's request for the local thread of its shard. It never blocks.
    ///
    /// # Errors
    /// The request is returned if the queue is full or the node is stopping.
    #[expect(
        clippy::result_large_err,
        reason = "it comes back by value: nothing is copied or boxed on the way in"
    )]
    pub fn submit_here(&self, to: ToShard) -> Result<(), ToShard> {
        let thread = self.shared.thread_of(to.shard);
        self.shared
            .offer(thread, ToWorker::Host(ToHost::Session(to)))
            .map_err(|to| {
                self.shared.count_full(thread);
                match to {
                    ToWorker::Host(ToHost::Session(to)) => to,
                    _ => unreachable!("what comes back is what was sent"),
                }
            })
    }

    /// The bytes of the messages and log entries that wait for the shard threads.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.shared.queued_bytes.load(Ordering::Relaxed)
    }

    /// The bytes of incoming snapshots that wait for the disk.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshots.held_bytes()
    }

    /// Returns the longest queueing delay of a shard thread in ms, and the percentage of the WAL
    /// budget in use. It also starts the next measurement.
    #[must_use]
    pub fn pressures(&self) -> (u64, u64) {
        let now_ms = clock::now().mono_ms;
        let load = &self.shared.load;
        let threads = load.queues.iter().zip(&self.shared.queues);
        let ages =
            threads.map(|(age, queue)| age.look(now_ms, || queue.try_send(ToThread::Age).is_ok()));
        let queue_ms = ages.max().unwrap_or(0);
        (0..self.threads()).for_each(|thread| self.shared.sleepers.wake_for(thread));
        (queue_ms, load.log_percent.load(Ordering::Relaxed))
    }

    /// Asks the shard threads to flush large memtables, because memory is low.
    pub fn memory_short(&self) {
        for thread in 0..self.shared.threads() {
            // If the queue is full, the next overload check repeats this.
            drop(
                self.shared
                    .offer(thread, ToWorker::Host(ToHost::MemoryShort)),
            );
        }
    }

    /// The durable end of the WAL when this node started.
    #[must_use]
    pub fn began_at(&self) -> u64 {
        self.shared.load.log_began_at
    }

    /// The durable end of the WAL now, or 0 before the first write.
    #[must_use]
    pub fn log_end(&self) -> u64 {
        self.shared.load.log_end.load(Ordering::Relaxed)
    }

    /// Publishes how far this node's clock is ahead of its peers' clocks.
    pub fn note_clock_ahead(&self, ahead_ms: i64) {
        self.shared.metrics.clock_ahead_ms.set(ahead_ms);
    }

    /// Sets whether this node declines leadership because of its clock or a partial partition.
    pub fn set_unfit(&self, unfit: bool) {
        self.change_standby(|standby| standby.unfit = unfit);
    }

    /// Starts or ends a drain of leaderships. After it ends, they return to the preferred leader.
    pub(crate) fn set_drained(&self, drained: bool) {
        self.change_standby(|standby| standby.drained = drained);
    }

    /// Makes this node report its shutdown to the peers that ask for its status.
    pub(crate) fn announce_shutdown(&self) {
        self.standby().stopping = true;
    }

    fn change_standby(&self, change: impl FnOnce(&mut Standby)) {
        // The lock is held while the threads are told, so that an older state never arrives last.
        let mut standby = self.standby();
        change(&mut standby);
        for thread in 0..self.threads() {
            // If the queue is full, the peer heartbeat repeats this within a second.
            self.tell_thread(
                thread,
                ToHost::DeclinesLeadership(standby.declines_leadership()),
            );
        }
    }

    fn standby(&self) -> MutexGuard<'_, Standby> {
        let standby = self.shared.standby.lock();
        standby.unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports that a peer is down, so that the shards it led elect new leaders at once.
    pub fn node_is_gone(&self, node: NodeId) {
        for thread in 0..self.threads() {
            // If the queue is full, its shards wait for the election timeout instead.
            self.tell_thread(thread, ToHost::Gone { node });
        }
    }

    /// Sends an event to a shard thread. Returns false if its queue is full.
    pub(crate) fn tell_thread(&self, thread: usize, event: ToHost) -> bool {
        self.shared.offer(thread, ToWorker::Host(event)).is_ok()
    }

    /// The number of shard threads.
    pub(crate) fn threads(&self) -> usize {
        self.shared.threads()
    }

    /// The routing state and outbound queues for the other nodes.
    pub(crate) fn peers(&self) -> &Peers {
        &self.shared.peers
    }

    /// Delivers a message from a node to a local session.
    pub(crate) fn tell_own(&self, from: NodeId, session: SessionId, message: ToSession) {
        self.shared.tell_own(from, session, message);
    }

    /// The shard map of the topology that this node has adopted.
    #[must_use]
    pub fn map(&self) -> Arc<ShardMap> {
        self.map.load_full()
    }

    /// Resolves with the reason when the node must exit because a write failed.
    pub async fn failed(&self) -> String {
        loop {
            let told = self.shared.failure_told.notified();
            if let Some(reason) = self.shared.failure.get() {
                return reason.clone();
            }
            told.await;
        }
    }

    /// Returns the node's status. It waits for every shard thread, so call it off the event loop.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let ask = |thread| self.shared.ask(thread, ToThread::Status);
        let threads: Vec<Option<Vec<_>>> = (0..self.threads()).map(ask).collect();
        let is_paused = threads
            .iter()
            .flatten()
            .flatten()
            .any(|it| it.retention_paused);
        // A thread that has not answered may still be paused, and a false 0 would reset the alert.
        if is_paused || threads.iter().all(Option::is_some) {
            let storage = &self.shared.metrics.storage;
            storage.retention_paused.set(is_paused.into());
        }
        let down = self.shared.down();
        let status = NodeStatus::new(
            self.shared.node,
            &self.map(),
            threads,
            down,
            self.shared.failure.get().cloned(),
            status::Conditions {
                disk_full: self.shared.disk_full.load(Ordering::Relaxed),
                disk_hangs: self.disk_hangs(),
                owes_generation: self.shared.renews.load(Ordering::Acquire),
            },
        );
        let status = status.with_corrupt(self.shared.corrupt.problems());
        status.show(&self.shared.metrics);
        status
    }

    /// Whether a WAL write has been in progress for seconds.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.shared.load.disk_hangs(clock::mono_ms())
    }

    /// Condenses a status into the form that is sent to peers.
    pub(crate) fn summary(&self, status: &NodeStatus) -> Summary {
        Summary {
            level: self.peers().level().0,
            throttled: self.load_sources.load().to_vec(),
            missing_memory: memory_limit::describe_missing(&self.memory),
            ..Summary::new(status, &self.shared.metrics, self.standby().is_leaving())
        }
    }

    /// Lists the segments of a shard's local replica. It waits for the shard's thread, so call it off
    /// the event loop.
    pub fn in_segments(&self, shard: ShardId) -> Result<SegmentList, String> {
        let down = self.shared.down();
        if let Some(down) = down.iter().find(|down| down.shard == shard.0) {
            return Err(format!("the replica is down: {}", down.reason));
        }
        let thread = self.shared.thread_of(shard);
        let told = self
            .shared
            .ask(thread, |answer| ToThread::Segments(shard, answer));
        told.ok_or("the replica's shard thread does not answer in time")?
            .ok_or_else(|| "the replica is not running".into())
    }

    /// The newest topology that the local replica of shard 0 has applied. It starts at revision 0.
    pub(crate) fn committed_topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.shared.committed_topology.subscribe()
    }

    /// Advances a change of the topology, if shard 0 is led here. It waits for that shard's thread, so
    /// call it off the event loop. Returns `None` if the thread does not answer in time.
    pub(crate) fn change_topology(&self, change: Arc<TopologyChange>) -> Option<TopologyOutcome> {
        let question = |answer| ToThread::ChangeTopology(change, answer);
        self.shared.ask(self.shared.thread_of(SYSTEM), question)
    }

    /// Stores this topology in shard 0, if that is led here and lacks it. It never blocks.
    pub(crate) fn initialize_topology(&self, topology: Arc<Topology>) {
        let thread = self.shared.thread_of(SYSTEM);
        let queue = &self.shared.queues[thread];
        // The caller repeats this, so it must not take the space that is reserved for completions.
        if queue.len() < self.shared.bounds.sessions {
            drop(queue.try_send(ToThread::InitializeTopology(topology)));
            self.shared.sleepers.wake_for(thread);
        }
    }

    /// Advances a change of the cluster's settings, if shard 0 is led here. Waits for its thread:
    /// call it off the event loop. `None` if the thread does not answer in time.
    pub(crate) fn change_settings(&self, change: SettingsChange) -> Option<ChangeOutcome> {
        let question = |answer| ToThread::ChangeSettings(change, answer);
        self.shared.ask(self.shared.thread_of(SYSTEM), question)
    }

    /// The shards that the background audit visits, in order.
    pub fn walk_order(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.map().shards()
    }

    /// Reads one page for the background audit, or returns `None` if the shard's thread is busy or
    /// has exited. It waits for that thread, so call it off the event loop.
    #[must_use]
    pub fn walk_page(&self, request: WalkRequest) -> Option<WalkPage> {
        let thread = self.shared.thread_of(request.shard);
        if self.shared.queues[thread].len() >= self.shared.bounds.sessions {
            return None;
        }
        self.shared
            .ask(thread, |answer| ToThread::Walk(request, answer))
    }
}

#[cfg(test)]
mod tests;
