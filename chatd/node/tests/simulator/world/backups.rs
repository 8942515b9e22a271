//! Takes backups under faults, and checks what they restore.
//!
//! One seed in seven has them. Before each one, a node's flushes stall and two backups are cancelled,
//! so that some shards cut long after the others. Each shard is copied from its leader at a random
//! time. Every backup is restored, and must satisfy the outbox inequality for every pair of shards.
//! The restored node then runs until its outboxes are empty. At the end of the run, each of its
//! messages must be in exactly the inboxes that have it in the cluster. A second restore loses one shard,
//! and its outboxes must empty too.

use std::collections::{BTreeMap, BTreeSet};

use chat_node::restore::Restore;
use chat_proto::event::Header;
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::{Key, Row};
use chatd_core::schema::command::Command;
use chatd_core::schema::command::backup::{BackupJob, BackupStep, BackupUpdate, EndBackupJob};
use chatd_core::schema::command::places::{DiskNames, MediaFound};
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::rows::{family, keys};
use chatd_core::schema::settings::Bootstrap;
use chatd_core::shard::backup;
use logstore::snapshot::{SegmentList, Snapshot, Wanted};

use super::{rest::SETTLES_MS, *};

/// The time between the end of one backup and the next attempts.
const PAUSE_MS: u64 = 3_000;
const CANCELLED_AFTER_MS: u64 = 150;
const STALL_MS: u64 = 2_000;
/// A command that has had no effect is proposed again after this time.
const REPEAT_MS: u64 = 200;
const GENERATION: u32 = 77;

/// For each message, the inboxes and group logs that hold it, with repetitions.
type Holders = BTreeMap<i64, Vec<u64>>;

/// A shard's segments and their bytes.
type Files = (SegmentList, Vec<Vec<u8>>);

/// The backup that is being taken.
struct Attempt {
    token: u64,
    /// The messages that were acknowledged before it began.
    owed: usize,
    /// When it is cancelled, if it is.
    ends_ms: Option<u64>,
    is_ending: bool,
    shards: BTreeMap<ShardId, Files>,
}

/// The backups of a run.
pub(super) struct Backups {
    is_on: bool,
    chance: Chance,
    due_ms: u64,
    attempts: u64,
    attempt: Option<Attempt>,
    acknowledged: Vec<i64>,
    /// Whether a restore pauses retention. Otherwise it is one in which an older version takes part.
    pauses_retention: bool,
    /// What each backup owes, and what it has restored.
    restored: Vec<(usize, Holders)>,
}

impl Backups {
    pub(super) fn of(scenario: &Scenario) -> Self {
        Self {
            is_on: scenario.backups,
            pauses_retention: false,
            chance: Chance::new(scenario.seed ^ u64::from(GENERATION)),
            due_ms: PAUSE_MS,
            attempts: 0,
            attempt: None,
            acknowledged: Vec::new(),
            restored: Vec::new(),
        }
    }

    /// Records a SENT that leaves a node.
    pub(super) fn acknowledges(&mut self, sent: &chat_proto::frame::Sent) {
        self.acknowledged.extend(self.is_on.then_some(sent.msg_id));
    }
}

/// Copies a snapshot, unless this replica's files are corrupt.
fn copy(snapshot: &Snapshot) -> Option<Files> {
    let list = snapshot.list();
    let files = list.segments().iter().map(|meta| {
        let (segment, offset) = (meta.id(), 0);
        snapshot.verify(segment).ok()?;
        snapshot.read(Wanted { segment, offset }, usize::MAX).ok()
    });
    let files = files.collect::<Option<_>>()?;
    Some((list, files))
}

/// Operations are left out, because their copies depend on the state of the receiving inbox.
fn holders(rows: impl Iterator<Item = (Key, Row)>) -> Holders {
    let mut holders = Holders::new();
    for (key, row) in
        rows.filter(|(key, _)| [family::EVENT, family::GROUP_LOG].contains(&key.family))
    {
        let header = Header::decode(&row.header).unwrap();
        if !header.is_operation() {
            holders.entry(header.msg_id.0).or_default().push(key.inbox);
        }
    }
    // After a doubling, the shards are not in the order of their keys.
    holders.values_mut().for_each(|it| it.sort_unstable());
    holders
}

/// Checks `source.confirmed <= destination.applied <= source.last` for every pair of shards, and returns
/// the number of entries that are in flight.
fn check_outboxes(rows: &[Vec<(Key, Row)>]) -> u64 {
    let find = |shard: usize, family: u8, other: usize| {
        let key = Key::new(keys::SHARD.0, family, &(other as u16).to_be_bytes());
        let at = rows[shard].binary_search_by_key(&key, |(key, _)| *key);
        at.ok().map(|at| &rows[shard][at])
    };
    let mut in_flight = 0;
    for source in 0..rows.len() {
        for destination in 0..rows.len() {
            let outbox = find(source, family::OUTBOX_STATE, destination);
            let outbox: Option<keys::OutboxState> =
                outbox.map(|(key, row)| keys::decode(key, row).unwrap());
            let applied = find(destination, family::SOURCE, source);
            let applied: Option<keys::Source> =
                applied.map(|(key, row)| keys::decode(key, row).unwrap());
            let (outbox, applied) = (
                outbox.unwrap_or_default(),
                applied.unwrap_or_default().applied,
            );
            let (confirmed, last) = (outbox.confirmed + outbox.shift, outbox.last + outbox.shift);
            assert!(
                confirmed <= applied,
                "backup: a confirmation crosses the cut, {confirmed} against {applied} from shard {source} to {destination}"
            );
            assert!(
                applied <= last,
                "backup: an entry crosses the cut, {applied} against {last} from shard {source} to {destination}"
            );
            in_flight += last - applied;
        }
    }
    in_flight
}

impl World {
    pub(super) fn tend_backups(&mut self, faults: bool) {
        let now_ms = self.now.mono_ms;
        if !self.backups.is_on || now_ms < self.backups.due_ms {
            return;
        }
        self.backups.due_ms = now_ms + 20;
        let Some(mut attempt) = self
            .backups
            .attempt
            .take()
            .or_else(|| self.next_attempt(faults))
        else {
            return;
        };
        let leaders = self.nodes.iter().filter(|node| node.leads(SYSTEM));
        let states = leaders
            .filter_map(|node| backup::state(node.worker(SYSTEM)?.host().store(SYSTEM)?).ok());
        let jobs = states.filter_map(|state| state.job);
        let job = jobs
            .filter(|job| job.token == attempt.token)
            .max_by_key(|job| job.ended_ms);
        match job {
            None => self.propose_backup(BackupJob {
                token: attempt.token,
                ..BackupJob::default()
            }),
            Some(job) if job.ended_ms.is_some() => {
                self.backups.due_ms += attempt.ends_ms.map_or(PAUSE_MS, |_| 0);
                return;
            }
            Some(job) if attempt.is_ending || attempt.ends_ms.is_some_and(|ms| ms <= now_ms) => {
                attempt.is_ending = true;
                self.propose_backup(EndBackupJob {
                    number: job.number,
                    ..EndBackupJob::default()
                });
            }
            Some(job) if attempt.ends_ms.is_none() => self.copy_shards(job.number, &mut attempt),
            Some(_) => {}
        }
        self.backups.attempt = Some(attempt);
    }

    /// Backups begin only while there are faults. Two of three are cancelled.
    fn next_attempt(&mut self, faults: bool) -> Option<Attempt> {
        let (backups, now_ms) = (&mut self.backups, self.now.mono_ms);
        if !faults {
            return None;
        }
        if backups.attempts.is_multiple_of(3) {
            let at = backups.chance.index(self.scenario.initial_nodes());
            let stalled = &mut self.nodes[at].flushes_from_ms;
            *stalled = (now_ms + STALL_MS).max(*stalled);
        }
        backups.attempts += 1;
        let attempt = Attempt {
            token: backups.attempts,
            owed: backups.acknowledged.len(),
            ends_ms: (!backups.attempts.is_multiple_of(3)).then_some(now_ms + CANCELLED_AFTER_MS),
            is_ending: false,
            shards: BTreeMap::new(),
        };
        if self.scenario.first_level.has(Feature::Places) {
            self.record_places(attempt.token);
        }
        Some(attempt)
    }

    /// Lists removed disks and moves the media files, so that the replicas and the restores must agree on those rows.
    fn record_places(&mut self, round: u64) {
        let names = Vec::from_iter((0..=round % 3).map(|it| format!("disk-{it}")));
        let mut found = MediaFound::default();
        (found.place.digest, found.leaves_files) = (round, true);
        for step in [
            BackupStep::RemovedDisks(DiskNames { names }),
            BackupStep::MediaFound(found),
        ] {
            self.propose_backup(BackupUpdate { step: Some(step) });
        }
    }

    fn propose_backup(&mut self, command: impl Into<Command>) {
        let command = command.into();
        self.backups.due_ms = self.now.mono_ms + REPEAT_MS;
        for at in 0..self.nodes.len() {
            let now = self.now_at(at);
            if self.nodes[at].leads(SYSTEM) && !self.is_paused(at) {
                self.nodes[at].with(|running| {
                    let worker = &mut running.node.workers[worker_of(SYSTEM, WORKERS)];
                    worker.host_mut().propose(now, SYSTEM, command.clone());
                });
            }
        }
    }

    /// Copies some of the cuts that one worker offers, and restores the backup once it is complete.
    fn copy_shards(&mut self, number: u64, attempt: &mut Attempt) {
        let chance = &mut self.backups.chance;
        let Some(running) = &self.nodes[chance.index(self.nodes.len())].running else {
            return;
        };
        let worker = &running.node.workers[chance.index(WORKERS)];
        for cut in worker
            .open_cuts()
            .into_iter()
            .filter(|it| it.number == number)
        {
            if !attempt.shards.contains_key(&cut.shard) && chance.permille(500) {
                let snapshot = cut
                    .snapshot
                    .expect("backup: a merge has taken a run of the cut");
                attempt
                    .shards
                    .extend(copy(&snapshot).map(|files| (cut.shard, files)));
            }
        }
        if attempt.shards.len() > usize::from(self.map.count()) {
            attempt.is_ending = true;
            let holders = self.restore(&attempt.shards, None);
            if self.backups.restored.is_empty() {
                let lost = ShardId(1 + (self.scenario.seed / 7) as u16 % self.map.count());
                // The schedule of a seed does not depend on this restore.
                let chance = self.backups.chance.clone();
                for (msg_id, inboxes) in self.restore(&attempt.shards, Some(lost)) {
                    let count = |all: &[u64], inbox| all.iter().filter(|it| **it == inbox).count();
                    let is_doubled = |it: &u64| {
                        count(&inboxes, *it)
                            > holders.get(&msg_id).map_or(0, |all| count(all, *it)).max(1)
                    };
                    assert!(
                        !inboxes.iter().any(is_doubled),
                        "backup: the loss of a shard doubles a message, {msg_id}"
                    );
                }
                self.backups.chance = chance;
            }
            self.backups.restored.push((attempt.owed, holders));
        }
    }

    /// Restores a backup into a standalone node, and runs that until its outboxes are empty.
    fn restore(&mut self, shards: &BTreeMap<ShardId, Files>, lost: Option<ShardId>) -> Holders {
        trace::heading("a backup is restored");
        let disk = SimulatedDisk::new();
        let durable = Durable::new(0, disk.clone());
        let mut config = config(
            &self.scenario,
            &self.placed,
            0,
            &durable,
            Planted::default(),
        );
        (config.initial_voters, config.storage) = (None, Arc::new(disk.clone()));
        config.shards = self.map.count();
        let cluster = Bootstrap {
            generation: GENERATION,
            shards: self.map.count().into(),
            ..Bootstrap::default()
        };
        // A power cut after the first shard makes the second pass resume.
        for most in [1, usize::MAX] {
            let (mut restore, missing) = Restore::open(&config).unwrap();
            for replica in missing.into_iter().take(most) {
                if lost == Some(replica.shard()) {
                    let empty = replica.accept_loss(&cluster, self.now.unix_ms);
                    restore.commit(&empty.unwrap()).unwrap();
                    continue;
                }
                let (list, files) = &shards[&replica.shard()];
                let mut receiving = replica.receive(list.clone()).unwrap();
                files.iter().for_each(|file| receiving.write(file).unwrap());
                restore
                    .commit(
                        &receiving
                            .finish(&cluster, self.backups.pauses_retention)
                            .unwrap(),
                    )
                    .unwrap();
            }
            drop(restore);
            disk.crash(self.backups.chance.next());
        }
        let mut node = Process::new(disk, durable, config, Vec::new(), Carrier::Right);
        assert_eq!(
            node.open(self.now),
            [0; 0],
            "backup: a restored shard is down"
        );
        let rows: Vec<_> = shards.keys().map(|shard| node.rows(*shard)).collect();
        if lost.is_none() {
            self.happened
                .times(Event::InFlightAtCut, check_outboxes(&rows));
        }
        self.drain(&mut node);
        for shard in shards.keys() {
            let store = node.worker(*shard).unwrap().host().store(*shard).unwrap();
            let settings = current(store).unwrap().unwrap();
            let generation = settings.generation;
            let limits = settings.retention_age_ms & settings.retention_bytes;
            assert_eq!(
                limits & chatd_core::schema::settings::RETENTION_PAUSED != 0,
                self.backups.pauses_retention,
                "backup: a restored shard loses the pause of retention"
            );
            assert_eq!(
                generation, GENERATION,
                "backup: a shard keeps its generation"
            );
        }
        assert!(
            *node.running.as_ref().unwrap().node.map == self.map,
            "backup: a restored node has another map"
        );
        self.happened.once(Event::Restore);
        self.happened
            .times(Event::DoubledRestore, (self.map.doublings() > 0).into());
        holders(shards.keys().flat_map(|shard| node.rows(*shard)))
    }

    fn drain(&mut self, node: &mut Process) {
        let mut now = self.now;
        for _ in 0..SETTLES_MS / 10 {
            now = Now {
                mono_ms: now.mono_ms + 10,
                unix_ms: now.unix_ms + 10,
            };
            for worker in 0..WORKERS {
                for out in node.step_worker(now, worker, 256) {
                    if let Outward::Shard(message) = out {
                        node.tell_worker(message.to, ToWorker::Host(ToHost::Shard(message)));
                    }
                }
            }
            node.use_disk(now, &mut self.backups.chance, 1);
            if (node.shards().iter()).all(|it| it.serves && it.outbox_entries == 0) {
                return;
            }
        }
        panic!("backup: the outboxes of a restored node never empty");
    }

    /// Ends the last backup, and compares each restore with the cluster at rest.
    pub(super) fn compare_restores(&mut self) {
        if !self.backups.is_on {
            return;
        }
        self.until(SETTLES_MS, false, |world| {
            let is_open = world.backups.attempt.is_some();
            is_open.then(|| "backup: a backup never ends".to_owned())
        });
        self.backups.is_on = false;
        self.agree_on_every_row();
        let shards = (0..=self.map.count()).map(ShardId);
        let all = holders(shards.flat_map(|it| self.whole_copies(it).next().unwrap().rows(it)));
        for (owed, restored) in &self.backups.restored {
            for (msg_id, inboxes) in restored {
                assert!(
                    all.get(msg_id) == Some(inboxes),
                    "backup: a message is lost or doubled in some inboxes of a restore, {msg_id}"
                );
            }
            let owed: BTreeSet<_> = self.backups.acknowledged[..*owed].iter().collect();
            let lost = owed
                .iter()
                .find(|it| all.contains_key(**it) && !restored.contains_key(**it));
            assert_eq!(
                lost, None,
                "backup: a restore lacks an acknowledged message"
            );
        }
    }
}

#[test]
fn a_backup_restores_every_message_and_a_confirmation_that_crosses_its_cut_is_found() {
    let run = |seed, bug| {
        let mut world = World::new(Scenario::by_hand(seed, 3, &[]), bug);
        (world.backups.is_on, world.backups.pauses_retention) = (true, true);
        (0..8_000).for_each(|_| world.turn(true, true));
        world.come_to_rest();
        world.compare_restores();
        world.happened()
    };
    let happened = run(1, None);
    assert!(happened.count(Event::Restore) > 0 && happened.count(Event::InFlightAtCut) > 0);
    let bug = Some(Bug::Core(
        chatd_core::base::plant::Plant::ConfirmationCrossesCut,
    ));
    // Not every schedule has a confirmation under way at the cut.
    let failure = (2..=5).find_map(|seed| std::panic::catch_unwind(|| run(seed, bug)).err());
    let failure = failure.unwrap();
    let rule = failure.downcast_ref::<String>().unwrap();
    assert!(rule.contains("a confirmation crosses the cut"), "{rule}");
}

#[test]
fn replicas_agree_on_the_removed_disks_and_the_moves_of_media() {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), None);
    for round in 1..=20 {
        (0..300).for_each(|_| world.turn(true, true));
        world.record_places(round);
    }
    world.come_to_rest();
    world.agree_on_every_row();
    let node = world.whole_copies(SYSTEM).next().unwrap();
    let store = node.worker(SYSTEM).unwrap().host().store(SYSTEM).unwrap();
    let jobs = backup::state(store).unwrap();
    assert!(!jobs.removed_disks.is_empty() && jobs.places.unwrap().media_left_ms != 0);
}
