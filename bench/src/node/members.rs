//! Starts nodes as an operator does, with a peer certificate and `cluster.join`, so that the cluster can
//! admit further members through its admin API.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_admin::Phase;
use chat_client::admin::Admin;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::{Node, PORTS, READY_WITHIN, TOKEN, WIDE, arguments, at, free_port};

/// A node has its client, admin and peer port at the start of its share of the ports.
const PORTS_PER_NODE: u16 = 4;

/// The certificates and addresses of a cluster. A node is named by the index of its address.
pub(crate) struct Members {
    folder: Arc<tempfile::TempDir>,
    first_port: u16,
    shards: u16,
    /// The number of nodes that were started, which names the next data directory.
    started: usize,
    /// Further settings of the nodes, as `name=value`.
    pub(crate) settings: Vec<String>,
}

impl Members {
    /// # Errors
    /// If the certificates cannot be written, or no port is free.
    pub(crate) fn new(shards: u16) -> Result<Self> {
        let folder = tempfile::tempdir().context("a folder for the nodes")?;
        write_certificates(folder.path())?;
        fs::write(folder.path().join("token"), TOKEN)?;
        Ok(Self {
            folder: Arc::new(folder),
            first_port: free_port()?,
            shards,
            started: 0,
            settings: Vec::new(),
        })
    }

    fn port(&self, index: u16) -> u16 {
        assert!(index < PORTS / PORTS_PER_NODE, "too many nodes");
        self.first_port + index * PORTS_PER_NODE
    }

    pub(crate) fn peer_address(&self, index: u16) -> String {
        at(self.port(index) + 2).to_string()
    }

    /// Starts a node with an empty data directory, and returns it once it waits to join.
    ///
    /// # Errors
    /// If it does not reach that phase.
    pub(crate) async fn waiting(&mut self, index: u16) -> Result<Node> {
        let join = [0, 1, 2].map(|index| self.peer_address(index)).join(",");
        let own = [
            format!("cluster.shards={}", self.shards),
            format!("cluster.join={join}"),
            format!("peer.listen={}", self.peer_address(index)),
        ];
        let files = [
            "admin.token_file={folder}/token",
            "peer.ca={folder}/ca.pem",
            "peer.certificate={folder}/peer.pem",
            "peer.key={folder}/peer-key.pem",
        ];
        let mut settings = [WIDE, &files, &own.each_ref().map(String::as_str)].concat();
        settings.extend(self.settings.iter().map(String::as_str));
        self.started += 1;
        let data = self.folder.path().join(format!("node-{}", self.started));
        let ports = [at(self.port(index)), at(self.port(index) + 1)];
        let node = Node::begin(&self.folder, &data, None, ports, arguments(&settings))?;
        let (admin, started) = (node.admin(), Instant::now());
        while !(admin.status().await).is_ok_and(|it| it.phase == Phase::AwaitingBootstrap) {
            ensure!(
                started.elapsed() < READY_WITHIN,
                "the node does not wait to join:\n{}",
                node.log()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(node)
    }

    /// Bootstraps a cluster of three, and waits until its leaders have settled.
    ///
    /// # Errors
    /// If the bootstrap is refused, or a node does not become ready.
    pub(crate) async fn bootstrap(&mut self) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        for index in 0..3 {
            nodes.push(self.waiting(index).await?);
        }
        let addresses = [0, 1, 2].map(|index| self.peer_address(index));
        nodes[0].admin().found(&addresses).await?;
        Node::settle(&mut nodes).await?;
        Ok(nodes)
    }
}

impl Node {
    /// A client of its admin port.
    pub(crate) fn admin(&self) -> Admin {
        Admin::new(&self.admin.to_string(), Some(TOKEN.into()))
    }

    /// Its node ID.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) async fn node_id(&self) -> Result<String> {
        Ok(self.admin().status().await?.node)
    }

    /// Kills it and deletes its data directory.
    ///
    /// # Errors
    /// If either fails.
    pub(crate) fn destroy(mut self) -> Result<()> {
        self.kill()?;
        Ok(fs::remove_dir_all(&self.data)?)
    }
}

/// Writes a CA, and one certificate that all nodes share.
fn write_certificates(folder: &Path) -> Result<()> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    (authority.distinguished_name).push(DnType::CommonName, "bench CA");
    let (authority_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
    let authority_pem = authority.self_signed(&authority_key)?.pem();
    let node = CertificateParams::new(["bench.chatd".to_owned()])?;
    let certificate = node.signed_by(&key, &Issuer::new(authority, authority_key))?;
    fs::write(folder.join("ca.pem"), authority_pem)?;
    fs::write(folder.join("peer.pem"), certificate.pem())?;
    Ok(fs::write(folder.join("peer-key.pem"), key.serialize_pem())?)
}
