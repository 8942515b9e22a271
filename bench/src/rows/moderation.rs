//! Moderation on three nodes: the time until a ban or a mute holds, and what a hook before sending adds to the
//! latency of its own app and of another.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_proto::error::Code;
use chat_wire::frame::{Body, Frame, target::To};
use futures_util::{FutureExt as _, future::try_join_all};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    backend::{self, call},
    link::{Link, Transport},
    loads::{paced, pairs::WITHIN},
    message,
    node::{self, api_of, at},
    report::{Threshold, at_most, median, print_median},
    service::{Chat, TEXT_BYTES},
    turns,
};

/// The users who are muted and then banned. Their shards differ.
const USERS: usize = 30;
/// The other app's users, and the pause between two messages of each. That is more than its hook takes at once.
const OTHERS: usize = 96;
const OTHERS_PAUSE: Duration = Duration::from_millis(100);
/// A new hook applies on all nodes within this time. Until then a send can be refused, and these senders do not retry.
const HOOK_APPLIES: Duration = Duration::from_secs(1);

/// The command line of `bench moderation`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Sends a second while the latency is measured.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Latency rounds of each side; the medians count.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Seconds that are measured in a round, after one of warm-up.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// Prints the figures.
///
/// # Errors
/// If a ban or a mute does not hold, or a hook is not called.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let nodes = node::start_three(None, &[]).await?;
    let (chat, api) = (Chat::at(&nodes)?, api_of(&nodes[0])?);
    sanctions(&chat, &api).await?;
    hooks(plan, &chat, &api).await
}

/// Each user has a device at every node. A time ends when the last of them has noticed.
async fn sanctions(chat: &Chat, api: &str) -> Result<()> {
    let (mut mutes, mut bans) = (Vec::new(), Vec::new());
    for user in 0..USERS {
        let name = format!("user-{user}");
        let devices = chat
            .targets
            .iter()
            .zip(1..)
            .map(|(at, device)| Link::open(at, Transport::WebSocket, &name, device, None));
        let mut devices = try_join_all(devices).await?;
        for (kind, times) in [("mute", &mut mutes), ("ban", &mut bans)] {
            let started = Instant::now();
            call(
                api,
                "PUT",
                &format!("default/users/{name}/sanctions/{kind}"),
                &json!({}),
            )
            .await?;
            let all = devices.iter_mut().map(async |(link, _)| match kind {
                "mute" => muted(link).await,
                _ => closed(link).await,
            });
            timeout(WITHIN, try_join_all(all))
                .await
                .with_context(|| format!("a {kind} does not hold"))??;
            times.push(started.elapsed().as_secs_f64() * 1e3);
        }
    }
    for (kind, times) in [("mute", mutes), ("ban", bans)] {
        Threshold::at_most(
            format!("a {kind} holds on every node, slowest"),
            "ms",
            (1000.0, 100.0),
        )
        .print_worst(&times);
    }
    Ok(())
}

/// Sends until a message gets MUTED.
async fn muted(link: &mut Link) -> Result<()> {
    let origin = Instant::now();
    loop {
        link.queue(&message::send(
            1,
            &To::Name("friend".into()),
            TEXT_BYTES,
            message::stamp(origin),
        ));
        link.flush().await?;
        if let Some(Body::Error(error)) = link.answer(1).await?.body {
            ensure!(
                Code::from_number(error.code) == Some(Code::Muted),
                "{error:?}"
            );
            return Ok(());
        }
    }
}

async fn hooks(plan: &Plan, chat: &Chat, api: &str) -> Result<()> {
    // Connections to the second one complete, and are never answered.
    let (quick, hanging) = (
        TcpListener::bind(at(0)).await?,
        TcpListener::bind(at(0)).await?,
    );
    let sides = [
        None,
        Some(("default", quick.local_addr()?)),
        Some(("other", hanging.local_addr()?)),
    ];
    let calls = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&calls);
    tokio::spawn(backend::serve(quick, move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }));
    let mut p99_ms = [Vec::new(), Vec::new(), Vec::new()];
    for side in turns::order(sides.len(), plan.rounds.into()) {
        if let Some((app, address)) = sides[side] {
            let hook = json!({"url": format!("http://{address}/"), "events": ["message.before_send"], "fail_closed": false});
            call(api, "PUT", &format!("{app}/webhooks/bench"), &hook).await?;
        }
        sleep(HOOK_APPLIES).await;
        let mut others = start_others(chat).await?;
        p99_ms[side].push(
            paced::round(chat, plan.rate.into(), plan.seconds)
                .await?
                .p99_ms,
        );
        ensure!(
            others.try_join_next().is_none(),
            "a user of the other app was disconnected"
        );
        if let Some((app, _)) = sides[side] {
            call(
                api,
                "DELETE",
                &format!("{app}/webhooks/bench"),
                &Value::Null,
            )
            .await?;
        }
    }
    let measured = u64::from(plan.rate) * plan.seconds * u64::from(plan.rounds);
    ensure!(
        calls.load(Ordering::Relaxed) >= measured,
        "the hook was not called for every message"
    );
    ensure!(
        hanging.accept().now_or_never().is_some(),
        "the hanging hook was not called"
    );
    let row = format!("three nodes, p99 from send to delivery at {}/s", plan.rate);
    for (side, rounds) in [
        "no hook",
        "a hook that answers at once",
        "another app's hook hangs",
    ]
    .iter()
    .zip(&p99_ms)
    {
        print_median(&format!("{row}: {side}"), "ms", rounds);
    }
    let [none, quick, hanging] = p99_ms.map(|rounds| median(&rounds));
    at_most(
        &format!("{row}: added by the hook"),
        "ms",
        5.0,
        quick - none,
    );
    at_most(
        &format!("{row}: hanging hook against none"),
        "×",
        1.2,
        hanging / none,
    );
    Ok(())
}

/// Connects the other app's users, who send until the result is dropped.
async fn start_others(chat: &Chat) -> Result<JoinSet<Result<()>>> {
    let mut others = JoinSet::new();
    for (user, target) in (0..OTHERS).zip(chat.targets.iter().cycle()) {
        let name = format!("user-{user}@other");
        let (link, _) = Link::open(target, Transport::WebSocket, &name, 1, None).await?;
        others.spawn(keep_sending(link, To::Name(format!("friend-{user}"))));
    }
    Ok(others)
}

/// Sends at a steady rate without waiting for answers.
async fn keep_sending(mut link: Link, to: To) -> Result<()> {
    let origin = Instant::now();
    for req in 1..u32::MAX {
        while let Some(seen) = link.seen().now_or_never() {
            seen?;
        }
        link.queue(&message::send(req, &to, TEXT_BYTES, message::stamp(origin)));
        link.flush().await?;
        sleep(OTHERS_PAUSE).await;
    }
    Ok(())
}

/// Waits for BAD_TOKEN, and then for the end of the connection.
async fn closed(link: &mut Link) -> Result<()> {
    loop {
        match Frame::decode(link.frame().await?)?.body {
            Some(Body::Error(error)) if Code::from_number(error.code) == Some(Code::BadToken) => {
                break;
            }
            // Another device may have sent a message before the mute held.
            Some(Body::Event(_)) => {}
            other => bail!("the device was not revoked: {other:?}"),
        }
    }
    while link.frame().await.is_ok() {}
    Ok(())
}
