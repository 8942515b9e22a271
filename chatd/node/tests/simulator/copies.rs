//! Observes the replicas of each shard from outside: uncommitted log tails, logs that wait for a follower,
//! and leadership transfers that fail. It checks that a leader truncates nothing that a follower lacks
//! while there is space, and never goes back behind what a follower has acknowledged.

use std::collections::BTreeMap;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::replication::replica::PeerMessage;
use chatd_core::runtime::ShardStatus;

use crate::{
    happened::{Event, Happened},
    ledger::Ledger,
    process::{Process, WORKERS},
};

/// Of all shards together so much of the log is kept for followers at least, unless its files are needed.
const KEPT_BYTES: u64 = 300 << 10;

/// The last observed state of a replica.
#[derive(Debug)]
struct Seen {
    status: ShardStatus,
    /// At the end of its log.
    last_term: Option<u64>,
    first: u64,
    bytes: u64,
    /// Term and end of its log when it asked another one to lead.
    handed_over: Option<(u64, u64)>,
}

/// The observer of all replicas.
#[derive(Default)]
pub(crate) struct Copies {
    /// (node, shard) → its copy.
    seen: BTreeMap<(usize, ShardId), Seen>,
    pub(crate) happened: Happened,
}

impl Copies {
    pub(crate) fn starts(&mut self, at: usize) {
        self.seen.retain(|(node, _), _| *node != at);
    }

    pub(crate) fn retires(&mut self, at: usize, shard: ShardId) {
        self.seen.remove(&(at, shard));
    }

    /// Whether a copy is as it was looked at last.
    pub(crate) fn knows(&self, at: usize, process: &Process, status: &ShardStatus) -> bool {
        self.seen.get(&(at, status.shard)).is_some_and(|seen| {
            let first = || process.store(status.shard).unwrap().log().first_position();
            seen.status == *status && (seen.first > status.flushed || seen.first == first())
        })
    }

    /// A copy says something to another, in a step that has not been looked at yet.
    pub(crate) fn produce(
        &mut self,
        at: usize,
        process: &Process,
        to: (NodeId, ShardId),
        message: &PeerMessage,
    ) {
        let (node, shard) = to;
        let (Some(seen), Some(store)) = (self.seen.get_mut(&(at, shard)), process.store(shard))
        else {
            return;
        };
        let term = store.log().hard_state().term;
        if message.hands_over() {
            self.happened.once(Event::Transfer);
            seen.handed_over = Some((term, store.log().last_position()));
        }
        let lag = seen.status.lags.iter().find(|lag| lag.0 == node);
        if let (Some(after), Some(lag)) = (message.appends_after(), lag) {
            assert!(
                term != seen.status.term || after >= seen.status.last - lag.1,
                "progress: a leader goes back behind what was acknowledged, to {after} of shard {shard}"
            );
        }
    }

    /// What a copy has done since it was looked at.
    pub(crate) fn look(
        &mut self,
        at: usize,
        process: &mut Process,
        ledger: &Ledger,
        status: ShardStatus,
    ) {
        let shard = status.shard;
        let log = process.store(shard).unwrap().log();
        let mut now = Seen {
            last_term: log.term(status.last),
            first: log.first_position(),
            bytes: log.bytes(),
            handed_over: None,
            status,
        };
        let Some(before) = self.seen.get_mut(&(at, shard)) else {
            self.seen.insert((at, shard), now);
            return;
        };
        let (was, is) = (&before.status, &now.status);
        // Nothing but a snapshot is flushed before it was applied.
        if is.flushed > was.applied {
            if was.last > was.applied && ledger.term(shard, was.last) != before.last_term {
                self.happened.once(Event::StaleTail);
            }
        } else if was.last > is.last {
            self.happened.once(Event::Shortened);
        }
        let everywhere = || {
            process
                .worker(shard)
                .unwrap()
                .host()
                .min_matched_index(shard)
        };
        if is.serves
            && is.flushed > was.flushed
            && now.first <= is.flushed
            && everywhere() < is.flushed
        {
            self.happened.once(Event::KeptLog);
        }
        if now.first > before.first {
            // A learner may have been added after the cut.
            let has_same_followers = was.serves && is.serves && was.lags.len() == is.lags.len();
            let is_needed = has_same_followers && everywhere() < now.first - 1;
            // A node with little memory keeps a sixth of it. Its workers get equal parts, whatever their shards.
            let kept_bytes = KEPT_BYTES.min(process.config.host.max_memory_bytes / 6);
            let shares = (u64::from(process.config.shards) + 1).next_multiple_of(WORKERS as u64);
            let has_room =
                !process.flush_wanted.remove(&shard) && before.bytes < kept_bytes / shares;
            assert!(
                !(is_needed && has_room),
                "progress: a leader has cut what a follower lacks, shard {shard} on n{at}: its log had \
                 {} bytes from index {}, and begins at {}\n{was:?}\n{is:?}",
                before.bytes,
                before.first,
                now.first
            );
        }
        // Raft takes no entry while it hands over.
        now.handed_over = before.handed_over.filter(|(term, _)| *term == is.term);
        if now
            .handed_over
            .take_if(|(_, last)| is.last > *last)
            .is_some()
        {
            self.happened.once(Event::FailedTransfer);
        }
        *before = now;
    }
}
