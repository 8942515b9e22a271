//! The operations that the comparison needs from a system besides sends: reads, and crash recovery.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use crate::{
    link::Link,
    loads::{pages, pairs::WITHIN},
    node::{self, Node},
    service::{Chat, Device, Service},
};

/// Running servers with their own data. Dropping the value stops them and removes the data.
pub(crate) trait System {
    type Service: Reads;

    fn service(&self) -> Result<Self::Service>;

    /// SIGKILL for all its processes. When they are gone, starts them on the same data.
    async fn crash(&mut self) -> Result<()>;

    async fn ready(&mut self) -> Result<()>;
}

/// Reads of what `sender` has written to `reader`.
pub(crate) trait Reads: Service {
    /// A new device of the reader, which is given the whole inbox.
    async fn resume(&self, device: u64) -> Result<Self::Session>;

    /// What a client must know to ask for the newest page. Finding it is not measured.
    async fn page_key(&self) -> Result<u64>;

    /// Reads that page, and fails if it is short.
    async fn page(&self, session: &mut Self::Session, key: u64, req: u32) -> Result<()>;
}

impl System for Node {
    type Service = Chat;

    fn service(&self) -> Result<Chat> {
        Chat::at(std::slice::from_ref(self))
    }

    async fn crash(&mut self) -> Result<()> {
        self.kill();
        self.launch()
    }

    async fn ready(&mut self) -> Result<()> {
        node::wait_ready(self).await
    }
}

impl Reads for Chat {
    async fn resume(&self, device: u64) -> Result<Device> {
        let (link, _) =
            Link::open(&self.targets[0], self.transport, "reader", device, Some(0)).await?;
        Ok(Device::new(link))
    }

    async fn page_key(&self) -> Result<u64> {
        let (_, welcome) = Link::open(&self.targets[0], self.transport, "sender", 2, None).await?;
        Ok(welcome.user)
    }

    async fn page(&self, device: &mut Device, key: u64, req: u32) -> Result<()> {
        pages::page_of(&mut device.link, key, req).await
    }
}

/// A server process of another system, which is killed on drop.
pub(super) struct Server {
    command: Command,
    pub(super) child: Child,
    log: PathBuf,
}

impl Server {
    /// Servers of one folder share their log.
    pub(super) fn start(mut command: Command, folder: &Path) -> Result<Self> {
        let log = folder.join("log");
        command.stderr(File::options().create(true).append(true).open(&log)?);
        let child = command
            .spawn()
            .with_context(|| format!("{command:?} cannot be started"))?;
        Ok(Self {
            command,
            child,
            log,
        })
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        self.child = self.command.spawn()?;
        Ok(())
    }

    /// Tries until `probe` succeeds, as often as a node is asked whether it is ready.
    pub(super) async fn until<T>(&mut self, probe: impl AsyncFn() -> Result<T>) -> Result<T> {
        let started = Instant::now();
        loop {
            let found = probe().await;
            if found.is_ok() || started.elapsed() > WITHIN || self.child.try_wait()?.is_some() {
                let log = || fs::read_to_string(&self.log).unwrap_or_default();
                return found
                    .with_context(|| format!("the server did not become ready:\n{}", log()));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.kill());
    }
}
