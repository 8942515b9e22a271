//! Reports the status of one shard's replica.

use chat_proto::ids::NodeId;

use super::shard::Shard;
use crate::base::time::Now;
use crate::replication::store::ShardStore;
use crate::runtime::interface::ShardStatus;
use crate::runtime::replica_state::ReplicaState;

impl<S: ShardStore> Shard<S> {
    pub(crate) fn status(&self, now: Now) -> ShardStatus {
        let store = self.state.replica.store();
        ShardStatus {
            segment_bytes: store.runs().iter().map(|run| run.bytes).sum(),
            // A row that cannot be read stops the shard when a command needs it.
            ids_ahead_ms: crate::shard::message_id::highest(store)
                .ok()
                .filter(|id| id.0 > 0)
                .map_or(0, |id| id.unix_ms().saturating_sub(now.unix_ms)),
            ..self.brief_status(now)
        }
    }

    pub(crate) fn brief_status(&self, now: Now) -> ShardStatus {
        let ReplicaState {
            id,
            replica,
            settings,
            stopped,
            applied,
            ..
        } = &self.state;
        let (last, committed) = replica.positions();
        let age = |since: Option<u64>| since.map_or(0, |since| now.mono_ms.saturating_sub(since));
        let leader = self.leader.as_deref();
        let (outbox_entries, outbox_since) =
            leader.map_or((0, None), |leader| leader.outbox.depth());
        let behind_since = leader.and_then(|leader| leader.delivery.slowest_since_ms());
        let lags = self.lags();
        let counts = replica.counts();
        let in_bytes =
            |(node, lag): &(NodeId, u64)| (*node, replica.store().bytes_after(last - lag));
        ShardStatus {
            shard: *id,
            replica: replica.id(),
            learner: !replica.is_voter(),
            serves: self.serves(),
            led_by: self.led_by(),
            leaderless_ms: self.leaderless_at(now).for_ms(now.mono_ms),
            lag_bytes: lags.iter().map(in_bytes).collect(),
            lags,
            elections: counts.elections,
            transfers: counts.transfers,
            read_rounds: counts.read_rounds,
            caught_up: replica.has_caught_up(),
            term: replica.term(),
            last,
            committed,
            applied: *applied,
            has_unfinished_entry: self.state.unfinished.is_some(),
            flushed: replica.store().flushed(),
            queued: leader.map_or(0, |leader| leader.proposals.queued()),
            sessions: leader.map_or(0, |leader| leader.delivery.len()),
            outbox_entries,
            outbox_age_ms: age(outbox_since),
            inbox_lag_ms: age(behind_since),
            no_room_ms: leader.map_or(0, |leader| leader.wal_full.for_ms(now.mono_ms)),
            segment_bytes: 0,
            ids_ahead_ms: 0,
            generation: settings.as_ref().map_or(0, |settings| settings.generation),
            retention_paused: settings.as_ref().is_some_and(|it| it.is_retention_paused()),
            level: self.state.level(),
            stopped: stopped.as_ref().map(|stopped| stopped.reason.clone()),
            transfer: None,
            throttled_bytes_per_second: leader.and_then(|it| it.throttle.bytes_per_second),
        }
    }
}
