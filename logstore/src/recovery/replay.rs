//! Rebuilds the replicas from the records in the chain of frames.
//!
//! Each record applies once, in the order in which it was first written, so a moved record takes the place
//! of its origin. The checkpoint already contains the earlier control records, but no entries.
//!
//! A hole in the chain corrupts every replica that existed at that point, and a bad body corrupts only its
//! own replica. Neither affects a replica whose loss was accepted later: the accepting record stays in the
//! WAL as long as the corruption does, whatever the checkpoint holds. Entries that a later record makes
//! obsolete are ignored, so corruption in a flushed entry is harmless.

use crate::{
    log_index::{AppendError, LogEntry, LogIndex},
    manifest::Checkpoint,
    plant::{Planted, is_planted},
    recovery::chain::Chain,
    replicas::{Damage, Hole, HoleList, ReplicaKey, ReplicaState, Replicas, Unfit},
    startup::OpenError,
    wal::{
        frame::{FORMAT, MOVED, Origin, RecordHeader, SKIPPABLE, kind},
        scan::{FoundRecord, Records, ScannedFile},
    },
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The state that results from replaying all records.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    pub(crate) replicas: Replicas,
    pub(crate) logs: BTreeMap<ReplicaKey, LogIndex>,
    /// Replicas whose corruption no record names yet.
    pub(crate) new_damage: BTreeSet<ReplicaKey>,
    /// The first corruption that this replay found in each replica.
    found: BTreeMap<ReplicaKey, Damage>,
    /// The positions that each log lacks at this point of the replay.
    gaps: BTreeMap<ReplicaKey, Gap>,
    /// Frames that are missing, or that have a corrupt control record.
    pub(crate) holes: Vec<Hole>,
    accepted: Acceptances,
    checkpoint_lsn: u64,
}

/// Positions that are missing before the entries that were found. A gap is not corruption if a later entry
/// truncates it, because a WAL rewrite omits truncated entries.
#[derive(Clone, Copy, Debug)]
struct Gap {
    lsn: u64,
    from: u64,
    to: u64,
    seen: u64,
}

/// The record of an accepted data loss.
#[derive(Clone, Debug)]
struct Acceptance {
    lsn: u64,
    /// The last position that was kept. All later entries were discarded, corrupt or not.
    position: u64,
    /// The holes that were known when the loss was accepted. Records of older versions have `None`,
    /// which covers every earlier hole.
    holes: Option<Vec<Hole>>,
}

/// All accepted losses in the WAL, which are collected before the replay.
#[derive(Debug, Default)]
struct Acceptances(BTreeMap<ReplicaKey, Vec<Acceptance>>);

impl Acceptances {
    fn take(&mut self, lsn: u64, header: &RecordHeader, body: &[u8]) {
        // A record that cannot be decoded accepts no loss.
        if let Some(HoleList(holes)) = HoleList::decode(body) {
            let of_replica = self.0.entry(ReplicaKey::of(header)).or_default();
            of_replica.push(Acceptance {
                lsn,
                position: header.position,
                holes,
            });
        }
    }

    fn after(&self, key: ReplicaKey, lsn: u64) -> impl Iterator<Item = &Acceptance> {
        let all = self.0.get(&key).into_iter().flatten();
        all.filter(move |acceptance| acceptance.lsn > lsn)
    }

    /// Whether a loss of this replica was accepted after frame `lsn`.
    fn has_any(&self, key: ReplicaKey, lsn: u64) -> bool {
        self.after(key, lsn).next().is_some()
    }

    /// Whether a loss that was accepted after frame `lsn` discarded the entry at `position`.
    fn has_position(&self, key: ReplicaKey, lsn: u64, position: u64) -> bool {
        self.after(key, lsn)
            .any(|acceptance| acceptance.position < position)
    }

    fn has_hole(&self, key: ReplicaKey, hole: Hole) -> bool {
        self.after(key, hole.lsn).any(|acceptance| {
            let known = acceptance.holes.as_ref();
            known.is_none_or(|known| known.iter().any(|other| hole.is_within(*other)))
        })
    }
}

/// The final flush and compaction points of a replica, each as a position and its term.
#[derive(Clone, Copy, Debug, Default)]
struct Skippable {
    /// Segments hold the state up to here.
    flushed: (u64, u64),
    /// The entries up to here were compacted. They are still needed if the record of their segments is
    /// lost.
    compacted: (u64, u64),
}

/// Replays the records. Flushed entries stay in a log until they are compacted, because a lagging replica
/// may need them. If any of them is missing, the log instead begins where the segments end.
pub(crate) fn replay(
    files: &[ScannedFile],
    records: &mut impl Records,
    chain: &Chain,
    checkpoint: &Checkpoint,
    plant: Planted,
) -> Result<Replayed, OpenError> {
    let sum = replay_with(files, records, chain, checkpoint, plant, &BTreeSet::new())?;
    let misses = |(key, state): &(&ReplicaKey, &ReplicaState)| {
        let last = sum.logs.get(key).map_or(0, LogIndex::last_position);
        sum.new_damage.contains(key) || last < state.flushed.0
    };
    let behind_segments = sum.replicas.all.iter().filter(misses);
    let behind_segments: BTreeSet<_> = behind_segments.map(|(key, _)| *key).collect();
    if behind_segments.is_empty() {
        return Ok(sum);
    }
    drop(sum);
    replay_with(files, records, chain, checkpoint, plant, &behind_segments)
}

/// Returns a predicate that tells whether recovery needs an entry's body, either because a log keeps the
/// entry or because it must be rewritten.
pub(crate) fn needed_entries(
    files: &[ScannedFile],
    chain: &Chain,
    checkpoint: &Checkpoint,
) -> impl Fn(u64, &RecordHeader) -> bool + use<> {
    let mut ahead = Replayed {
        replicas: checkpoint.replicas.clone(),
        ..Replayed::default()
    };
    // No replay lets a log begin earlier than this.
    ahead.look_ahead(files, chain, &BTreeSet::new());
    let (logs, proof) = (ahead.logs, chain.proof);
    move |lsn, header| {
        let log = logs.get(&ReplicaKey::of(header));
        lsn > proof || log.is_none_or(|log| header.position >= log.first_position())
    }
}

fn replay_with(
    files: &[ScannedFile],
    records: &mut impl Records,
    chain: &Chain,
    checkpoint: &Checkpoint,
    plant: Planted,
    behind_segments: &BTreeSet<ReplicaKey>,
) -> Result<Replayed, OpenError> {
    let mut sum = Replayed {
        replicas: checkpoint.replicas.clone(),
        checkpoint_lsn: checkpoint.lsn,
        ..Replayed::default()
    };
    sum.look_ahead(files, chain, behind_segments);
    let in_order = !is_planted!(plant, MovedOutOfOrder);
    let mut moved: BTreeMap<Origin, &FoundRecord> = BTreeMap::new();
    for at in chain.frames.iter().filter(|_| in_order) {
        let file = &files[at.file];
        let records = &file.records[file.frames[at.frame].records.clone()];
        for record in records.iter().filter(|record| is_moved(record)) {
            let known = moved.entry(record.header.origin).or_insert(record);
            if known.body.is_none() {
                *known = record;
            }
        }
    }
    let mut holes = chain.holes.iter().peekable();
    for (index, at) in chain.frames.iter().enumerate() {
        while let Some((_, hole)) = holes.next_if(|(before, _)| *before == index) {
            sum.hole(*hole);
        }
        let file = &files[at.file];
        let frame = &file.frames[at.frame];
        let lsn = frame.header.lsn;
        while let Some(first) = moved.first_entry().filter(|first| first.key().lsn < lsn) {
            let (origin, record) = first.remove_entry();
            sum.record(origin.lsn, record)?;
        }
        for (index, record) in (0..).zip(records.of(file, frame)?) {
            if is_moved(record) && in_order {
                continue;
            }
            // A moved copy replaces its original, whose body may be corrupt.
            let copy = moved.remove(&Origin { lsn, index });
            let copy = copy.filter(|copy| copy.body.is_some());
            sum.record(lsn, copy.unwrap_or(record))?;
        }
    }
    holes.for_each(|(_, hole)| sum.hole(*hole));
    for (origin, record) in moved {
        sum.record(origin.lsn, record)?;
    }
    sum.finish();
    Ok(sum)
}

fn is_moved(record: &FoundRecord) -> bool {
    record.header.flags & MOVED != 0
}

impl Replayed {
    /// Collects the accepted losses, flushes and compactions, whose records follow the entries that they
    /// make obsolete.
    fn look_ahead(
        &mut self,
        files: &[ScannedFile],
        chain: &Chain,
        behind_segments: &BTreeSet<ReplicaKey>,
    ) {
        let mut needless: BTreeMap<ReplicaKey, Skippable> = BTreeMap::new();
        for (key, state) in &self.replicas.all {
            let known = Skippable {
                flushed: state.flushed,
                compacted: state.compacted,
            };
            needless.insert(*key, known);
        }
        for at in &chain.frames {
            let file = &files[at.file];
            let frame = &file.frames[at.frame];
            for record in &file.records[frame.records.clone()] {
                let header = &record.header;
                let Some(body) = &record.body else { continue };
                let lsn = if is_moved(record) {
                    header.origin.lsn
                } else {
                    frame.header.lsn
                };
                if header.kind == kind::LOSS_ACCEPTED {
                    self.accepted.take(lsn, header, body);
                }
                if !matches!(
                    header.kind,
                    kind::SEGMENTS | kind::COMPACTED_TO | kind::INSTALLED
                ) {
                    continue;
                }
                let to = (header.position, header.term);
                let of = needless.entry(ReplicaKey::of(header)).or_default();
                if matches!(header.kind, kind::SEGMENTS | kind::INSTALLED) {
                    of.flushed = of.flushed.max(to);
                }
                if matches!(header.kind, kind::COMPACTED_TO | kind::INSTALLED) {
                    of.compacted = of.compacted.max(to);
                }
            }
        }
        for (key, Skippable { flushed, compacted }) in needless {
            let (position, term) = if behind_segments.contains(&key) {
                flushed
            } else {
                compacted.min(flushed)
            };
            let log = self.logs.entry(key).or_default();
            log.compact_to(position, term);
        }
    }

    /// Handles missing durable frames. Their replicas are unknown, so every replica that existed then is
    /// affected.
    fn hole(&mut self, hole: Hole) {
        let Hole { lsn, .. } = hole;
        let existed = |state: &ReplicaState| state.created_lsn <= lsn;
        let existing = self.replicas.all.iter().filter(|(_, state)| existed(state));
        let keys: Vec<ReplicaKey> = existing.map(|(key, _)| *key).collect();
        for key in keys {
            if !self.accepted.has_hole(key, hole) {
                let what = format!("frame {lsn} was durable and is not there any more");
                self.damage(key, lsn, what);
            }
        }
        self.holes.push(hole);
    }

    fn damage(&mut self, key: ReplicaKey, lsn: u64, reason: String) {
        let last = self.logs.get(&key).map_or(0, LogIndex::last_position);
        self.found.entry(key).or_insert(Damage {
            lsn,
            kept_to: last,
            seen_to: last,
            reason,
        });
    }

    fn record(&mut self, lsn: u64, record: &FoundRecord) -> Result<(), OpenError> {
        let header = &record.header;
        let key = ReplicaKey::of(header);
        let Some(body) = &record.body else {
            self.wrong_body(lsn, key, header);
            return Ok(());
        };
        if lsn > self.checkpoint_lsn {
            self.fold(lsn, header, body)?;
        }
        self.log(lsn, key, header, body);
        Ok(())
    }

    /// Handles a body with a wrong checksum. It is harmless if the checkpoint contains the record, or if
    /// the record was compacted or its loss accepted.
    fn wrong_body(&mut self, lsn: u64, key: ReplicaKey, header: &RecordHeader) {
        let position = header.position;
        let needed = if header.kind == kind::ENTRY {
            let log = self.logs.entry(key).or_default();
            let (compacted, _) = log.compacted();
            // Even with a corrupt body, the entry truncates its own position and all later ones.
            if position <= log.last_position() + 1 {
                log.truncate_after(compacted.max(position - 1));
                self.gaps.remove(&key);
            }
            self.replicas.all.contains_key(&key)
                && position > compacted
                && !self.accepted.has_position(key, lsn, position)
        } else if lsn > self.checkpoint_lsn {
            let hole = Hole {
                after: lsn - 1,
                lsn,
            };
            self.holes.push(hole);
            !self.accepted.has_hole(key, hole)
        } else {
            false
        };
        if needed {
            let what = format!("record at position {position} in frame {lsn}: wrong checksum");
            self.damage(key, lsn, what);
            self.seen(key, position);
        }
    }

    /// Folds a control record into the replicas' state.
    fn fold(&mut self, lsn: u64, header: &RecordHeader, body: &[u8]) -> Result<(), OpenError> {
        let key = ReplicaKey::of(header);
        let unknown = !kind::is_known(header.kind);
        match self.replicas.apply(lsn, header, body) {
            Ok(()) => {
                if header.kind == kind::REPLICA_RETIRED {
                    self.found.remove(&key);
                    self.gaps.remove(&key);
                }
                Ok(())
            }
            Err(Unfit::UnknownKind | Unfit::NoReplica) if unknown => {
                if header.flags & SKIPPABLE != 0 {
                    return Ok(());
                }
                Err(OpenError::NewerKind {
                    kind: header.kind,
                    needs: header.needs,
                    known: FORMAT,
                })
            }
            Err(Unfit::UnknownKind) => unreachable!("a known kind is folded in"),
            Err(Unfit::NoReplica) => {
                // The replica is recreated, so that its remaining records still apply.
                self.replicas.all.entry(key).or_default();
                if !self.accepted.has_any(key, lsn) {
                    let what = "the record that created the replica is not there".to_owned();
                    self.damage(key, lsn, what);
                }
                self.fold(lsn, header, body)
            }
            Err(Unfit::Malformed) if self.accepted.has_any(key, lsn) => Ok(()),
            Err(Unfit::Malformed) => {
                let what = format!(
                    "a record of kind {} in frame {lsn} cannot be read",
                    header.kind
                );
                self.damage(key, lsn, what);
                Ok(())
            }
        }
    }

    /// Applies a record to its replica's log.
    fn log(&mut self, lsn: u64, key: ReplicaKey, header: &RecordHeader, body: &Bytes) {
        if !self.replicas.all.contains_key(&key) {
            return;
        }
        let (position, term) = (header.position, header.term);
        match header.kind {
            kind::ENTRY => self.entry(lsn, key, header, body),
            kind::INSTALLED => {
                self.gaps.remove(&key);
                let log = self.logs.entry(key).or_default();
                let compacted = log.compacted().0;
                if position >= compacted {
                    log.reset_to(position, term);
                } else {
                    log.truncate_after(compacted);
                }
            }
            kind::LOSS_ACCEPTED => self.loss_accepted(lsn, key, position),
            _ => {}
        }
    }

    fn entry(&mut self, lsn: u64, key: ReplicaKey, header: &RecordHeader, body: &Bytes) {
        let log = self.logs.entry(key).or_default();
        let entry = LogEntry {
            position: header.position,
            term: header.term,
            kind: header.sub,
            payload: body.clone(),
        };
        match log.append([entry]) {
            // The entry has truncated all later positions, including any gap.
            Ok(()) => drop(self.gaps.remove(&key)),
            // The entry is already compacted, but it still truncates all later positions.
            Err(AppendError::Compacted { compacted, .. }) => {
                log.truncate_after(compacted);
                self.gaps.remove(&key);
            }
            Err(AppendError::Gap { position, .. })
                if self.accepted.has_position(key, lsn, position) => {}
            Err(AppendError::Gap { last, position }) => {
                let gap = self.gaps.entry(key).or_insert(Gap {
                    lsn,
                    from: last + 1,
                    to: position - 1,
                    seen: position,
                });
                gap.seen = gap.seen.max(position);
            }
        }
        self.seen(key, header.position);
    }

    /// Truncates the log at an accepted loss, and checks that the entries which were kept still exist.
    fn loss_accepted(&mut self, lsn: u64, key: ReplicaKey, position: u64) {
        let log = self.logs.entry(key).or_default();
        log.truncate_after(position);
        let next = log.last_position() + 1;
        if next <= position && !self.accepted.has_position(key, lsn, next) {
            let what = format!(
                "positions {next} to {position}, kept when a loss was accepted, are not there"
            );
            self.damage(key, lsn, what);
        }
    }

    fn seen(&mut self, key: ReplicaKey, position: u64) {
        let known = self.replicas.all.get_mut(&key);
        let known = known.and_then(|state| state.damage.as_mut());
        for damage in known.into_iter().chain(self.found.get_mut(&key)) {
            damage.seen_to = damage.seen_to.max(position);
        }
    }

    fn finish(&mut self) {
        for (key, gap) in std::mem::take(&mut self.gaps) {
            let what = format!("positions {} to {} are not there", gap.from, gap.to);
            self.damage(key, gap.lsn, what);
            self.seen(key, gap.seen);
        }
        for (key, found) in std::mem::take(&mut self.found) {
            let state = self.replicas.all.entry(key).or_default();
            match &mut state.damage {
                Some(known) => known.seen_to = known.seen_to.max(found.seen_to),
                None => {
                    state.damage = Some(found);
                    self.new_damage.insert(key);
                }
            }
        }
        let replicas = &mut self.replicas.all;
        self.logs.retain(|key, _| replicas.contains_key(key));
        for (key, state) in replicas {
            // The record that gave the replica its number may be lost.
            self.replicas.next_replica = self
                .replicas
                .next_replica
                .max(key.replica.saturating_add(1));
            let log = self.logs.entry(*key).or_default();
            // The reported compaction point must not be past the start of the recovered log.
            state.compacted = state.compacted.min(log.compacted());
            if let Some(damage) = &mut state.damage {
                damage.kept_to = log.last_position();
                damage.seen_to = damage.seen_to.max(damage.kept_to);
            }
            log.set_hard_state(state.raised_hard_state());
        }
    }
}

#[cfg(test)]
mod tests;
