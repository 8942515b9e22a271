//! The load that grows a server: 64 senders write to offline inboxes at random.
//!
//! Random conversations are short at one size and long at the next. A few messages therefore go to
//! readers instead: each reader has one conversation, which holds exactly one page when the server
//! reaches the reader's size. Its messages are spread evenly over everything written until then.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use anyhow::{Result, ensure};
use chat_wire::{frame::target::To, ids::mix64};
use tokio::task::JoinSet;

use super::{
    pipelined::{self, Counts},
    text::{Text, pick},
};
use crate::{
    link::Link,
    service::{Chat, PAGE, names, open_all},
};

pub(crate) const SENDERS: usize = 64;
pub(crate) const INBOXES: usize = 4_000;
pub(crate) const READERS_PER_SENDER: usize = 8;
/// Messages that one sender writes to its readers of one size.
pub(crate) const READER_MESSAGES: u64 = READERS_PER_SENDER as u64 * PAGE as u64;
/// At this size a quarter of all messages go to readers.
pub(crate) const MIN_SIZE: u64 = 100_000;
const IN_FLIGHT: usize = 16;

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
    pub(crate) counts: Counts,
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
            counts: Counts::default(),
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
        numbers: Range<u64>,
    ) -> Result<()> {
        let messages = numbers.map(|number| {
            let to = To::Name(self.destination(sender, number).to_owned());
            (to, self.text.sample(random(sender, number) >> 16))
        });
        pipelined::send(&mut link, messages, IN_FLIGHT, &self.counts).await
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
