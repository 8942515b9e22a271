//! Runs PostgreSQL behind `bench/gateway` with settings that sync every commit.

use std::{
    env, fs,
    net::SocketAddr,
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use super::system::{Server, System};
use crate::{
    link::{Target, Transport},
    loads::pairs::WITHIN,
    node::at,
    service::{Chat, Service as _},
    usage,
};

const GATEWAY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/gateway");
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target");
/// Where Debian has a folder for each version.
const VERSIONS: &str = "/usr/lib/postgresql";
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const BULK_LOAD_SETTINGS: &[&str] = &[
    "exit_on_error=on",
    "fsync=off",
    "full_page_writes=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "maintenance_work_mem=1GB",
];

/// The pages that sends change fit into the shared buffers, and checkpoints are rare.
const TUNED_SETTINGS: &[&str] = &[
    "shared_buffers=4GB",
    "wal_buffers=64MB",
    "max_wal_size=16GB",
    "checkpoint_timeout=30min",
];

/// What the gateway stores for a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// One row, with the default settings of `initdb`.
    OneRow,
    /// The same as chatd, with [`TUNED_SETTINGS`].
    Inboxes,
}

pub(crate) struct Programs {
    postgres: PathBuf,
    gateway: PathBuf,
}

impl Programs {
    /// Finds the newest PostgreSQL, for [`Self::run_alone`].
    pub(crate) fn without_gateway() -> Result<Self> {
        let versions = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
        let debian = versions.map(|it| it.path().join("bin")).max();
        let path = env::var_os("PATH").unwrap_or_default();
        let postgres = env::split_paths(&path)
            .chain(debian)
            .find(|it| it.join("initdb").exists());
        let postgres = postgres.context(
            "PostgreSQL is missing: apt-get install postgresql, or put its initdb on the PATH",
        )?;
        let gateway = PathBuf::new();
        Ok(Self { postgres, gateway })
    }

    /// Also builds the gateway, unless a built one is given.
    pub(crate) fn find(gateway: Option<&Path>) -> Result<Self> {
        let postgres = Self::without_gateway()?.postgres;
        if let Some(gateway) = gateway {
            ensure!(gateway.is_file(), "{} is missing", gateway.display());
            let gateway = gateway.to_owned();
            return Ok(Self { postgres, gateway });
        }
        let built = Command::new("cargo")
            .args([
                "build",
                "--release",
                "--locked",
                "--quiet",
                "--target-dir",
                TARGET,
            ])
            .current_dir(GATEWAY)
            .status()
            .with_context(|| format!("cargo build in {GATEWAY}"))?;
        ensure!(built.success(), "the gateway was not built: see above");
        Ok(Self {
            postgres,
            gateway: Path::new(TARGET).join("release/gateway"),
        })
    }

    /// Creates a database in a new folder.
    pub(crate) fn create(&self) -> Result<TempDir> {
        let own = tempfile::tempdir()?;
        let folder = own.path();
        if geteuid().is_root() {
            chown(folder, Some(NOBODY), Some(NOBODY))?;
        }
        let mut initdb = self.command("initdb", &[], folder);
        let made = initdb
            .args(["--username=postgres", "--auth=trust", "--no-locale"])
            .output()?;
        ensure!(
            made.status.success(),
            "initdb: {}",
            String::from_utf8_lossy(&made.stderr)
        );
        Ok(own)
    }

    /// Runs SQL, one transaction per line, without a server, and returns its log. The settings that make a
    /// load fast apply to this process only.
    pub(crate) fn run_alone(&self, folder: &Path, sql: &str) -> Result<String> {
        let script = folder.join("load.sql");
        fs::write(&script, sql)?;
        let loaded = self
            .command("postgres", &["--single"], folder)
            .args(BULK_LOAD_SETTINGS.iter().flat_map(|it| ["-c", it]))
            .arg("postgres")
            .stdin(fs::File::open(script)?)
            .output()?;
        ensure!(
            loaded.status.success(),
            "the bulk load failed: {:.2000}",
            String::from_utf8_lossy(&loaded.stderr)
        );
        // The measurement must not pay for writing the loaded pages.
        rustix::fs::syncfs(fs::File::open(folder)?)?;
        Ok(String::from_utf8_lossy(&loaded.stderr).into_owned())
    }

    fn command(&self, name: &str, mode: &[&str], folder: &Path) -> Command {
        let mut command = Command::new(self.postgres.join(name));
        command.args(mode);
        command.current_dir(folder).args(["-D", "data"]);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

pub(crate) struct Postgres {
    gateway: Server,
    database: Server,
    address: SocketAddr,
    _folder: TempDir,
}

impl Postgres {
    /// Starts a new database, after running the SQL `load` on it.
    pub(crate) async fn start(
        programs: &Programs,
        layout: Layout,
        pool: usize,
        load: Option<&str>,
    ) -> Result<Self> {
        let own = programs.create()?;
        let folder = own.path();
        if let Some(sql) = load {
            programs.run_alone(folder, sql)?;
        }
        // It trusts whoever comes, so its socket is in the data directory, which only its owner enters.
        let sockets = folder.join("data");
        let mut database = programs.command("postgres", &[], folder);
        database.arg("--listen_addresses=").arg("-k").arg(&sockets);
        let address = at(chat_tests::port::own_port()?);
        let mut gateway = Command::new(&programs.gateway);
        gateway
            .arg(address.to_string())
            .arg(sockets)
            .arg(pool.to_string());
        if layout == Layout::Inboxes {
            database.args(TUNED_SETTINGS.iter().flat_map(|it| ["-c", it]));
            gateway.arg("--inboxes");
        }
        let mut system = Self {
            database: Server::start(database, folder)?,
            gateway: Server::start(gateway, folder)?,
            address,
            _folder: own,
        };
        system.ready().await?;
        Ok(system)
    }

    /// Not every kernel lists them in `/proc/<pid>/task/<tid>/children`.
    fn backends(&self) -> Vec<u32> {
        let parent = self.database.child.id().to_string();
        let all = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        all.filter(|it| usage::stat(*it).is_ok_and(|stat| stat[1] == parent))
            .collect()
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.database.child), signal)?)
    }
}

impl System for Postgres {
    type Service = Chat;

    fn service(&self) -> Result<Chat> {
        let mut processes = vec![self.gateway.child.id(), self.database.child.id()];
        processes.extend(self.backends());
        Ok(Chat {
            targets: vec![Target::trusting(self.address, None)?],
            transport: Transport::WebSocket,
            processes,
        })
    }

    async fn crash(&mut self) -> Result<()> {
        // Stopped, it neither starts children nor frees their ids.
        self.signal(Signal::STOP)?;
        let backends = self.backends();
        for backend in &backends {
            kill_process(
                Pid::from_raw(backend.cast_signed()).context("a pid")?,
                Signal::KILL,
            )?;
        }
        self.database.kill()?;
        self.gateway.kill()?;
        // It does not start while any of them holds the shared memory.
        let lives = |it: &u32| usage::stat(*it).is_ok_and(|stat| stat[0] != "Z");
        let killed = Instant::now();
        while backends.iter().any(lives) {
            ensure!(
                killed.elapsed() < WITHIN,
                "one of the processes {backends:?} does not end"
            );
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.database.restart()?;
        self.gateway.restart()
    }

    async fn ready(&mut self) -> Result<()> {
        let chat = self.service()?;
        self.database
            .until(async || chat.open("probe", 0).await.map(drop))
            .await
    }
}

impl Drop for Postgres {
    /// An immediate shutdown: SIGKILL would leave its shared memory behind.
    fn drop(&mut self) {
        if matches!(self.database.child.try_wait(), Ok(None))
            && [Signal::QUIT, Signal::CONT]
                .into_iter()
                .all(|it| self.signal(it).is_ok())
        {
            drop(self.database.child.wait());
        }
    }
}
