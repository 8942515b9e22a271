//! A three-node cluster and Rust clients on chosen nodes, for the tests of accounts and channels.

use anyhow::{Context as _, Result};
use chat_client::{Client, Config, Events, Start, Token};
use chat_tests::{
    cluster,
    node::{Node, Options},
    programs::stdout,
};

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    pub(crate) fn start() -> Result<Self> {
        Self::start_with(&Options::default())
    }

    pub(crate) fn start_with(options: &Options) -> Result<Self> {
        let nodes = cluster::three(options)?;
        Ok(Self { nodes })
    }

    /// A device that connects to one node first, and to the others if that one fails.
    pub(crate) fn config(&self, node: usize, name: &str, device: u64) -> Result<Config> {
        let endpoint = |at: usize| self.nodes[at % 3].websocket().parse();
        let mut config = Config::new(endpoint(node)?, Token::dev(name), device);
        config.others = vec![endpoint(node + 1)?, endpoint(node + 2)?];
        config.device_name = format!("phone {device}");
        Ok(config)
    }

    pub(crate) async fn connect(
        &self,
        node: usize,
        name: &str,
        start: Start,
    ) -> Result<(Client, Events)> {
        let mut config = self.config(node, name, 1)?;
        config.start = start;
        Ok(Client::connect(config).await?)
    }

    /// Runs chatctl as a user, and returns its standard output.
    pub(crate) fn chatctl(&self, name: &str, arguments: &[&str]) -> Result<String> {
        let node = self
            .nodes
            .iter()
            .find(|node| node.runs())
            .context("no node runs")?;
        let mut chatctl = node.chatctl()?;
        chatctl.env("CHATCTL_STATE", self.nodes[0].folder().join("chatctl"));
        stdout(chatctl.args(["--as", name]).args(arguments))
    }
}
