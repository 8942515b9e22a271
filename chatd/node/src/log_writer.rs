//! The owner of the WAL. It performs group commit, with one write and one sync for the commits of all
//! workers, and manages WAL space.
//!
//! The driver [takes](LogWriter::take) the queued messages, [commits](LogWriter::commit), delivers the
//! outputs, and only then runs [housekeeping](LogWriter::run_housekeeping). Housekeeping may block on the disk,
//! so no answer must wait behind it. There is no batching timer: a batch grows with the load and shrinks
//! with the speed of the disk.

use std::sync::Arc;

use chat_proto::ids::ShardId;
use chatd_core::runtime::{ENTRY_COST, ToHost};
use logstore::{
    engine::{Append, Log, LogError, LogStats},
    replicas::ReplicaKey,
};

use crate::{
    message::{ToLog, ToWorker},
    preparer::{Prepare, Prepared},
    round::{self, CopyAllowance, Round, entries_in},
    wal_space::{FreeWalSpace, SharedWalSpace},
};

/// After this much idle time, an empty frame records that the last frame is durable.
const PROVE_AFTER_MS: u64 = 5;
/// How often a round that the full disk has no file for is tried again.
const FULL_RETRY_MS: u64 = 100;
/// The interval of housekeeping (free space, old files, flush requests), and of retries to prepare a file.
const HOUSEKEEPING_MS: u64 = 250;
/// How soon a file of ballast that could not be made is tried again.
const BALLAST_RETRY_MS: u64 = 60_000;
/// The time within which a flush that found the disk full has retried.
const FLUSH_WAITS_MS: u64 = 3_000;

/// A checkpoint of this many segments delays commits by several milliseconds.
const MANY_SEGMENTS: usize = 8_192;
/// With so many, files are reused only once this share of the WAL is in use. Flushes begin at a third, and space
/// counts as low at three quarters.
const LATE_RECLAIM_PERCENT: u64 = 60;

/// An output of the WAL writer. Outputs must be delivered in order.
pub enum FromLog {
    /// To the worker of this shard.
    Worker(ShardId, ToWorker),
    /// The disk is full, or no longer: all writers are told.
    DiskFull(bool),
    /// A file is wanted. One of each kind is under way at most.
    Prepare(Prepare),
    /// A line for the operator's log.
    Remark(String),
}

/// The size of one group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Bytes of its frames.
    pub bytes: u64,
    /// Entries in them.
    pub entries: usize,
}

/// The state machine that batches commits into the WAL and manages the WAL's files and free space.
pub struct LogWriter {
    log: Log,
    wal_space: Arc<SharedWalSpace>,
    /// Replicas that are never stepped: they cannot be flushed.
    stuck: Vec<ReplicaKey>,
    /// Replicas that cannot be flushed now, because their shard has no leader or commits nothing.
    leaderless: Vec<ReplicaKey>,
    copies: CopyAllowance,
    /// What is not durable yet. Workers bound what they have under way.
    round: Round,
    /// The worst size of an entry with one command.
    entry_bytes: u64,
    /// The free WAL space that was last published to the workers.
    published: FreeWalSpace,
    /// Writers were told that the disk is full.
    disk_full: bool,
    /// Something that was committed lets files be reused.
    may_reclaim: bool,
    /// The number of files in use when flush candidates were last chosen.
    looked_at_files: usize,
    /// After a failure to prepare a WAL file, the time of the next attempt.
    no_file_before_ms: Option<u64>,
    /// A flush has found the disk full, and will try again.
    flush_waits_until_ms: Option<u64>,
    kept_house_ms: u64,
    /// No file of ballast is made before.
    ballast_after_ms: u64,
    not_known_durable: bool,
    /// The purge round for which the files are being replaced, and the last one for which they were.
    purging_round: u64,
    purged_round: u64,
}

impl LogWriter {
    /// Workers may propose from now on.
    #[must_use]
    pub fn new(
        log: Log,
        wal_space: Arc<SharedWalSpace>,
        stuck: Vec<ReplicaKey>,
        entry_bytes: u64,
        disk_full: bool,
    ) -> Self {
        let mut this = Self {
            copies: CopyAllowance::new(log.stats().budget_bytes),
            log,
            wal_space,
            stuck,
            leaderless: Vec::new(),
            round: Round::default(),
            entry_bytes,
            published: FreeWalSpace::default(),
            disk_full,
            may_reclaim: false,
            looked_at_files: 0,
            no_file_before_ms: None,
            flush_waits_until_ms: None,
            kept_house_ms: 0,
            ballast_after_ms: 0,
            not_known_durable: false,
            purging_round: 0,
            purged_round: 0,
        };
        this.publish_wal_space(0);
        this
    }

    /// For how long whoever drives it may wait for something to [take](Self::take), counted
    /// from when the waiting begins. If nothing came, it [rests](Self::rest).
    #[must_use]
    pub fn wait_ms(&self) -> u64 {
        match (self.round.is_empty(), self.not_known_durable) {
            (false, _) => FULL_RETRY_MS,
            (true, true) => PROVE_AFTER_MS,
            (true, false) => HOUSEKEEPING_MS,
        }
    }

    /// Takes one message. Returns true if the message asks the writer to stop.
    pub fn take(&mut self, now_ms: u64, to: ToLog, out: &mut Vec<FromLog>) -> bool {
        match to {
            ToLog::Commit(commit) => self.round.take_commit(commit),
            ToLog::Flushed(flushed) => {
                self.flush_waits_until_ms = None;
                self.round.take_flushed(flushed);
            }
            ToLog::Compacted {
                key,
                position,
                term,
            } => self.round.take_compacted(key, position, term),
            ToLog::Create(shard, name) => {
                self.round
                    .take_created(shard, name, self.log.next_replica());
            }
            ToLog::Retire(key) => self.round.take_retired(key),
            ToLog::Stuck(key) => self.mark_stuck(key),
            ToLog::Resumed(key) => {
                // The worker may not know yet that a WAL rewrite has found corrupt entries.
                if self.log.replica(key).is_some_and(|it| it.damage.is_none()) {
                    self.stuck.retain(|stuck| *stuck != key);
                }
            }
            ToLog::NoLeader(key) => {
                if !self.leaderless.contains(&key) {
                    self.leaderless.push(key);
                }
            }
            ToLog::ReleaseBallast => {
                // Requests that are refused meanwhile must blame the disk and not the WAL budget.
                self.flush_waits_until_ms = Some(now_ms + FLUSH_WAITS_MS);
                self.tell_full(true, out);
                let remark = match self.log.give_up_ballast() {
                    Ok(given) => {
                        format!(
                            "the disk is full and a flush needs space; ballast released: {given}"
                        )
                    }
                    Err(error) => {
                        format!("the ballast (reserved disk space) cannot be released: {error}")
                    }
                };
                out.push(FromLog::Remark(remark));
            }
            ToLog::Prepared(Prepared::File(result)) => {
                let before = self.no_file_before_ms.take();
                if let Err(error) = &result {
                    self.no_file_before_ms = Some(now_ms + HOUSEKEEPING_MS);
                    if before.is_none() {
                        let again = "and the node keeps retrying";
                        let remark = format!("a WAL file cannot be prepared, {again}: {error}");
                        out.push(FromLog::Remark(remark));
                    }
                }
                self.log.prepared(result);
                self.publish_wal_space(0);
            }
            ToLog::Prepared(Prepared::Ballast(result)) => {
                if let Err(error) = result {
                    self.ballast_after_ms = now_ms + BALLAST_RETRY_MS;
                    let remark = format!(
                        "cannot create the ballast that reserves disk space for flushes: {error}"
                    );
                    out.push(FromLog::Remark(remark));
                }
                self.log.ballast_filled();
            }
            ToLog::Purge(round) => {
                if round > self.purging_round {
                    self.purging_round = round;
                    self.log.begin_purge();
                }
            }
            ToLog::Fork(shard, step) => {
                out.push(FromLog::Worker(shard, ToWorker::Fork(shard, step)))
            }
            ToLog::Stop => return true,
        }
        false
    }

    fn mark_stuck(&mut self, key: ReplicaKey) {
        if !self.stuck.contains(&key) {
            self.stuck.push(key);
        }
    }

    /// Bytes of what was taken and is not durable, at their worst.
    #[must_use]
    pub const fn gathered_bytes(&self) -> u64 {
        self.round.counted_bytes
    }

    /// Makes the batch durable and emits the notifications. Returns the size written, if anything was.
    ///
    /// # Errors
    /// A write or sync has failed. Nothing more may be acknowledged, and the node exits.
    pub fn commit(&mut self, out: &mut Vec<FromLog>) -> Result<Option<Written>, LogError> {
        if self.round.is_empty() {
            return Ok(None);
        }
        let written = match self.write(out) {
            Ok(written) => written,
            // Nothing was written. Space had been reserved for the batch, so the disk has no file even for
            // the reserve, and nothing here could free one.
            Err(LogError::DiskFull { .. } | LogError::Full { .. }) => {
                self.tell_full(true, out);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let round = std::mem::take(&mut self.round);
        assert!(
            written.is_some() || round.appends.is_empty(),
            "what was not written is told durable"
        );
        self.may_reclaim |= round.frees_wal_space;
        // Publish the space first, because a worker that learns of durability asks for space next.
        self.publish_wal_space(round.counted_bytes);
        let persisted = round.persisted.into_iter();
        out.extend(persisted.filter_map(|readies| {
            let (shard, _) = *readies.first()?;
            Some(FromLog::Worker(shard, ToWorker::Persisted(readies)))
        }));
        let flushed = round.flushed.into_iter();
        out.extend(flushed.map(|flushed| {
            let shard = ShardId(flushed.key.shard);
            FromLog::Worker(shard, ToWorker::Flushed(flushed))
        }));
        self.tell_replicas(&round.appends, out);
        Ok(written)
    }

    /// Reports the replicas that a commit has created or retired, after all else that concerns them.
    fn tell_replicas(&mut self, appends: &[Append], out: &mut Vec<FromLog>) {
        for append in appends {
            let told = match *append {
                Append::CreateReplica { key } => ToWorker::Created(key),
                Append::RetireReplica { key } => {
                    self.stuck.retain(|other| *other != key);
                    self.leaderless.retain(|other| *other != key);
                    ToWorker::Retired(key)
                }
                _ => continue,
            };
            out.push(FromLog::Worker(ShardId(append.key().shard), told));
        }
    }

    fn write(&mut self, out: &mut Vec<FromLog>) -> Result<Option<Written>, LogError> {
        // The WAL takes no records of a corrupt shard. A rewrite can find corruption in a stopped shard
        // whose last entries are still in flight.
        if !self.stuck.is_empty() {
            let log = &self.log;
            let is_whole = |key| log.replica(key).is_none_or(|state| state.damage.is_none());
            let retires = |append: &Append| matches!(append, Append::RetireReplica { .. });
            (self.round.appends).retain(|append| is_whole(append.key()) || retires(append));
            // The worker must learn that the flush has ended, or it could never retire the replica.
            for dropped in self.round.flushed.extract_if(.., |it| !is_whole(it.key)) {
                let shard = ShardId(dropped.key.shard);
                out.push(FromLog::Worker(shard, ToWorker::RetryFlush(shard)));
            }
        }
        if self.round.appends.is_empty() {
            return Ok(None);
        }
        let committed = self.log.commit_counted(&self.round.appends)?;
        let worst = self.round.worst_bytes();
        assert!(
            worst.is_none_or(|worst| committed.bytes <= worst),
            "{} bytes were written of what was counted as {worst:?} at most",
            committed.bytes
        );
        self.copies.written(committed.bytes);
        self.not_known_durable = true;
        Ok(Some(Written {
            bytes: committed.bytes,
            entries: self.round.appends.iter().map(entries_in).sum(),
        }))
    }

    /// Does the housekeeping: reuses files, and requests flushes and new files. The full check runs
    /// periodically.
    ///
    /// # Errors
    /// As [`LogWriter::commit`].
    pub fn run_housekeeping(
        &mut self,
        now_ms: u64,
        out: &mut Vec<FromLog>,
    ) -> Result<(), LogError> {
        let may_reclaim = std::mem::take(&mut self.may_reclaim);
        if may_reclaim {
            self.reclaim()?;
            self.publish_wal_space(0);
        }
        if may_reclaim || self.log.stats().live_files != self.looked_at_files {
            self.want_flushes(out);
        }
        if now_ms >= self.kept_house_ms + HOUSEKEEPING_MS {
            self.kept_house_ms = now_ms;
            self.keep_house(now_ms, out)?;
        }
        self.prepare_file(now_ms, out);
        Ok(())
    }

    /// Frees the files that no replica needs. That takes a checkpoint, so a long one waits until it frees many.
    fn reclaim(&mut self) -> Result<(), LogError> {
        let may_wait = self.log.stats().percent_used() < LATE_RECLAIM_PERCENT
            && !self.disk_full
            && self.no_file_before_ms.is_none()
            && self.purged_round == self.purging_round;
        if !may_wait || self.log.segment_count() < MANY_SEGMENTS {
            self.log.reclaim()?;
        }
        Ok(())
    }

    /// Records that the last write is durable, after [`LogWriter::wait_ms`] without input.
    ///
    /// # Errors
    /// As [`LogWriter::commit`].
    pub fn rest(&mut self) -> Result<(), LogError> {
        if self.not_known_durable {
            self.not_known_durable = false;
            if self.log.prove()? {
                // With little to do, half of the log is such frames.
                self.copies.written(ENTRY_COST.block);
            }
            self.publish_wal_space(0);
        }
        Ok(())
    }

    /// Figures of the log.
    #[must_use]
    pub fn stats(&self) -> LogStats {
        self.log.stats()
    }

    /// The last purge round since the start for which all files were replaced.
    #[must_use]
    pub const fn purged_round(&self) -> u64 {
        self.purged_round
    }

    /// The current free WAL space.
    #[must_use]
    pub fn wal_space(&self) -> FreeWalSpace {
        FreeWalSpace::of(&self.log, self.entry_bytes)
    }

    /// The WAL space that could be lent to a worker. On an idle node, that is all space in ready files.
    #[must_use]
    pub fn lendable(&self) -> i64 {
        self.wal_space.lendable()
    }

    /// Publishes the free WAL space to the workers. `written` bytes of their reservations are now in the
    /// WAL.
    fn publish_wal_space(&mut self, written: u64) {
        let wal_space = self.wal_space();
        let written = i64::try_from(written).unwrap_or(i64::MAX);
        let more = wal_space.ready_bytes - self.published.ready_bytes + written;
        self.wal_space.change(more);
        self.wal_space.set_free(wal_space);
        self.published = wal_space;
    }

    fn prepare_file(&mut self, now_ms: u64, out: &mut Vec<FromLog>) {
        let may_try = self.no_file_before_ms.is_none_or(|before| now_ms >= before);
        if may_try && let Some(job) = self.log.prepare_pool_file() {
            out.push(FromLog::Prepare(Prepare::File(job)));
        }
    }

    fn fill_ballast(&mut self, now_ms: u64, out: &mut Vec<FromLog>) {
        if now_ms < self.ballast_after_ms {
            return;
        }
        match self.log.fill_ballast() {
            Ok(Some(job)) => out.push(FromLog::Prepare(Prepare::Ballast(job))),
            Ok(None) => {}
            Err(error) => {
                self.ballast_after_ms = now_ms + BALLAST_RETRY_MS;
                out.push(FromLog::Remark(format!(
                    "the ballast (reserved disk space) cannot be checked: {error}"
                )));
            }
        }
    }

    fn keep_house(&mut self, now_ms: u64, out: &mut Vec<FromLog>) -> Result<(), LogError> {
        let accepting = self.check_space(out);
        let waits_until = self.flush_waits_until_ms;
        let flush_waits = waits_until.is_some_and(|until| now_ms < until);
        let full = round::is_disk_full(
            accepting,
            flush_waits || !self.round.is_empty(),
            self.no_file_before_ms.is_some(),
            self.wal_space(),
            self.entry_bytes,
        );
        self.tell_full(full, out);
        self.want_flushes(out);
        self.copy_forward(out)?;
        self.reclaim()?;
        if self.purged_round < self.purging_round && self.log.continue_purge()? {
            self.purged_round = self.purging_round;
        }
        // The released ballast is meant for the waiting flush.
        if !flush_waits {
            self.fill_ballast(now_ms, out);
        }
        self.publish_wal_space(0);
        Ok(())
    }

    fn check_space(&mut self, out: &mut Vec<FromLog>) -> bool {
        match self.log.check_space() {
            Ok(space) => space.accepting,
            Err(error) => {
                let remark = format!("the free disk space cannot be determined: {error}");
                out.push(FromLog::Remark(remark));
                true
            }
        }
    }

    fn tell_full(&mut self, full: bool, out: &mut Vec<FromLog>) {
        if self.disk_full != full {
            self.disk_full = full;
            out.push(FromLog::DiskFull(full));
        }
    }

    fn flush_behind(&self) -> u64 {
        let budget_bytes = self.log.stats().budget_bytes;
        round::flush_behind(budget_bytes, self.wal_space(), self.wal_space.capacity())
    }

    fn want_flushes(&mut self, out: &mut Vec<FromLog>) {
        self.looked_at_files = self.log.stats().live_files;
        let pins = self.log.pins(self.flush_behind()).into_iter();
        let pins = pins.chain(self.log.pins_of_purge());
        let flushable = pins.filter(|pin| !self.stuck.contains(&pin.key));
        // Said again until it is done.
        out.extend(flushable.map(|pin| {
            let shard = ShardId(pin.key.shard);
            FromLog::Worker(shard, ToWorker::Host(ToHost::FlushWanted { shard }))
        }));
    }

    /// Rewrites the entries of stuck replicas that pin the oldest WAL file, as [`round::is_stuck`] decides.
    fn copy_forward(&mut self, out: &mut Vec<FromLog>) -> Result<(), LogError> {
        let mut kept = std::mem::take(&mut self.leaderless);
        kept.extend(&self.stuck);
        if kept.is_empty() {
            return Ok(());
        }
        let oldest = self.log.pins_of_oldest();
        let old = self.log.pins(self.flush_behind());
        let file_bytes = self.log.stats().file_bytes;
        if !round::is_stuck(&oldest, &old, &kept) || !self.copies.take(file_bytes) {
            return Ok(());
        }
        match self.log.copy_forward(&kept) {
            Ok(copied) => {
                if copied.records > 0 && self.purged_round < self.purging_round {
                    // The copies are old entries in a new file.
                    self.log.begin_purge();
                }
                // A whole file was charged to the allowance. A fruitless attempt gets no refund, because it
                // has read one.
                if copied.bytes > 0 {
                    self.copies.written(file_bytes.saturating_sub(copied.bytes));
                }
                let (records, damaged) = (copied.records, copied.damaged.len());
                let remark = format!(
                    "the WAL was rewritten to keep the entries of shards that are down or stalled; records kept: {records}, corrupt shards: {damaged}"
                );
                out.push(FromLog::Remark(remark));
                // A replica that only lacked a leader is still running. It must learn this before any
                // notification about records that were not written for it.
                for key in copied.damaged {
                    self.mark_stuck(key);
                    let shard = ShardId(key.shard);
                    let reason = "its entries in the WAL are corrupt".into();
                    let stop = ToHost::CannotFlush { shard, reason };
                    out.push(FromLog::Worker(shard, ToWorker::Host(stop)));
                }
                self.not_known_durable = true;
                Ok(())
            }
            // There is no file for the copies: they stay where they are.
            Err(LogError::DiskFull { .. } | LogError::Full { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
