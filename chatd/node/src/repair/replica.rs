//! The repairs of one replica: which segment is fetched from which peer, and when a stopped replica
//! may run again.

use std::{collections::BTreeMap, mem};

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::RepairMessage;
use logstore::{
    engine::Append,
    repair::CorruptSegment,
    shard::{Retired, Shard},
};

use super::{
    disk::{DiskJob, Work, Written},
    fetch::{Fetch, Phase},
    report::{Corrupt, Notice, Outbox, Outlook},
};

/// The pause after every peer has failed. It grows by this much with each round.
const RETRY_STEP_MS: u64 = 500;
const MAX_RETRY_MS: u64 = 5_000;

/// A corrupt segment, and the attempts to repair it.
struct Case {
    segment: CorruptSegment,
    attempts: usize,
    /// Why the last attempt with each peer failed.
    failures: BTreeMap<NodeId, String>,
    retry_ms: u64,
}

/// The repair state of one local replica.
pub(crate) struct Replica {
    id: ShardId,
    /// The peer that supplied the last repair is first.
    peers: Vec<NodeId>,
    /// By path.
    cases: BTreeMap<String, Case>,
    fetch: Option<Fetch>,
    last_request: u64,
    /// Set while the replica is stopped: the number of the last commit with records of it.
    stopped_at_commit: Option<usize>,
    /// A corrupt segment has gone since the replica last started, so a restart may get further.
    has_healed: bool,
    /// The WAL takes no more records of the replica. It can be neither repaired nor restarted.
    is_log_corrupt: bool,
}

impl Replica {
    pub(super) const fn new(id: ShardId, peers: Vec<NodeId>, nonce: u64) -> Self {
        Self {
            id,
            peers,
            cases: BTreeMap::new(),
            fetch: None,
            // No answer to an earlier process matches a request of this one.
            last_request: nonce << 16,
            stopped_at_commit: None,
            has_healed: false,
            is_log_corrupt: false,
        }
    }

    /// Follows a change of the shard's members. The peers that remain keep their order.
    pub(crate) fn set_peers(&mut self, mut peers: Vec<NodeId>) {
        let rank = |peer: &NodeId| self.peers.iter().position(|it| it == peer);
        peers.sort_by_key(|peer| rank(peer).unwrap_or(usize::MAX));
        self.peers = peers;
    }

    pub(crate) fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    pub(crate) fn corrupt(&self) -> impl Iterator<Item = Corrupt> {
        self.cases.values().map(|case| self.report(case))
    }

    fn has_tried_all(&self, case: &Case) -> bool {
        case.attempts >= self.peers.len()
    }

    fn report(&self, case: &Case) -> Corrupt {
        let outlook = if self.peers.is_empty() {
            Outlook::NoPeers
        } else if self.has_tried_all(case) {
            let failures = case.failures.iter();
            let failures = failures.map(|(node, why)| format!("node {:016x}: {why}", node.0));
            Outlook::Failing(failures.collect::<Vec<_>>().join("; "))
        } else {
            Outlook::Repairing
        };
        Corrupt {
            shard: self.id,
            path: case.segment.path.clone(),
            finding: case.segment.finding.clone(),
            outlook,
        }
    }

    /// Notices new and vanished corruption, and drives the current attempt.
    pub(super) fn check(&mut self, now_ms: u64, shard: &Shard, outbox: &mut Outbox) {
        let mut known = mem::take(&mut self.cases);
        for segment in shard.corrupt_segments() {
            let path = segment.path.clone();
            let case = known.remove(&path).unwrap_or_else(|| {
                let case = Case {
                    segment,
                    attempts: 0,
                    failures: BTreeMap::new(),
                    retry_ms: now_ms,
                };
                outbox.notices.push(Notice::Found(self.report(&case)));
                case
            });
            self.cases.insert(path, case);
        }
        for path in known.into_keys() {
            self.has_healed = true;
            outbox.notices.push(Notice::Cleared(self.id, path));
        }
        self.fetch.take_if(|fetch| {
            let is_needed = self.cases.contains_key(&fetch.segment.path) && !self.is_log_corrupt;
            !is_needed && !fetch.is_in_flight()
        });
        if let Some(fetch) = &mut self.fetch
            && let Err(why) = fetch.plan(now_ms, shard, self.stopped_at_commit.is_some())
        {
            self.fail(now_ms, why, outbox);
        }
        self.poll(now_ms, outbox);
    }

    /// Starts an attempt if there is none, and sends its request if that is due.
    fn poll(&mut self, now_ms: u64, outbox: &mut Outbox) {
        if self.fetch.is_none() && self.has_peers() && !self.is_log_corrupt {
            let due = self.cases.values().filter(|case| case.retry_ms <= now_ms);
            if let Some(case) = due.min_by_key(|case| case.retry_ms) {
                let untried = self.peers.iter().find(|it| !case.failures.contains_key(it));
                let peer = *untried.unwrap_or(&self.peers[case.attempts % self.peers.len()]);
                self.last_request = self.last_request.wrapping_add(1);
                let segment = case.segment.clone();
                self.fetch = Some(Fetch::new(now_ms, segment, peer, self.last_request));
            }
        }
        let Some(fetch) = &mut self.fetch else {
            return;
        };
        match fetch.poll(now_ms) {
            Ok(Some(message)) => outbox.send(fetch.peer, self.id, message),
            Ok(None) => {}
            Err(why) => self.fail(now_ms, why, outbox),
        }
    }

    /// Ends the current attempt. The next one asks another peer.
    fn fail(&mut self, now_ms: u64, why: String, outbox: &mut Outbox) {
        let Fetch { segment, peer, .. } = self.fetch.take().expect("an attempt has failed");
        let Some(case) = self.cases.get_mut(&segment.path) else {
            return;
        };
        case.failures.insert(peer, why);
        case.attempts += 1;
        if case.attempts.is_multiple_of(self.peers.len()) {
            let rounds = (case.attempts / self.peers.len()) as u64;
            case.retry_ms = now_ms + (rounds * RETRY_STEP_MS).min(MAX_RETRY_MS);
            if rounds == 1 {
                let report = self.report(&self.cases[&segment.path]);
                outbox.notices.push(Notice::Failing(report));
            }
        }
    }

    /// Handles a peer's answer.
    pub(super) fn receive(
        &mut self,
        now_ms: u64,
        shard: &Shard,
        from: NodeId,
        answer: RepairMessage,
        outbox: &mut Outbox,
    ) {
        let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.peer == from) else {
            return;
        };
        let is_stopped = self.stopped_at_commit.is_some();
        let received = fetch.receive(now_ms, answer);
        if let Err(why) = received.and_then(|()| fetch.plan(now_ms, shard, is_stopped)) {
            self.fail(now_ms, why, outbox);
        }
        self.poll(now_ms, outbox);
    }

    pub(super) fn next_job(&mut self) -> Option<DiskJob> {
        let phase = &mut self.fetch.as_mut()?.phase;
        match mem::replace(phase, Phase::Writing) {
            Phase::Queued(repair, piece) => Some(DiskJob {
                shard: self.id,
                work: Work::Write(repair, piece),
            }),
            other => {
                *phase = other;
                None
            }
        }
    }

    /// The flusher has written a piece.
    pub(super) fn written(&mut self, now_ms: u64, written: Written, outbox: &mut Outbox) {
        let fetch = self.fetch.as_mut().expect("it stays while it is written");
        match written {
            Written::More(repair) => fetch.enter(now_ms, Phase::AwaitingPiece(repair)),
            Written::All(repaired) => fetch.enter(now_ms, Phase::Fetched(repaired)),
            Written::Rejected(segment) => {
                outbox.send(fetch.peer, self.id, RepairMessage::Suspect { segment });
                self.fail(now_ms, "its copy has failed verification".into(), outbox);
            }
            Written::NoSpace => {
                let why = "the local disk has no space for its copy";
                self.fail(now_ms, why.into(), outbox);
            }
        }
        self.poll(now_ms, outbox);
    }

    /// The record of a fetched repair, which the caller puts into the commit with this number.
    pub(crate) fn record(
        &mut self,
        shard: &Shard,
        is_flushing: bool,
        commit: usize,
    ) -> Option<Append> {
        let fetch = self.fetch.as_mut()?;
        let Phase::Fetched(repaired) = &fetch.phase else {
            return None;
        };
        if repaired.advances() && is_flushing {
            return None;
        }
        let is_allowed = !repaired.advances() || self.stopped_at_commit.is_some();
        let record = is_allowed.then(|| shard.repair_record(repaired)).flatten();
        match mem::replace(&mut fetch.phase, Phase::Writing) {
            Phase::Fetched(repaired) if record.is_some() => {
                fetch.phase = Phase::Committing(repaired, commit);
            }
            // The shard has changed meanwhile. If the segment is still there, a new attempt starts.
            _ => self.fetch = None,
        }
        record
    }

    /// Whether a repair's record is on its way into the WAL. No other record may remove segments
    /// of the replica meanwhile.
    pub(crate) fn is_committing(&self) -> bool {
        matches!(&self.fetch, Some(fetch) if matches!(fetch.phase, Phase::Committing(..)))
    }

    /// Whether a repair has chosen its files. A merge could make it void, and waste the transfer. A repair
    /// that has failed with every peer does not count, because it would hold back the merges for ever.
    pub(crate) fn is_fetching(&self) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| {
            let case = self.cases.get(&fetch.segment.path);
            !matches!(fetch.phase, Phase::Asking | Phase::AwaitingFlush(_))
                && case.is_some_and(|it| !self.has_tried_all(it))
        })
    }

    /// Installs the repair if its commit is among the durable ones. The flag says that the flushed
    /// position has moved, so that the replica has to restart at once.
    pub(crate) fn install(
        &mut self,
        shard: &mut Shard,
        commits_done: usize,
        outbox: &mut Outbox,
    ) -> Option<(Retired, bool)> {
        let is_durable = |fetch: &mut Fetch| matches!(fetch.phase, Phase::Committing(_, at) if at <= commits_done);
        let fetch = self.fetch.take_if(is_durable)?;
        let Phase::Committing(repaired, _) = fetch.phase else {
            unreachable!("it is durable");
        };
        // The WAL may have dropped the record, so both the old and the new files stay.
        if self.is_log_corrupt {
            return None;
        }
        self.has_healed = true;
        self.cases.remove(&fetch.segment.path);
        self.peers.sort_by_key(|peer| *peer != fetch.peer);
        outbox.notices.push(Notice::Repaired {
            shard: self.id,
            path: fetch.segment.path,
            from: fetch.peer,
            bytes: repaired.segments().map(|meta| meta.file_bytes).sum(),
        });
        let advances = repaired.advances();
        Some((shard.install_repair(*repaired), advances))
    }

    /// The replica has stopped. Its last records are in the commit with this number.
    pub(crate) const fn stopped(&mut self, commit: usize) {
        self.stopped_at_commit = Some(commit);
    }

    pub(crate) const fn log_is_corrupt(&mut self) {
        self.is_log_corrupt = true;
    }

    /// Whether the replica is stopped and should restart. Its log must be durable by then, because
    /// Raft takes whatever it finds at a start for durable. A segment that nobody can supply does
    /// not hold it back: the replica may never read the corrupt block.
    pub(crate) fn may_restart(&self, commits_done: usize) -> bool {
        self.stopped_at_commit.is_some_and(|at| at <= commits_done)
            && self.has_healed
            && !self.is_log_corrupt
            && !self.is_committing()
            && self.cases.values().all(|case| self.has_tried_all(case))
    }

    pub(crate) const fn restarted(&mut self) {
        (self.stopped_at_commit, self.has_healed) = (None, false);
    }
}
