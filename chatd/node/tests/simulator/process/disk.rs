//! Steps the state machines that do a node's disk I/O: the WAL writer, the flusher, the preparer and the
//! readers.

use super::*;

impl Process {
    /// At one of the next effects on the disk, also in the middle of a machine's work.
    pub(crate) fn plan_power_cut(&self, chance: &mut Chance) {
        self.disk
            .plan(self.disk.effects() + 1 + chance.below(20), Fault::PowerOff);
    }

    pub(crate) fn plan_failure(&mut self, chance: &mut Chance) {
        self.fails = true;
        self.disk
            .plan(self.disk.effects() + 1 + chance.below(20), Fault::Io);
    }

    /// The disk fills up in the middle of the next WAL frame, as a copy-on-write file system can.
    pub(crate) fn plan_full_disk_in_frame(&mut self) {
        if self.running.is_some() {
            self.fails = true;
            self.durable.fill_in_next_frame(true);
        }
    }

    /// The power goes between the log's next write and its sync.
    pub(crate) fn write_without_sync(&mut self, now: Now) {
        self.disk.plan(self.disk.effects() + 2, Fault::PowerOff);
        self.log(now, u64::MAX);
    }

    /// A millisecond of a disk that takes `sync_ms` on average for what a machine wants of it.
    pub(crate) fn use_disk(&mut self, now: Now, chance: &mut Chance, sync_ms: u64) {
        let Some(running) = &self.running else { return };
        let [logs, flushes, transfers, merges, prepares, reads] = [
            !running.to_log.is_empty()
                || now.mono_ms >= running.logged_ms + running.node.log.wait_ms(),
            !running.to_flusher.is_empty()
                || running
                    .flusher
                    .deadline_ms()
                    .is_some_and(|ms| ms <= now.mono_ms),
            !running.to_transfer.is_empty(),
            running
                .node
                .merger
                .deadline_ms()
                .is_some_and(|ms| ms <= now.mono_ms),
            !running.to_prepare.is_empty(),
            !running.to_read.is_empty(),
        ]
        .map(|has_work| has_work && chance.below(sync_ms) == 0);
        if logs {
            self.log(now, chance.pick(&[2, u64::MAX, u64::MAX]));
        }
        if flushes && now.mono_ms >= self.flushes_from_ms && !self.disk.is_off() {
            self.flush(now.mono_ms);
        }
        if transfers && !self.disk.is_off() {
            self.transfer();
        }
        if merges && !self.disk.is_off() {
            self.merge(now.mono_ms);
        }
        if prepares && !self.disk.is_off() {
            self.prepare();
        }
        if reads && !self.disk.is_off() {
            self.read();
        }
    }

    pub(crate) fn log(&mut self, now: Now, events: u64) {
        let mut out = Vec::new();
        let Some(running) = &mut self.running else {
            return;
        };
        running.logged_ms = now.mono_ms;
        let log = &mut running.node.log;
        let mut ended = Ok(());
        if running.to_log.is_empty() {
            ended = log.rest();
        }
        for _ in 0..events {
            let Some(to) = running.to_log.pop_front() else {
                break;
            };
            log.take(now.mono_ms, to, &mut out);
        }
        let ended = ended.and_then(|()| log.commit(&mut out));
        if self.disk.is_off() {
            return;
        }
        if let Err(error) = ended {
            return self.failed(&error.to_string());
        }
        self.log_outputs(out);
        let mut out = Vec::new();
        let Some(running) = &mut self.running else {
            return;
        };
        let ended = running.node.log.run_housekeeping(now.mono_ms, &mut out);
        if self.disk.is_off() {
            return;
        }
        match ended {
            Ok(()) => self.log_outputs(out),
            Err(error) => self.failed(&error.to_string()),
        }
    }

    fn log_outputs(&mut self, out: Vec<log_writer::FromLog>) {
        for output in out {
            match output {
                log_writer::FromLog::Worker(_, ToWorker::Persisted(_))
                    if self.carrier == Carrier::AcksEarly => {}
                log_writer::FromLog::Worker(shard, to) => {
                    if let ToWorker::Flushed(_) = &to {
                        self.happened.once(Event::Flush);
                    }
                    self.tell_worker(shard, to);
                }
                log_writer::FromLog::DiskFull(full) => {
                    self.note(|| format!("the disk is full: {full}"));
                    self.happened.times(Event::FullDisk, full.into());
                    for worker in 0..WORKERS {
                        LocalDispatcher::tell_worker(self, worker, ToHost::DiskFull(full));
                    }
                }
                log_writer::FromLog::Prepare(job) => self.with(|running| {
                    running.to_prepare.push_back(job);
                    assert!(running.to_prepare.len() <= 2, "one file of each kind");
                }),
                log_writer::FromLog::Remark(remark) => self.note(|| remark),
            }
        }
    }

    pub(crate) fn flush(&mut self, now_ms: u64) {
        let Some(running) = &mut self.running else {
            return;
        };
        let mut out = Vec::new();
        running.flusher.due(now_ms, &mut out);
        match running.to_flusher.pop_front() {
            Some(ToFlusher::Flush(job)) => running.flusher.flush(now_ms, *job, &mut out),
            Some(ToFlusher::Repair(job)) => running.flusher.repair(*job, &mut out),
            Some(ToFlusher::Delete(remains)) => running.flusher.delete(remains, &mut out),
            Some(ToFlusher::Renewed(shard)) => drop(running.node.losses.renewed(shard)),
            Some(
                ToFlusher::Free(_) | ToFlusher::Copy(_) | ToFlusher::Write(_) | ToFlusher::Link(..),
            )
            | None => {}
        }
        self.flusher_outputs(out);
    }

    fn transfer(&mut self) {
        let mut out = Vec::new();
        self.with(|running| match running.to_transfer.pop_front() {
            Some(ToFlusher::Copy(copying)) => Flusher::copy(copying, &mut out),
            Some(ToFlusher::Link(child, job)) => Flusher::link(child, *job, &mut out),
            Some(ToFlusher::Write(writing)) => Flusher::write(writing, &mut out),
            _ => {}
        });
        self.flusher_outputs(out);
    }

    pub(super) fn flusher_outputs(&mut self, out: Vec<flusher::FromFlusher>) {
        if self.disk.is_off() {
            return;
        }
        for output in out {
            match output {
                flusher::FromFlusher::Worker(_, ToWorker::RetryFlush(_))
                    if self.carrier == Carrier::ForgetsFlushes => {}
                flusher::FromFlusher::Worker(shard, to) => {
                    self.check_accepted(shard, &to);
                    self.tell_worker(shard, to);
                }
                flusher::FromFlusher::Log(to) => self.give_log(to),
                flusher::FromFlusher::Node(node, output) => {
                    self.peers.send_to_node(node, &output);
                }
                flusher::FromFlusher::Remark(remark) => self.note(|| remark),
                flusher::FromFlusher::Failed(reason) => return self.failed(&reason),
            }
        }
    }

    pub(crate) fn prepare(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        if let Some(job) = running.to_prepare.pop_front() {
            let prepared = job.run();
            if !self.disk.is_off() {
                self.give_log(ToLog::Prepared(prepared));
            }
        }
    }

    pub(crate) fn read(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        if let Some(read) = running.to_read.pop_front() {
            self.happened.once(Event::ColdRead);
            let (shard, warmed) = read.run();
            self.tell_worker(shard, warmed);
        }
    }
}
