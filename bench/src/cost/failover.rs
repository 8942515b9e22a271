//! Measures failover. It repeatedly kills or pauses the node that leads the most shards, and times how long
//! it takes until every shard answers with SENT.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use chat_tests::node::signal;
use chat_wire::{
    frame::{Body, target::To},
    ids::{MsgId, ShardId},
};
use rustix::process::Signal;
use tokio::sync::watch;

use crate::{
    link::{Link, Transport},
    message, meter,
    node::{self, Node},
    report::{at_most, median},
    rows::target,
    turns::Figure,
};

const PROBE_EVERY: Duration = Duration::from_millis(20);
/// So long probes are on their way before the fault.
const LEAD_IN: Duration = Duration::from_millis(200);
/// Whoever waits longer waits for ever.
const WITHIN: Duration = Duration::from_secs(30);

/// The fault that is injected into the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// SIGKILL: its kernel tells the others.
    Kill,
    /// SIGSTOP: nobody tells them.
    Stop,
}

/// Runs the row.
///
/// # Errors
/// If something is not answered at all.
pub(crate) async fn run(nodes: &mut [Node], fault: Fault, times: u16) -> Result<Vec<Figure>> {
    let receivers = one_in_each_shard(&nodes[0]).await?;
    let mut waits = Vec::new();
    for _ in 0..times {
        waits.push(round(nodes, &receivers, fault).await?.as_secs_f64() * 1e3);
    }
    let work = match fault {
        Fault::Kill => "three nodes, SIGKILL",
        Fault::Stop => "three nodes, SIGSTOP",
    };
    let longest = waits.iter().copied().fold(0.0, f64::max);
    at_most(&format!("{work}: longest wait"), "ms", 3_000.0, longest);
    Ok(vec![
        Figure::new(work, "until SENT in every shard", "ms", median(&waits)),
        Figure::new(work, "the longest such wait", "ms", longest),
    ])
}

/// The number of a message says which shard has taken it.
async fn one_in_each_shard(node: &Node) -> Result<Vec<To>> {
    let mut scout = Prober::open(node, "scout").await?;
    let mut found = BTreeMap::new();
    let shards = usize::from(node::shards());
    for name in 0..100 * shards {
        let to = To::Name(format!("probed-{name}"));
        found.insert(scout.send(&to).await?, to);
        if found.len() == shards {
            return Ok(found.into_values().collect());
        }
    }
    bail!(
        "only {} of {shards} shards have taken a message",
        found.len()
    )
}

async fn round(nodes: &mut [Node], receivers: &[To], fault: Fault) -> Result<Duration> {
    let mut leads = Vec::new();
    for node in &*nodes {
        leads.push(meter::sum(
            &node::get(node, "/metrics").await?,
            "chatd_shard_leader",
        ));
    }
    let victim = (0..nodes.len()).max_by(|one, other| leads[*one].total_cmp(&leads[*other]));
    let victim = victim.context("there are nodes")?;
    let others = (0..nodes.len()).filter(|at| *at != victim).cycle();
    let mut probers = Vec::new();
    for (number, at) in (0..receivers.len()).zip(others) {
        probers.push(Prober::open(&nodes[at], &format!("prober-{number}")).await?);
    }
    let struck = watch::Sender::new(false);
    let probes = probers.into_iter().zip(receivers);
    let probes =
        probes.map(|(prober, to)| tokio::spawn(prober.run(to.clone(), struck.subscribe())));
    let probes: Vec<_> = probes.collect();
    tokio::time::sleep(LEAD_IN).await;
    let began = Instant::now();
    match fault {
        Fault::Kill => nodes[victim].kill(),
        Fault::Stop => signal(node::process(&nodes[victim])?, Signal::STOP),
    }
    struck.send_replace(true);
    let mut last = began;
    for probe in probes {
        last = last.max(probe.await??);
    }
    match fault {
        Fault::Kill => nodes[victim].launch()?,
        Fault::Stop => signal(node::process(&nodes[victim])?, Signal::CONT),
    }
    node::wait_ready(&mut nodes[victim]).await?;
    for node in nodes {
        node::wait_healthy(node).await?;
    }
    Ok(last - began)
}

struct Prober {
    link: Link,
    req: u32,
    origin: Instant,
}

impl Prober {
    async fn open(node: &Node, name: &str) -> Result<Self> {
        let (link, _) = Link::open(&target(node)?, Transport::WebSocket, name, 1, None).await?;
        Ok(Self {
            link,
            req: 0,
            origin: Instant::now(),
        })
    }

    /// When the first message was acknowledged that was sent after the fault.
    async fn run(mut self, to: To, struck: watch::Receiver<bool>) -> Result<Instant> {
        loop {
            let (is_after, next) = (*struck.borrow(), tokio::time::Instant::now() + PROBE_EVERY);
            self.send(&to).await?;
            if is_after {
                return Ok(Instant::now());
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Until SENT.
    async fn send(&mut self, to: &To) -> Result<ShardId> {
        // What was refused comes again under its id: no other message passes it.
        let mut send = message::send(0, to, 16, message::stamp(self.origin));
        let sent = async {
            loop {
                self.req += 1;
                send.req = self.req;
                self.link.queue(&send);
                self.link.flush().await?;
                if let Some(Body::Sent(sent)) = self.link.answer(self.req).await?.body {
                    return Ok(MsgId(sent.msg_id).shard());
                }
                tokio::time::sleep(PROBE_EVERY).await;
            }
        };
        tokio::time::timeout(WITHIN, sent)
            .await
            .context("no SENT")?
    }
}
