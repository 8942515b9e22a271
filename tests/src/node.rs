//! Runs a real `chatd` for a test, with its own directory and ports. The test can kill and restart it.

use std::{
    ffi::OsString,
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, mpsc},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use chat_client::{Client, Config, Events, Token, Trust};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::{
    http,
    port::own_port,
    wait::{SHORT_TIMEOUT, TIMEOUT, poll},
};

mod build;
mod options;

pub use build::{binary, workspace};
pub use options::Options;

/// The admin token of every node.
pub const TOKEN: &str = "the admin token of a test";
/// How long a drained node may take to end.
pub const DRAINED_WITHIN: Duration = Duration::from_secs(40);
const LOG_TAIL_BYTES: usize = 64 * 1024;

/// A node, running or stopped. It is killed when it is dropped.
pub struct Node {
    options: Options,
    /// The folders that are deleted with their last node.
    pub(crate) temporary: Vec<Arc<tempfile::TempDir>>,
    folder: PathBuf,
    data: PathBuf,
    port: u16,
    admin_port: u16,
    child: Option<Child>,
    starts: u32,
    /// The settings of [`Self::launch_with`].
    overrides: Vec<OsString>,
    /// The background transfers of a cluster end when its last node drops this.
    pub(crate) transfers: Option<mpsc::SyncSender<()>>,
}

impl Node {
    /// Starts a node with `--dev` and waits until it is ready.
    ///
    /// # Errors
    /// If it does not become ready; the error ends with its log.
    pub fn start() -> anyhow::Result<Self> {
        Self::start_with(Options::default())
    }

    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// If it does not become ready; the error ends with its log.
    pub fn start_with(options: Options) -> anyhow::Result<Self> {
        let mut node = Self::spawn(options)?;
        node.wait_ready(TIMEOUT)?;
        Ok(node)
    }

    /// Starts a node and does not wait.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn spawn(options: Options) -> anyhow::Result<Self> {
        let mut node = Self::prepare(options)?;
        node.launch()?;
        Ok(node)
    }

    /// A node that does not run yet.
    ///
    /// # Errors
    /// If there is no folder or no port for it.
    pub fn prepare(options: Options) -> anyhow::Result<Self> {
        let (temporary, folder) = match &options.folder {
            Some(folder) => (Vec::new(), folder.clone()),
            None => {
                let temporary = options
                    .temporary_folder()
                    .context("a folder for the node")?;
                let folder = temporary.path().to_owned();
                (vec![Arc::new(temporary)], folder)
            }
        };
        let [port, admin_port] = match options.ports {
            Some(ports) => ports,
            None => [own_port()?, own_port()?],
        };
        Ok(Self {
            data: options.data.clone().unwrap_or_else(|| folder.join("data")),
            temporary,
            folder,
            port,
            admin_port,
            overrides: Vec::new(),
            transfers: None,
            child: None,
            starts: 0,
            options,
        })
    }

    /// Starts the stopped node on its old ports and data, and waits until it is ready.
    ///
    /// # Errors
    /// If it does not become ready; the error ends with its log.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.launch()?;
        self.wait_ready(TIMEOUT)
    }

    /// Like [`Self::launch`], with settings that override those of the options until the next call.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn launch_with(&mut self, settings: &[&str]) -> anyhow::Result<()> {
        self.overrides = Options::default().set(settings).arguments;
        self.launch()
    }

    /// Starts the process and does not wait.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        assert!(self.child.is_none(), "the node runs already");
        self.starts += 1;
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path());
        let log = log.context("the node's log")?;
        let mut words: Vec<OsString> = self.options.wrapper.clone();
        let build = self.options.binary.clone();
        words.push(build.map_or_else(|| binary("chatd"), Ok)?.into());
        if self.options.dev {
            words.push("--dev".into());
        }
        words.extend(["--data".into(), self.data.clone().into()]);
        words.extend(["--listen".into(), format!("127.0.0.1:{}", self.port).into()]);
        let admin = format!("127.0.0.1:{}", self.admin_port);
        words.extend(["--admin-listen".into(), admin.into()]);
        if !self.options.host.is_loopback() {
            let clients = format!("edge.advertise={}", self.address());
            words.extend(["--set".into(), clients.into()]);
        }
        if let Some(text) = &self.options.settings {
            let path = self.folder.join("chatd.yaml");
            std::fs::write(&path, text).context("the settings file")?;
            words.extend(["--config".into(), path.into()]);
        }
        if self.options.admin_token {
            std::fs::write(self.token_file(), TOKEN).context("the admin token")?;
            words.push(format!("--set=admin.token_file={}", self.token_file().display()).into());
        }
        words.extend(self.options.arguments.iter().cloned());
        words.extend(self.overrides.iter().cloned());
        let child = Command::new(&words[0])
            .args(&words[1..])
            .env_clear()
            .envs(
                std::env::vars_os()
                    .filter(|(name, _)| !name.to_string_lossy().starts_with("CHATD_")),
            )
            .envs(self.options.variables())
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("the node's log")?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("{} does not start", words[0].display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Waits until `/readyz` passes.
    ///
    /// # Errors
    /// If the node ends or is not ready in time; the error has its log.
    pub fn wait_ready(&mut self, within: Duration) -> anyhow::Result<()> {
        let waited = poll(within, || {
            let running = self.check();
            if running.is_ok() {
                let (status, body) = self.get("/readyz")?;
                ensure!(status == 200, "/readyz says {status} {body}");
            }
            Ok(running)
        });
        waited.with_context(|| format!("chatd is not ready:\n{}", self.log_tail()))?
    }

    /// Waits until the node prints its client address, whether or not its shards will ever serve.
    ///
    /// # Panics
    /// As for [`Self::until`].
    pub fn wait_listening(&self) {
        let forms = ["://", "\"listen\":\""].map(|it| format!("{it}{}", self.address()));
        self.until(|| forms.iter().any(|it| self.log().contains(it)));
    }

    /// Waits until a condition holds.
    ///
    /// # Errors
    /// The condition's first error, or the node's log after the deadline.
    pub fn wait_until(
        &self,
        within: Duration,
        holds: impl Fn(&Self) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let waited = poll(within, || match holds(self) {
            Ok(false) => bail!("the condition does not hold"),
            ended => Ok(ended.map(drop)),
        });
        waited.with_context(|| self.log_tail())?
    }

    /// Waits until a condition holds.
    ///
    /// # Panics
    /// After [`SHORT_TIMEOUT`].
    #[track_caller]
    pub fn until(&self, holds: impl Fn() -> bool) {
        let waited = self.wait_until(SHORT_TIMEOUT, |_| Ok(holds()));
        assert!(waited.is_ok(), "timed out after {SHORT_TIMEOUT:?}");
    }

    /// Waits until the log has these words.
    ///
    /// # Errors
    /// The log, after [`TIMEOUT`].
    pub fn wait_for_log(&self, words: &str) -> anyhow::Result<()> {
        self.wait_until(TIMEOUT, |node| Ok(node.log().contains(words)))
    }

    /// Sends a [`signal`] to the running node.
    ///
    /// # Panics
    /// If it does not run.
    pub fn signal(&self, sent: Signal) {
        signal(self.process().expect("the node runs"), sent);
    }

    /// SIGKILL, and waits until the process is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // A wrapper's child must exit too.
            if !self.options.wrapper.is_empty() {
                for pid in children(child.id()) {
                    signal(pid, Signal::KILL);
                }
            }
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// If it does not end within [`DRAINED_WITHIN`].
    pub fn terminate(&mut self) -> anyhow::Result<ExitStatus> {
        let id = self.child.as_ref().context("the node does not run")?.id();
        signal(id, Signal::TERM);
        self.wait_exit(DRAINED_WITHIN)
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// If it does not, within the time.
    pub fn wait_exit(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        let child = self.child.as_mut().context("the node does not run")?;
        let ended = poll(within, || child.try_wait()?.context("chatd has not ended"));
        let status = ended.with_context(|| self.log_tail())?;
        self.child = None;
        Ok(status)
    }

    /// Fails if the process has ended by itself.
    ///
    /// # Errors
    /// With its log.
    pub fn check(&mut self) -> anyhow::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            self.child = None;
            bail!("chatd ended with {status}:\n{}", self.log_tail());
        }
        Ok(())
    }

    /// Lets the process outlive this value, and returns its ID.
    pub fn detach(&mut self) -> Option<u32> {
        self.child.take().map(|child| child.id())
    }

    /// Whether the process runs.
    #[must_use]
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// The process that is `chatd` itself, also under a wrapper.
    #[must_use]
    pub fn process(&self) -> Option<u32> {
        let id = self.child.as_ref()?.id();
        // Some wrappers become what they start.
        Some(children(id).first().copied().unwrap_or(id))
    }

    /// Where clients connect.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (self.options.host, self.port).into()
    }

    /// Where the admin port is.
    #[must_use]
    pub fn admin(&self) -> SocketAddr {
        (self.options.host, self.admin_port).into()
    }

    /// The address for a WebSocket client.
    #[must_use]
    pub fn websocket(&self) -> String {
        format!("ws://{}", self.address())
    }

    /// The address for a QUIC client.
    #[must_use]
    pub fn quic(&self) -> String {
        format!("quic://{}", self.address())
    }

    /// The data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The node's number, in hexadecimal.
    ///
    /// # Errors
    /// If it has never started.
    pub fn number(&self) -> std::io::Result<String> {
        let text = std::fs::read_to_string(self.data.join("NODE"))?;
        Ok(text.trim().to_owned())
    }

    /// The working directory of the node, which has its log.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The certificate that clients of a `--dev` node trust.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        self.data.join("tls").join("cert.pem")
    }

    /// How it starts.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Changes how it starts the next time.
    pub fn options_mut(&mut self) -> &mut Options {
        &mut self.options
    }

    /// The file that [`Options::admin_token`] puts the token in.
    pub(crate) fn token_file(&self) -> PathBuf {
        self.folder.join("admin-token")
    }

    /// What the last process wrote.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = std::fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The end of the log, for an error message.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log().into_bytes();
        String::from_utf8_lossy(&log[log.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
    }

    /// The log of the last process, which holds its standard output and standard error.
    #[must_use]
    pub fn log_path(&self) -> PathBuf {
        self.folder.join(format!("chatd-{}.log", self.starts))
    }

    /// The status and the body of a GET on the admin port, with [`TOKEN`].
    ///
    /// # Errors
    /// If nobody answers.
    pub fn get(&self, path: &str) -> std::io::Result<(u16, String)> {
        http::get(self.admin(), path, &authorization())
    }

    /// GET of a JSON document from the admin port.
    ///
    /// # Errors
    /// If the node does not answer with JSON.
    pub fn json(&self, path: &str) -> anyhow::Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.get(path)?.1)?)
    }

    /// Connects device 1 of a development user over WebSocket.
    ///
    /// # Errors
    /// If the session is refused.
    pub async fn connect(&self, name: &str) -> anyhow::Result<(Client, Events)> {
        let mut config = Config::new(self.websocket().parse()?, Token::dev(name), 1);
        // Parsing the system's CAs costs more than the rest of a connection.
        if self.certificate().exists() {
            config.trust = Trust::CaFile(self.certificate());
        }
        Ok(Client::connect(config).await?)
    }

    /// The sum of a metric over its labels; 0 if it does not stand in `/metrics`.
    ///
    /// # Errors
    /// If nobody answers.
    pub fn metric(&self, name: &str) -> std::io::Result<f64> {
        let (_, text) = self.get("/metrics")?;
        Ok(text
            .lines()
            .filter(|line| {
                line.strip_prefix(name)
                    .is_some_and(|rest| rest.starts_with(' ') || rest.starts_with('{'))
            })
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!(
                "--- the log of the node on port {} ---\n{}",
                self.port,
                self.log_tail()
            );
        }
    }
}

/// The header line with the admin token. A node without a token ignores it.
#[must_use]
pub fn authorization() -> String {
    format!("Authorization: Bearer {TOKEN}\r\n")
}

/// Waits until each of these nodes is ready.
///
/// # Errors
/// As for [`Node::wait_ready`].
pub fn all_ready(nodes: &mut [Node]) -> anyhow::Result<()> {
    nodes
        .iter_mut()
        .try_for_each(|node| node.wait_ready(TIMEOUT))
}

/// Sends a signal to a process that this test started.
///
/// SIGSTOP takes effect only when the kernel has scheduled the thread that receives it, and the other threads
/// serve requests until then. This function therefore waits until all threads of a child have stopped.
pub fn signal(process: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(process).ok().and_then(Pid::from_raw) {
        // It may be gone already, which is what a signal wants.
        if kill_process(pid, signal).is_ok() && signal == Signal::STOP {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let _is_no_child = waitid(WaitId::Pid(pid), options).is_err();
        }
    }
}

/// Direct children of a process.
fn children(process: u32) -> Vec<u32> {
    let path = format!("/proc/{process}/task/{process}/children");
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect()
}
