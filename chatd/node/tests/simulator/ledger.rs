//! Raft's invariants and the durability oracle, checked after every step of a worker.
//!
//! The invariants are one leader per term, log matching and leader completeness. Every node must have the
//! same entry at a committed index and the same rows in a segment. Every append response and vote must be
//! durable on its sender's disk, and every commit and SENT on a quorum of disks, counted by the
//! configuration of that time. Every start must recover what was durable.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chat_proto::{
    frame,
    ids::{MsgId, NodeId, ShardId},
};
use chatd_core::replication::replica::DurableReply;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::placement::PlacedReplica;
use chatd_core::runtime::ShardStatus;
use chatd_core::schema::command::{self, Command};
use chatd_core::schema::settings::seal::SplitOrder;
use logstore::log_index::{LogEntry, LogIndex};

use crate::{
    configurations::{ANY_ID, Configurations},
    durable::{Durable, Kept},
    happened::{Event, Happened},
    process::Process,
    trace,
    world::{index, node},
};

/// The recorded history of one shard.
#[derive(Default)]
struct Book {
    /// By node.
    disks: Vec<Durable>,
    configurations: Configurations,
    committed: BTreeMap<u64, LogEntry>,
    /// The last entry that a leader has applied in part.
    begun: Option<LogEntry>,
    /// (position, term) → the term before it and the payload, of every entry that any log has had.
    appended: BTreeMap<(u64, u64), (Option<u64>, Bytes)>,
    /// Term → the node that leads.
    leaders: BTreeMap<u64, usize>,
    /// (position, level, part) → the digest of that segment's rows.
    segments: BTreeMap<(u64, u8, u16), [u8; 16]>,
    /// By node.
    compared: BTreeMap<usize, Compared>,
    /// For a child, its parent until a replica has that shard's segments.
    awaited_parent: Option<usize>,
    /// For a child, the last position that it shares with its parent.
    forked_at: Option<u64>,
    /// The shard was an empty child at a forced recovery, whose entry may therefore be its first.
    awaits_recovery: bool,
}

/// How far a replica has been compared with the recorded history.
#[derive(Clone, Copy, Default)]
struct Compared {
    applied: u64,
    flushed: u64,
    /// The end of its log, and the term there.
    last: (u64, Option<u64>),
}

impl Book {
    fn applied(&self) -> u64 {
        self.committed.keys().next_back().copied().unwrap_or(0)
    }

    /// The history of a child that begins with what this shard has applied.
    fn of_child(&self) -> Self {
        let appended = self.appended.range(..(self.applied() + 1, 0));
        Self {
            disks: self.disks.clone(),
            configurations: self.configurations.of_child(),
            committed: self.committed.clone(),
            appended: appended.map(|(at, it)| (*at, it.clone())).collect(),
            segments: self.segments.clone(),
            forked_at: Some(self.applied()),
            ..Self::default()
        }
    }

    fn is_on_a_majority(&self, shard: ShardId, has: impl Fn(&Kept) -> bool) -> bool {
        self.configurations.has_majority(|voter| {
            let disk = &self.disks[index(NodeId(voter.node))];
            disk.with(shard, |kept| {
                [ANY_ID, kept.id].contains(&voter.replica) && has(kept)
            })
        })
    }

    /// True if it is news.
    fn leads(&mut self, at: usize, status: &ShardStatus, log: &LogIndex) -> bool {
        let ShardStatus { shard, term, .. } = *status;
        if let Some(known) = self.leaders.insert(term, at) {
            assert!(
                known == at,
                "one leader a term: n{known} and n{at} lead shard {shard} in {term}"
            );
            return false;
        }
        trace::note(at, || format!("s{shard} is led here in term {term}"));
        assert!(
            self.is_on_a_majority(shard, |kept| kept.is_bound(term, status.replica.0)),
            "durability: a leader's votes are not on a majority of disks, shard {shard}, term {term}"
        );
        if let Some(older) = self.committed.values().rfind(|entry| entry.term < term) {
            let position = older.position;
            assert!(
                position <= status.flushed || log.term(position) == Some(older.term),
                "leader completeness: n{at} leads shard {shard} without {position}"
            );
        }
        true
    }

    fn appends(&mut self, at: usize, shard: ShardId, before: Option<u64>, entry: &LogEntry) {
        let known = self.appended.entry((entry.position, entry.term));
        let known = known.or_insert_with(|| (before, entry.payload.clone()));
        assert!(
            known.0 == before && known.1 == entry.payload,
            "log matching: shard {shard} differs at {} on n{at}",
            entry.position
        );
    }

    /// Returns the entry if it is a membership change that no replica has applied before.
    fn applies(&mut self, at: usize, shard: ShardId, entry: LogEntry) -> Option<LogEntry> {
        let (position, term) = (entry.position, entry.term);
        if std::mem::take(&mut self.awaits_recovery) && entry.kind != 0 {
            self.committed.insert(position, entry.clone());
        }
        if let Some(known) = self.committed.get(&position) {
            assert!(
                *known == entry,
                "ledger: shard {shard} differs at {position} on n{at}"
            );
            return None;
        }
        assert!(
            self.is_on_a_majority(shard, |kept| kept.has(position, term)),
            "durability: a commit is not on a majority of disks, {position} of shard {shard}"
        );
        let change = (entry.kind != 0).then(|| entry.clone());
        self.committed.insert(position, entry);
        change
    }
}

/// The checker of Raft's invariants and of durability for all shards.
pub(crate) struct Ledger {
    /// By shard.
    books: Vec<Book>,
    /// The nodes whose disks are lost or corrupt.
    pub(crate) lost: BTreeSet<usize>,
    /// The nodes that a forced recovery has removed. Their logs belong to another history.
    pub(crate) former: BTreeSet<usize>,
    /// The number of committed membership changes, and the node that first applied the last one.
    pub(crate) changes: u64,
    pub(crate) last_changed_at: usize,
    pub(crate) happened: Happened,
}

impl Ledger {
    /// `placed`: the nodes of each shard.
    pub(crate) fn new(placed: &[Vec<usize>], nodes: &[Process]) -> Self {
        let alone = || {
            let (replica, node) = (ANY_ID, node(0).0);
            vec![PlacedReplica { replica, node }]
        };
        let initial = nodes[0].config.initial_voters.as_ref();
        let book = |shard: usize| Book {
            disks: nodes.iter().map(|it| it.durable.clone()).collect(),
            configurations: Configurations::new(initial.map_or_else(alone, |it| it[shard].clone())),
            ..Book::default()
        };
        Self {
            books: (0..placed.len()).map(book).collect(),
            lost: BTreeSet::new(),
            former: BTreeSet::new(),
            changes: 0,
            last_changed_at: 0,
            happened: Happened::default(),
        }
    }

    /// The term of what is committed at a position.
    pub(crate) fn term(&self, shard: ShardId, position: u64) -> Option<u64> {
        Some(
            self.books[usize::from(shard.0)]
                .committed
                .get(&position)?
                .term,
        )
    }

    /// The highest position that any replica of a shard has applied.
    pub(crate) fn applied(&self, shard: ShardId) -> u64 {
        self.books[usize::from(shard.0)].applied()
    }

    /// The last committed order that seals or unseals a shard, with its position.
    pub(crate) fn last_order(&self, shard: ShardId) -> Option<(u64, SplitOrder)> {
        self.last_command(shard, |command| match command {
            Command::SplitOrder(order) => Some(*order),
            _ => None,
        })
    }

    /// The position of the last committed plan of a merge.
    pub(crate) fn last_merge(&self, shard: ShardId) -> Option<u64> {
        let is_merge = |it: &Command| matches!(it, Command::Merge(_)).then_some(());
        Some(self.last_command(shard, is_merge)?.0)
    }

    fn last_command<T>(
        &self,
        shard: ShardId,
        pick: impl Fn(&Command) -> Option<T>,
    ) -> Option<(u64, T)> {
        let entries = self.books[usize::from(shard.0)].committed.values().rev();
        let mut batches = entries.filter(|it| it.kind == 0 && !it.payload.is_empty());
        batches.find_map(|entry| {
            let batch = command::decode(&entry.payload).unwrap();
            let picked = pick(&batch.items.first()?.as_ref()?.command)?;
            Some((entry.position, picked))
        })
    }

    /// Shard 0 has doubled the map.
    pub(crate) fn doubles(&mut self) {
        for parent in 1..self.books.len() {
            self.books.push(Book {
                awaited_parent: Some(parent),
                ..self.books[parent].of_child()
            });
        }
    }

    /// Follows a child's replica until it has segments. The first one that has any fixes where the child begins.
    fn follow_child(&mut self, at: usize, process: &Process, status: &ShardStatus) {
        let (shard, number) = (status.shard, usize::from(status.shard.0));
        let book = &self.books[number];
        let Some(forked_at) = book.forked_at else {
            return;
        };
        if status.flushed == 0 {
            // A start may have found the record of an idle child that was written and not synced.
            if process.start > 1 && book.configurations.began_with(status.replica.0) {
                process
                    .durable
                    .with(shard, |kept| kept.id = status.replica.0);
            }
        } else if let Some(parent) = book.awaited_parent {
            assert!(
                status.flushed == self.books[parent].applied(),
                "doubling: shard {shard} does not begin right before its parent's Split, on n{at}"
            );
            self.books[number] = Book {
                compared: book.compared.clone(),
                ..self.books[parent].of_child()
            };
        } else if status.flushed > forked_at
            && book.configurations.began_with(status.replica.0)
            && book.compared.get(&at).is_some_and(|it| it.flushed == 0)
        {
            self.happened.once(Event::ChildBySnapshot);
        }
    }

    /// A node has started: it has its votes, and all that is committed of what was durable. What it has found beyond
    /// that counts as durable from now on.
    pub(crate) fn starts(&mut self, at: usize, process: &Process) {
        if self.former.contains(&at) {
            return;
        }
        for (shard, found) in process.found() {
            let book = &mut self.books[usize::from(shard.0)];
            book.compared.remove(&at);
            let had = process
                .durable
                .with(shard, |kept| std::mem::replace(kept, found.clone()));
            let (status, log) = (
                process.status(shard).unwrap(),
                process.store(shard).unwrap().log(),
            );
            let uncommitted = (status.committed + 1..=status.last).filter_map(|it| log.entry(it));
            assert!(
                uncommitted.filter(|entry| entry.kind != 0).count() <= 1,
                "recovery: two membership changes are above the commit index, shard {shard} on n{at}"
            );
            // The start has found a new replica whose record was written and not synced.
            if had.id != found.id && !book.configurations.names(had.id) && self.changes > 0 {
                continue;
            }
            assert!(
                found.is_bound(had.term, had.vote) || (found.term, 0) == (had.term, had.vote),
                "recovery: a term or vote that was synced is gone, shard {shard} on n{at}"
            );
            let mut committed = book.committed.values();
            if let Some(last) = committed.rfind(|it| had.has(it.position, it.term)) {
                assert!(
                    found.has(last.position, last.term),
                    "recovery: an entry that was synced is gone, {} of shard {shard} on n{at}",
                    last.position
                );
            }
        }
    }

    /// The survivor of a forced recovery has started. The history continues from its logs.
    pub(crate) fn recovers(&mut self, survivor: &Process, alone: &Topology) {
        self.former = alone.removed.iter().map(|it| index(NodeId(*it))).collect();
        for ((shard, book), placed) in (0..).zip(&mut self.books).zip(&alone.shards) {
            let log = survivor.store(ShardId(shard)).unwrap().log();
            let positions = log.first_position()..=log.last_position();
            let entries = positions.filter_map(|it| Some((it, log.entry(it)?)));
            let mut configurations = std::mem::take(&mut book.configurations);
            configurations.force(log.last_position(), placed.reported.clone());
            *book = Book {
                disks: std::mem::take(&mut book.disks),
                configurations,
                committed: entries.collect(),
                awaits_recovery: log.last_position() == 0,
                ..Book::default()
            };
        }
    }

    /// A node has retired its replica of a shard, which it decided by a map of `known_shards`.
    pub(crate) fn retires(&mut self, at: usize, shard: ShardId, known_shards: Option<u16>) {
        let is_child = known_shards.is_some_and(|count| shard.0 > count);
        let Some(book) = self.books.get_mut(usize::from(shard.0)) else {
            return self.happened.once(Event::UnusedChild);
        };
        let (id, is_unused) =
            book.disks[at].with(shard, |kept| (kept.id, kept.term == 0 && kept.last() == 0));
        // A node that has not heard of a doubling replaces an empty child whose WAL is corrupt.
        assert!(
            !book.configurations.names(id) || is_child && is_unused && self.lost.contains(&at),
            "membership: n{at} retires its replica of shard {shard} before its removal commits"
        );
        book.compared.remove(&at);
        self.happened.once(Event::Retired);
    }

    /// A leader answers the first commands of a long entry before it has applied the others.
    pub(crate) fn begins(&mut self, process: &Process, status: &ShardStatus) {
        let (shard, position) = (status.shard, status.applied + 1);
        if status.has_unfinished_entry && process.leads(shard) {
            self.books[usize::from(shard.0)].begun =
                process.store(shard).unwrap().log().entry(position);
        }
    }

    /// What a copy has done since it was looked at.
    pub(crate) fn compare(&mut self, at: usize, process: &Process, status: &ShardStatus) {
        self.follow_child(at, process, status);
        let shard = status.shard;
        let (book, store) = (
            &mut self.books[usize::from(shard.0)],
            process.store(shard).unwrap(),
        );
        let log = store.log();
        if process.leads(shard) && book.leads(at, status, log) {
            self.happened.once(Event::Election);
        }
        let now = Compared {
            applied: status.applied,
            flushed: status.flushed,
            last: (log.last_position(), log.term(log.last_position())),
        };
        let before = book.compared.insert(at, now).unwrap_or_default();
        let has_its_end = log.term(before.last.0) == before.last.1;
        let same = if has_its_end {
            before.last.0
        } else {
            before.applied
        };
        for entry in (same + 1..=now.last.0).filter_map(|position| log.entry(position)) {
            book.appends(at, shard, log.term(entry.position - 1), &entry);
        }
        for entry in (before.applied + 1..=now.applied).filter_map(|position| log.entry(position)) {
            if let Some(change) = book.applies(at, shard, entry) {
                let event = book.configurations.change(shard, &change, &self.lost);
                self.happened.once(event);
                (self.changes, self.last_changed_at) = (self.changes + 1, at);
            }
        }
        if self.changes > 0 && status.stopped.is_none() {
            let host = process.worker(shard).unwrap().host();
            let members = host.members(shard).unwrap();
            book.configurations.check(shard, at, now.applied, members);
            let highest = book.appended.keys().next_back().map_or(0, |it| it.0);
            assert!(
                members.all().count() == 1 || host.min_matched_index(shard) <= highest,
                "membership: n{at} believes that all members of shard {shard} have entries that none has"
            );
        }
        if before.flushed != now.flushed {
            for meta in store.segments() {
                let name = (meta.name.position, meta.name.level, meta.name.part);
                let known = *book.segments.entry(name).or_insert(meta.digest);
                assert!(
                    known == meta.digest,
                    "ledger: segment {name:?} of shard {shard} has other rows on n{at}"
                );
            }
        }
    }

    /// An append response or a vote leaves a node.
    pub(crate) fn promises(&mut self, process: &Process, shard: ShardId, promise: DurableReply) {
        let log = process.store(shard).map(logstore::shard::Shard::log);
        let (event, is_kept) = process.durable.with(shard, |kept| match promise {
            DurableReply::Has { position, term } => {
                // A later leader may have cut what was promised to an older one.
                let log = log.filter(|log| log.hard_state().term == term);
                let meant = log.and_then(|log| log.term(position));
                let has = meant.map_or(kept.last() >= position, |term| kept.has(position, term));
                (Event::CheckedAppend, has || kept.term > term)
            }
            DurableReply::Votes { term, candidate } => {
                (Event::CheckedVote, kept.is_bound(term, candidate.0))
            }
        });
        assert!(
            is_kept,
            "durability: a promise is not on its disk, {promise:?} of shard {shard}"
        );
        self.happened.once(event);
    }

    /// A SENT leaves a worker.
    pub(crate) fn acknowledges(&mut self, sent: &frame::Sent) {
        // The answer to an import has no client id by which to find its entry, and its id names no shard.
        if MsgId(sent.msg_id).is_imported() {
            return;
        }
        // After a doubling, the answer to a retry names the ancestor that has the entry.
        let shard = MsgId(sent.msg_id).shard();
        let book = &self.books[usize::from(shard.0)];
        let id: &[u8; 16] = sent.client_msg_id.first_chunk().unwrap();
        let mut committed = book.begun.iter().chain(book.committed.values());
        let entry = committed.rfind(|entry| entry.payload.array_windows().any(|part| part == id));
        assert!(
            entry.is_some_and(
                |it| book.is_on_a_majority(shard, |kept| kept.has(it.position, it.term))
            ),
            "durability: a SENT is not on a majority of disks, {sent:?}"
        );
        self.happened.once(Event::CheckedSent);
    }
}
