//! Measures the unit costs of presence, channels, pushes, purges and cold reads on three nodes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use chat_wire::{
    frame::{Body, Frame, PresenceSubscribe, target::To},
    ids::UserId,
};
use futures_util::future::try_join_all;
use prost::Message as _;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use crate::{
    backend::{self, call},
    loads::{channel::Large, group, mixed},
    node::{self, Node, api_of},
    service::{Chat, Device, Received, Session as _, names, open_all},
    stored,
    usage::{self, ThreadTimes},
};

/// The contacts whose presence a session watches.
pub(super) const CONTACTS: usize = 20;
const WATCHERS: usize = 400;
pub(super) const CHANNEL_MEMBERS: usize = 5_000;
pub(super) const CHANNEL_ONLINE: usize = 100;
const SENDERS: usize = 32;
const COLD_INBOXES: usize = 3_200;
const PUSHES: usize = 16_000;
/// Sent copies are committed, and followers have applied them, within this time.
const APPLIED_WITHIN: Duration = Duration::from_millis(500);
const SECONDS: u64 = 5;
const WITHIN: Duration = Duration::from_secs(600);

/// The costs of all three nodes together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    /// Of a subscription to [`CONTACTS`] users.
    pub(super) presence_cpu_us: f64,
    /// Of a delivery to one online member.
    pub(super) channel_cpu_us: f64,
    pub(super) push_cpu_us: f64,
    /// Of a round, for each byte that one replica stores.
    pub(super) purge_cpu_us: f64,
    /// What a send costs more if its inbox is only on disk.
    pub(super) cold_cpu_us: f64,
    pub(super) cold_disk_reads: f64,
}

async fn cpu_us(chat: &Chat, count: usize, work: impl Future<Output = Result<()>>) -> Result<f64> {
    let before = ThreadTimes::of(&chat.processes);
    timeout(WITHIN, work).await??;
    Ok(1e6 * ThreadTimes::of(&chat.processes).seconds_since(&before)? / count as f64)
}

fn extra_us(work: &str, with_us: f64, without_us: f64) -> f64 {
    if with_us <= without_us {
        eprintln!(
            "the cost of {work} is below the noise, and counts as 0: repeat the run on an idle machine"
        );
    }
    (with_us - without_us).max(0.0)
}

/// Sends one message at a time to each of the receivers.
async fn send(device: &mut Device, receivers: impl Iterator<Item = String>) -> Result<()> {
    for name in receivers {
        device.send(&To::Name(name), 0);
        device.flush().await?;
        loop {
            match device.next().await? {
                Received::Sent => break,
                Received::Refused(why) => bail!("a send was refused: {why}"),
                Received::Messages(..) | Received::Other => {}
            }
        }
    }
    Ok(())
}

/// The extra CPU and the disk reads of a send to an inbox that is only on disk. The nodes must be flushed.
pub(super) async fn cold_send(nodes: &mut [Node], population: u64) -> Result<[f64; 2]> {
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter().try_for_each(|it| stored::evict(it.data()))?;
    // The scrub and the audit would read the files back into the cache.
    node::restart_all_with(
        nodes,
        &["scrub.bytes_per_second=0", "audit.events_per_second=1"],
    )
    .await?;
    node::settle(nodes).await?;
    let chat = Chat::at(nodes)?;
    let mut senders = open_all(&chat, &names("stranger", SENDERS), 0).await?;
    let population = usize::try_from(population)?;
    let count = COLD_INBOXES.min(population / 2);
    let mut round = async |skipped: usize| {
        // No sender has written to its receivers before.
        senders.rotate_left(1);
        let pages = read_pages(&chat)?;
        let sends = senders.iter_mut().enumerate().map(|(first, sender)| {
            let users = (first..count).step_by(SENDERS);
            send(
                sender,
                users.map(|it| mixed::name(population - 1 - skipped - it)),
            )
        });
        let all = async {
            try_join_all(sends).await?;
            sleep(APPLIED_WITHIN).await;
            Ok(())
        };
        let cpu_us = cpu_us(&chat, count, all).await?;
        anyhow::Ok([cpu_us, (read_pages(&chat)? - pages) / count as f64])
    };
    // Other inboxes load the indexes and filters, which a running node has in memory.
    round(count).await?;
    let ([cold_us, reads], [warm_us, _]) = (round(0).await?, round(0).await?);
    ensure!(
        reads > 0.0,
        "nothing was read from the disk: raise --population, and keep TMPDIR on a disk"
    );
    Ok([extra_us("a cold send", cold_us, warm_us), reads])
}

/// The pages that the nodes have read from the disk. Adjacent ones may share a request.
fn read_pages(chat: &Chat) -> Result<f64> {
    let of = |process: &u32| Ok(usage::read_bytes(*process)? / 4096.0);
    chat.processes.iter().map(of).sum()
}

/// The CPU of a purge round for each rewritten byte. Only the compaction threads count, because the rest does not grow
/// with the data. It erases a sender of [`cold_send`].
pub(super) async fn purge(nodes: &mut [Node]) -> Result<f64> {
    let path = "default/users/stranger-0/erasures";
    let receipt = call(&api_of(&nodes[0])?, "POST", path, &json!({})).await?;
    node::restart_all_with(nodes, &["erase.deadline_s=40"]).await?;
    let Some(id) = receipt["id"].as_str() else {
        bail!("the receipt has no id: {receipt}");
    };
    let (api, path) = (api_of(&nodes[0])?, format!("default/erasures/{id}"));
    let purged = async {
        // The API refuses the request while shard 0 changes its leader.
        let has_ended = |it: Value| it["stage"] == "purged" || it["stage"] == "complete";
        while !call(&api, "GET", &path, &Value::Null)
            .await
            .is_ok_and(has_ended)
        {
            sleep(Duration::from_millis(250)).await;
        }
    };
    ensure!(timeout(WITHIN, purged).await.is_ok(), "no purge round ends");
    let bytes = stored::metric(&nodes[0], stored::MERGED).await?;
    ensure!(bytes > 0.0, "the purge round has rewritten nothing");
    let times = ThreadTimes::named(&Chat::at(nodes)?.processes, "compaction");
    Ok(1e6 * times.seconds_since(&ThreadTimes::of(&[]))? / bytes)
}

/// The CPU of a subscription, until the session has the presence of all its contacts.
pub(super) async fn presence(chat: &Chat) -> Result<f64> {
    let users = names("watcher", WATCHERS);
    let from = |first: usize| users.iter().cycle().skip(first).take(CONTACTS);
    let mut devices = open_all(chat, &users, 0).await?;
    // A user sees the presence only of those who have written to them.
    let sends = devices.iter_mut().enumerate();
    try_join_all(sends.map(|(at, device)| send(device, from(at + 1).cloned()))).await?;
    sleep(Duration::from_secs(2)).await;
    let subscribe = async |(at, device): (usize, &mut Device)| {
        let users = from(at + WATCHERS - CONTACTS).map(|name| UserId::of("default", name).0);
        let users = users.collect();
        let body = Body::PresenceSubscribe(PresenceSubscribe { users });
        device.link.queue(&Frame::new(1, body));
        device.link.flush().await?;
        let mut missing = CONTACTS;
        while missing > 0 {
            let frame = Frame::decode(device.link.frame().await?)?;
            match frame.body {
                Some(Body::Presence(_)) => missing -= 1,
                Some(Body::Error(error)) => bail!("a subscription was refused: {error:?}"),
                _ => {}
            }
        }
        anyhow::Ok(())
    };
    let all = try_join_all(devices.iter_mut().enumerate().map(subscribe));
    cpu_us(chat, WATCHERS, async { all.await.map(drop) }).await
}

/// The CPU of a channel's message, for each online member.
pub(super) async fn channel(nodes: &[Node]) -> Result<f64> {
    let large = Large {
        chat: Chat::at(nodes)?,
        members: CHANNEL_MEMBERS,
        node: &nodes[0],
    };
    let round = group::round(&large, CHANNEL_ONLINE, SECONDS).await?;
    Ok(round.cost.cpu_us)
}

/// The CPU that a webhook adds to a send. Pushes go through the same queues. The webhook stays.
pub(super) async fn push(nodes: &[Node]) -> Result<f64> {
    let chat = Chat::at(nodes)?;
    let mut senders = open_all(&chat, &names("notifier", SENDERS), 0).await?;
    let mut send_all = async || {
        let receivers = |first| (first..PUSHES).step_by(SENDERS).map(mixed::name);
        try_join_all(
            senders
                .iter_mut()
                .enumerate()
                .map(|(at, it)| send(it, receivers(at))),
        )
        .await
        .map(drop)
    };
    // The first round creates the conversations.
    send_all().await?;
    let without_us = cpu_us(&chat, PUSHES, send_all()).await?;
    let listener = TcpListener::bind(node::at(0)).await?;
    let url = format!("http://{}/", listener.local_addr()?);
    let received = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&received);
    let endpoint = tokio::spawn(backend::serve(listener, move |_| {
        count.fetch_add(1, Relaxed);
        Ok(())
    }));
    let webhook = json!({"url": url, "events": ["message.created"]});
    call(
        &api_of(&nodes[0])?,
        "PUT",
        "default/webhooks/bench",
        &webhook,
    )
    .await?;
    // Every shard must know the webhook before the first send.
    sleep(Duration::from_secs(2)).await;
    let delivered = async {
        send_all().await?;
        while received.load(Relaxed) < PUSHES {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    let with_us = cpu_us(&chat, PUSHES, delivered).await?;
    endpoint.abort();
    Ok(extra_us("a webhook", with_us, without_us))
}
