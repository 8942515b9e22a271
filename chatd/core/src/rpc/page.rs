//! The position of a page of history, and the space that is left in it.

use bytes::Bytes;
use chat_proto::{
    codec::{self, Encoding},
    frame,
    ids::{GroupId, MsgId},
    limits::EVENT_BATCH_BYTES,
};

use crate::base::codec::codec_enum;

/// The start and direction of a page of history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryFrom {
    /// Newest first, below this id; 0 starts at the newest.
    Before(MsgId),
    /// Oldest first, above this id.
    After(MsgId),
}

codec_enum!(HistoryFrom {
    1 = Before(msg_id),
    2 = After(msg_id),
});

/// The start and direction of a page of a channel's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelFrom {
    /// Newest first, below this id; 0 starts at the newest.
    Before(MsgId),
    /// Oldest first, above this id.
    After(MsgId),
    /// Oldest first, above this `group_seq`, with operations.
    AfterSeq(u64),
}

codec_enum!(ChannelFrom {
    1 = Before(msg_id),
    2 = After(msg_id),
    3 = AfterSeq(seq),
});

/// The cursor of a list that is ordered by two numbers.
pub(crate) fn cursor_at(high: u64, low: u64) -> Bytes {
    [high.to_be_bytes(), low.to_be_bytes()].concat().into()
}

/// A page of history that is being filled.
pub(crate) struct Page<'a> {
    pub(crate) out: frame::HistoryPage,
    limit: usize,
    bytes: usize,
    measure: &'a dyn Fn(&frame::Event) -> usize,
}

impl<'a> Page<'a> {
    /// An empty page. `measure` gives the bytes of an event in the reader's encoding.
    pub(crate) fn new(
        group: GroupId,
        limit: u32,
        measure: &'a dyn Fn(&frame::Event) -> usize,
    ) -> Self {
        Self {
            out: frame::HistoryPage {
                conversation: group.0,
                ..Default::default()
            },
            limit: limit as usize,
            bytes: 0,
            measure,
        }
    }

    /// The most events in the page.
    pub(crate) const fn limit(&self) -> usize {
        self.limit
    }

    /// Adds an event unless the page is full. The first event always fits.
    pub(crate) fn push(&mut self, event: frame::Event) -> bool {
        self.bytes += (self.measure)(&event);
        let events = &mut self.out.events;
        let fits =
            events.is_empty() || events.len() < self.limit && self.bytes <= EVENT_BATCH_BYTES;
        events.extend(fits.then_some(event));
        fits
    }
}

/// The bytes that are left in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    encoding: Encoding,
    used: usize,
}

impl Space {
    pub(crate) const fn new(encoding: Encoding) -> Self {
        Self { encoding, used: 0 }
    }

    /// Takes the space for an event, and returns whether it fits. The first one always does.
    pub(crate) fn take(&mut self, event: &frame::Event) -> bool {
        let is_first = self.used == 0;
        self.used += codec::event_len(self.encoding, event);
        is_first || self.used <= EVENT_BATCH_BYTES
    }
}
