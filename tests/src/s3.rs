//! Runs SeaweedFS as a real S3 server with credentials, on loopback ports only.
//!
//! SeaweedFS 4.18 accepts no write for 15 s after its master has started. The S3 gateway is therefore a
//! process of its own, which a test can stop and start without that wait.

use std::{
    env, fs,
    io::Write as _,
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_objects::{Objects, StoreOptions, object_store::ObjectStoreExt as _};
use serde_json::json;
use tempfile::TempDir;

use crate::{http, port::own_ports, skip::skipped};

/// The bucket that every server has.
pub const BUCKET: &str = "chat";
/// The access key of every server.
pub const ACCESS_KEY: &str = "test-access-key";
/// The secret key of every server.
pub const SECRET_KEY: &str = "test-secret-key-7f3a9c";

/// Each has an HTTP port and, after it, a gRPC port. The ports of the gateway follow.
const SERVICES: [&str; 3] = ["master", "volume", "filer"];
const MASTER: u16 = 0;
const FILER: u16 = 4;
const S3: u16 = 6;
const TIMEOUT: Duration = Duration::from_secs(90);

/// The `weed` program: `WEED`, or one on the PATH, or the one that `cargo xtask test-heavy` installs.
pub fn program() -> Option<PathBuf> {
    if let Some(program) = env::var_os("WEED") {
        return Some(program.into());
    }
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/seaweedfs/bin");
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain([installed]);
    folders.map(|it| it.join("weed")).find(|it| it.is_file())
}

/// A running server, which is killed when it is dropped.
pub struct S3Server {
    program: PathBuf,
    folder: TempDir,
    first_port: u16,
    storage: Option<Child>,
    gateway: Option<Child>,
}

impl S3Server {
    /// Starts a server and waits until [`BUCKET`] accepts writes. Without SeaweedFS, it reports the
    /// current test as skipped and returns `None`.
    ///
    /// # Panics
    /// If SeaweedFS is installed and does not start.
    pub fn start() -> Option<Self> {
        let Some(program) = program() else {
            let reason = "SeaweedFS is not installed: put `weed` on the PATH or set WEED";
            skipped(thread::current().name().unwrap_or("S3"), reason);
            return None;
        };
        Some(Self::create(program).expect("SeaweedFS starts"))
    }

    fn create(program: PathBuf) -> Result<Self> {
        let mut server = Self {
            program,
            folder: tempfile::tempdir()?,
            first_port: own_ports(8)?,
            storage: None,
            gateway: None,
        };
        // With the Admin action, a write to a missing bucket would create that bucket.
        let identities = json!({"identities": [{
            "name": "test",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Read", "Write", "List", "Tagging"],
        }]});
        fs::write(server.file("s3.json"), identities.to_string())?;
        fs::write(server.access_key_file(), format!("{ACCESS_KEY}\n"))?;
        fs::write(server.secret_key_file(), format!("{SECRET_KEY}\n"))?;
        fs::create_dir(server.data_dir())?;
        server.storage = Some(server.spawn_storage()?);
        server.wait_for(Self::create_bucket)?;
        server.restart()?;
        // The first write creates a volume, and only the next one waits for the master.
        server.wait_for(Self::write_probe)?;
        Ok(server)
    }

    /// The URL of the S3 API.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.first_port + S3)
    }

    /// The name of the bucket.
    pub fn bucket(&self) -> &'static str {
        BUCKET
    }

    /// The access key.
    pub fn access_key(&self) -> &'static str {
        ACCESS_KEY
    }

    /// The secret key.
    pub fn secret_key(&self) -> &'static str {
        SECRET_KEY
    }

    /// A file with the access key and a line ending.
    pub fn access_key_file(&self) -> PathBuf {
        self.file("access-key")
    }

    /// A file with the secret key and a line ending.
    pub fn secret_key_file(&self) -> PathBuf {
        self.file("secret-key")
    }

    /// The folder in which the server stores everything.
    pub fn data_dir(&self) -> PathBuf {
        self.file("data")
    }

    /// The location `s3://bucket/prefix`.
    pub fn url(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}")
    }

    /// The endpoint and the keys.
    pub fn options(&self) -> StoreOptions {
        StoreOptions {
            endpoint: Some(self.endpoint()),
            region: Some("us-east-1".to_owned()),
            access_key_id: Some(ACCESS_KEY.to_owned()),
            secret_access_key: Some(SECRET_KEY.to_owned()),
            ..StoreOptions::default()
        }
    }

    /// A client for the objects below this prefix.
    ///
    /// # Errors
    /// If the prefix is invalid.
    pub fn objects(&self, prefix: &str) -> Result<Objects> {
        Ok(Objects::open(&self.url(prefix).parse()?, &self.options())?)
    }

    /// Kills the S3 gateway, so that connections are refused. The data stays.
    pub fn stop(&mut self) {
        kill(self.gateway.take());
    }

    /// Starts the gateway again on the same port, and waits until it accepts writes.
    ///
    /// # Errors
    /// If it does not start, or the bucket is still full.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        self.gateway = Some(self.spawn_gateway()?);
        self.wait_for(Self::write_probe)
    }

    /// Makes the bucket refuse or accept writes, in the way that SeaweedFS enforces a bucket's quota.
    /// A refused write is [`chat_objects::ErrorKind::ServerError`]. Reads still work.
    ///
    /// # Errors
    /// If the server is not running.
    pub fn set_full(&self, full: bool) -> Result<()> {
        let mut shell = Command::new(&self.program)
            .arg("shell")
            .arg(format!("-master={}", self.address(MASTER)))
            .arg(format!("-filer={}", self.address(FILER)))
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let change = if full { "-readOnly" } else { "-delete" };
        writeln!(
            shell.stdin.take().context("the shell's input")?,
            "fs.configure -locationPrefix=/buckets/{BUCKET}/ {change} -apply"
        )?;
        ensure!(shell.wait()?.success(), "weed shell failed");
        self.wait_for(|server| match server.write_probe() {
            Ok(()) if full => bail!("the bucket still accepts writes"),
            Err(_) if full => Ok(()),
            written => written,
        })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The address of a service with both of its ports.
    fn address(&self, service: u16) -> String {
        let port = self.first_port + service;
        format!("127.0.0.1:{port}.{}", port + 1)
    }

    fn spawn_storage(&self) -> Result<Child> {
        let mut command = self.command("server")?;
        command.args([
            "-dir=data",
            "-ip=127.0.0.1",
            "-master.telemetry=false",
            "-master.peers=none",
            "-master.volumeSizeLimitMB=1024",
            "-volume.max=64",
            "-volume.minFreeSpace=0",
            "-filer",
            "-filer.localSocket=filer.sock",
        ]);
        for (service, port) in SERVICES.iter().zip((self.first_port..).step_by(2)) {
            command.arg(format!("-{service}.port={port}"));
            command.arg(format!("-{service}.port.grpc={}", port + 1));
        }
        command.spawn().context("cannot run weed")
    }

    fn spawn_gateway(&self) -> Result<Child> {
        let port = self.first_port + S3;
        self.command("s3")?
            .args(["-config=s3.json", "-localSocket=s3.sock", "-port.iceberg=0"])
            .arg(format!("-filer={}", self.address(FILER)))
            .arg(format!("-port={port}"))
            .arg(format!("-port.grpc={}", port + 1))
            .spawn()
            .context("cannot run weed")
    }

    fn command(&self, subcommand: &str) -> Result<Command> {
        let mut log = fs::File::options();
        let log = log.create(true).append(true).open(self.file("log"))?;
        let mut command = Command::new(&self.program);
        // SeaweedFS would accept the developer's own AWS keys as an administrator's.
        command
            .args(["-logtostderr", subcommand, "-ip.bind=127.0.0.1"])
            .env_clear()
            .env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1")
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        Ok(command)
    }

    fn wait_for(&self, attempt: impl Fn(&Self) -> Result<()>) -> Result<()> {
        crate::wait::poll(TIMEOUT, || attempt(self)).with_context(|| {
            let log = fs::read_to_string(self.file("log")).unwrap_or_default();
            format!("SeaweedFS is not ready:\n{log}")
        })
    }

    /// A bucket is a directory of the filer.
    fn create_bucket(&self) -> Result<()> {
        let filer = (Ipv4Addr::LOCALHOST, self.first_port + FILER).into();
        let response = http::request(filer, "POST", &format!("/buckets/{BUCKET}/"), "", b"")?;
        ensure!(response.status == 201, "{}", response.head);
        Ok(())
    }

    /// Writes and deletes an object, on its own thread because the caller may be inside a runtime.
    fn write_probe(&self) -> Result<()> {
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.first_port + S3))?;
        let store = self.objects("")?.store();
        let probe = thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(async {
                store.put(&"probe".into(), "probe".into()).await?;
                Ok(store.delete(&"probe".into()).await?)
            })
        });
        probe.join().expect("the probe does not panic")
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.stop();
        kill(self.storage.take());
        // SeaweedFS has no option to move these sockets.
        for (service, port) in SERVICES.iter().zip((self.first_port + 1..).step_by(2)) {
            let socket = format!("/tmp/seaweedfs-{service}-grpc-{port}.sock");
            drop(fs::remove_file(socket));
        }
    }
}

fn kill(process: Option<Child>) {
    if let Some(mut process) = process {
        drop(process.kill());
        drop(process.wait());
    }
}
