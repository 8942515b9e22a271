//! Runs the server under test, which is the `chatd` next to this executable. Each node has its own process
//! and data directory, and uses real syncs.

mod bootstrap;
pub(crate) mod members;

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::usage;
pub(crate) use bootstrap::SHARDS;

const READY_WITHIN: Duration = Duration::from_secs(120);
/// The admin token of the nodes that need one. The others ignore it.
pub(crate) const TOKEN: &str = "the admin token of a benchmark";

/// Limits that stand in the way of no load.
const WIDE: &[&str] = &[
    "limits.sends_per_second=1000000",
    "limits.sends_burst=1000000",
    "limits.new_inboxes_per_hour=1000000000",
    "limits.event_credits=4096",
    "edge.max_connections=30000",
    // The load generator sends no heartbeats.
    "edge.websocket_heartbeat_ms=270000",
];
/// Nodes that belong together take no port further than this from the first.
const PORTS: u16 = 32;
/// Where nodes listen: below the ports that Linux gives to connections, which would take that of a node
/// that is started again.
const LISTENS: std::ops::Range<u16> = 20_000..32_000;

/// A chatd process, which is killed on drop.
pub(crate) struct Node {
    /// The same for nodes that were bootstrapped together.
    folder: Arc<tempfile::TempDir>,
    data: PathBuf,
    binary: PathBuf,
    arguments: Vec<String>,
    /// Arguments of [`Self::restart_all_with`], which replace those for the same settings.
    overrides: Vec<String>,
    child: Child,
    /// Where clients come.
    pub(crate) address: SocketAddr,
    admin: SocketAddr,
}

impl Node {
    /// Starts a node whose limits do not stand in the way of a load.
    ///
    /// # Errors
    /// If it does not get ready.
    pub(crate) async fn start(settings: &[&str]) -> Result<Self> {
        Self::one_of(None, settings).await
    }

    /// The same of another program than the chatd beside this one.
    ///
    /// # Errors
    /// If it does not get ready.
    pub(crate) async fn one_of(binary: Option<&Path>, settings: &[&str]) -> Result<Self> {
        Self::with_default_limits(binary.map(Path::to_owned), &[WIDE, settings].concat()).await
    }

    /// Founds a cluster of three, each in a process of its own, with the limits of [`Self::start`].
    ///
    /// # Errors
    /// If they do not get ready.
    pub(crate) async fn start_three(settings: &[&str]) -> Result<Vec<Self>> {
        Self::three_of(None, settings).await
    }

    /// The same of another program than the chatd beside this one.
    ///
    /// # Errors
    /// If they do not get ready.
    pub(crate) async fn three_of(binary: Option<&Path>, settings: &[&str]) -> Result<Vec<Self>> {
        Self::start_cluster(binary, settings, SHARDS, 3).await
    }

    /// The same with so many shards, which the first `leaders` of the nodes lead.
    ///
    /// # Errors
    /// If they do not get ready.
    pub(crate) async fn start_cluster(
        binary: Option<&Path>,
        settings: &[&str],
        shards: usize,
        leaders: usize,
    ) -> Result<Vec<Self>> {
        let mut nodes =
            Self::launch_cluster(binary, settings, shards, leaders, Duration::ZERO).await?;
        Self::settle(&mut nodes).await?;
        Ok(nodes)
    }

    /// Starts two nodes at once and the third one `late`, and returns when all are ready. Shards
    /// may still move to their preferred leaders.
    ///
    /// # Errors
    /// If the nodes do not get ready.
    pub(crate) async fn three_unsettled(
        binary: Option<&Path>,
        settings: &[&str],
        late: Duration,
    ) -> Result<Vec<Self>> {
        let mut nodes = Self::launch_cluster(binary, settings, SHARDS, 3, late).await?;
        for node in &mut nodes {
            node.wait_ready().await?;
        }
        Ok(nodes)
    }

    async fn launch_cluster(
        binary: Option<&Path>,
        settings: &[&str],
        shards: usize,
        leaders: usize,
        late: Duration,
    ) -> Result<Vec<Self>> {
        let arguments = arguments(&[WIDE, settings].concat());
        let folder = Arc::new(tempfile::tempdir().context("a folder for the nodes")?);
        let whole = folder.path().join("data");
        let first = free_port()?;
        let ports = |number: u16| [at(first + 10 * number), at(first + 10 * number + 1)];
        let data = |number: u16| whole.join(format!("node-{}", number + 1));
        let places = [0, 1, 2].map(|it| (data(it), at(first + 10 * it + 2)));
        bootstrap::found(&binary_or_sibling(binary)?, &places, shards, leaders)?;
        let begin = |it| {
            Self::begin(
                &folder,
                &data(it),
                binary.map(Path::to_owned),
                ports(it),
                arguments.clone(),
            )
        };
        let mut nodes = vec![begin(0)?, begin(1)?];
        tokio::time::sleep(late).await;
        nodes.push(begin(2)?);
        Ok(nodes)
    }

    /// Starts them again under strace, which holds back the return of each sync and stops at no other call.
    ///
    /// # Errors
    /// If there is no strace, or they do not get ready.
    pub(crate) async fn slow_down_syncs(nodes: &mut [Self], by: Duration) -> Result<()> {
        nodes.iter_mut().try_for_each(Self::kill)?;
        for node in &mut *nodes {
            let mut strace = Command::new("strace");
            // With -D the child is the node itself.
            strace.args([
                "-D",
                "-f",
                "--seccomp-bpf",
                "-o/dev/null",
                "--trace=fdatasync",
            ]);
            strace.arg(format!("--inject=fdatasync:delay_exit={}", by.as_micros()));
            strace.arg(&node.binary);
            let child = spawn(
                strace,
                &node.data,
                [node.address, node.admin],
                &node.arguments,
            );
            node.child = child.context("slow syncs need strace: apt-get install strace")?;
        }
        Self::settle(nodes).await
    }

    /// Until all are ready, and every leader is where the plan wants it: none moves during a measurement.
    ///
    /// # Errors
    /// If that takes too long.
    pub(crate) async fn settle(nodes: &mut [Self]) -> Result<()> {
        for node in &mut *nodes {
            node.wait_ready().await?;
        }
        let is_as_planned = |group: &Value| group["leader"] == group["replicas"][0]["node"];
        nodes[0].wait_for_groups(is_as_planned).await
    }

    /// Waits until it sees every replica of the cluster follow its leader.
    ///
    /// # Errors
    /// If that takes too long.
    pub(crate) async fn wait_healthy(&self) -> Result<()> {
        self.wait_for_groups(|_| true).await
    }

    async fn wait_for_groups(&self, is_so: impl Fn(&Value) -> bool) -> Result<()> {
        let started = Instant::now();
        loop {
            let cluster: Value = serde_json::from_str(&self.get("/v1/cluster").await?)?;
            let mut groups = cluster["groups"].as_array().into_iter().flatten();
            let Some(group) = groups.find(|it| it["health"] != "healthy" || !is_so(it)) else {
                return Ok(());
            };
            ensure!(
                started.elapsed() < READY_WITHIN,
                "the Raft group did not settle: {group}\n{}",
                self.log()
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Starts a node with the limits that it has by itself. `binary` is another chatd than
    /// the one beside this executable.
    ///
    /// # Errors
    /// If it does not get ready.
    pub(crate) async fn with_default_limits(
        binary: Option<PathBuf>,
        settings: &[&str],
    ) -> Result<Self> {
        let folder = Arc::new(tempfile::tempdir().context("a folder for the node")?);
        let data = folder.path().join("data");
        let first = free_port()?;
        let ports = [at(first), at(first + 1)];
        let mut node = Self::begin(&folder, &data, binary, ports, arguments(settings))?;
        node.wait_ready().await?;
        Ok(node)
    }

    fn begin(
        folder: &Arc<tempfile::TempDir>,
        data: &Path,
        binary: Option<PathBuf>,
        [address, admin]: [SocketAddr; 2],
        arguments: Vec<String>,
    ) -> Result<Self> {
        let binary = binary_or_sibling(binary.as_deref())?;
        let place = folder.path().display().to_string();
        let arguments = arguments.iter().map(|it| it.replace("{folder}", &place));
        let arguments: Vec<_> = arguments.collect();
        let child = launch(&binary, data, [address, admin], &arguments)?;
        Ok(Self {
            folder: Arc::clone(folder),
            data: data.to_owned(),
            binary,
            arguments,
            overrides: Vec::new(),
            child,
            address,
            admin,
        })
    }

    /// Kills it.
    ///
    /// # Errors
    /// If it cannot be killed.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends it a signal.
    ///
    /// # Errors
    /// If it is gone.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Asks it to end, and waits until it has.
    ///
    /// # Errors
    /// If it does not, or says that something went wrong.
    pub(crate) async fn end(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let asked = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                ensure!(
                    status.success(),
                    "the node exited with {status}:\n{}",
                    self.log()
                );
                return Ok(());
            }
            ensure!(
                asked.elapsed() < READY_WITHIN,
                "the node did not exit:\n{}",
                self.log()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Starts it again on the same data.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn start_again(&mut self) -> Result<()> {
        let ports = [self.address, self.admin];
        let name = |argument: &str| argument.split('=').nth(1).map(str::to_owned);
        let mut arguments = self.arguments.clone();
        arguments.retain(|own| self.overrides.iter().all(|it| name(it) != name(own)));
        arguments.extend_from_slice(&self.overrides);
        self.child = launch(&self.binary, &self.data, ports, &arguments)?;
        Ok(())
    }

    /// Kills the nodes and starts them with `settings` on top of those of their first start.
    ///
    /// # Errors
    /// If they do not get ready.
    pub(crate) async fn restart_all_with(nodes: &mut [Self], settings: &[&str]) -> Result<()> {
        nodes.iter_mut().try_for_each(Self::kill)?;
        for node in &mut *nodes {
            let folder = node.folder.path().display().to_string();
            let argument = |it: &&str| format!("--set={}", it.replace("{folder}", &folder));
            node.overrides = settings.iter().map(argument).collect();
            node.start_again()?;
        }
        for node in nodes {
            node.wait_ready().await?;
        }
        Ok(())
    }

    /// Kills it and starts it again on the same data. Says when the first shard and
    /// when all shards served.
    ///
    /// # Errors
    /// If it does not get ready.
    pub(crate) async fn kill_and_restart(&mut self) -> Result<(Duration, Duration)> {
        self.kill()?;
        let started = Instant::now();
        self.start_again()?;
        let mut first = None;
        loop {
            let text = self.get("/v1/cluster").await.unwrap_or_default();
            if first.is_none() && text.contains("\"serves\":true") {
                first = Some(started.elapsed());
            }
            if text.contains("\"ready\":true") {
                let all = started.elapsed();
                return Ok((first.unwrap_or(all), all));
            }
            if started.elapsed() > READY_WITHIN {
                bail!("not ready after a restart: {text}\n{}", self.log());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Seconds of CPU, user and system, since the process began.
    ///
    /// # Errors
    /// If the process is gone.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.child.id())
    }

    /// Memory of its own in bytes: pages of mapped segments, which the system takes back
    /// when it likes, are not counted.
    ///
    /// # Errors
    /// If the process is gone.
    pub(crate) fn anonymous_bytes(&self) -> Result<f64> {
        usage::bytes(self.process(), "status", "RssAnon:")
    }

    /// The id of its process.
    pub(crate) fn process(&self) -> u32 {
        self.child.id()
    }

    /// The certificate that it made for itself.
    #[must_use]
    pub(crate) fn certificate(&self) -> PathBuf {
        self.data.join("tls/cert.pem")
    }

    /// Its data directory.
    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// A file beside its data.
    #[must_use]
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Answers of the admin port, without the head.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) async fn get(&self, path: &str) -> Result<String> {
        let mut stream = tokio::net::TcpStream::connect(self.admin).await?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {TOKEN}\r\nconnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(text
            .split_once("\r\n\r\n")
            .map(|(_, body)| body.to_owned())
            .unwrap_or_default())
    }

    /// Waits until all its shards are served.
    ///
    /// # Errors
    /// If that takes too long, or it has ended.
    pub(crate) async fn wait_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        loop {
            if self
                .get("/readyz")
                .await
                .is_ok_and(|text| text == "ready\n")
            {
                return Ok(());
            }
            if started.elapsed() > READY_WITHIN || self.child.try_wait()?.is_some() {
                bail!("the node did not become ready:\n{}", self.log());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(log_of(&self.data)).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Seconds of CPU, user and system, since a process began.
///
/// # Errors
/// If the process is gone.
pub(crate) fn cpu_seconds(process: u32) -> Result<f64> {
    usage::seconds(process).map(|(user, kernel)| user + kernel)
}

/// The given binary, or the `chatd` beside this executable.
fn binary_or_sibling(binary: Option<&Path>) -> Result<PathBuf> {
    match binary {
        Some(binary) => Ok(binary.to_owned()),
        None => Ok(std::env::current_exe()?.with_file_name("chatd")),
    }
}

fn arguments(settings: &[&str]) -> Vec<String> {
    let all = ["logging.filter=warn"].iter().chain(settings);
    all.map(|setting| format!("--set={setting}")).collect()
}

fn log_of(data: &Path) -> PathBuf {
    data.with_extension("log")
}

fn launch(
    binary: &Path,
    data: &Path,
    ports: [SocketAddr; 2],
    arguments: &[String],
) -> Result<Child> {
    if !binary.exists() {
        bail!(
            "{} is missing: cargo build --profile dist --bin chatd",
            binary.display()
        );
    }
    spawn(Command::new(binary), data, ports, arguments)
}

fn spawn(
    mut command: Command,
    data: &Path,
    [address, admin]: [SocketAddr; 2],
    arguments: &[String],
) -> Result<Child> {
    let log = File::options()
        .create(true)
        .append(true)
        .open(log_of(data))?;
    command.arg("--dev").arg("--data").arg(data);
    command.arg(format!("--listen={address}"));
    command.arg(format!("--admin-listen={admin}"));
    // Older binaries ignore an unknown variable, but not an unknown flag.
    command.env("CHATD_API_LISTEN", api_of(address).to_string());
    command.args(arguments);
    command.stdout(Stdio::null()).stderr(log);
    command.spawn().context("chatd cannot be started")
}

/// The server API of the node whose clients connect at `address`.
pub(crate) fn api_of(address: SocketAddr) -> SocketAddr {
    at(address.port() + 3)
}

/// On loopback.
pub(crate) fn at(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// The first of [`PORTS`] on which nobody listens. Runs at the same time look in different places first.
pub(crate) fn free_port() -> Result<u16> {
    let firsts = LISTENS.step_by(usize::from(PORTS));
    let own = usize::try_from(std::process::id())? % firsts.len();
    let mut firsts = firsts.clone().cycle().skip(own).take(firsts.len());
    firsts
        .find(|first| TcpListener::bind(at(*first)).is_ok())
        .context("no free port was found for a node")
}
