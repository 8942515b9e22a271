//! Runs one replay from the first connection to the verdict.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, bail};
use chat_client::{Network, Statistics};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{sync::watch, task::JoinSet};

use super::{
    cast::{LIVE, Server},
    child::Assignment,
    comparison::{self, Compared},
    faults::{self, Actor, Kill, Killed},
    figures::{Percentiles, Table, plot, seconds},
    ledger::Ledger,
    plan::{Options, Plan, RunIds},
    player::{Done, Player},
    script::Script,
    split::Doublings,
    stage::Stage,
};
use crate::{
    checker::{Checker, Verdict},
    cluster,
    dataset::{self, Origin},
    node::{self, Node},
};

/// Nothing new for so long: the run is given up, and the checker says what is missing.
const STUCK: Duration = Duration::from_secs(90);
/// Longer than a client waits before it connects again.
const QUIET: Duration = Duration::from_secs(12);
/// Players that connect at once. A herd at the start is not what the replay measures.
const CONNECT_AT_ONCE: usize = 64;

/// The settings of a replay.
#[derive(Clone, Debug)]
pub struct Settings {
    /// What is played.
    pub options: Options,
    /// Where the dataset is cached.
    pub cache: PathBuf,
    /// Recorded seconds in one second; none: as fast as the server takes it.
    pub speed: Option<f64>,
    /// Nodes, each a process. Devices are spread over them, and it is the one with most leaders that is killed.
    pub nodes: usize,
    /// Whether the 8 shards double three times, with one more kill in each doubling.
    pub split: bool,
    /// Kills of a server.
    pub kills: u32,
    /// Instead of that: one whenever so much time is over and all nodes are ready again.
    pub kill_every: Option<Duration>,
    /// How long it stays away at one of them.
    pub away: Duration,
    /// Live devices in processes of their own, each killed once.
    pub processes: usize,
    /// Everybody on WebSockets in JSON.
    pub simple: bool,
    /// The program that plays a child: [`super::child::play`] with `--child`.
    pub program: PathBuf,
    /// Where the node's data and the journals stay; a temporary folder if none.
    pub keep: Option<PathBuf>,
    /// Where the plot goes.
    pub plot: Option<PathBuf>,
    /// The node's settings.
    pub node: node::Options,
    /// Says every few seconds how far it is.
    pub talk: bool,
}

/// The result of a replay.
pub struct Outcome {
    /// Compared with the dataset.
    pub compared: Compared,
    /// For people.
    pub table: Table,
    /// Texts that the server refused because they are empty.
    pub refused: u64,
    /// How many there are.
    pub empty: u64,
    /// The kills.
    pub kills: Vec<Killed>,
    /// Clients that were killed with messages queued on disk.
    pub clients_killed: usize,
}

impl Outcome {
    /// Everything that is off; empty if nothing is.
    #[must_use]
    pub fn failed_checks(&self, settings: &Settings) -> Vec<String> {
        let mut failed_checks = self.compared.complaints.clone();
        if self.compared.report.verdict() != Verdict::Pass {
            failed_checks.push(self.compared.report.to_string());
        }
        if self.compared.report.unknown > settings.processes * 100 {
            failed_checks.push(format!(
                "{} lines without answer",
                self.compared.report.unknown
            ));
        }
        if self.refused != self.empty {
            failed_checks.push(format!(
                "{} refused, {} are empty",
                self.refused, self.empty
            ));
        }
        if settings.kill_every.is_none() && self.kills.len() != settings.kills as usize {
            failed_checks.push(format!("{} kills of {}", self.kills.len(), settings.kills));
        }
        if self.clients_killed != settings.processes && settings.kills > 0 {
            failed_checks.push(format!(
                "{} of {} clients were killed with messages queued",
                self.clients_killed, settings.processes
            ));
        }
        failed_checks
    }
}

/// Plays, kills, compares.
///
/// # Errors
/// If it cannot be played at all. What is wrong with what was played stands in the [`Outcome`].
pub async fn run(settings: &Settings) -> anyhow::Result<Outcome> {
    run_on(settings, None).await
}

/// Like [`run`], but through `remote` if it is given. No node is started then.
///
/// # Errors
/// The same, and if the settings ask for a remote server to be killed.
pub async fn run_on(settings: &Settings, remote: Option<Server>) -> anyhow::Result<Outcome> {
    if remote.is_some() && (settings.kills > 0 || settings.kill_every.is_some() || settings.split) {
        bail!("the replay can kill only the nodes that it has started");
    }
    let (dataset, origin) = dataset::obtain(&settings.cache)?;
    if let Origin::Sample { why } = &origin {
        println!("the dataset is unavailable ({why}): replaying a sample of the same shape");
    }
    let plan = Arc::new(Plan::new(&dataset, &settings.options));
    drop(dataset);
    let folder = settings.node.temporary_folder()?;
    let home = settings
        .keep
        .clone()
        .unwrap_or_else(|| folder.path().to_owned());
    std::fs::create_dir_all(&home).context("the folder of the replay")?;
    let (mut nodes, server) = match remote {
        Some(server) => (Vec::new(), server),
        None => {
            let nodes = tokio::task::block_in_place(|| start(settings, &home))?;
            let addresses = nodes.iter().map(Node::address);
            let server = Server {
                addresses: addresses
                    .map(|it| (it.ip().to_string(), it.port()))
                    .collect(),
                certificate: certificates(&nodes, &home)?,
                signing_key: None,
                simple: settings.simple,
            };
            (nodes, server)
        }
    };
    let stage = Arc::new(Stage::new(&plan));
    let script = Script::new(
        Arc::clone(&plan),
        run_ids(),
        Arc::clone(&stage),
        settings.speed,
    );
    let mut doublings = if settings.split {
        Doublings::begin(&stage)
    } else {
        Doublings::default()
    };
    let mut show = Show::begin(settings, script, server, &home).await?;
    let kills = show.play(&mut nodes, settings, &mut doublings).await?;
    let played = stage.start().elapsed();
    let (ledgers, statistics, killed) = show.end().await?;
    let refused = stage.refused.load(Relaxed) + show.children_refused;
    println!("comparing what {} devices have", ledgers.len() * 2);
    let comparing = Instant::now();
    let mut compared = comparison::compare(&show.script, &show.server, ledgers).await?;
    if !doublings.are_done() {
        compared
            .complaints
            .push("the lines ended before the third doubling".into());
    }
    let deliveries = stage.deliveries();
    if let Some(path) = &settings.plot {
        plot(path, &deliveries, &kills)?;
    }
    let mut table = table(&plan, &compared, &statistics, played);
    if let Some(of) = Percentiles::of(&deliveries) {
        table.row(
            "delivery p50 / p99 / max",
            format!("{:.1} / {:.1} / {:.1} ms", of.p50_ms, of.p99_ms, of.max_ms),
        );
    }
    for kill in &kills {
        table.row(
            "killed at, ready after, working after",
            format!(
                "{}, {}, {}",
                seconds(kill.at),
                seconds(kill.ready),
                seconds(kill.recovered)
            ),
        );
    }
    for (reason, count) in stage.losses() {
        table.row("connections lost", format!("{count}: {reason}"));
    }
    table.row("clients killed with messages queued", killed);
    table.row(
        "empty texts refused",
        format!("{refused} of {}", plan.empty()),
    );
    table.row("synchronised and compared in", seconds(comparing.elapsed()));
    drop(nodes);
    Ok(Outcome {
        compared,
        table,
        refused,
        empty: plan.empty() as u64,
        kills,
        clients_killed: killed,
    })
}

/// Those of all nodes in one file.
fn certificates(nodes: &[Node], home: &Path) -> anyhow::Result<PathBuf> {
    let path = home.join("nodes.pem");
    let read = |node: &Node| std::fs::read_to_string(node.certificate());
    let all = nodes.iter().map(read).collect::<Result<String, _>>();
    std::fs::write(&path, all.context("a node's certificate")?)?;
    Ok(path)
}

/// All nodes, ready.
fn start(settings: &Settings, home: &Path) -> anyhow::Result<Vec<Node>> {
    let mut options = settings.node.clone();
    if settings.split {
        options.admin_token = true;
    } else if settings.nodes <= 1 {
        options.data = Some(home.join("node"));
        return Ok(vec![Node::start_with(options)?]);
    }
    cluster::start(home, settings.nodes.max(1), &options)
}

fn table(plan: &Plan, compared: &Compared, statistics: &Statistics, played: Duration) -> Table {
    let mut table = Table::default();
    let report = &compared.report;
    #[expect(clippy::cast_precision_loss, reason = "counts of a run fit")]
    let ratio = |a: u64, b: u64| a as f64 / b.max(1) as f64;
    table.row("people, conversations, groups", {
        let groups = plan.churn.len();
        format!(
            "{}, {}, {groups} members removed and added again",
            plan.people.len(),
            plan.places.len()
        )
    });
    table.row(
        "messages",
        format!(
            "{} ({} acknowledged, {} refused, {} unknown)",
            report.attempts, report.acknowledged, report.refused, report.unknown
        ),
    );
    table.row(
        "deliveries a send",
        format!("{:.1}", ratio(plan.deliveries(), plan.sends())),
    );
    table.row(
        "events compared, histories read",
        format!("{}, {}", compared.events, compared.conversations),
    );
    table.row("retries", statistics.resent);
    table.row(
        "duplicates suppressed",
        format!(
            "{} by the server, {} by clients",
            statistics.answered_twice, statistics.duplicates
        ),
    );
    table.row("lost", report.lost);
    table.row("violations", report.total());
    table.row(
        "throughput",
        format!(
            "{:.0} sends/s, {:.0} deliveries/s, {} in all",
            report.acknowledged as f64 / played.as_secs_f64(),
            plan.deliveries() as f64 / played.as_secs_f64(),
            seconds(played)
        ),
    );
    table
}

fn run_ids() -> RunIds {
    let start_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0));
    RunIds {
        start_ms,
        run: rand::random(),
    }
}

/// All devices that take part in a replay.
struct Show {
    script: Script,
    server: Server,
    stop: watch::Sender<bool>,
    players: JoinSet<anyhow::Result<Done>>,
    actors: Vec<Actor>,
    program: PathBuf,
    children_refused: u64,
}

impl Show {
    /// Connects everybody and lets them play.
    async fn begin(
        settings: &Settings,
        script: Script,
        server: Server,
        home: &Path,
    ) -> anyhow::Result<Self> {
        let mut show = Self {
            script,
            server,
            stop: watch::channel(false).0,
            players: JoinSet::new(),
            actors: Vec::new(),
            program: settings.program.clone(),
            children_refused: 0,
        };
        let apart = busiest(&show.script.plan, settings.processes);
        for person in &apart {
            let assignment = Assignment {
                options: settings.options,
                cache: settings.cache.clone(),
                ids: show.script.ids,
                person: *person,
                server: show.server.clone(),
                folder: home.join(format!("client-{person}")),
                speed: settings.speed,
            };
            let process = Some(assignment.start(&show.program)?);
            show.actors.push(Actor {
                assignment,
                process,
                killed_with: None,
                resent_before: 0,
            });
        }
        let network = Network::default();
        let people = u32::try_from(show.script.plan.people.len())?;
        let joins = (0..people).filter(|it| !apart.contains(it)).map(|person| {
            let name = &show.script.plan.people[person as usize];
            let config = show.server.config(person, name, LIVE, &network);
            Player::join(show.script.clone(), person, config, Ledger::default())
        });
        // All connect before any of them plays. On a slow machine the players would otherwise keep this process so
        // busy that the last handshakes time out.
        let joined = stream::iter(joins).buffer_unordered(CONNECT_AT_ONCE);
        for player in joined.try_collect::<Vec<_>>().await? {
            show.players.spawn(player.play(show.stop.subscribe()));
        }
        Ok(show)
    }

    /// Waits until everything is said and heard, and kills the server on the way.
    async fn play(
        &mut self,
        nodes: &mut [Node],
        settings: &Settings,
        doublings: &mut Doublings,
    ) -> anyhow::Result<Vec<Killed>> {
        let mut due = faults::draw(settings.options.seed, settings.kills, settings.away);
        due.reverse();
        let (mut killed, mut back) = (Vec::new(), Instant::now());
        let total = self.script.plan.sends();
        let operations = self.operations();
        let mut watch = Watch::new(settings.talk);
        loop {
            self.check(nodes)?;
            let (settled, operated) = self.progress();
            if settled >= total && operated >= operations {
                break;
            }
            doublings.advance(nodes, &self.script.stage).await?;
            let reached = |kill: &Kill| settled * 1_000 >= total * kill.at_permille;
            let kill = match settings.kill_every {
                Some(every) if back.elapsed() >= every => Some(Kill {
                    at_permille: 0,
                    away: Duration::ZERO,
                }),
                Some(_) => None,
                None => due.pop_if(|kill| reached(kill)),
            };
            if let Some(kill) = kill {
                if settings.talk {
                    println!("SIGKILL at {settled} of {total} messages");
                }
                let (stage, actors) = (Arc::clone(&self.script.stage), &mut self.actors);
                let victim = tokio::task::block_in_place(|| cluster::leads_most(nodes))?;
                let node = &mut nodes[victim];
                killed.push(faults::kill_server(node, kill, &stage, actors, &self.program).await?);
                back = Instant::now();
                watch.moved();
            }
            if !killed.is_empty() {
                faults::kill_those_with_messages_queued(&mut self.actors, &self.program).await?;
            }
            let seen = self.script.stage.all_seen.load(Relaxed);
            if watch.stuck(settled + operated + seen, || {
                format!("{settled} of {total} messages settled, {seen} deliveries")
            }) {
                println!("the replay has stalled: {}", self.missing());
                return Ok(killed);
            }
            self.pause().await;
        }
        self.await_all_deliveries(nodes, &mut watch).await?;
        if !killed.is_empty() || settings.split {
            self.nothing_more_comes().await;
        }
        Ok(killed)
    }

    /// What somebody said whom the run has killed may be committed, and then it comes to all: also to those who have
    /// lost their node and wait before they connect again.
    async fn nothing_more_comes(&self) {
        let (mut seen, mut since) = (0, Instant::now());
        while since.elapsed() < QUIET {
            self.read_actor_reports();
            let all = self.script.stage.all_seen.load(Relaxed);
            if seen != all {
                (seen, since) = (all, Instant::now());
            }
            self.pause().await;
        }
    }

    /// Waits until every live device has every message it is entitled to.
    async fn await_all_deliveries(
        &mut self,
        nodes: &mut [Node],
        watch: &mut Watch,
    ) -> anyhow::Result<()> {
        let expected = self.expected()?;
        loop {
            self.check(nodes)?;
            self.read_actor_reports();
            let stage = &self.script.stage;
            let missing: u64 = (0..)
                .zip(&expected)
                .map(|(person, expected)| u64::from(expected.saturating_sub(stage.seen(person))))
                .sum();
            if missing == 0 {
                return Ok(());
            }
            let seen = stage.all_seen.load(Relaxed);
            if watch.stuck(seen, || format!("{missing} deliveries to go")) {
                println!("{missing} deliveries are missing");
                return Ok(());
            }
            self.pause().await;
        }
    }

    /// How many messages each person's device must have, as far as the answers tell. Players
    /// still hold their ledgers, so it is counted from what the stage and the journals know.
    fn expected(&self) -> anyhow::Result<Vec<u32>> {
        let mut ledgers = vec![self.script.stage.outcomes()];
        for actor in &self.actors {
            ledgers.push(actor.assignment.ledger(&self.script.plan)?);
        }
        let world = comparison::world(&self.script.plan, &ledgers);
        let checker = Checker::new(&world);
        let people = 0..u32::try_from(world.users).expect("numbered in 32 bits");
        Ok(people
            .map(|person| u32::try_from(checker.expected(person)).unwrap_or(u32::MAX))
            .collect())
    }

    /// Ends all devices and takes their ledgers, by person.
    async fn end(&mut self) -> anyhow::Result<(Vec<Ledger>, Statistics, usize)> {
        self.stop.send_replace(true);
        let mut ledgers: Vec<Ledger> = Vec::new();
        ledgers.resize_with(self.script.plan.people.len(), Ledger::default);
        let mut all = Statistics::default();
        while let Some(done) = self.players.join_next().await {
            let done = done.context("a player")??;
            all.resent += done.statistics.resent;
            all.answered_twice += done.statistics.answered_twice;
            all.duplicates += done.statistics.duplicates;
            ledgers[done.person as usize] = done.ledger;
        }
        let mut killed = 0;
        for actor in &mut self.actors {
            all.resent += actor.resent_before + actor.status().resent;
            killed += usize::from(actor.killed_with.is_some_and(|waiting| waiting > 0));
            if let Some(process) = actor.process.take() {
                process.finish().await?;
            }
            let ledger = actor.assignment.ledger(&self.script.plan)?;
            self.children_refused += ledger.refused.len() as u64;
            ledgers[actor.assignment.person as usize] = ledger;
        }
        Ok((ledgers, all, killed))
    }

    fn operations(&self) -> u64 {
        let groups = self.script.groups.len() as u64;
        groups + 2 * self.script.plan.churn.len() as u64
    }

    fn progress(&self) -> (u64, u64) {
        let stage = &self.script.stage;
        let mut settled = stage.settled.load(Relaxed);
        let mut operated = stage.operations.load(Relaxed);
        for actor in &self.actors {
            settled += actor.status().settled;
            operated += actor.status().operations;
        }
        (settled, operated)
    }

    fn read_actor_reports(&self) {
        for actor in &self.actors {
            self.script
                .stage
                .set_seen(actor.assignment.person, actor.status().seen);
        }
    }

    /// Fails if a player, a child or the server has ended.
    fn check(&mut self, nodes: &mut [Node]) -> anyhow::Result<()> {
        if let Some(ended) = self.players.try_join_next() {
            let done = ended.context("a player")??;
            bail!("person {} ended too early", done.person);
        }
        for actor in &mut self.actors {
            if let Some(process) = &mut actor.process {
                process.check()?;
            }
        }
        nodes.iter_mut().try_for_each(Node::check)
    }

    /// Until something changes; children are looked at from time to time.
    async fn pause(&self) {
        let changed = self.script.stage.changed.notified();
        // What comes first; a timeout is no failure here.
        let _looked = tokio::time::timeout(Duration::from_millis(20), changed)
            .await
            .is_ok();
        // Not at every single message.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    fn missing(&self) -> String {
        let outcomes = self.script.stage.outcomes();
        let apart: Vec<u32> = self
            .actors
            .iter()
            .map(|actor| actor.assignment.person)
            .collect();
        let open: Vec<String> = (0..)
            .zip(&self.script.plan.lines)
            .filter(|(number, line)| !outcomes.settled(*number) && !apart.contains(&line.sender))
            .take(20)
            .map(|(number, line)| {
                format!(
                    "line {number} ({} of thread {})",
                    line.position, line.thread
                )
            })
            .collect();
        let lost = self.script.stage.losses();
        format!(
            "no answer for {}; connections lost: {lost:?}",
            open.join(", ")
        )
    }
}

/// Those who say most, without the very first: they are killed, and their share is to be
/// neither the whole nor nothing.
fn busiest(plan: &Plan, count: usize) -> Vec<u32> {
    let mut lines = vec![0_u32; plan.people.len()];
    for line in &plan.lines {
        lines[line.sender as usize] += 1;
    }
    let mut people: Vec<u32> = (0..u32::try_from(lines.len()).expect("numbered")).collect();
    people.sort_by_key(|person| (u32::MAX - lines[*person as usize], *person));
    people.into_iter().skip(3).take(count).collect()
}

/// Reports the replay's progress and detects stalls.
struct Watch {
    last: u64,
    moved: Instant,
    last_report: Instant,
    talk: bool,
}

impl Watch {
    fn new(talk: bool) -> Self {
        Self {
            last: 0,
            moved: Instant::now(),
            last_report: Instant::now(),
            talk,
        }
    }

    fn moved(&mut self) {
        self.moved = Instant::now();
    }

    fn stuck(&mut self, now: u64, text: impl FnOnce() -> String) -> bool {
        if now != self.last {
            self.last = now;
            self.moved();
        }
        if self.talk && self.last_report.elapsed() > Duration::from_secs(5) {
            self.last_report = Instant::now();
            println!("{}", text());
        }
        self.moved.elapsed() > STUCK
    }
}

/// The settings of the node of a replay as fast as it goes: a person who says a tenth of
/// everything must not be slowed down to the rate of a person. The rest is the default.
#[must_use]
pub fn node_options() -> node::Options {
    let set = [
        "limits.sends_per_second=1000000",
        "limits.sends_burst=1000000",
        "limits.new_inboxes_per_hour=1000000000",
    ];
    node::Options::production().set(&set)
}
