//! The model test. The users of two apps take random steps that mix all features, while the seed's
//! faults strike. After each step everybody reads through every path, and a reference model judges the
//! result in both directions: nothing forbidden is seen, and nothing owed is missing.
//!
//! A step is repeated until it is answered, and the reads begin when every shard has applied its
//! effects. The model is therefore exact, and leaves the order of concurrent requests to the other runs.
//!
//! To cover a new feature, add a row to [`steps::ALL`], a path to [`reads`], and its rule to [`rules`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use chatd_core::base::level::Level;
use chatd_core::schema::command::erasure::Erasure;
use chatd_core::schema::command::media::MediaFile;
use facts::{Fact, Facts, Marker};
use reference::{Model, Who};
use rules::Reader;

use super::{driven::Driven, *};
use crate::{
    happened::Event,
    run::{BySeed, Run, Summary, Verdict, in_parallel},
    scenario::LEVEL_3,
    seeds,
};

mod cases;
mod facts;
mod inbox;
mod lookups;
pub(crate) mod moving;
mod queues;
mod reads;
mod reference;
mod rules;
mod search;
mod settling;
mod steps;
mod support;
mod threads;

/// The number of steps of a run.
const STEPS: usize = 90;
/// The most steps that a run takes before its upgrade is finalized.
const STEPS_BEFORE_UPGRADE: usize = 25;
/// The doublings of a run share so many of the following steps.
const STEPS_WITH_DOUBLINGS: usize = 57;
/// Everything heals when a doubling has not happened within so many steps.
const STEPS_PER_DOUBLING: usize = 14;
/// Everything heals when a step or its reads have taken this long.
const FAULTS_PER_STEP_MS: u64 = 6_000;
/// The apps, each with the number of its users.
const APPS: [(&str, usize); 2] = [("red", 4), ("blue", 2)];

/// The device that is always online, and acknowledges its events.
const DESK: u64 = 1;
/// The device that reads the whole inbox anew after each step.
const TABLET: u64 = 2;
/// The first number of the device with the push subscription. A revocation takes the next.
const FIRST_PHONE: u64 = 3;

/// The steps of a run, each with its name in [`steps::ALL`] and a description, and the [`cases`] that it reaches.
pub(crate) type Log = Vec<(&'static str, String)>;

/// The state of a run beside the world.
struct Play<'a> {
    cluster: &'a Driven<'a>,
    chance: Chance,
    model: Model,
    log: &'a RefCell<Log>,
    /// The name of the current step.
    step: &'static str,
    /// The steps that precede the next random one, each with its actor and the index of its message.
    plan: VecDeque<(Who, steps::plans::Act, usize)>,
    /// The log index of each data shard before each step.
    positions: BTreeMap<usize, BTreeMap<ShardId, u64>>,
    /// How the apps have come to this cluster, if they began in another.
    arrival: Option<moving::Arrival>,
    /// Whether an export holds a cut. A purge round waits for its end.
    is_exporting: bool,
    /// The erasure that is at the stage `hidden`.
    erasure: Option<(Who, Erasure)>,
    /// Every file that was uploaded, with its owner and the marker in its name.
    files: Vec<(Who, Marker, MediaFile)>,
    /// The files of messages, each with the index of its message and the text that names it.
    attached: Vec<(usize, Marker, MediaFile)>,
    long_texts: usize,
    /// The number of each account's phone.
    phones: Vec<u64>,
    /// What each account's desk has received without asking.
    live: BTreeMap<Who, Facts>,
    /// The notifications that are owed and have not arrived, as account, token and message.
    owed_pushes: BTreeSet<(Who, Marker, i64)>,
    /// The notifications that have arrived.
    pushes: RefCell<BTreeSet<(Who, Marker, i64)>>,
}

impl Play<'_> {
    /// Records what the current step does.
    fn note(&self, text: String) {
        let text = format!(
            "{:>3} at {} ms: {text}",
            self.model.step,
            self.cluster.world().now.mono_ms
        );
        trace::heading(&text);
        self.log.borrow_mut().push((self.step, text));
    }

    fn describe(&self, fact: &Fact) -> String {
        match fact {
            Fact::Marker(marker) => format!("{:?} {marker}", self.model.secrets[marker]),
            other => format!("{other:?}"),
        }
    }

    /// Compares what a reader has got through a path with the model.
    fn check(&self, path: &str, reader: Reader, seen: &Facts, owed: &Facts) {
        if let Some(fact) = seen.iter().find(|it| !self.model.allows(reader, it)) {
            panic!(
                "model: {path} shows {reader:?} {}\n{seen:?}",
                self.describe(fact)
            );
        }
        if let Some(fact) = owed.difference(seen).next() {
            panic!(
                "model: {path} owes {reader:?} {}\n{seen:?}",
                self.describe(fact)
            );
        }
    }

    /// Takes a step, and then reads through every path. Returns false if the step does not apply now.
    fn take(&mut self, step: &steps::Step) -> bool {
        let (cluster, before) = (self.cluster, self.model.clone());
        (self.step, self.model.step) = (step.name, before.step + 1);
        self.positions
            .insert(self.model.step, cluster.world().positions());
        if cluster.run(FAULTS_PER_STEP_MS, (step.take)(self)).is_none() {
            self.model = before;
            return false;
        }
        cluster.run(FAULTS_PER_STEP_MS, cluster.settle());
        self.forget_cancelled_pushes();
        if self.model.is_finalized {
            cluster.run(FAULTS_PER_STEP_MS, self.read_everything());
            cluster.run(FAULTS_PER_STEP_MS, self.check_attached_files());
            self.check_live(&before);
            self.note_cases(&before);
        }
        true
    }

    fn note_cases(&self, before: &Model) {
        let mut log = self.log.borrow_mut();
        for &(name, is_reached) in &cases::ALL {
            let mut messages = before.messages.iter().zip(&self.model.messages);
            if log.iter().all(|it| it.0 != name)
                && messages.any(|(old, new)| is_reached(&self.model, old, new))
            {
                log.push((name, format!("    reached: {name}")));
            }
        }
    }

    fn take_random(&mut self) {
        let is_finalized = self.model.is_finalized;
        let steps = steps::ALL
            .iter()
            .filter(|it| is_finalized || it.is_before_upgrade)
            .filter(|it| it.name != steps::SET_PICTURE || self.has_extras());
        let weighted: Vec<_> = steps
            .flat_map(|it| std::iter::repeat_n(it, it.weight))
            .collect();
        loop {
            let step = match self.plan.is_empty() {
                true => self.chance.pick(&weighted),
                false => &steps::plans::FOLLOW,
            };
            if self.take(step) {
                return;
            }
        }
    }

    fn take_until(&mut self, step: usize) {
        while self.model.step < step {
            self.take_random();
        }
    }

    /// Asks for each doubling at a random step, and goes on with the steps while it runs.
    fn take_with_doublings(&mut self, doublings: usize) {
        for nth in 0..doublings {
            let share = STEPS_WITH_DOUBLINGS / doublings;
            let first =
                STEPS_BEFORE_UPGRADE + nth * share + self.chance.index(share - STEPS_PER_DOUBLING);
            self.take_until(first);
            self.note("the shards are to double".into());
            self.cluster.world().double(1);
            self.take_until(first + STEPS_PER_DOUBLING);
            let mut world = self.cluster.world();
            if world.is_doubling() {
                world.finish_moves();
            }
        }
    }

    fn take_named(&mut self, name: &str) {
        self.take(steps::ALL.iter().find(|it| it.name == name).unwrap());
    }

    /// Creates the apps, and takes steps until the cluster is finalized.
    fn open(&mut self) {
        let cluster = self.cluster;
        cluster.run(FAULTS_PER_STEP_MS, self.begin());
        // The data that a released level stores must get the same protection after the upgrade.
        while self.model.step < STEPS_BEFORE_UPGRADE
            && cluster.world().level_of_shards() < Level::SUPPORTED
        {
            self.take_random();
        }
        cluster.run(FAULTS_MS, self.await_upgrade());
        if self.model.step > 0 {
            // The desks read their inboxes again. After an expiry they would get GAP instead.
            cluster.run(FAULTS_PER_STEP_MS, self.read_everything());
        }
    }

    fn play(&mut self) {
        self.open();
        let doublings = self.cluster.world().scenario.doublings as usize;
        self.take_with_doublings(doublings);
        self.take_until(STEPS);
        self.close();
    }

    /// Ends a run with a purge round, and with the checks that need a cluster at rest.
    fn close(&mut self) {
        let cluster = self.cluster;
        self.take_named("finish an erasure");
        self.take_named("purge");
        cluster.run(0, self.await_pushes());
        cluster.run(0, self.preview());
        if cluster.world().scenario.doublings > 0 {
            let mut world = cluster.world();
            world.finish_moves_and_repairs();
            world.agree_on_every_row();
        }
    }
}

/// The cluster and the faults of a seed. They are those of the other runs, with three exceptions.
pub(crate) fn scenario(seed: u64) -> Scenario {
    let scenario = Scenario::of(seed);
    Scenario {
        // Each step reads the queues of every shard.
        shards: scenario.shards.min(8),
        // The initial level has almost none of the features.
        first_level: scenario.first_level.max(LEVEL_3),
        // Their checks expect that no message is erased or expires.
        backups: false,
        webhooks: false,
        ..scenario
    }
}

/// Runs one seed of the model test.
pub(crate) fn run(seed: u64, bug: Option<Bug>) -> (Run, Log) {
    run_script(seed, bug, |it| it.play())
}

fn run_script(seed: u64, bug: Option<Bug>, script: impl FnOnce(&mut Play<'_>)) -> (Run, Log) {
    let log = RefCell::default();
    let mut run = Run::with(scenario(seed), bug, |world| {
        world.people.iter_mut().for_each(Person::expects_gaps);
        let cluster = Driven::new(world);
        let mut play = Play {
            cluster: &cluster,
            chance: Chance::new(seed.rotate_left(48)),
            model: Model {
                seed,
                ..Model::default()
            },
            log: &log,
            step: "",
            plan: VecDeque::new(),
            positions: BTreeMap::new(),
            arrival: None,
            is_exporting: false,
            erasure: None,
            files: Vec::new(),
            attached: Vec::new(),
            long_texts: 0,
            phones: Vec::new(),
            live: BTreeMap::new(),
            owed_pushes: BTreeSet::new(),
            pushes: RefCell::default(),
        };
        script(&mut play);
    });
    // Every step has been answered, however late.
    if run.verdict == Verdict::Unknown {
        run.verdict = Verdict::Ok;
    }
    (run, log.into_inner())
}

/// The run without an injected bug, which is simulated once for all tests.
pub(crate) fn shared(seed: u64) -> (Run, Log) {
    static RUNS: BySeed<(Run, Log)> = BySeed::new();
    RUNS.get(seed, || run(seed, None))
}

#[test]
fn every_read_path_shows_what_the_model_allows_and_the_disks_forget_the_rest() {
    let seeds = seeds::of_this_run(seeds::MODEL, seeds::LONG_MODEL.iter().copied());
    let results = in_parallel(seeds.into_iter(), shared);
    let (runs, logs): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    println!("{}", Summary(&runs));
    assert!(
        runs.iter().all(Run::is_ok),
        "look at one with `cargo xtask sim --model --seed N`"
    );
    assert!(Summary(&runs).happened().count(Event::DoublingUnderFaults) > 0);
    let missed = runs.iter().zip(&logs).map(|(run, log)| {
        let names = steps::ALL.iter().map(|step| step.name);
        let names = names.chain(cases::ALL.iter().map(|it| it.0));
        let missed = names.filter(|name| log.iter().all(|it| it.0 != *name));
        (run.seed, missed.collect())
    });
    seeds::assert_coverage(seeds::MODEL, &Vec::from_iter(missed));
}
