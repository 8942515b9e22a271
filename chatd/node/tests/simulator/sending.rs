//! A simulated user's unacknowledged messages. Several are in flight to several conversations, and each is
//! retried in order until it is acknowledged.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{error::Code, frame};
use chatd_core::base::time::Now;

use crate::chance::Chance;

/// Messages of a person that are not acknowledged.
pub(crate) const MOST: usize = 4;

/// A request that is repeated until it is answered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Asked {
    /// As it was asked last, and not refused since.
    pub(crate) req: u32,
    retry_ms: u64,
}

impl Asked {
    pub(crate) const fn is_due(&self, now: Now) -> bool {
        self.retry_ms <= now.mono_ms
    }

    const fn waits_for_an_answer(&self) -> bool {
        self.retry_ms == u64::MAX
    }

    pub(crate) const fn ask(&mut self, req: u32) {
        *self = Self {
            req,
            retry_ms: u64::MAX,
        };
    }

    /// Only what may be tried again is refused here.
    pub(crate) fn refused(&mut self, now: Now, error: &frame::Error) {
        let code = Code::from_number(error.code);
        assert!(
            error.retryable,
            "rule 10: refused for good, {code:?} {}",
            error.message
        );
        self.retry_ms = now.mono_ms + 1 + u64::from(error.retry_after_ms.max(20));
    }
}

/// An id as devices make them.
pub(crate) fn uuid(now: Now, chance: &mut Chance) -> Bytes {
    let mut id = [0; 16];
    id[..6].copy_from_slice(&now.unix_ms.to_be_bytes()[2..]);
    (id[6], id[8]) = (0x70, 0x80);
    id[9..].copy_from_slice(&chance.next().to_be_bytes()[1..]);
    Bytes::copy_from_slice(&id)
}

/// A message that is not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) to: u64,
    pub(crate) number: u64,
    pub(crate) id: Bytes,
    /// The last message of the conversation that its sender had seen.
    pub(crate) after: i64,
    pub(crate) begun_ms: u64,
    pub(crate) tries: u32,
    pub(crate) refusals: u32,
    pub(crate) asked: Asked,
}

/// The unacknowledged messages of one user.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    /// In the order in which they were begun.
    messages: Vec<Message>,
    /// Messages to each that were begun.
    begun: BTreeMap<u64, u64>,
}

impl Sending {
    pub(crate) fn has_room(&self) -> bool {
        self.messages.len() < MOST
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.messages.is_empty()
    }

    /// How many messages to somebody were acknowledged or refused.
    pub(crate) fn ended(&self, to: u64) -> u64 {
        let under_way = self.messages.iter().filter(|message| message.to == to);
        self.begun.get(&to).copied().unwrap_or(0) - under_way.count() as u64
    }

    pub(crate) fn begin(&mut self, now: Now, to: u64, id: Bytes, after: i64) {
        let number = self.begun.entry(to).or_default();
        *number += 1;
        self.messages.push(Message {
            to,
            number: *number,
            id,
            after,
            begun_ms: now.mono_ms,
            tries: 0,
            refusals: 0,
            asked: Asked::default(),
        });
    }

    /// The next to be sent: none before another of its conversation that is to be sent again.
    pub(crate) fn next(&mut self, now: Now) -> Option<&mut Message> {
        let mut held_up = Vec::new();
        self.messages.iter_mut().find(|message| {
            if message.asked.waits_for_an_answer() || held_up.contains(&message.to) {
                return false;
            }
            held_up.push(message.to);
            message.asked.is_due(now)
        })
    }

    /// The connection is lost: all of it is sent again by the next one.
    pub(crate) fn disconnected(&mut self) {
        for message in &mut self.messages {
            message.asked = Asked::default();
        }
    }

    pub(crate) fn acknowledged(&mut self, id: &Bytes) -> Option<Message> {
        let at = self.messages.iter().position(|message| message.id == *id)?;
        Some(self.messages.remove(at))
    }

    pub(crate) fn asked_as(&mut self, req: u32) -> Option<&mut Message> {
        let mut messages = self.messages.iter_mut();
        messages.find(|message| message.asked.req == req)
    }
}
