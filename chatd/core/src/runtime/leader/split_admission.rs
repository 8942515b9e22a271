//! Refuses the writes and the backup jobs that would keep a doubling from beginning.

use chat_proto::error::{Code, Refusal};

use super::Leading;
use crate::replication::store::ShardStore;
use crate::replication::topology::split::Stage;
use crate::runtime::shared::Shared;
use crate::runtime::split::precedence::THROTTLE_LEASE_MS;
use crate::schema::command::backup::BackupJob;
use crate::shard::backup;

/// A throttled shard takes no writes while an outbox entry is this old, or while it has `MAX_BACKLOG_ENTRIES`.
const MAX_BACKLOG_MS: u32 = 250;
const MAX_BACKLOG_ENTRIES: u64 = 1_024;

impl<S: ShardStore> Leading<'_, S> {
    pub(super) fn throttle_for_split(&mut self, shared: &Shared) {
        self.leader.split.throttled_until_ms = shared.now.mono_ms + THROTTLE_LEASE_MS;
    }

    /// The refusal of a write, if the shard is throttled and has a backlog.
    pub(super) fn backlog_refusal(&self, shared: &Shared) -> Option<Refusal> {
        let now_ms = shared.now.mono_ms;
        if now_ms >= self.leader.split.throttled_until_ms
            || shared.split_stage() != Stage::Preparing
        {
            return None;
        }
        let (entries, since_ms) = self.leader.outbox.depth();
        let has_backlog =
            entries >= MAX_BACKLOG_ENTRIES || now_ms >= since_ms? + u64::from(MAX_BACKLOG_MS);
        has_backlog.then(|| Refusal {
            retry_after_ms: Some(MAX_BACKLOG_MS),
            ..Refusal::new(
                Code::Overloaded,
                "writes are throttled until the shards have doubled: try again",
            )
        })
    }

    /// The refusal of a new job, if a split has waited for the previous one.
    pub(super) fn backup_refusal(&self, shared: &Shared, asked: &BackupJob) -> Option<Refusal> {
        let precedence = &self.leader.split.coordinator.as_ref()?.precedence;
        if !precedence.delays_backups(shared.now.mono_ms, shared.split_stage()) {
            return None;
        }
        let jobs = backup::state(self.state.replica.store()).ok()?;
        let mut known = jobs.job.iter().chain(&jobs.last_attempt);
        if known
            .any(|it| it.token == asked.token || !asked.label.is_empty() && it.label == asked.label)
        {
            return None;
        }
        // The state machine might not answer CONFLICT, because the job's end may precede this command in the log.
        Some(match jobs.running() {
            Some(_) => Refusal::new(
                Code::Conflict,
                "a backup job is running, and only one job runs at a time: wait until it has ended",
            ),
            None => Refusal::new(
                Code::Overloaded,
                "a split has waited for the previous backup job, and goes first: try again in a minute",
            ),
        })
    }
}
