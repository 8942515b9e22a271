//! Connects [scrub and repair](crate::repair) to a worker's host, commits and flushes.

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::rpc::peer::RepairMessage;
use chatd_core::runtime::ToHost;
use logstore::reads::ReadError;

use super::state::{FromWorker, Worker};
use crate::{
    message::{ToFlusher, ToLog},
    repair::{Corrupt, Notice, Replica, ScrubPosition, ScrubProgress},
};

impl Worker {
    /// Sets how fast this worker's segments are verified. The scrub is off until then, and at 0.
    pub const fn set_scrub_rate(&mut self, bytes_per_second: u64) {
        self.repairs.scrub.set_rate(bytes_per_second);
    }

    /// Makes the scrub continue where an earlier process had stopped.
    pub fn resume_scrub(&mut self, saved: &[ScrubPosition]) {
        self.repairs.scrub.resume(saved);
    }

    /// What the scrub has done since the last call.
    pub fn take_scrub_progress(&mut self) -> ScrubProgress {
        self.repairs.scrub.take_progress()
    }

    /// The corrupt segments of this worker's replicas. A [`Notice`] announces every change.
    #[must_use]
    pub fn corrupt_segments(&self) -> Vec<Corrupt> {
        let replicas = self.repairs.replicas.values();
        replicas.flat_map(Replica::corrupt).collect()
    }

    /// Whether the replica has a corrupt segment, and peers that may have an intact copy.
    #[must_use]
    pub fn awaits_repair(&self, shard: ShardId) -> bool {
        let replica = self.repairs.replicas.get(&shard);
        let store = self.host.store(shard);
        replica.is_some_and(Replica::has_peers)
            && store.is_some_and(|store| store.shard().has_corrupt_segment())
    }

    /// A replica that opens with a corrupt segment stays stopped until it is repaired.
    pub(super) fn stop_if_corrupt(&mut self, now: Now, shard: ShardId) {
        let store = self.host.store(shard);
        let corrupt = store.map(|store| store.shard().corrupt_segments());
        if let Some(first) = corrupt.unwrap_or_default().first() {
            let reason = format!("{} is corrupt: {}", first.path, first.finding);
            self.host.step(now, ToHost::CannotFlush { shard, reason });
        }
    }

    /// The host has stopped a replica.
    pub(super) fn note_stopped(&mut self, shard: ShardId) {
        let commit = self.commits_sent + usize::from(!self.commit.readies.is_empty());
        if let Some(replica) = self.repairs.replicas.get_mut(&shard) {
            replica.stopped(commit);
        }
        self.repairs.check_soon();
    }

    /// The WAL has found a replica's entries corrupt.
    pub(super) fn note_log_corrupt(&mut self, shard: ShardId) {
        if let Some(replica) = self.repairs.replicas.get_mut(&shard) {
            replica.log_is_corrupt();
        }
    }

    /// A flush could not read an older segment. The replica stops, or its log would grow for ever.
    pub(super) fn flush_blocked(
        &mut self,
        now: Now,
        shard: ShardId,
        error: &ReadError,
        out: &mut Vec<FromWorker>,
    ) {
        self.flushing.remove(&shard);
        let store = self.host.store(shard);
        if store.is_some_and(|store| store.shard().report_damage(error)) {
            let reason = format!("its segments cannot be added to: {error}");
            self.host.step(now, ToHost::CannotFlush { shard, reason });
        } else {
            self.flush(shard, out);
        }
    }

    pub(super) fn hear_repair(
        &mut self,
        now_ms: u64,
        from: NodeId,
        shard: ShardId,
        message: RepairMessage,
    ) {
        if (self.repairs).receive(now_ms, &self.host, from, shard, message) {
            // The snapshot may hold a corrupt file that a merge has removed from the shard.
            self.outgoing.withdraw(shard, from);
        }
    }

    /// A snapshot was given up. Its sender may not know that its file is corrupt.
    pub(super) fn suspect_sender(&mut self, shard: ShardId) {
        if let Some((from, segment)) = self.incoming.last_piece(shard) {
            let outbox = &mut self.repairs.outbox;
            outbox.send(from, shard, RepairMessage::Suspect { segment });
        }
    }

    /// One pass over scrub and repair.
    pub(super) fn step_repairs(&mut self, now: Now, out: &mut Vec<FromWorker>) {
        if self.repairs.check(now.mono_ms, &self.host) {
            self.commit_repairs();
            let replicas = self.repairs.replicas.iter();
            let due = replicas.filter(|(shard, replica)| {
                replica.may_restart(self.commits_done) && !self.flushing.contains(shard)
            });
            for shard in due.map(|(shard, _)| *shard).collect::<Vec<_>>() {
                self.restart(now, shard, out);
            }
        }
        if let Some(job) = self.repairs.next_job(now.mono_ms, &self.host) {
            out.push(FromWorker::Flusher(ToFlusher::Repair(Box::new(job))));
        }
        let outbox = &mut self.repairs.outbox;
        let messages = outbox.messages.drain(..);
        out.extend(messages.map(|(to, shard, message)| FromWorker::Segments(to, shard, message)));
        out.extend(outbox.notices.drain(..).map(FromWorker::Repair));
    }

    /// Puts the records of fetched repairs into the next commit.
    fn commit_repairs(&mut self) {
        let commit = self.commits_sent + 1;
        for (shard, replica) in &mut self.repairs.replicas {
            let is_flushing = self.flushing.contains(shard);
            if !self.merges.is_committing(*shard)
                && let Some(store) = self.host.store(*shard)
                && let Some(record) = replica.record(store.shard(), is_flushing, commit)
            {
                // No ready has the number 0. It only makes the log report the commit.
                self.commit.readies.push((*shard, 0));
                self.commit.appends.push(record);
            }
        }
    }

    /// Installs the repairs among the shards of a commit that has become durable.
    pub(super) fn install_repairs(
        &mut self,
        now: Now,
        readies: &[(ShardId, u64)],
        out: &mut Vec<FromWorker>,
    ) {
        for &(shard, _) in readies.iter().filter(|(_, ready)| *ready == 0) {
            let repairs = &mut self.repairs;
            if let Some(replica) = repairs.replicas.get_mut(&shard)
                && let Some(store) = self.host.store_mut(shard)
                && let Some((retired, advanced)) =
                    replica.install(store.shard_mut(), self.commits_done, &mut repairs.outbox)
            {
                repairs.check_soon();
                out.push(FromWorker::Flusher(ToFlusher::Free(retired)));
                self.merges.changed(shard);
                if advanced {
                    self.kept.insert(shard);
                    self.restart(now, shard, out);
                } else {
                    // The runs may have changed, as after a merge.
                    self.host.step(now, ToHost::Merged { shard });
                }
            }
        }
    }

    /// Starts a stopped replica again from its flushed state, as a restart of the node would. The
    /// entry at which it stopped may be half applied, so the memtables cannot be kept.
    fn restart(&mut self, now: Now, shard: ShardId, out: &mut Vec<FromWorker>) {
        if self.replicas.is_ending(shard) {
            return;
        }
        let (id, mut store) = self.host.take_shard(shard).expect("it is stopped here");
        let retired = store.shard_mut().rewind();
        out.push(FromWorker::Flusher(ToFlusher::Free(retired)));
        let key = store.shard().key();
        if let Some(replica) = self.repairs.replicas.get_mut(&shard) {
            replica.restarted();
        }
        if let Err(error) = self.host.add_shard(shard, id, store, now) {
            return out.push(FromWorker::Stopped(shard, error.to_string()));
        }
        self.merges.changed(shard);
        out.push(FromWorker::Log(ToLog::Resumed(key)));
        out.push(FromWorker::Repair(Notice::Resumed(shard)));
    }
}
