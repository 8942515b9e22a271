//! Scrubs the segments of a worker's replicas, and repairs corrupt ones from other replicas.
//!
//! The engine records corruption wherever it is found. This module looks at that record, fetches
//! one segment per shard at a time, and tries the peers in turn until one supplies it. Repair needs
//! no leader and no quorum, so a stopped replica both repairs itself and serves its peers.
//!
//! File I/O runs on the flusher, and a worker has one [`DiskJob`] there at a time.

use std::collections::BTreeMap;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::RepairMessage;
use chatd_core::runtime::Host;
use logstore::shard::Shard;

use crate::store::RaftStore;

mod disk;
mod fetch;
mod replica;
mod report;
mod scrub;
mod source;

pub use disk::{DiskDone, DiskJob};
pub use report::{Corrupt, Notice, Outlook, STANDALONE_ADVICE, ScrubPosition, ScrubProgress};

use disk::Done;
pub(crate) use replica::Replica;
use report::Outbox;
use scrub::Scrub;
use source::Sources;

/// How often the engine's record of corruption and the timeouts are checked.
const CHECK_INTERVAL_MS: u64 = 100;

/// The scrub and the repairs of one worker.
#[derive(Default)]
pub(crate) struct Repairs {
    pub(crate) replicas: BTreeMap<ShardId, Replica>,
    pub(crate) scrub: Scrub,
    pub(crate) outbox: Outbox,
    sources: Sources,
    is_disk_busy: bool,
    /// A replica may have a piece to write.
    may_write: bool,
    next_check_ms: u64,
}

fn local(host: &Host<RaftStore>, shard: ShardId) -> Option<&Shard> {
    host.store(shard).map(RaftStore::shard)
}

impl Repairs {
    /// Takes charge of a replica. `nonce` differs from start to start.
    pub(crate) fn add(&mut self, shard: ShardId, peers: Vec<NodeId>, nonce: u64) {
        self.replicas
            .insert(shard, Replica::new(shard, peers, nonce));
        self.scrub.add(shard);
    }

    /// Whether a replica can be [removed](Self::remove): no job or record of it is in flight.
    pub(crate) fn is_idle(&self, shard: ShardId) -> bool {
        !self.is_disk_busy && !self.is_committing(shard)
    }

    /// Forgets a retired replica.
    pub(crate) fn remove(&mut self, shard: ShardId) {
        self.replicas.remove(&shard);
        self.scrub.remove(shard);
    }

    /// Makes the next [`Self::check`] run, however recent the last one is.
    pub(crate) const fn check_soon(&mut self) {
        self.next_check_ms = 0;
    }

    /// Whether the record of a repair of the shard is on its way into the WAL.
    pub(crate) fn is_committing(&self, shard: ShardId) -> bool {
        let replica = self.replicas.get(&shard);
        replica.is_some_and(Replica::is_committing)
    }

    /// Whether a repair of the shard is fetching files.
    pub(crate) fn is_fetching(&self, shard: ShardId) -> bool {
        self.replicas.get(&shard).is_some_and(Replica::is_fetching)
    }

    /// When the scrub is due. Timeouts need no deadline, because Raft's ticks wake the worker.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.scrub.deadline_ms().filter(|_| !self.is_disk_busy)
    }

    /// Starts repairs and handles timeouts. Returns false if that was not due.
    pub(crate) fn check(&mut self, now_ms: u64, host: &Host<RaftStore>) -> bool {
        if now_ms < self.next_check_ms {
            return false;
        }
        self.next_check_ms = now_ms + CHECK_INTERVAL_MS;
        self.may_write = true;
        self.sources.expire(now_ms);
        for (id, replica) in &mut self.replicas {
            if let Some(shard) = local(host, *id) {
                replica.check(now_ms, shard, &mut self.outbox);
            }
        }
        true
    }

    /// Handles a peer's message. Returns true if the peer has cast new doubt on a local segment.
    pub(crate) fn receive(
        &mut self,
        now_ms: u64,
        host: &Host<RaftStore>,
        from: NodeId,
        id: ShardId,
        message: RepairMessage,
    ) -> bool {
        let (Some(shard), Some(replica)) = (local(host, id), self.replicas.get_mut(&id)) else {
            return false;
        };
        match message {
            RepairMessage::Suspect { segment } => {
                return self.scrub.suspect(now_ms, id, segment);
            }
            RepairMessage::Ask { .. } | RepairMessage::Want { .. } => {
                let answer = self.sources.receive(now_ms, (id, from), shard, &message);
                if let Some(answer) = answer {
                    self.outbox.send(from, id, answer);
                }
            }
            answer => {
                replica.receive(now_ms, shard, from, answer, &mut self.outbox);
                self.may_write = true;
            }
        }
        false
    }

    /// The next job for the flusher: a local repair first, then a peer's, then the scrub.
    pub(crate) fn next_job(&mut self, now_ms: u64, host: &Host<RaftStore>) -> Option<DiskJob> {
        if self.is_disk_busy {
            return None;
        }
        // This runs in every pass of the worker, so the replicas are searched only when it may pay.
        let mut replicas = self.replicas.values_mut();
        let write = self.may_write.then(|| replicas.find_map(Replica::next_job));
        let write = write.flatten();
        self.may_write = write.is_some();
        let job = write
            .or_else(|| self.sources.next_job())
            .or_else(|| self.scrub.next_job(now_ms, |id| local(host, id)));
        self.is_disk_busy = job.is_some();
        job
    }

    /// The flusher has finished the job.
    pub(crate) fn job_done(&mut self, now_ms: u64, shard: ShardId, done: DiskDone) {
        assert!(
            self.is_disk_busy,
            "the flusher has done a job that it did not have"
        );
        self.is_disk_busy = false;
        match done.0 {
            Done::Verified(verified) => self.scrub.verified(shard, verified),
            Done::Read(to, answer) => self.outbox.send(to, shard, answer),
            Done::Written(written) => {
                let replica = self.replicas.get_mut(&shard).expect("it has asked");
                replica.written(now_ms, written, &mut self.outbox);
                self.check_soon();
            }
        }
    }
}
