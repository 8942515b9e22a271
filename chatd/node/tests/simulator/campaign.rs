//! The entry points of `cargo xtask sim`. They are too slow to run for every change, or produce output for
//! a reader. Their arguments are environment variables.

use std::{
    collections::BTreeSet,
    env, fs,
    io::Write as _,
    ops::Range,
    panic,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    planted::{self, Bug, Planted},
    run::{Run, Summary, in_parallel},
    scenario::{FIRST_DOUBLING_SEED, Scenario},
    seeds::LONG_FAULTS,
    trace,
    world::model,
};

/// No seed is begun later, so that a step ends within 30 minutes.
const STEP: Duration = Duration::from_secs(29 * 60);

fn argument(name: &str) -> Option<String> {
    env::var(format!("CHAT_SIM_{name}")).ok()
}

fn number(name: &str) -> Option<u64> {
    argument(name).map(|number| number.parse().unwrap())
}

fn range(from: u64, count: u64) -> Range<u64> {
    let from = number("FROM").unwrap_or(from);
    from..from + number("SEEDS").unwrap_or(count)
}

/// The flag that selects the model test, or its run with a move.
fn model_flag() -> Option<&'static str> {
    let model = argument("MODEL").map(|_| "model");
    argument("MOVE").map(|_| "move").or(model)
}

/// The run of a seed, or with `--model` or `--move` that of the model test and its steps.
fn run(seed: u64, bug: Option<Bug>) -> (Run, model::Log) {
    match model_flag() {
        Some("move") => model::moving::run(seed, bug),
        Some(_) => model::run(seed, bug),
        None => (Run::of(seed, bug), Vec::new()),
    }
}

/// A broken rule is a panic, and is told in a table instead.
fn quietly<T>(work: impl FnOnce() -> T) -> T {
    panic::set_hook(Box::new(|_| {}));
    let result = work();
    drop(panic::take_hook());
    result
}

/// What another build has found says nothing of this one.
fn journal(name: &str) -> PathBuf {
    let build = xxh3_64(&fs::read(env::current_exe().unwrap()).unwrap());
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("sim-{build:016x}-{name}"))
}

/// The runs of these seeds that the journal has, and more of them for as long as it `goes_on`.
fn step(journal: &Path, seeds: Range<u64>, goes_on: impl Fn(&u64) -> bool + Send) -> Vec<Run> {
    let known = fs::read_to_string(journal).unwrap_or_default();
    let mut runs: Vec<_> = known
        .split_inclusive('\n')
        .filter_map(Run::from_line)
        .collect();
    fs::write(journal, runs.iter().map(Run::to_line).collect::<String>()).unwrap();
    let file = fs::File::options().append(true).open(journal).unwrap();
    let done: BTreeSet<_> = runs.iter().map(|run| run.seed).collect();
    let left = seeds
        .filter(|seed| !done.contains(seed))
        .take_while(goes_on);
    runs.extend(in_parallel(left, |seed| {
        let (run, _) = run(seed, None);
        (&file).write_all(run.to_line().as_bytes()).unwrap();
        run
    }));
    runs.sort_by_key(|run| run.seed);
    runs
}

#[test]
#[ignore = "a campaign of many seeds: cargo xtask sim --seeds 5000"]
#[expect(
    clippy::disallowed_methods,
    reason = "the length of a step; no run sees it"
)]
fn seeds() {
    let (seeds, began) = (range(0, 2 * LONG_FAULTS), Instant::now());
    let flag = model_flag();
    let name = flag.map(|it| format!("{it}-")).unwrap_or_default() + &format!("{seeds:?}");
    let (journal, count) = (journal(&name), seeds.end - seeds.start);
    println!(
        "seeds {seeds:?}, noted in {} until all have run",
        journal.display()
    );
    let runs = quietly(|| step(&journal, seeds.clone(), |_| began.elapsed() < STEP));
    let summary = Summary(&runs);
    println!("{summary}");
    let left = count - runs.len() as u64;
    assert!(
        left == 0,
        "{left} seeds are left: the same command goes on with them"
    );
    fs::remove_file(journal).unwrap();
    assert!(
        runs.iter().all(Run::is_ok),
        "look at one with `cargo xtask sim{} --seed N --trace`",
        flag.map(|it| format!(" --{it}")).unwrap_or_default()
    );
    let mut never = summary.happened().never();
    if seeds.start >= FIRST_DOUBLING_SEED {
        never.extend(summary.happened().never_in_doublings());
    }
    assert!(
        flag.is_some() || count < LONG_FAULTS || never.is_empty(),
        "never happened: {never:?}"
    );
}

#[test]
#[ignore = "not a test: cargo xtask sim --seed 7 --trace"]
fn one() {
    let seed = number("SEED").unwrap();
    let bug = argument("PLANT").map(|name| Planted::named(&name).bug);
    let scenario = match model_flag() {
        Some(_) => model::scenario(seed),
        None => Scenario::of(seed),
    };
    println!("{scenario}");
    if argument("TRACE").is_some() {
        trace::draw(scenario.nodes);
    }
    let (run, steps) = run(seed, bug);
    steps.iter().for_each(|(_, step)| println!("{step}"));
    println!("{}", Summary(std::slice::from_ref(&run)));
    if argument("TWICE").is_some() {
        let again = self::run(seed, bug).0.hash;
        let sign = if again == run.hash { "=" } else { "≠" };
        println!("trace {:016x} {sign} {again:016x}", run.hash);
        assert!(
            again == run.hash,
            "something reads a clock or draws by itself"
        );
    } else {
        println!("trace {:016x}", run.hash);
    }
    assert!(run.is_ok());
}

#[test]
#[ignore = "looks for each planted bug from the first seed on: cargo xtask sim --plant all"]
fn plant() {
    let chosen: Vec<_> = match argument("PLANT").unwrap().as_str() {
        "all" => planted::ALL.iter().collect(),
        name => vec![Planted::named(name)],
    };
    println!("{:<22} | seeds | rule that fired", "bug");
    let look = |planted: &Planted| {
        let seeds = range(planted.first_seed, planted::FOUND_WITHIN);
        let (name, found) = (planted.name(), planted.find(seeds.clone()));
        match &found {
            Some(run) => println!(
                "{name:<22} | {:>5} | {}",
                run.seed - seeds.start + 1,
                run.verdict
            ),
            None => println!("{name:<22} | {:>5} | MISSED", seeds.end - seeds.start),
        }
        found.map(|run| (name, run.seed))
    };
    let found = quietly(|| in_parallel(chosen.into_iter(), look));
    if argument("RECORD").is_some() {
        planted::record(found.iter().flatten().cloned());
    }
    assert!(
        found.iter().all(Option::is_some),
        "a bug that is missed is a defect of the simulator"
    );
}

#[test]
fn a_campaign_that_was_interrupted_goes_on_where_it_was() {
    let journal = journal(&std::process::id().to_string());
    let first = step(&journal, 1..3, |seed| *seed == 1);
    fs::write(&journal, fs::read_to_string(&journal).unwrap() + "2 17").unwrap();
    let both = step(&journal, 1..3, |seed| *seed == 2);
    assert_eq!((&both[..1], both.len()), (&first[..], 2));
    assert_eq!(step(&journal, 1..3, |_| false), both);
    fs::remove_file(journal).unwrap();
}
