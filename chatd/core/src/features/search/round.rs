//! What a merged search asks one shard, and the shard's answer.

use chat_proto::frame;
use prost::Message as _;

use super::{message::Filter, span::Span};
use crate::codec::{codec_protobuf, codec_struct};

/// A read of the spans that one shard has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// The round's number. It tells the answer from that to an earlier round, which a retry can repeat.
    pub(super) number: u32,
    pub(super) filter: Filter,
    /// Each span, with the stored bytes of it that are scanned.
    pub(super) spans: Vec<(Span, u64)>,
    /// No further span is begun after this many bytes.
    pub(super) bytes: u64,
    /// The most results to return.
    pub(crate) limit: u32,
}

/// The answer to a [`Round`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    pub(super) number: u32,
    /// The newest results.
    pub(super) hits: Vec<Hit>,
    /// What is left of the round's spans, and the logs that it has discovered.
    pub(super) rest: Vec<Span>,
    /// The entries that were scanned for the first time.
    pub(super) entries: u64,
    /// The other entries that were scanned. They cost as much, but are no progress.
    pub(crate) rescanned: u64,
    pub(super) scanned_bytes: u64,
}

impl Findings {
    pub(crate) fn bytes(&self) -> usize {
        let events: usize = self.hits.iter().map(|it| it.event.encoded_len()).sum();
        events + size_of_val(&*self.rest)
    }
}

/// A result.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hit {
    pub(super) event: frame::Event,
    /// The span that finds this result again, and the older ones beside it.
    pub(super) span: Span,
}

codec_struct! {
    Round { number, filter, spans, bytes, limit }
    Findings { number, hits, rest, entries, rescanned, scanned_bytes }
    Hit { event, span }
}

codec_protobuf!(frame::Event);
