//! The load that grows a server: 64 senders write to offline inboxes at random.
//!
//! Random conversations are short at one size and long at the next. A few messages therefore go to
//! readers instead: each reader has one conversation, which holds exactly one page when the server
//! reaches the reader's size. Its messages are spread evenly over everything written until then.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_wire::{
    frame::{Ack, Body, Frame, target::To},
    ids::mix64,
};
use prost::Message as _;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    pairs::WITHIN,
    text::{Text, pick},
};
use crate::{
    link::{Link, Seen},
    message,
    service::{ACK_EVERY, Chat, PAGE, names, open_all},
};

pub(crate) const SENDERS: usize = 64;
pub(crate) const INBOXES: usize = 4_000;
pub(crate) const READERS_PER_SENDER: usize = 8;
/// Messages that one sender writes to its readers of one size.
pub(crate) const READER_MESSAGES: u64 = READERS_PER_SENDER as u64 * PAGE as u64;
/// At this size a quarter of all messages go to readers.
pub(crate) const MIN_SIZE: u64 = 100_000;
const IN_FLIGHT: usize = 16;
/// The pause after a refusal that names no retry time.
const MIN_RETRY_MS: u32 = 10;

pub(crate) fn sender_names() -> Vec<String> {
    names("writer", SENDERS)
}

pub(crate) fn inbox_names(count: usize) -> Vec<String> {
    names("inbox", count)
}

/// The readers of a size. Reader `n` has its conversation with sender `n / READERS_PER_SENDER`.
pub(crate) fn reader_names(size: u64) -> Vec<String> {
    names(&format!("reader-of-{size}"), SENDERS * READERS_PER_SENDER)
}

/// The destination and text of every message, and the counters of the running load.
pub(crate) struct Fill {
    text: Text,
    inboxes: Vec<String>,
    readers: Vec<Vec<String>>,
    /// By a sender's message number: the index of a size, and one of that sender's readers.
    to_readers: BTreeMap<u64, (usize, usize)>,
    pub(crate) acknowledged: AtomicU64,
    /// Sends that were refused with a retryable error and repeated.
    pub(crate) retried: AtomicU64,
}

impl Fill {
    /// Plans a load with readers for each of `sizes`.
    ///
    /// # Errors
    /// If a size is below [`MIN_SIZE`] or below twice the previous one.
    pub(crate) fn new(text: Text, inboxes: usize, sizes: &[u64]) -> Result<Arc<Self>> {
        ensure!(
            sizes.iter().all(|size| *size >= MIN_SIZE)
                && sizes.is_sorted_by(|smaller, larger| *smaller <= *larger / 2),
            "each size must be at least {MIN_SIZE} and at least twice the previous one, unlike {sizes:?}"
        );
        let mut to_readers = BTreeMap::new();
        for (index, size) in sizes.iter().enumerate() {
            let gap = size / SENDERS as u64 / READER_MESSAGES;
            let mut number = 0;
            for message in 0..READER_MESSAGES {
                number = number.max(message * gap);
                while to_readers.contains_key(&number) {
                    number += 1;
                }
                to_readers.insert(number, (index, pick(message, READERS_PER_SENDER)));
            }
        }
        Ok(Arc::new(Self {
            text,
            inboxes: inbox_names(inboxes),
            readers: sizes.iter().map(|size| reader_names(*size)).collect(),
            to_readers,
            acknowledged: AtomicU64::new(0),
            retried: AtomicU64::new(0),
        }))
    }

    /// Sends the messages that take the servers from one size to another.
    ///
    /// # Errors
    /// If a session fails, or a send is refused for good.
    pub(crate) async fn run(self: &Arc<Self>, chat: &Chat, sizes: Range<u64>) -> Result<()> {
        let [first, end] = [sizes.start, sizes.end].map(|size| size.div_ceil(SENDERS as u64));
        let devices = open_all(chat, &sender_names(), 0).await?;
        let mut senders = JoinSet::new();
        for (sender, device) in devices.into_iter().enumerate() {
            senders.spawn(Arc::clone(self).send(device.link, sender, first..end));
        }
        while let Some(ended) = senders.join_next().await {
            ended??;
        }
        Ok(())
    }

    fn destination(&self, sender: usize, number: u64) -> &str {
        match self.to_readers.get(&number) {
            Some((size, reader)) => &self.readers[*size][sender * READERS_PER_SENDER + reader],
            None => &self.inboxes[pick(random(sender, number), self.inboxes.len())],
        }
    }

    async fn send(
        self: Arc<Self>,
        mut link: Link,
        sender: usize,
        mut numbers: Range<u64>,
    ) -> Result<()> {
        let (origin, mut req, mut unacknowledged) = (Instant::now(), 0, 0);
        let mut in_flight = HashMap::new();
        let mut last_sent = origin;
        loop {
            while in_flight.len() < IN_FLIGHT
                && let Some(number) = numbers.next()
            {
                req += 1;
                let to = To::Name(self.destination(sender, number).to_owned());
                let text = self.text.sample(random(sender, number) >> 16);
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
                            self.acknowledged.fetch_add(1, Relaxed);
                            last_sent = Instant::now();
                        }
                        Frame {
                            req,
                            body: Some(Body::Error(error)),
                        } if error.retryable && last_sent.elapsed() < WITHIN => {
                            link.queue(in_flight.get(&req).context(error.message)?);
                            self.retried.fetch_add(1, Relaxed);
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
}

fn random(sender: usize, number: u64) -> u64 {
    mix64(number * SENDERS as u64 + sender as u64 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reader_has_exactly_one_page_at_its_size() {
        let sizes = [MIN_SIZE, 2 * MIN_SIZE, 4 * MIN_SIZE + 7, 10 * MIN_SIZE];
        let fill = Fill::new(Text::Words, INBOXES, &sizes).unwrap();
        for size in sizes {
            let written = 0..size.div_ceil(SENDERS as u64);
            let written: Vec<_> = written.map(|number| fill.destination(1, number)).collect();
            for reader in &reader_names(size)[READERS_PER_SENDER..2 * READERS_PER_SENDER] {
                let messages = written.iter().filter(|to| *to == reader).count();
                assert_eq!(messages, PAGE as usize, "{reader}");
            }
        }
    }

    #[test]
    fn sizes_that_are_too_small_or_too_close_are_refused() {
        for sizes in [&[MIN_SIZE - 1][..], &[MIN_SIZE, 2 * MIN_SIZE - 1]] {
            assert!(Fill::new(Text::Words, INBOXES, sizes).is_err(), "{sizes:?}");
        }
    }
}
