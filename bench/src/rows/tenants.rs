//! The CPU time of a message with its webhook, on a node with one app and on one with many that each have a webhook.

use std::sync::{Arc, atomic::AtomicU64, atomic::Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chat_tests::node::Node;
use chat_wire::frame::target::To;
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::net::TcpListener;

use crate::link::{Link, Transport};
use crate::{backend, message, node, report};

const SENDERS: usize = 50;
/// The time between two messages of a sender.
const PACE: Duration = Duration::from_millis(50);

/// The options of `bench tenants`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The apps of the second node.
    #[arg(long, default_value_t = 2_000)]
    apps: usize,
    /// The messages of each sender in a round.
    #[arg(long, default_value_t = 200)]
    messages: u32,
    /// The rounds, of which the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = json!({"url": format!("http://{}/", listener.local_addr()?), "events": ["message.created"]});
    let received = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&received);
    tokio::spawn(backend::serve(listener, move |_| {
        counter.fetch_add(1, Relaxed);
        Ok(())
    }));
    let mut nodes = Vec::new();
    for apps in [1, plan.apps] {
        let api = node::at(chat_tests::port::own_port()?).to_string();
        nodes.push(node::start(None, &[&format!("api.listen={api}")]).await?);
        // The senders use the apps that are created last.
        for app in (0..apps).rev() {
            backend::call(&api, "PUT", &format!("app{app}/webhooks/all"), &endpoint).await?;
        }
    }
    let cases = [
        ("one app", 0, 1),
        ("many apps, of which one sends", 1, 1),
        ("many apps, of which 50 send", 1, SENDERS),
    ];
    let mut costs = cases.map(|_| Vec::new());
    for _ in 0..plan.rounds {
        for ((_, at, apps), costs) in cases.iter().zip(&mut costs) {
            costs.push(measure(&nodes[*at], *apps, plan.messages, &received).await?);
        }
    }
    for ((name, ..), own) in cases.iter().zip(&costs) {
        report::print_median(&format!("CPU of a message with {name}"), "µs", own);
        report::at_most(
            "against one app",
            "×",
            1.1,
            report::median(own) / report::median(&costs[0]),
        );
    }
    Ok(())
}

async fn measure(node: &Node, apps: usize, messages: u32, received: &AtomicU64) -> Result<f64> {
    let target = super::target(node)?;
    let mut links = Vec::new();
    for at in 0..SENDERS {
        let name = format!("sender{at}@app{}", at % apps);
        links.push(
            Link::open(&target, Transport::WebSocket, &name, 1, None)
                .await?
                .0,
        );
    }
    let total = messages * u32::try_from(SENDERS)?;
    let expected = received.load(Relaxed) + u64::from(total);
    let (before, began) = (node::cpu_seconds(node)?, Instant::now());
    let send = async |(at, mut link): (u32, Link)| {
        let to = To::Name(format!("friend{at}"));
        for req in 1..=messages {
            tokio::time::sleep_until(
                (began + PACE * req + Duration::from_millis(at.into())).into(),
            )
            .await;
            link.queue(&message::send(req, &to, 300, message::stamp(began)));
            link.flush().await?;
            link.answer(req).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..).zip(links).map(send)).await?;
    let sent = Instant::now();
    while received.load(Relaxed) < expected {
        ensure!(
            sent.elapsed() < Duration::from_secs(60),
            "some webhooks have not arrived"
        );
        tokio::time::sleep(PACE).await;
    }
    Ok((node::cpu_seconds(node)? - before) * 1e6 / f64::from(total))
}
