//! Random writes, freezes, flushes, merges, expiry and restarts. Every kind of read must agree
//! with an ordered map, and the chain heads with a chain over all events ever written.

use crate::fixture::{KEY, Put, Rig};
use bytes::Bytes;
use logstore::{
    inspect,
    key::{Direction, Key, Row, Shape},
    plant::Plant,
    reads::{GroupHead, Span},
    segment::{Compression, SegmentOptions},
    storage::Storage,
};
use proptest::{prelude::*, strategy::ValueTree};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const INBOXES: [u64; 5] = [0, 1, 2, 0x8000_0000_0000_0000, u64::MAX];
const POSTINGS: [u8; 2] = [40, 41];

#[derive(Clone, Debug)]
enum Step {
    /// Rows (which inbox, which kind, which name, bytes of header, bytes of body).
    Write(Vec<(usize, u8, u8, usize, usize)>),
    /// One body in every inbox.
    FanOut(usize),
    /// A run of events in one inbox.
    Run(usize, usize),
    Delete(usize, u8),
    Freeze,
    Flush,
    Restart,
    /// Writes format 2 from now on.
    Upgrade,
    /// Freezes and flushes, so that there are runs to merge.
    NewRun,
    /// Merges runs: the first one modulo their number, and how many at most.
    Merge(usize, usize),
    /// Hides the layers up to one of the freezes, counted modulo their number.
    Hide(usize),
    /// Expires hidden runs, chosen as for a merge, with the ids before a time.
    Expire(usize, usize, u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let row = (0..5_usize, 0..7_u8, 0..12_u8, 0..60_usize, 0..400_usize);
    let step = prop_oneof![
        8 => prop::collection::vec(row, 1..8).prop_map(Step::Write),
        4 => (0..2000_usize).prop_map(Step::FanOut),
        2 => (0..5_usize, 1..300_usize).prop_map(|(inbox, rows)| Step::Run(inbox, rows)),
        3 => (0..5_usize, 0..12_u8).prop_map(|(inbox, name)| Step::Delete(inbox, name)),
        3 => Just(Step::Freeze),
        3 => Just(Step::Flush),
        1 => Just(Step::Restart),
        1 => Just(Step::Upgrade),
        6 => Just(Step::NewRun),
        4 => (0..8_usize, 1..6_usize).prop_map(|(first, runs)| Step::Merge(first, runs)),
        1 => (0..8_usize).prop_map(Step::Hide),
        2 => (0..8_usize, 1..4_usize, 1000..1012_u64)
            .prop_map(|(first, runs, ms)| Step::Expire(first, runs, ms)),
    ];
    prop::collection::vec(step, 1..60)
}

/// The shard, and what it should hold.
struct Pair {
    rig: Rig,
    model: BTreeMap<Key, Row>,
    /// The last sequence by inbox and family, and of orders.
    heads: BTreeMap<(u64, u8), u64>,
    order: u64,
    /// The log index at which each row was written, and those of the freezes.
    written_at: BTreeMap<Key, u64>,
    frozen_at: Vec<u64>,
    hidden_through: u64,
    /// Dedup rows before this time may or may not be there. The caller would not ask for them.
    ids_expired_before_ms: u64,
    chains: BTreeMap<u64, [u8; 32]>,
}

impl Pair {
    fn new(options: SegmentOptions) -> Self {
        Self::planted(options, None)
    }

    fn planted(options: SegmentOptions, plant: Option<Plant>) -> Self {
        let (model, heads) = (BTreeMap::new(), BTreeMap::new());
        Self {
            rig: Rig::planted(options, plant),
            model,
            heads,
            order: 0,
            written_at: BTreeMap::new(),
            frozen_at: Vec::new(),
            hidden_through: 0,
            ids_expired_before_ms: 0,
            chains: BTreeMap::new(),
        }
    }

    fn put(&mut self, rows: Vec<Put>) {
        for (key, header, body) in &rows {
            let row = Row {
                header: header.clone().into(),
                body: body.clone().map(Bytes::from),
            };
            if !self.is_expired_id(key) {
                self.model.insert(*key, row);
            }
            self.written_at.insert(*key, self.rig.position + 1);
            if key.family == 32 {
                let head = self.chains.entry(key.inbox).or_default();
                let commitment = body.as_ref().and_then(|body| body.get(24..56));
                let link = [&head[..], header, commitment.unwrap_or_default()].concat();
                *head = blake3::hash(&link).into();
            }
        }
        self.rig.put(rows, &[]);
    }

    fn event(&mut self, inbox: u64, family: u8) -> Key {
        let head = self.heads.entry((inbox, family)).or_default();
        *head += 1;
        Key::append(inbox, family, *head)
    }

    fn posting(&mut self, inbox: u64, family: u8, group: u64) -> Put {
        self.order += 1 + group % 3;
        let place = self.order.wrapping_mul(0x9e37) % 1000;
        let key = Key::posting(inbox, family, group, self.order);
        (key, place.to_be_bytes().to_vec(), None)
    }

    fn row(&mut self, (inbox, kind, name, header, body): (usize, u8, u8, usize, usize)) -> Put {
        let inbox = INBOXES[inbox];
        let header = vec![name; header];
        let body = (body > 100).then(|| vec![kind; body]);
        match kind {
            0 => (
                Key::new(inbox, 3, &[name; 5][..usize::from(name % 6)]),
                header,
                body,
            ),
            1 => (self.event(inbox, 32), header, body),
            2 => (self.event(inbox, 112), header, body),
            3 => (dedup(inbox, name), header, None),
            4 => (Key::new(inbox, 130, &[name]), header, body),
            6 => (Key::new(inbox, 48, &[name]), header, None),
            _ => self.posting(inbox, POSTINGS[usize::from(name) % 2], u64::from(name % 4)),
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Write(rows) => {
                let rows: Vec<_> = rows.into_iter().map(|row| self.row(row)).collect();
                // Later rows of one entry win, as they do in the model.
                self.put(rows);
            }
            Step::FanOut(body) => {
                let mut rows = Vec::new();
                for inbox in INBOXES {
                    rows.push((self.event(inbox, 32), vec![1; 20], Some(vec![2; body])));
                    rows.push(self.posting(inbox, 40, 9));
                }
                self.put(rows);
            }
            Step::Run(inbox, count) => {
                let inbox = INBOXES[inbox];
                let mut rows = Vec::new();
                for at in 0..count {
                    rows.push((self.event(inbox, 32), vec![3; 30], Some(vec![4; at % 90])));
                    rows.push(self.posting(inbox, 41, at as u64 % 40));
                }
                self.put(rows);
            }
            Step::Delete(inbox, name) => {
                let inbox = INBOXES[inbox];
                let keys = [
                    Key::new(inbox, 48, &[name]),
                    Key::new(inbox, 130, &[name]),
                    dedup(inbox, name),
                ];
                keys.iter().for_each(|key| drop(self.model.remove(key)));
                self.rig.put(Vec::new(), &keys);
            }
            Step::Freeze => {
                if self.rig.freeze() {
                    self.frozen_at.push(self.rig.position - 1);
                }
            }
            Step::Flush => self.rig.flush(),
            Step::Restart => self.restart(),
            Step::Upgrade => self.rig.format = crate::fixture::V2,
            Step::NewRun => [Step::Freeze, Step::Flush]
                .into_iter()
                .for_each(|it| self.step(it)),
            Step::Merge(first, runs) => self.merge(first, runs, None),
            Step::Hide(freeze) => self.hide(freeze),
            Step::Expire(first, runs, ms) => self.merge(first, runs, Some(ms)),
        }
    }

    fn restart(&mut self) {
        // The rig does not replay freezes, so a hidden memtable must be flushed first.
        while self.rig.shard.flushed() < self.hidden_through {
            self.rig.flush();
        }
        self.rig.restart();
        let flushed = self.rig.shard.flushed();
        self.frozen_at.retain(|position| *position <= flushed);
        self.rig.shard.hide_through(self.hidden_through);
    }

    fn hide(&mut self, freeze: usize) {
        let Some(index) = freeze.checked_rem(self.frozen_at.len()) else {
            return;
        };
        let position = self.frozen_at[index];
        self.rig.shard.hide_through(position);
        self.hidden_through = self.hidden_through.max(position);
        self.model.retain(|key, _| {
            let is_kept = key.family != 48 && matches!(key.shape(), Shape::State | Shape::Dedup);
            is_kept || self.written_at[key] > position
        });
    }

    fn merge(&mut self, first: usize, count: usize, expire_ids_before_ms: Option<u64>) {
        let runs = self.rig.shard.runs();
        let hidden = runs.partition_point(|run| run.id.position <= self.hidden_through);
        let candidates = expire_ids_before_ms.map_or(runs.len(), |_| hidden);
        let Some(first) = first.checked_rem(candidates) else {
            return;
        };
        // No plan joins hidden runs with visible ones.
        let end = (first + count).min(if first < hidden { hidden } else { runs.len() });
        let plan = self.rig.plan(first..end, expire_ids_before_ms);
        let Some(output) = plan.output() else { return };
        self.rig.merge(&plan);
        let inside = plan.inputs[0].position..output.position;
        self.frozen_at.retain(|position| !inside.contains(position));
        assert_eq!(self.rig.shard.runs()[first].id, output);
        assert_eq!(self.rig.disk.files().len(), self.rig.segments.len());
        if let Some(ms) = expire_ids_before_ms {
            self.ids_expired_before_ms = self.ids_expired_before_ms.max(ms);
            let mut model = std::mem::take(&mut self.model);
            model.retain(|key, _| !self.is_expired_id(key));
            self.model = model;
        }
    }

    fn is_expired_id(&self, key: &Key) -> bool {
        key.shape() == Shape::Dedup && key.client_ms() < self.ids_expired_before_ms
    }

    /// A range without the expired dedup rows.
    fn range(&self, from: &Key, to: &Key, direction: Direction, limit: usize) -> Vec<(Key, Row)> {
        let spare = if self.ids_expired_before_ms > 0 {
            60
        } else {
            0
        };
        let shard = &self.rig.shard;
        let mut rows = shard
            .range(from, to, direction, limit.saturating_add(spare))
            .unwrap();
        rows.retain(|(key, _)| !self.is_expired_id(key));
        if spare > 0 {
            rows.truncate(limit);
        }
        rows
    }

    /// Flushes everything, restarts, and checks the files and every kind of read.
    fn check_flushed(&mut self, probes: &[(Key, Key, usize)]) {
        self.rig.flush();
        self.rig.flush();
        self.rig.freeze_and_flush();
        self.restart();
        self.check(probes);
        let storage: Arc<dyn Storage> = Arc::new(self.rig.disk.clone());
        let mut chains = BTreeMap::new();
        for meta in self.rig.shard.segments() {
            let path = meta.path(KEY.replica);
            assert_eq!(inspect::verify(&*storage, &path).unwrap(), []);
            assert_eq!(inspect::describe(&*storage, &path).unwrap().meta, *meta);
            let inboxes = inspect::inboxes(&storage, &path).unwrap();
            chains.extend(inboxes.iter().filter_map(|it| Some((it.inbox, it.chain?))));
        }
        if matches!(self.rig.format, logstore::segment::Format::V1) {
            assert_eq!(chains, self.chains, "chain heads");
        }
    }

    fn check(&self, probes: &[(Key, Key, usize)]) {
        for (key, row) in &self.model {
            assert_eq!(
                self.rig.shard.get(key).unwrap().as_ref(),
                Some(row),
                "{key:?}"
            );
        }
        for (a, b, limit) in probes {
            let found = self.rig.shard.get(a).unwrap();
            let found = found.filter(|_| !self.is_expired_id(a));
            assert_eq!(found.as_ref(), self.model.get(a), "{a:?}");
            self.check_range(*a.min(b), *a.max(b), *limit);
        }
        self.check_batches(probes);
        let everything = (Key::first(0, 0), Key::last(u64::MAX, 255));
        self.check_range(everything.0, everything.1, usize::MAX);
        for inbox in INBOXES {
            for family in POSTINGS {
                self.check_range(Key::first(inbox, family), Key::last(inbox, family), 30);
                for group in 0..4 {
                    let from = Key::posting(inbox, family, group, self.order / 3);
                    self.check_count(from, Key::posting(inbox, family, group, u64::MAX));
                    self.check_count(from, Key::posting(inbox, family, group + 9, 5));
                }
                self.check_count(Key::first(inbox, family), Key::last(inbox, family));
            }
            self.check_groups(inbox, &POSTINGS);
            self.check_groups(inbox, &POSTINGS[1..]);
        }
        self.check_inboxes();
    }

    /// Batched reads must give what single reads give, which the model has checked.
    fn check_batches(&self, probes: &[(Key, Key, usize)]) {
        let rows = self.rig.shard.rows();
        let written = self.written_at.keys().rev().step_by(3).copied();
        let keys: Vec<_> = written.chain(probes.iter().map(|probe| probe.0)).collect();
        let single: Vec<_> = keys.iter().map(|key| rows.get(key).unwrap()).collect();
        assert_eq!(rows.get_many(&keys, usize::MAX).unwrap(), single);
        let leading = rows.get_many(&keys, 1000).unwrap();
        let bodies = leading.iter().flatten().filter_map(|row| row.body.as_ref());
        assert!(leading.len() == 1 || bodies.map(Bytes::len).sum::<usize>() <= 1000);
        assert!(single.starts_with(&leading) && leading.is_empty() == keys.is_empty());

        let mut ranges = Vec::new();
        for (inbox, family) in INBOXES.into_iter().zip(POSTINGS.into_iter().cycle()) {
            let key = |group, order| Key::posting(inbox, family, group, order);
            ranges.push((Key::first(inbox, family), Key::last(inbox, family)));
            for group in (0..41).rev() {
                let from = key(group, self.order * (group % 3) / 3);
                ranges.push((from, key(group + group % 2, self.order / (1 + group % 4))));
            }
        }
        let single = ranges
            .iter()
            .map(|(from, to)| rows.count(from, to).unwrap());
        assert_eq!(
            rows.count_many(&ranges).unwrap(),
            single.collect::<Vec<_>>()
        );
    }

    fn check_range(&self, from: Key, to: Key, limit: usize) {
        let expected = self
            .model
            .range(from..=to)
            .map(|(key, row)| (*key, row.clone()));
        let rising: Vec<_> = expected.clone().take(limit).collect();
        let falling: Vec<_> = expected.rev().take(limit).collect();
        assert_eq!(self.range(&from, &to, Direction::Rising, limit), rising);
        assert_eq!(self.range(&from, &to, Direction::Falling, limit), falling);
        assert_eq!(
            self.range(&to, &from, Direction::Rising, limit),
            if from == to { rising } else { Vec::new() }
        );
    }

    fn check_count(&self, from: Key, to: Key) {
        let expected = if from <= to {
            self.model.range(from..=to).count()
        } else {
            0
        };
        assert_eq!(
            self.rig.shard.rows().count(&from, &to).unwrap(),
            expected as u64,
            "{from:?} {to:?}"
        );
    }

    fn check_groups(&self, inbox: u64, families: &[u8]) {
        let mut best = BTreeMap::<u64, (u64, u8)>::new();
        for family in families {
            for key in self
                .model
                .range(Key::first(inbox, *family)..=Key::last(inbox, *family))
            {
                let (group, order) = (key.0.number(0), key.0.number(8));
                let known = best.entry(group).or_insert((order, *family));
                if order > known.0 {
                    *known = (order, *family);
                }
            }
        }
        let mut expected: Vec<_> = best.into_iter().collect();
        expected.sort_by_key(|(group, (order, _))| std::cmp::Reverse((*order, *group)));
        let expected = expected.into_iter();
        let expected: Vec<_> = expected
            .map(|(group, (order, family))| GroupHead {
                group,
                order,
                family,
            })
            .collect();
        let (mut pages, mut before) = (Vec::new(), None);
        loop {
            let page = self
                .rig
                .shard
                .rows()
                .groups(inbox, families, before, 3)
                .unwrap();
            let Some(last) = page.last() else { break };
            before = Some((last.order, last.group));
            pages.extend(page);
        }
        assert_eq!(pages, expected);
    }

    fn check_inboxes(&self) {
        let events = self.model.keys().filter(|key| key.family == 32);
        let inboxes: BTreeSet<_> = events.map(|key| key.inbox).collect();
        let first = |inbox| self.model.range(Key::first(inbox, 32)..).next().unwrap();
        let last = |inbox: &u64| self.heads[&(*inbox, 32)];
        let expected: Vec<_> = inboxes
            .iter()
            .map(|inbox| Span {
                inbox: *inbox,
                first: first(*inbox).0.number(0),
                last: last(inbox),
            })
            .collect();
        let shard = &self.rig.shard;
        assert_eq!(shard.rows().inboxes(0, u64::MAX, 32, 99).unwrap(), expected);
        let some: Vec<_> = expected
            .iter()
            .copied()
            .filter(|span| span.inbox > 0)
            .take(2)
            .collect();
        assert_eq!(shard.rows().inboxes(1, u64::MAX, 32, 2).unwrap(), some);
    }
}

fn dedup(inbox: u64, name: u8) -> Key {
    let mut sub = [name; 24];
    sub[..8].fill(1);
    sub[8..14].copy_from_slice(&(1000 + u64::from(name)).to_be_bytes()[2..]);
    Key::new(inbox, 64, &sub)
}

fn probe() -> impl Strategy<Value = Key> {
    let families = prop::sample::select(vec![0, 3, 32, 39, 40, 41, 48, 64, 112, 130]);
    (0..5_usize, families, 0..12_u8, 0..300_u64).prop_map(|(inbox, family, name, number)| {
        let inbox = INBOXES[inbox];
        match logstore::key::shape(family) {
            Shape::State => Key::new(inbox, family, &[name]),
            Shape::Append => Key::append(inbox, family, number),
            Shape::Posting => Key::posting(inbox, family, u64::from(name), number),
            Shape::Dedup => dedup(inbox, name),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, max_shrink_iters: 400, ..ProptestConfig::default() })]
    #[test]
    fn every_read_agrees_with_an_ordered_map(
        steps in steps(),
        target_bytes in prop::sample::select(vec![500_u64, 20_000, 64 << 20]),
        packed: bool,
        probes in prop::collection::vec((probe(), probe(), 0..20_usize), 12),
    ) {
        let compression = if packed { Compression::Lz4 } else { Compression::None };
        let mut pair = Pair::new(SegmentOptions { compression, target_bytes });
        let half = steps.len() / 2;
        for (at, step) in steps.into_iter().enumerate() {
            pair.step(step);
            if at == half {
                pair.check(&probes);
            }
        }
        pair.check(&probes);
        pair.check_flushed(&probes);
        prop_assert!(pair.rig.files.mapped().0 <= 2);
        prop_assert!(pair.rig.files.cache().bytes() <= 1 << 20);
    }
}

/// Whether random histories from a fixed seed make the model test fail.
fn model_fails(plant: Plant) -> bool {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    (0..300).any(|_| {
        let steps = steps().new_tree(&mut runner).unwrap().current();
        let history = || {
            let mut pair = Pair::planted(SegmentOptions::default(), Some(plant));
            steps.into_iter().for_each(|step| pair.step(step));
            pair.check_flushed(&[]);
        };
        std::panic::catch_unwind(history).is_err()
    })
}

#[test]
fn the_model_catches_a_dropped_tombstone() {
    assert!(model_fails(Plant::MergeDropsNeededTombstone));
}

#[test]
fn the_model_catches_a_dropped_dedup_row() {
    assert!(model_fails(Plant::MergeDropsLiveDedupRow));
}

#[test]
fn the_model_catches_a_lost_chain_head() {
    assert!(model_fails(Plant::MergeDropsChainHead));
}

#[test]
fn merged_tables_of_many_blocks_agree_with_the_model() {
    let mut pair = Pair::new(SegmentOptions {
        target_bytes: 600_000,
        ..SegmentOptions::default()
    });
    for inbox in [1, 2, 1, 2] {
        pair.step(Step::Run(inbox, 4000));
        (0..10).for_each(|_| pair.step(Step::FanOut(1500)));
        pair.step(Step::NewRun);
    }
    pair.step(Step::Merge(0, 4));
    assert!(pair.rig.shard.runs()[0].segments > 1);
    pair.check_flushed(&[]);
}

#[test]
fn a_long_inbox_is_listed_and_counted_without_reading_it() {
    let mut pair = Pair::new(SegmentOptions::default());
    for _ in 0..20 {
        pair.step(Step::Run(1, 1500));
    }
    pair.rig.freeze_and_flush();
    pair.rig.restart();
    pair.check(&[]);
    // Three cold reads; what they put into the cache is what they read.
    let cold = crate::fixture::files(&pair.rig.disk, 64 << 20, 2);
    pair.rig.files = cold.clone();
    pair.rig.restart();
    let shard = &pair.rig.shard;
    let heads = shard.rows().groups(1, &POSTINGS, None, 20).unwrap();
    let all = shard
        .rows()
        .count(&Key::first(1, 41), &Key::last(1, 41))
        .unwrap();
    let page = shard
        .range(
            &Key::first(1, 32),
            &Key::last(1, 32),
            Direction::Falling,
            50,
        )
        .unwrap();
    assert_eq!((heads.len(), all, page.len()), (20, 30_000, 50));
    let read = cold.cache().bytes();
    let written = pair
        .rig
        .disk
        .bytes(&pair.rig.disk.files()[0])
        .unwrap()
        .len();
    assert!(
        read < 300_000,
        "{read} bytes read of a segment of {written}"
    );
}
