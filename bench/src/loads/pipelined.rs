//! One sender with several messages in flight, who repeats those that are refused.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use chat_wire::frame::{Ack, Body, Frame, target::To};
use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::pairs::WITHIN;
use crate::{
    link::{Link, Seen},
    message,
    service::ACK_EVERY,
};

/// The pause after a refusal that names no retry time.
const MIN_RETRY_MS: u32 = 10;

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) acknowledged: AtomicU64,
    /// Sends that were refused with a retryable error and repeated.
    pub(crate) retried: AtomicU64,
}

/// Sends texts until all are acknowledged.
///
/// # Errors
/// If the session fails, or a send is refused for good.
pub(crate) async fn send(
    link: &mut Link,
    mut messages: impl Iterator<Item = (To, String)>,
    most_in_flight: usize,
    counts: &Counts,
) -> Result<()> {
    let (origin, mut req, mut unacknowledged) = (Instant::now(), 0, 0);
    let mut in_flight = HashMap::new();
    let mut last_sent = origin;
    loop {
        while in_flight.len() < most_in_flight
            && let Some((to, text)) = messages.next()
        {
            req += 1;
            let frame = message::send_text(req, to, text, message::stamp(origin));
            link.queue(&frame);
            in_flight.insert(req, frame);
        }
        if in_flight.is_empty() {
            return Ok(());
        }
        link.flush().await?;
        let first = timeout(WITHIN, link.frame()).await;
        let mut next = Some(first.context("a send gets no answer")??);
        let mut pause_ms = 0;
        while let Some(frame) = next {
            match link.look(frame)? {
                Seen::Answer(answer) => match Frame::decode(answer)? {
                    Frame {
                        req,
                        body: Some(Body::Sent(_)),
                    } => {
                        in_flight.remove(&req).context("a SENT for no SEND")?;
                        counts.acknowledged.fetch_add(1, Relaxed);
                        last_sent = Instant::now();
                    }
                    Frame {
                        req,
                        body: Some(Body::Error(error)),
                    } if error.retryable && last_sent.elapsed() < WITHIN => {
                        link.queue(in_flight.get(&req).context(error.message)?);
                        counts.retried.fetch_add(1, Relaxed);
                        pause_ms = error.retry_after_ms.max(MIN_RETRY_MS);
                    }
                    other => bail!("a send was refused: {other:?}"),
                },
                Seen::Events(count, inbox_seq, _) => {
                    unacknowledged += u64::from(count);
                    if unacknowledged >= ACK_EVERY {
                        unacknowledged = 0;
                        link.queue(&Body::Ack(Ack { inbox_seq }).into());
                    }
                }
                Seen::Other => {}
            }
            next = link.arrived()?;
        }
        if pause_ms > 0 {
            sleep(Duration::from_millis(pause_ms.into())).await;
        }
    }
}
