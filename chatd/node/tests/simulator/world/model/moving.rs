//! The test of a move. The model's apps are exported twice from one cluster, and imported into another with another
//! number of shards. Every user must read the same in both, and the same model then judges further steps in the second.

mod driver;
mod reading;
mod rehearsal;
mod secrets;

use chatd_core::runtime::app_move::import::Written;

use self::driver::{Export, Mover, Repeat};
use super::{reference::Place, steps::plans::Act, *};

/// The first export begins after at least so many steps.
const STEPS_BEFORE_EXPORT: usize = 30;
/// The steps between the cut of the first export and its pages, in the runs that have some.
const STEPS_DURING_EXPORT: usize = 5;
/// The most further steps that a run adds before each export.
const EXTRA_STEPS: usize = 25;
/// The steps while the shards double.
const STEPS_DURING_DOUBLING: usize = 5;
/// The steps in the second cluster.
const STEPS_AFTER_MOVE: usize = 15;
/// The most direct messages of the first cluster on which their users then act.
const CHANGED_MESSAGES: usize = 3;
/// The numbers of shards that the second cluster may have.
const TARGET_SHARDS: [u16; 5] = [1, 2, 3, 5, 8];

/// Where the messages from before a move are in the logs of the second cluster.
pub(super) struct Arrival {
    /// The last step in the first cluster.
    pub(super) step: usize,
    /// The log index of each data shard before the first import.
    pub(super) before: BTreeMap<ShardId, u64>,
    /// The same after the last import.
    pub(super) after: BTreeMap<ShardId, u64>,
}

/// What follows the import of the first export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sequel {
    /// An export of what has changed.
    Changes,
    /// A whole export.
    Whole,
    /// Writes in the second cluster, and a whole export that replaces them.
    Rehearsal,
}

impl<'a> Play<'a> {
    fn mover(&self, app: &'static str) -> Mover<'a> {
        Mover {
            cluster: self.cluster,
            app,
        }
    }

    fn take_more(&mut self, steps: usize) {
        self.take_until(self.model.step + steps);
    }

    fn take_with_doubling(&mut self) {
        self.note("the shards are to double".into());
        self.cluster.world().double(1);
        self.take_more(STEPS_DURING_DOUBLING);
        let mut world = self.cluster.world();
        if world.is_doubling() {
            world.finish_moves();
        }
    }

    /// Ends what an export waits for: an erasure, and the scan of the files from before an upgrade.
    fn prepare_export(&mut self) {
        self.take_named("finish an erasure");
        self.cluster.run(0, self.sweep());
    }

    fn cut(&self, app: &'static str, base: Option<&Export>) -> Export {
        let cut = self.mover(app).cut(base);
        let export = self.cluster.run(FAULTS_PER_STEP_MS, cut);
        let export = export.unwrap_or_else(|it| panic!("move: the cut of {app} gets {it}"));
        self.note(format!("{app} has {:?}", export.cut));
        export
    }

    /// Reads the pages of a cut, and judges them by the model of its time. Returns `None` if the cut is gone.
    fn read_export(&self, mut export: Export, model: &Model) -> Option<Export> {
        let mover = self.mover(export.app);
        let read = mover.read(&export.cut);
        let Some(parts) = self.cluster.run(FAULTS_PER_STEP_MS, read) else {
            self.note(format!("the cut of {} is gone", export.app));
            let may_be_gone =
                self.cluster.world().scenario.has(Fault::FullDisk) || model.step < self.model.step;
            assert!(may_be_gone, "move: a cut ends without a cause");
            return None;
        };
        export.parts = parts;
        model.check_export(&export);
        Some(export)
    }

    fn export_app(&self, app: &'static str, base: Option<&Export>) -> Export {
        loop {
            if let Some(export) = self.read_export(self.cut(app, base), &self.model) {
                return export;
            }
        }
    }

    /// Exports both apps, often while their users go on. Returns the exports with the model at their cuts.
    fn export_first(&mut self) -> ([Export; 2], Model) {
        self.prepare_export();
        let (cuts, model) = (APPS.map(|it| self.cut(it.0, None)), self.model.clone());
        if self.chance.permille(600) {
            self.is_exporting = true;
            self.take_more(STEPS_DURING_EXPORT);
            self.is_exporting = false;
        }
        if let [Some(one), Some(other)] = cuts.map(|it| self.read_export(it, &model)) {
            return ([one, other], model);
        }
        self.prepare_export();
        (
            APPS.map(|it| self.export_app(it.0, None)),
            self.model.clone(),
        )
    }

    /// Replaces the world by an empty cluster with the same kinds of faults, and takes the devices along.
    fn enter_target(&mut self, bug: Option<Bug>) {
        let cluster = self.cluster;
        let devices = Vec::from_iter(cluster.world().devices.0.keys().copied());
        devices.into_iter().for_each(|it| cluster.disconnect(it));
        let (source, count) = (cluster.world().scenario.clone(), cluster.map().count());
        let others = Vec::from_iter(TARGET_SHARDS.into_iter().filter(|it| *it != count));
        let scenario = Scenario {
            // The seed determines the cluster's generation.
            seed: source.seed + (1 << 40),
            shards: self.chance.pick(&others),
            doublings: source.doublings.min(1),
            first_level: Level::SUPPORTED,
            changes: None,
            ..source
        };
        self.note(format!("the apps move to {scenario}"));
        let hash = trace::hash();
        let mut target = World::new(scenario, bug);
        trace::bytes(0, &hash.to_be_bytes());
        target.people.iter_mut().for_each(Person::expects_gaps);
        let mut world = cluster.world();
        (target.now.unix_ms, target.happened) = (world.now.unix_ms, world.happened());
        // A closed session may still wait for an answer, with a deadline on the first cluster's clock.
        (0..world.nodes.len()).for_each(|at| world.devices.forgotten(node(at)));
        // These devices name no generation, so they get no GAP, and their cursors must fit the imported inboxes.
        target.devices = std::mem::take(&mut world.devices);
        target.calls = std::mem::take(&mut world.calls);
        *world = target;
    }

    /// Imports the exports of both apps. Only a rehearsal leaves something to replace.
    fn import_apps(&mut self, exports: &[Export], written: Written) {
        let repeats = [Repeat::Nothing, Repeat::Pages, Repeat::Start, Repeat::All];
        for export in exports {
            let (mover, repeat) = (self.mover(export.app), self.chance.pick(&repeats));
            let (app, id) = (export.app, export.cut.id);
            self.note(format!("{app} imports {id}, and repeats: {repeat:?}"));
            let import = mover.import(export, written, repeat);
            self.cluster.run(FAULTS_PER_STEP_MS, import);
        }
        self.cluster.run(FAULTS_PER_STEP_MS, self.cluster.settle());
        self.cluster.run(0, self.remove_due_files());
    }

    /// Webhooks and hooks do not move: the operator creates them again, and their events stay behind.
    async fn register_again(&mut self) {
        self.register_endpoints().await;
        for (nth, app) in (1..).zip(&self.model.hooked) {
            self.register_hook(app, nth).await;
        }
        self.model.announced_elsewhere = self.model.secrets.keys().copied().collect();
    }

    /// Has both users act on some direct messages from before a step. Their ids name shards of the first cluster.
    fn change_moved_messages(&mut self, last_step: usize) {
        let model = &self.model;
        let moved = model.messages.iter().enumerate().filter_map(|(at, it)| {
            let Place::Direct(to) = it.place else {
                return None;
            };
            let is_live = it.imported.is_none() && it.is_shown(to) && it.is_shown(it.author);
            let acts = [
                (to, Act::React, at),
                (it.author, Act::Edit, at),
                (to, Act::TogglePin, at),
                (it.author, Act::Delete, at),
            ];
            (is_live && it.step <= last_step).then_some(acts)
        });
        self.plan.extend(moved.take(CHANGED_MESSAGES).flatten());
        while !self.plan.is_empty() {
            self.take_random();
        }
    }

    fn play_with_move(&mut self, bug: Option<Bug>) {
        use Sequel::{Changes, Rehearsal, Whole};
        let cluster = self.cluster;
        self.open();
        let [early, late] = [(); 2].map(|()| 1 + self.chance.index(EXTRA_STEPS));
        self.take_until(STEPS_BEFORE_EXPORT + early);
        let (first, first_model) = self.export_first();
        let doublings = cluster.world().scenario.doublings;
        (0..doublings).for_each(|_| self.take_with_doubling());
        self.take_more(late);
        self.prepare_export();
        // The queues do not move, so the first cluster sends the notifications that it owes.
        cluster.run(0, self.await_pushes());
        let sequels = [Changes, Changes, Changes, Whole, Rehearsal];
        let sequel = self.chance.pick(&sequels);
        self.note(format!("the sequel is {sequel:?}"));
        let owed = cluster.run(0, self.read_at_rest());
        let export = |it: &Export| self.export_app(it.app, (sequel == Changes).then_some(it));
        let last = first.each_ref().map(export);

        self.enter_target(bug);
        let has_begun = cluster.await_settings(|it| it.level() == Level::SUPPORTED, |_| {});
        cluster.run(0, has_begun);
        let before = cluster.world().positions();
        self.import_apps(&first, Written::Count);
        let mut written = Written::Count;
        if sequel == Rehearsal {
            cluster.run(0, self.rehearse(&first_model));
            written = Written::Discard;
        }
        cluster.run(FAULTS_PER_STEP_MS, self.register_again());
        self.import_apps(&last, written);
        let (step, after) = (self.model.step, cluster.world().positions());
        self.arrival = Some(Arrival {
            step,
            before,
            after,
        });

        reading::compare(&owed, &cluster.run(0, self.read_at_rest()));
        cluster.run(FAULTS_PER_STEP_MS, self.read_everything());
        self.take_named("purge");
        if doublings > 0 {
            self.take_with_doubling();
        }
        self.take_more(STEPS_AFTER_MOVE);
        self.change_moved_messages(step);
        self.close();
    }
}

/// Runs one seed of the model test with a move.
pub(crate) fn run(seed: u64, bug: Option<Bug>) -> (Run, Log) {
    run_script(seed, bug, |it| it.play_with_move(bug))
}

#[test]
fn a_move_changes_nothing_that_a_user_can_see_or_do() {
    let seeds = seeds::of_this_run(seeds::MOVE, seeds::LONG_MOVE);
    let runs = in_parallel(seeds.into_iter(), |seed| run(seed, None).0);
    println!("{}", Summary(&runs));
    assert!(
        runs.iter().all(Run::is_ok),
        "look at one with `cargo xtask sim --move --seed N`"
    );
}
