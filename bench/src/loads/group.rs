//! Sends to a group whose members are spread over all servers: one message at a time, or a burst.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use chat_wire::ids::mix64;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    pairs::{WARM_UP, WITHIN},
    pipelined::{self, Counts},
    text::Text,
};
use crate::{
    message,
    report::median,
    service::{Chat, Received, Service, Session, names},
    usage::{Cost, Usage},
};

const BURST_MESSAGES: usize = 3_000;
const BURST_IN_FLIGHT: usize = 256;

/// The measurements of one round.
pub(crate) struct Round {
    /// Until the last member has a message: the median.
    pub(crate) last_ms: f64,
    /// Of a delivery.
    pub(crate) cost: Cost,
}

/// Measures a new group for some seconds.
///
/// # Errors
/// If a member does not get a message.
pub(crate) async fn round(service: &impl Service, members: usize, seconds: u64) -> Result<Round> {
    let created = timeout(WITHIN, service.group(&names("member", members))).await;
    let (to, mut sessions) = created.context("the group was not created")??;
    let mut sender = sessions.swap_remove(0);
    // One slot a member: at most one message is under way.
    let (got, mut has) = mpsc::channel(members);
    let mut listeners = JoinSet::new();
    for session in sessions {
        listeners.spawn(listen(session, got.clone()));
    }
    let origin = Instant::now();
    let mut send_for = async |period| {
        let (begun, mut times) = (Instant::now(), Vec::new());
        while begun.elapsed() < period {
            let started = Instant::now();
            sender.send(&to, message::stamp(origin));
            sender.flush().await?;
            let all = timeout(WITHIN, collect(&mut has, members - 1)).await;
            all.context("a member did not get the message")??;
            times.push(started.elapsed().as_secs_f64() * 1e3);
            // Own copy and answer are taken, so that nothing piles up.
            while let Ok(received) = timeout(Duration::from_millis(1), sender.next()).await {
                if let Received::Refused(why) = received? {
                    bail!("a send was refused: {why}");
                }
            }
        }
        Ok(times)
    };
    send_for(WARM_UP).await?;
    let before = Usage::of(service.processes())?;
    let times = send_for(Duration::from_secs(seconds)).await?;
    let deliveries = (times.len() * members) as u64;
    Ok(Round {
        last_ms: median(&times),
        cost: Usage::of(service.processes())?.each_since(&before, deliveries),
    })
}

/// Sends a burst to a new group, of which `online` members listen. Returns the deliveries into inboxes a second, and
/// the cost of each.
///
/// # Errors
/// If a member does not get all messages.
pub(crate) async fn burst(service: &Chat, members: usize, online: usize) -> Result<(f64, Cost)> {
    let created = timeout(WITHIN, service.group(&names("member", members))).await;
    let (to, mut sessions) = created.context("the group was not created")??;
    let mut sender = sessions.swap_remove(0);
    sessions.truncate(online);
    let (got, mut has) = mpsc::channel(members);
    let (expected, mut listeners) = (sessions.len() * BURST_MESSAGES, JoinSet::new());
    for session in sessions {
        listeners.spawn(listen(session, got.clone()));
    }
    sleep(WARM_UP).await;
    let (before, origin) = (Usage::of(service.processes())?, Instant::now());
    let messages = (0..BURST_MESSAGES as u64).map(|it| (to.clone(), Text::Words.sample(mix64(it))));
    let counts = Counts::default();
    let send = pipelined::send(&mut sender.link, messages, BURST_IN_FLIGHT, &counts);
    let all = timeout(WITHIN, async {
        tokio::try_join!(send, collect(&mut has, expected))
    });
    all.await.context("a member did not get all messages")??;
    let deliveries = (BURST_MESSAGES * members) as u64;
    let rate = deliveries as f64 / origin.elapsed().as_secs_f64();
    Ok((
        rate,
        Usage::of(service.processes())?.each_since(&before, deliveries),
    ))
}

async fn listen(mut session: impl Session, got: mpsc::Sender<u32>) -> Result<()> {
    loop {
        if let Received::Messages(count, _) = session.next().await? {
            got.send(count).await?;
        }
        session.flush().await?;
    }
}

async fn collect(has: &mut mpsc::Receiver<u32>, messages: usize) -> Result<()> {
    let mut missing = u32::try_from(messages)?;
    while missing > 0 {
        missing = missing.saturating_sub(has.recv().await.context("all members are gone")?);
    }
    Ok(())
}
