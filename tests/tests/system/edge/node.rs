//! A standalone node with a small WAL, whose calls panic on failure, and a folder that outlives it.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use chat_tests::{
    http,
    node::{self, Options, binary},
};
use rustix::process::Signal;
use tempfile::TempDir;

/// Nothing here takes longer unless it hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The options of a node on this data directory. It has no `--dev` unless the settings say so.
pub(crate) fn options(data: &Path, settings: &[&str]) -> Options {
    let options = Options {
        dev: false,
        data: Some(data.to_owned()),
        ..Options::default()
    };
    let small = [
        "log.file_bytes=4194304",
        "log.budget_bytes=33554432",
        "cluster.shards=4",
        "log.stop_free_bytes=0",
        "log.resume_free_bytes=0",
    ];
    options.set(&small).set(settings)
}

/// Runs `chatd` with only these arguments, and returns its exit code and output. It is killed if it hangs.
pub(crate) fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", &TIMEOUT.as_secs().to_string()]);
    command.arg(binary("chatd").unwrap()).args(arguments);
    let (code, printed) = chat_tests::programs::output(command.env_clear()).unwrap();
    (Some(code), printed)
}

/// Like [`run`], with this data directory, and with any free ports unless the arguments name others.
pub(crate) fn run_at(data: impl AsRef<Path>, arguments: &[&str]) -> (Option<i32>, String) {
    let mut all = [&["--data", data.as_ref().to_str().unwrap()], arguments].concat();
    for flag in ["--listen", "--admin-listen"] {
        if !arguments.contains(&flag) {
            all.extend([flag, "127.0.0.1:0"]);
        }
    }
    run(&all)
}

/// Runs a node that must exit by itself, and returns its exit code and log.
pub(crate) fn run_with(options: Options) -> (Option<i32>, String) {
    let mut node = node::Node::spawn(options).unwrap();
    (node.wait_exit(TIMEOUT).unwrap().code(), node.log())
}

/// Like [`run_with`], but returns only the standard error.
pub(crate) fn stderr_of(mut options: Options) -> (Option<i32>, String) {
    let shell = ["sh", "-c", "exec \"$@\" >/dev/null", "sh"];
    options.wrapper.splice(..0, shell.map(Into::into));
    run_with(options)
}

/// Runs a node with `--dev` on a data directory that it must refuse.
pub(crate) fn run_on(data: &Path, settings: &[&str]) -> (Option<i32>, String) {
    run_with(options(data, settings).set(&["dev=true"]))
}

/// Checks the exit code of a run, and parts of its output.
#[track_caller]
pub(crate) fn assert_exit((code, text): (Option<i32>, String), expected: i32, parts: &[&str]) {
    chat_tests::programs::exits((code.unwrap(), text), expected, parts).unwrap();
}

pub(crate) struct Node {
    process: node::Node,
    pub(crate) folder: TempDir,
    pub(crate) clients: SocketAddr,
    pub(crate) admin: SocketAddr,
}

impl Node {
    /// A ready node with `--dev` and these settings.
    pub(crate) fn dev(settings: &[&str]) -> Self {
        Self::start(&[&["dev=true"], settings].concat())
    }

    pub(crate) fn start(settings: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), settings)
    }

    pub(crate) fn start_in(folder: TempDir, settings: &[&str]) -> Self {
        let mut node = Self::spawn(folder, settings);
        node.process.wait_ready(TIMEOUT).unwrap();
        node
    }

    /// A node that listens, whether or not its shards will ever serve.
    pub(crate) fn spawn(folder: TempDir, settings: &[&str]) -> Self {
        let options = options(&folder.path().join("data"), settings);
        Self::launch(folder, options).listening()
    }

    /// A node whose process has only just started.
    pub(crate) fn launch(folder: TempDir, options: Options) -> Self {
        let process = node::Node::spawn(options).unwrap();
        Self {
            clients: process.address(),
            admin: process.admin(),
            process,
            folder,
        }
    }

    /// Waits until the node prints its client address, as a URL or in JSON.
    pub(crate) fn listening(self) -> Self {
        let forms = ["://", "\"listen\":\""].map(|it| format!("{it}{}", self.clients));
        self.until(|| forms.iter().any(|it| self.log().contains(it)));
        self
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.process().unwrap()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.process.data().to_owned()
    }

    /// The whole log.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.process.log_path()).unwrap_or_default()
    }

    /// The status and the body of a GET on the admin port.
    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        let response = http::request_within(TIMEOUT, self.admin, "GET", path, "", b"").unwrap();
        (response.status, response.text())
    }

    /// Waits until `chatctl doctor` and `chatctl cluster status` print these parts.
    pub(crate) fn advises(&self, parts: &[&str]) {
        chat_tests::members::advises(&self.process, parts).unwrap();
    }

    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.process.metric(name).unwrap()
    }

    pub(crate) fn until(&self, is_so: impl Fn() -> bool) {
        self.process.wait_until(TIMEOUT, |_| Ok(is_so())).unwrap();
    }

    /// Resident memory in bytes.
    pub(crate) fn memory(&self) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/statm", self.id())).unwrap();
        text.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
    }

    /// Sends SIGTERM, and does not wait.
    pub(crate) fn terminate(&self) {
        node::signal(self.id(), Signal::TERM);
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.wait_within(node::DRAINED_WITHIN)
    }

    pub(crate) fn wait_within(&mut self, timeout: Duration) -> ExitStatus {
        self.process.wait_exit(timeout).unwrap()
    }

    /// Shuts the node down gracefully, and returns its folder.
    pub(crate) fn stop(mut self) -> TempDir {
        assert!(self.process.terminate().unwrap().success());
        self.folder
    }

    /// Kills the node, and starts it again on the same ports.
    pub(crate) fn restart(&mut self) {
        self.process.kill();
        self.process.restart().unwrap();
    }

    /// Kills the node, and returns its folder.
    pub(crate) fn kill(self) -> TempDir {
        drop(self.process);
        self.folder
    }
}

/// The status, and the head and body of a GET. The status is 0 if the server does not respond.
pub(crate) fn get(address: SocketAddr, path: &str, headers: &str) -> (u16, String) {
    let response = http::request_within(TIMEOUT, address, "GET", path, headers, b"");
    let response = response.unwrap_or_default();
    (response.status, response.head.clone() + &response.text())
}
