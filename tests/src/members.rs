//! Starts nodes as an operator does: with one shared peer certificate, an empty data directory and
//! `cluster.join`. Tests can then bootstrap them, add them, or replace a member with one.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::{
    AddNodeRequest, BootstrapRequest, Health, Phase, Placement, PlacementChange, SplitRequest,
};
use chat_client::admin::{Admin, AdminError};

pub use crate::node::TOKEN;
use crate::{
    cluster,
    node::{Node, Options, binary},
    port::own_port,
    programs::output,
    scratch,
    wait::{TIMEOUT, poll, poll_async},
};

/// The domain of the shared certificate. It is as long as the names on Kubernetes.
pub const DOMAIN: &str = "chat-production-nodes.messaging-platform-production.svc.cluster.local";

/// The certificates, token and peer ports of a cluster. A node is named by its index in the ports.
pub struct Members {
    /// The folder of the certificates and the token.
    pub folder: tempfile::TempDir,
    /// The peer ports.
    pub ports: Vec<u16>,
    /// The number of shards.
    pub shards: u16,
    /// The options from which each node starts. Its settings are appended to those of the cluster.
    pub options: Options,
    /// The name of each node. It is empty if they share a wildcard certificate.
    names: Vec<String>,
}

impl Members {
    /// Prepares a cluster with this number of shards, which can grow to `capacity` addresses.
    ///
    /// # Errors
    /// If the files cannot be written, or no port is left.
    pub fn new(shards: u16, capacity: usize) -> Result<Self> {
        Self::with_certificates(shards, capacity, &[&format!("*.{DOMAIN}")])
    }

    /// Prepares a cluster of eight shards in which each name has a certificate and a zone.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn named(names: &[&str]) -> Result<Self> {
        let mut members = Self::with_certificates(8, names.len(), names)?;
        members.names = names.iter().map(ToString::to_string).collect();
        Ok(members)
    }

    /// Like [`Self::new`], with a certificate for each of these names, for [`Self::member_with`].
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_certificates(shards: u16, capacity: usize, names: &[&str]) -> Result<Self> {
        let folder = scratch::folder()?;
        write_credentials(folder.path(), names)?;
        let ports = (0..capacity).map(|_| own_port()).collect::<Result<_>>()?;
        let settings = "log: {file_bytes: 4194304, budget_bytes: 50331648, ballast_bytes: 0}\n";
        Ok(Self {
            folder,
            ports,
            shards,
            names: Vec::new(),
            options: Options {
                settings: Some(settings.into()),
                ..Options::default()
            },
        })
    }

    /// The folder of the certificates, which is deleted with this value.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The file for `chatctl --admin-token-file`.
    #[must_use]
    pub fn token_file(&self) -> PathBuf {
        self.folder().join("token")
    }

    /// The peer address of a node.
    #[must_use]
    pub fn address(&self, index: usize) -> String {
        format!("127.0.0.1:{}", self.ports[index])
    }

    /// The settings of a standalone node that can later become a member.
    #[must_use]
    pub fn standalone(&self) -> Options {
        let (token, shards) = (self.token_file().display().to_string(), self.shards);
        self.with_settings(&format!(
            "admin: {{token_file: '{token}'}}\ncluster: {{shards: {shards}}}\n"
        ))
    }

    /// The options of a node that has peer settings.
    #[must_use]
    pub fn member(&self, index: usize) -> Options {
        let Some(name) = self.names.get(index) else {
            return self.member_with(index, &format!("peer-certs/_.{DOMAIN}"), "");
        };
        let peer = format!("advertise: '{}', zone: 'zone-{name}'", self.address(index));
        self.member_with(index, &format!("peer-certs/{name}"), &peer)
    }

    /// The same with the certificate and the further peer entries that [`settings`] takes.
    #[must_use]
    pub fn member_with(&self, index: usize, certificate: &str, peer: &str) -> Options {
        let join: Vec<_> = (0..self.ports.len()).map(|it| self.address(it)).collect();
        let own = settings(self.folder(), self.shards, &join, index, certificate, peer);
        self.with_settings(&own)
    }

    fn with_settings(&self, settings: &str) -> Options {
        let common = self.options.settings.as_deref().unwrap_or_default();
        Options {
            settings: Some([settings, common].concat()),
            ..self.options.clone()
        }
    }

    /// Starts a node with an empty data directory, and returns it once it waits to join.
    ///
    /// # Errors
    /// If it does not reach that phase.
    pub async fn waiting(&self, index: usize) -> Result<Node> {
        let node = Node::spawn(self.member(index))?;
        reaches(&node, Phase::AwaitingBootstrap).await?;
        Ok(node)
    }

    /// Runs `chatctl` in the folder, and returns its exit code and output. With a node, it has the admin token.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn chatctl(&self, asked: Option<&Node>, arguments: &[&str]) -> Result<(i32, String)> {
        let mut command = Command::new(binary("chatctl")?);
        if let Some(node) = asked {
            command.arg("--admin").arg(node.admin().to_string());
            command.arg("--admin-token-file").arg(self.token_file());
        }
        output(command.args(arguments).current_dir(self.folder()))
    }

    /// Starts all nodes with empty data directories, and waits until they have discovered each other.
    ///
    /// # Errors
    /// As for [`discovers`].
    pub fn all_waiting(&self) -> Result<Vec<Node>> {
        let nodes = (0..self.ports.len()).map(|index| Node::spawn(self.member(index)));
        let nodes = nodes.collect::<Result<Vec<_>>>()?;
        nodes.iter().try_for_each(|it| discovers(it, nodes.len()))?;
        Ok(nodes)
    }

    /// Bootstraps a cluster of the first `count` nodes, and waits until it has settled.
    ///
    /// # Errors
    /// If the bootstrap is refused, or a node does not become ready.
    pub async fn bootstrap(&self, count: usize) -> Result<Vec<Node>> {
        let started = (0..count).map(|index| self.waiting(index));
        let mut nodes = futures_util::future::try_join_all(started).await?;
        let request = BootstrapRequest {
            nodes: (0..count).map(|index| self.address(index)).collect(),
            ..BootstrapRequest::default()
        };
        // On a busy machine a node may miss the discovery's timeout, and the call is idempotent.
        eventually(&nodes[0], "the bootstrap", async |admin| {
            Ok(admin.bootstrap(&request).await.map(Some)?)
        })
        .await?;
        cluster::settle(&mut nodes)?;
        Ok(nodes)
    }

    /// Asks a member to admit the node that waits at an index, optionally in the place of a node ID.
    ///
    /// # Errors
    /// The member's refusal.
    pub async fn admit(
        &self,
        asked: &Node,
        index: usize,
        replaces: Option<&str>,
    ) -> Result<PlacementChange, AdminError> {
        let request = AddNodeRequest {
            address: self.address(index),
            replaces: replaces.map(str::to_owned),
            ..AddNodeRequest::default()
        };
        admin(asked).add_node(&request).await
    }

    /// Starts and admits a node, and waits until it is ready. It has no replicas yet.
    ///
    /// # Errors
    /// If it is refused, or does not become ready.
    pub async fn add(&self, asked: &Node, index: usize) -> Result<Node> {
        let mut node = self.waiting(index).await?;
        self.admit(asked, index, None).await?;
        node.wait_ready(TIMEOUT)?;
        Ok(node)
    }
}

/// Writes the admin token into a folder, and a CA and a certificate for each name into its `peer-certs`.
///
/// # Errors
/// If they cannot be written.
pub fn write_credentials(folder: &Path, names: &[&str]) -> Result<()> {
    fs::write(folder.join("token"), TOKEN)?;
    let mut chatctl = Command::new(binary("chatctl")?);
    let (code, text) = output(chatctl.arg("certs").args(names).current_dir(folder))?;
    ensure!(code == 0, "{text}");
    Ok(())
}

/// The settings of the node that listens at `join[index]`, with the credentials in a folder. `certificate`
/// is a path below that folder without `.pem`, and `peer` holds further entries of that section.
#[must_use]
pub fn settings(
    folder: &Path,
    shards: u16,
    join: &[String],
    index: usize,
    certificate: &str,
    peer: &str,
) -> String {
    let certificate = folder.join(certificate);
    format!(
        "admin: {{token_file: '{token}'}}\n\
         cluster: {{shards: {shards}, join: ['{join}']}}\n\
         peer: {{listen: '{listen}', ca: ['{ca}'], certificate: '{certificate}.pem', \
         key: '{certificate}-key.pem', {peer}}}\n",
        token = folder.join("token").display(),
        listen = join[index],
        join = join.join("', '"),
        ca = certificate.with_file_name("peer-ca.pem").display(),
        certificate = certificate.display(),
    )
}

/// A client of a node's admin port, with the admin token.
#[must_use]
pub fn admin(node: &Node) -> Admin {
    Admin::new(&node.admin().to_string(), Some(TOKEN.into()))
}

/// Waits until a node that awaits bootstrap has discovered this many nodes, including itself.
///
/// # Errors
/// If it does not in time.
pub fn discovers(node: &Node, count: usize) -> Result<()> {
    node.wait_until(TIMEOUT, |node| {
        let cluster = node.json("/v1/cluster").unwrap_or_default();
        Ok(cluster["seen"].as_array().map(Vec::len) == Some(count))
    })
}

/// Waits until both `chatctl doctor` and `chatctl cluster status` print all of these parts.
///
/// # Errors
/// If one of them does not in time.
pub fn advises(node: &Node, parts: &[&str]) -> Result<()> {
    let token = node.token_file();
    fs::write(&token, TOKEN)?;
    let has_token = (node.options().settings.as_ref()).is_some_and(|it| it.contains("token_file"));
    for words in [&["doctor"][..], &["cluster", "status"]] {
        poll(TIMEOUT, || {
            let mut chatctl = node.chatctl()?;
            chatctl.envs(has_token.then_some(("CHATCTL_ADMIN_TOKEN_FILE", &token)));
            let (_, printed) = output(chatctl.args(words))?;
            let has_all = parts.iter().all(|part| printed.contains(part));
            ensure!(has_all, "{words:?} lacks one of {parts:?}: {printed}");
            Ok(())
        })?;
    }
    Ok(())
}

/// Repeats a query until it yields a value. Errors count as "not yet".
///
/// # Errors
/// The last error and the node's log, after three minutes.
pub async fn eventually<T>(
    node: &Node,
    what: &str,
    query: impl AsyncFn(&Admin) -> Result<Option<T>>,
) -> Result<T> {
    let admin = admin(node);
    let check = async || query(&admin).await?.context("not yet");
    // The moves of one change can take minutes.
    let waited = poll_async(3 * TIMEOUT, check).await;
    waited.with_context(|| format!("waited in vain for {what}:\n{}", node.log_tail()))
}

/// Waits until a node reports a phase.
///
/// # Errors
/// As of [`eventually`].
pub async fn reaches(node: &Node, phase: Phase) -> Result<()> {
    eventually(node, &format!("the phase {phase:?}"), async |admin| {
        Ok((admin.status().await?.phase == phase).then_some(()))
    })
    .await
}

/// Splits to this number of shards once the cluster is healthy, and waits for the end.
///
/// # Errors
/// As of [`eventually`].
pub async fn split(node: &Node, shards: u32) -> Result<()> {
    eventually(node, "the end of the split", async |admin| {
        let status = admin.split(&SplitRequest::new(shards, false)).await?.status;
        ensure!(!status.is_running(), "{status}");
        Ok(Some(()))
    })
    .await
}

/// Waits until no move is left and every shard is healthy, and returns the placement.
///
/// # Errors
/// As of [`eventually`].
pub async fn settled(node: &Node) -> Result<Placement> {
    eventually(node, "the end of all moves", async |admin| {
        let placement = admin.placement().await?;
        ensure!(placement.moves.is_empty(), "{:?}", placement.moves);
        let overview = admin.overview().await?;
        let health = overview.health.context("the node is not a member")?;
        ensure!(health == Health::Healthy, "{:?}", overview.groups);
        Ok(Some(placement))
    })
    .await
}
