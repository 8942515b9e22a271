//! The last phase of some runs: people chat under faults while retention deletes their messages.

use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::{Direction, Key};
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::rows::{family, keys};
use chatd_core::schema::settings::{Settings, SettingsChange};

use super::{rest::SETTLES_MS, *};

const FAULTS_MS: u64 = 6_000;
const AWAY_MS: u64 = 4_800;
const AGE_MS: u64 = 2_000;
const BYTES_PER_SHARD: u64 = 48 << 10;
/// Longer than the time for which client ids are always remembered.
const PAUSE_MS: u64 = 11 * 60 * 1_000;

impl World {
    /// One seed in three has this phase, with an age limit, a size limit or both.
    pub(super) fn retention_limits(&self) -> Option<(u64, u64)> {
        let all_bytes =
            BYTES_PER_SHARD * u64::from(self.scenario.shards << self.scenario.doublings);
        match self.scenario.seed % 9 {
            1 => Some((AGE_MS, 0)),
            4 => Some((0, all_bytes)),
            7 => Some((AGE_MS, all_bytes)),
            _ => None,
        }
    }

    pub(super) fn chat_under_retention(&mut self) {
        let Some((age_ms, bytes)) = self.retention_limits() else {
            return;
        };
        trace::heading("retention is on from here on");
        self.now.unix_ms += PAUSE_MS;
        self.black_out();
        self.people.iter_mut().for_each(Person::expects_gaps);
        self.subscribers.record.may_expire = true;
        let doublings = self.scenario.doublings - self.map.doublings();
        // So small a size would keep the map from doubling. It is set just after that, and meets the trimming.
        let is_size_late = doublings > 0 && bytes > 0;
        self.set_retention(age_ms, if is_size_late { 0 } else { bytes });
        self.double(doublings);
        // One person is offline and another stops reading, for long enough to fall below the floor.
        self.away = Some(1);
        self.disconnect(1);
        for ms in 0..FAULTS_MS {
            if ms == AWAY_MS / 8 {
                self.people[2].looks_away(self.now.mono_ms + AWAY_MS);
            }
            self.away.take_if(|_| ms == AWAY_MS);
            if is_size_late && ms % 200 == 0 && self.map.doublings() == self.scenario.doublings {
                self.propose_retention(age_ms, bytes);
            }
            self.turn(true, true);
        }
        if doublings > 0 {
            self.prolong_faults();
            self.finish_moves_and_repairs();
        }
        self.heal();
        if is_size_late {
            self.set_retention(age_ms, bytes);
        }
        self.until(SETTLES_MS, false, |world| {
            let waits = world.people.iter().position(|it| !it.is_quiet());
            let waits = waits.map(|who| format!("rule 10: a request of p{who} is never answered"));
            waits.or_else(|| world.over_the_limit(age_ms, bytes))
        });
        self.set_retention(0, 0);
        self.agree_on_the_channel();
        self.agree_on_every_row();
    }

    pub(super) fn set_retention(&mut self, retention_age_ms: u64, retention_bytes: u64) {
        let wanted = (retention_age_ms, retention_bytes);
        self.until(SETTLES_MS, false, |world| {
            let current =
                |node: &Process, shard| current(node.worker(shard)?.host().store(shard)?).ok()?;
            let is_set = |it: Settings| (it.retention_age_ms, it.retention_bytes) == wanted;
            let lacks = |shard: &ShardId| {
                let mut copies = world.whole_copies(*shard);
                !copies.all(|node| current(node, *shard).is_some_and(is_set))
            };
            let shard = (0..=world.map.count()).map(ShardId).find(lacks)?;
            world.propose_retention(retention_age_ms, retention_bytes);
            Some(format!(
                "retention: shard {shard} never hears of the limits"
            ))
        });
    }

    /// Asks the nodes that lead shard 0 for these limits. The request may be lost.
    pub(super) fn propose_retention(&mut self, age_ms: u64, bytes: u64) {
        let now = self.now;
        let change = SettingsChange {
            retention_age_ms: Some(age_ms),
            retention_bytes: Some(bytes),
            ..SettingsChange::default()
        };
        for node in self.nodes.iter_mut().filter(|node| node.leads(SYSTEM)) {
            node.with(|running| {
                let worker = &mut running.node.workers[worker_of(SYSTEM, WORKERS)];
                worker.host_mut().change_settings(now, change);
            });
        }
    }

    /// Complains if replicas still store what retention should have deleted.
    pub(super) fn over_the_limit(&self, age_ms: u64, bytes: u64) -> Option<String> {
        // A flush that a fast clock has dated stays until that date has passed.
        let expires_all = age_ms > 0 && !self.scenario.has(Fault::FarClockJump);
        let stored = |node: &Process, shard| {
            let with_messages = node
                .store(shard)?
                .segments()
                .filter(|meta| meta.postings > 0);
            Some(with_messages.map(|meta| meta.file_bytes).sum())
        };
        let largest = self.map.shards().filter_map(|shard| {
            self.whole_copies(shard)
                .map(|node| stored(node, shard).unwrap_or(u64::MAX))
                .max()
        });
        let total = largest.fold(0, u64::saturating_add);
        let is_over =
            total == u64::MAX || (expires_all && total > 0) || (bytes > 0 && total > bytes);
        is_over.then(|| format!("retention: the shards stay over the limit, with {total} bytes"))
    }
}

#[test]
fn an_age_limit_keeps_younger_messages_and_deletes_older_ones() {
    const AGE_MS: u64 = 4_000;
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), None);
    world.set_retention(AGE_MS, 0);
    world.people.iter_mut().for_each(Person::expects_gaps);
    world.chat(12_000);
    let shards = (1..=world.map.count()).map(ShardId);
    // A follower may not have applied an event that its device already has.
    let leader = |shard| world.nodes.iter().find(|it| it.leads(shard)).unwrap();
    let rows: Vec<_> = shards.flat_map(|it| leader(it).rows(it)).collect();
    let (mut kept, mut deleted) = (0, 0);
    for (number, person) in (0..).zip(&world.people) {
        for (seq, (_, msg_id)) in &person.history.given {
            let key = keys::event(crate::person::user(number).key(), *seq);
            let sent_ms = chat_proto::ids::MsgId(*msg_id).ms() + chat_proto::ids::MSG_ID_EPOCH_MS;
            let age_ms = world.now.unix_ms.saturating_sub(sent_ms);
            if rows.iter().any(|(stored, _)| *stored == key) {
                assert!(age_ms < AGE_MS + 3_000, "a message of {age_ms} ms is kept");
                kept += 1;
            } else {
                assert!(age_ms >= AGE_MS, "a message of {age_ms} ms is deleted");
                deleted += 1;
            }
        }
    }
    assert!(
        kept > 100 && deleted > 100,
        "{kept} kept, {deleted} deleted"
    );
}

/// The events that a replica hides and is about to drop from its segments.
fn awaiting_purge(node: &Process, shard: ShardId) -> Option<Vec<Key>> {
    let layout = node.worker(shard)?.layout(shard)?;
    layout.next_merge().filter(|it| it.frees_space)?;
    let store = node.store(shard)?;
    let (first, last) = (keys::event(keys::SHARD, 0), Key::last(u64::MAX, u8::MAX));
    let flushed = store.snapshot()?;
    let rows = flushed
        .rows()
        .range(&first, &last, Direction::Rising, usize::MAX);
    let stored = rows.unwrap().into_iter().map(|(key, _)| key);
    let is_hidden = |key: &Key| key.family == family::EVENT && store.get(key).unwrap().is_none();
    Some(stored.filter(is_hidden).collect::<Vec<_>>()).filter(|it| !it.is_empty())
}

#[test]
fn expired_events_stay_hidden_after_a_restart_before_their_purge() {
    const SHARD: ShardId = ShardId(1);
    let mut world = World::new(Scenario::by_hand(1, 1, &[]), None);
    world.set_retention(AGE_MS, 0);
    world.people.iter_mut().for_each(Person::expects_gaps);
    let hidden = (0..20_000).find_map(|_| {
        world.chat(1);
        awaiting_purge(&world.nodes[0], SHARD)
    });
    let hidden = hidden.expect("no purge was planned");
    world.stop(0, SimulatedDisk::kill);
    world.heal();
    for _ in 0..SETTLES_MS {
        if let Some(store) = world.nodes[0].store(SHARD) {
            return assert!(hidden.iter().all(|key| store.get(key).unwrap().is_none()));
        }
        world.turn(false, false);
    }
    panic!("the node does not start");
}
