//! A closed-loop load: each sender keeps a fixed number of sends in flight.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use chat_wire::frame::target::To;
use tokio::{task::JoinSet, time::sleep};

use super::pairs::{self, WARM_UP, WITHIN};
use crate::{
    message,
    service::{Received, Service, Session},
    usage::{Cost, Usage},
};

/// The measurements of one round.
pub(crate) struct Round {
    /// Acknowledged sends a second.
    pub(crate) rate: f64,
    /// Of a send.
    pub(crate) cost: Cost,
}

/// Measures the load for some seconds.
///
/// # Errors
/// If a session fails, or what was acknowledged is not delivered.
pub(crate) async fn round(service: &impl Service, in_flight: u64, seconds: u64) -> Result<Round> {
    let mut load = Load::begin(service, in_flight).await?;
    sleep(WARM_UP).await;
    let before = Usage::of(service.processes())?;
    let (first, started) = (load.acknowledged.load(Relaxed), Instant::now());
    sleep(Duration::from_secs(seconds)).await;
    let after = Usage::of(service.processes())?;
    let (last, seconds) = (
        load.acknowledged.load(Relaxed),
        started.elapsed().as_secs_f64(),
    );
    load.until_delivered(last).await?;
    ensure!(last > first, "nothing was acknowledged");
    Ok(Round {
        rate: (last - first) as f64 / seconds,
        cost: after.each_since(&before, last - first),
    })
}

/// A closed-loop load, which runs until it is dropped.
pub(crate) struct Load {
    sessions: JoinSet<Result<()>>,
    acknowledged: Arc<AtomicU64>,
    delivered: Arc<AtomicU64>,
}

impl Load {
    /// # Errors
    /// If a session is refused.
    pub(crate) async fn begin(service: &impl Service, in_flight: u64) -> Result<Self> {
        let pairs = pairs::open(service).await?;
        let (acknowledged, delivered) = (Arc::default(), Arc::default());
        let mut sessions = JoinSet::new();
        for session in pairs.receivers {
            sessions.spawn(receive(session, Arc::clone(&delivered)));
        }
        for (session, to) in pairs.senders {
            sessions.spawn(send(session, to, in_flight, Arc::clone(&acknowledged)));
        }
        Ok(Self {
            sessions,
            acknowledged,
            delivered,
        })
    }

    /// Waits until the receivers have had so many messages.
    ///
    /// # Errors
    /// If a session has failed, or nothing comes any more.
    pub(crate) async fn until_delivered(&mut self, count: u64) -> Result<()> {
        let (mut known, mut since) = (0, Instant::now());
        loop {
            if let Some(ended) = self.sessions.try_join_next() {
                ended??;
            }
            match self.delivered.load(Relaxed) {
                now if now >= count => return Ok(()),
                now if now > known => (known, since) = (now, Instant::now()),
                _ => ensure!(
                    since.elapsed() < WITHIN,
                    "only {known} of {count} are delivered"
                ),
            }
            sleep(Duration::from_millis(5)).await;
        }
    }
}

async fn receive(mut session: impl Session, delivered: Arc<AtomicU64>) -> Result<()> {
    loop {
        if let Received::Messages(count, _) = session.next().await? {
            delivered.fetch_add(count.into(), Relaxed);
        }
        session.flush().await?;
    }
}

async fn send(
    mut session: impl Session,
    to: To,
    in_flight: u64,
    acknowledged: Arc<AtomicU64>,
) -> Result<()> {
    let origin = Instant::now();
    for _ in 0..in_flight {
        session.send(&to, message::stamp(origin));
    }
    loop {
        session.flush().await?;
        let mut next = Some(session.next().await?);
        while let Some(received) = next {
            match received {
                Received::Sent => {
                    acknowledged.fetch_add(1, Relaxed);
                    session.send(&to, message::stamp(origin));
                }
                Received::Refused(why) => bail!("a send was refused: {why}"),
                Received::Messages(..) | Received::Other => {}
            }
            next = session.arrived()?;
        }
    }
}
