//! Measures what users of the real client see during a rolling restart, and when a node with a thousand
//! connected devices is killed.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use chat_client::{Client, Config, Endpoint, Events, Incoming, Network, Token, Trust};
use chat_tests::chatter::Timings;
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

use crate::{
    link::Transport,
    loads::checked::{self, percentile_ms},
    node::{self, Node},
    report::at_most,
    turns::Figure,
};

const SENDS_PER_SECOND: u32 = 3_000;
const DEVICES: u32 = 1_000;
/// Between two nodes that end, and before the first one.
const SETTLES: Duration = Duration::from_secs(3);
/// Whoever waits longer waits for ever.
const WITHIN: Duration = Duration::from_secs(60);

/// Restarts each node gracefully in turn, while people write.
///
/// # Errors
/// If a message is lost, or there twice.
pub(crate) async fn rolling(nodes: &mut [Node]) -> Result<Vec<Figure>> {
    let load = checked::begin(nodes, SENDS_PER_SECOND).await?;
    tokio::time::sleep(SETTLES).await;
    for node in nodes {
        node::stop(node)?;
        node.launch()?;
        node::wait_ready(node).await?;
        tokio::time::sleep(SETTLES).await;
    }
    let (report, Timings { waits, .. }) = load.check().await?;
    ensure!(report.total() == 0 && report.unknown == 0, "{report}");
    eprintln!("{} sends, none lost, none there twice", waits.len());
    let work = format!("rolling restart at {SENDS_PER_SECOND}/s");
    let longest = percentile_ms(&waits, .., 100);
    at_most(&format!("{work}: longest wait"), "ms", 3_000.0, longest);
    let wait = |what, percent| Figure::new(&work, what, "ms", percentile_ms(&waits, .., percent));
    Ok(vec![
        wait("wait for SENT, p99", 99),
        wait("longest wait for SENT", 100),
    ])
}

/// A node with many devices dies. An idle QUIC client notices that only with its next heartbeat.
///
/// # Errors
/// If one of them does not come back.
pub(crate) async fn back(nodes: &mut [Node], transport: Transport) -> Result<Vec<Figure>> {
    let endpoints = endpoints(nodes, transport)?;
    let trusted = nodes[0].folder().join("trusted.pem");
    let certificates = nodes
        .iter()
        .map(|node| fs::read_to_string(node.certificate()));
    fs::write(&trusted, certificates.collect::<Result<String, _>>()?)?;
    let network = Network::default();
    let (came, mut comes) = mpsc::channel(DEVICES as usize);
    let mut devices = JoinSet::new();
    for device in 0..DEVICES {
        // All begin at the first node, and go on at one of the others.
        let others = [1, 2].map(|other| endpoints[1 + (device + other) as usize % 2].clone());
        let config = Config {
            others: others.into(),
            trust: Trust::CaFile(trusted.clone()),
            network: network.clone(),
            ..Config::new(
                endpoints[0].clone(),
                Token::dev(&format!("device-{device}")),
                1,
            )
        };
        let (client, events) = Client::connect(config).await?;
        devices.spawn(comes_back(client, events, came.clone()));
    }
    tokio::time::sleep(SETTLES).await;
    ensure!(comes.try_recv().is_err(), "a device was lost before");
    let died = Instant::now();
    nodes[0].kill();
    for _ in 0..DEVICES {
        let next = timeout(WITHIN, comes.recv()).await;
        next.context("a device does not come back")?
            .context("all devices are gone")?;
    }
    let work = format!("a node with {DEVICES} {transport:?} devices is killed");
    let seconds = died.elapsed().as_secs_f64();
    at_most(&format!("{work}: all are back"), "s", 5.0, seconds);
    Ok(vec![Figure::new(&work, "all are back", "s", seconds)])
}

async fn comes_back(client: Client, mut events: Events, came: mpsc::Sender<()>) {
    let mut sessions = 0;
    while let Some(incoming) = events.recv().await {
        sessions += u32::from(matches!(incoming, Incoming::Connected(_)));
        if sessions == 2 {
            // It stays until the round is over.
            let _gone = came.send(()).await;
            sessions += 1;
        }
    }
    drop(client);
}

/// The nodes as a client names them.
fn endpoints(nodes: &[Node], transport: Transport) -> Result<Vec<Endpoint>> {
    let scheme = match transport {
        Transport::WebSocket => "ws",
        Transport::Tls => "wss",
        Transport::Quic => "quic",
    };
    let endpoint = |node: &Node| Ok(format!("{scheme}://{}", node.address()).parse()?);
    nodes.iter().map(endpoint).collect()
}
