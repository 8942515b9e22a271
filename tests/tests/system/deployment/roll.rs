//! Clients behind one address keep sending while a node of their cluster stops.
//!
//! The stopping node stays an endpoint until it has exited, so clients also meet its refusals.
//! The longest wait for SENT is printed; `CHAT_ROLL_CLIENTS` sets the number of clients.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use chat_client::{Client, Config, Content, Network, Target, Token, Trust};
use chat_tests::{cluster, node::Node, scratch};
use tokio::{sync::watch, task::JoinSet};

use crate::deployment::{service::Service, with_settings};

const SENT_WITHIN: Duration = Duration::from_secs(30);
/// All clients together send one message in this time.
const SEND_EVERY: Duration = Duration::from_millis(10);

/// Sends until the node has stopped, and once more. Returns the longest wait for SENT.
async fn keep_sending(
    client: Client,
    pause: Duration,
    stopped: watch::Receiver<bool>,
) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    tokio::time::sleep(pause.mul_f64(rand::random())).await;
    loop {
        let is_last = *stopped.borrow();
        let began = Instant::now();
        let pending = client.send(Target::name("bob"), Content::text("hello"));
        let sent = tokio::time::timeout(SENT_WITHIN, pending.await?).await;
        sent.context("the client did not reach another node")??;
        longest = longest.max(began.elapsed());
        if is_last {
            client.close().await;
            return Ok(longest);
        }
        tokio::time::sleep(pause).await;
    }
}

async fn stop_a_node(scheme: &str, shared: Option<Network>) -> Result<()> {
    let count = std::env::var("CHAT_ROLL_CLIENTS").map_or(Ok(12_u32), |count| count.parse())?;
    let folder = scratch::folder()?;
    // A node that listens on every address, as in a pod, names no other node in GOAWAY. Here the
    // nodes name the service instead.
    let service = Service::start(Vec::new()).await?;
    let options = with_settings(&[
        "log.volume_bytes=268435456",
        "edge.drain_timeout_ms=10000",
        &format!("edge.reconnect_within_ms={}", (count * 5).max(500)),
        &format!("edge.advertise={}", service.address),
    ]);
    let mut nodes = tokio::task::block_in_place(|| cluster::start(folder.path(), 3, &options))?;
    service.edit(|endpoints| endpoints.extend(nodes.iter().map(Node::address)));
    let trusted = folder.path().join("trusted.pem");
    let certificates = nodes
        .iter()
        .map(|node| fs::read_to_string(node.certificate()));
    fs::write(&trusted, certificates.collect::<Result<String, _>>()?)?;

    let endpoint = format!("{scheme}://{}", service.address);
    let mut clients = Vec::new();
    for number in 0..count {
        let config = Config {
            trust: Trust::CaFile(trusted.clone()),
            network: shared.clone().unwrap_or_default(),
            ..Config::new(endpoint.parse()?, Token::dev(&format!("user-{number}")), 1)
        };
        let (client, mut events) = Client::connect(config).await?;
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        clients.push(client);
    }
    let has_clients = |node: &&mut Node| node.metric("chatd_connections").is_ok_and(|n| n > 0.0);
    let node = nodes
        .iter_mut()
        .find(has_clients)
        .context("no node has clients")?;
    let (stop, stopped) = watch::channel(false);
    let pause = SEND_EVERY * count;
    let senders = clients
        .into_iter()
        .map(|client| keep_sending(client, pause, stopped.clone()));
    let mut senders: JoinSet<_> = senders.collect();

    assert!(tokio::task::block_in_place(|| node.terminate())?.success());
    service.edit(|endpoints| endpoints.retain(|endpoint| *endpoint != node.address()));
    stop.send_replace(true);
    let mut longest = Duration::ZERO;
    while let Some(waited) = senders.join_next().await {
        longest = longest.max(waited??);
    }
    println!("{scheme}, {count} clients: the longest wait for SENT was {longest:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_clients_move_to_another_node() -> Result<()> {
    stop_a_node("wss", None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn quic_clients_move_to_another_node() -> Result<()> {
    stop_a_node("quic", None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn quic_clients_that_share_a_socket_move_to_another_node() -> Result<()> {
    stop_a_node("quic", Some(Network::new())).await
}
