//! The program behind `cargo xtask cluster`. It starts node processes that outlive it, bootstraps them as
//! an operator would, and injects faults.
//!
//! One directory holds the certificates and each node's settings, data, log and process id.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_tests::{
    members,
    network::Network,
    node::{Node, Options, all_ready, binary, signal},
    programs::{exits, output},
    wait::{TIMEOUT, poll, until},
};
use rustix::process::Signal;

/// Ports of the first node: clients, admin, other nodes. The next has them ten higher.
const PORTS: [u16; 3] = [7510, 7511, 7512];
const MOST: usize = 9;
/// A file that says that the nodes have a network of their own.
const NETWORK: &str = "network";
const USAGE: &str =
    "give a number of nodes (3), or `kill N`, `start N`, `pause N`, `cut FROM TO`, `heal`, `stop`";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cluster: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Result<()> {
    let cluster = Cluster::find()?;
    match words {
        ["stop"] => cluster.stop(),
        ["kill", node] => cluster.end(cluster.number(node)?),
        ["start", node] => cluster.restart(cluster.number(node)?),
        ["pause", node] => cluster.send_signal(cluster.number(node)?, Signal::STOP),
        ["cut", from, to] => {
            let (from, to) = (cluster.number(from)?, cluster.number(to)?);
            cluster.network()?.cut(from, to)?;
            println!(
                "node {} no longer receives packets from node {}",
                to + 1,
                from + 1
            );
            Ok(())
        }
        ["heal"] => cluster.network()?.heal(),
        [nodes] if nodes.parse::<usize>().is_ok() => cluster.begin(nodes.parse()?),
        _ => bail!("{USAGE}"),
    }
}

struct Cluster {
    folder: PathBuf,
    /// 0 if there is none.
    nodes: usize,
    /// Only root can give them machines of their own.
    network: Option<Network>,
}

impl Cluster {
    /// The one of this workspace, if there is one.
    fn find() -> Result<Self> {
        let program = std::env::current_exe()?;
        let target = program.ancestors().nth(2).context("the target folder")?;
        let folder = target.join("cluster");
        let nodes = (0..MOST).take_while(|node| folder.join(format!("{}", node + 1)).exists());
        let nodes = nodes.count();
        let has_network = folder.join(NETWORK).exists();
        Ok(Self {
            network: has_network.then(|| Network::kept(nodes)).flatten(),
            folder,
            nodes,
        })
    }

    fn number(&self, name: &str) -> Result<usize> {
        ensure!(
            self.nodes > 0,
            "there is no cluster: start one with `cargo xtask cluster 3`"
        );
        let number = name.parse::<usize>().ok();
        let number = number.filter(|number| (1..=self.nodes).contains(number));
        Ok(number.with_context(|| format!("nodes are 1 to {}", self.nodes))? - 1)
    }

    fn network(&self) -> Result<&Network> {
        let network = self.network.as_ref();
        network.context("a network partition needs a cluster that root has started")
    }

    fn path(&self, node: usize) -> PathBuf {
        self.folder.join((node + 1).to_string())
    }

    fn host(&self, node: usize) -> Ipv4Addr {
        let network = self.network.as_ref();
        network.map_or(Ipv4Addr::LOCALHOST, |network| network.address(node))
    }

    fn begin(mut self, nodes: usize) -> Result<()> {
        ensure!(
            self.nodes == 0,
            "a cluster already exists: stop it with `cargo xtask cluster stop`"
        );
        ensure!(
            (3..=MOST).contains(&nodes),
            "a cluster has 3 to {MOST} nodes here"
        );
        fs::create_dir_all(&self.folder)?;
        self.nodes = nodes;
        match Network::keep(nodes) {
            Ok(network) => {
                self.network = Some(network);
                File::create(self.folder.join(NETWORK))?;
            }
            Err(error) => println!("`cut` and `heal` will not work: {error:#}"),
        }
        let names: Vec<_> = (0..nodes).map(name).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        members::write_credentials(&self.folder, &names)?;
        let mut started = Vec::new();
        for node in 0..nodes {
            fs::create_dir(self.path(node))?;
            started.push(self.start(node)?);
        }
        // Until the nodes see each other, the bootstrap is refused.
        let mut words = self.options(0).wrapper;
        words.push(binary("chatctl")?.into());
        let mut bootstrap = Command::new(&words[0]);
        bootstrap.args(&words[1..]).current_dir(&self.folder);
        bootstrap.args(["--admin-token-file", "token", "--admin"]);
        bootstrap.arg(format!("127.0.0.1:{}", port(0, 1)));
        bootstrap.args(["cluster", "bootstrap"]).args(&names);
        poll(TIMEOUT, || exits(output(&mut bootstrap)?, 0, &[]))?;
        all_ready(&mut started)?;
        self.introduce();
        Ok(())
    }

    fn options(&self, node: usize) -> Options {
        let peer = |node| format!("{}:{}", self.host(node), port(node, 2));
        let join: Vec<_> = (0..self.nodes).map(peer).collect();
        let certificate = format!("peer-certs/{}", name(node));
        let settings = members::settings(&self.folder, 8, &join, node, &certificate, "");
        let log = "log: {file_bytes: 16777216, budget_bytes: 268435456, ballast_bytes: 0}\n";
        let network = self.network.as_ref();
        Options {
            wrapper: network.map_or_else(Vec::new, |network| network.wrapper(node)),
            host: self.host(node),
            settings: Some(settings + log),
            folder: Some(self.path(node)),
            ports: Some([port(node, 0), port(node, 1)]),
            ..Options::production()
        }
    }

    fn start(&self, node: usize) -> Result<Node> {
        let mut options = self.options(node);
        // In a session of its own, the node does not get the Ctrl-C of this terminal.
        options.wrapper.insert(0, "setsid".into());
        let mut started = Node::spawn(options)?;
        let process = started.detach().context("the node has started")?;
        fs::write(self.path(node).join("process"), process.to_string())?;
        Ok(started)
    }

    fn restart(&self, node: usize) -> Result<()> {
        if self.process(node).is_none() {
            return self.start(node)?.wait_ready(TIMEOUT);
        }
        // It may be paused.
        self.send_signal(node, Signal::CONT)?;
        Node::prepare(self.options(node))?.wait_ready(TIMEOUT)
    }

    /// Its number may be another program's since it has ended.
    fn process(&self, node: usize) -> Option<u32> {
        let process = fs::read_to_string(self.path(node).join("process")).ok()?;
        let process = process.parse().ok()?;
        let runs = fs::read(format!("/proc/{process}/cmdline")).ok()?;
        let own = self.path(node).join("chatd.yaml");
        let is_own = runs
            .split(|byte| *byte == 0)
            .any(|word| word == own.as_os_str().as_encoded_bytes());
        is_own.then_some(process)
    }

    fn send_signal(&self, node: usize, what: Signal) -> Result<()> {
        let process = self.process(node);
        signal(
            process.with_context(|| format!("{} does not run", node + 1))?,
            what,
        );
        Ok(())
    }

    /// SIGKILL, and waits until it is gone.
    fn end(&self, node: usize) -> Result<()> {
        self.send_signal(node, Signal::KILL)?;
        until("the node has ended", || self.process(node).is_none());
        Ok(())
    }

    fn introduce(&self) {
        let clients = |node| format!("ws://{}:{}", self.host(node), port(node, 0));
        let all: Vec<_> = (0..self.nodes).map(clients).collect();
        for (node, at) in (1..).zip(&all) {
            println!(
                "node {node}   {at}   {}",
                self.folder.join(format!("{node}/chatd-1.log")).display()
            );
        }
        println!("chatctl --server {} --as alice chat bob", all.join(","));
        let admin = |node| format!("http://{}:{}", self.host(node), port(node, 1));
        println!(
            "chatctl --admin {} --admin-token-file {} cluster status",
            (0..self.nodes).map(admin).collect::<Vec<_>>().join(","),
            self.folder.join("token").display()
        );
    }

    fn stop(&self) -> Result<()> {
        for node in (0..self.nodes).filter(|node| self.process(*node).is_some()) {
            self.end(node)?;
        }
        if let Some(network) = &self.network {
            network.remove();
        }
        match fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

fn port(node: usize, which: usize) -> u16 {
    PORTS[which] + 10 * u16::try_from(node).expect("there are a few")
}

fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}
