//! What a merged search asks one shard, and the shard's answer.

use chat_proto::frame;
use prost::Message as _;

use super::query::Filter;
use super::span::Span;
use crate::base::codec::{codec_protobuf, codec_struct};

/// A read of the spans that one shard has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// The round's number. It tells the answer from that to an earlier round, which a retry can repeat.
    pub(crate) number: u32,
    pub(crate) filter: Filter,
    /// Each span, with the stored bytes of it that are scanned.
    pub(crate) spans: Vec<(Span, u64)>,
    /// No further span is begun after this many bytes.
    pub(crate) bytes: u64,
    /// The most results to return.
    pub(crate) limit: u32,
}

/// The answer to a [`Round`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    pub(crate) number: u32,
    /// The newest results.
    pub(crate) hits: Vec<Hit>,
    /// What is left of the round's spans, and the logs that it has discovered.
    pub(crate) rest: Vec<Span>,
    /// The entries that were scanned for the first time.
    pub(crate) entries: u64,
    /// The other entries that were scanned. They cost as much, but are no progress.
    pub(crate) rescanned: u64,
    pub(crate) scanned_bytes: u64,
}

impl Findings {
    pub(crate) fn bytes(&self) -> usize {
        let events: usize = self.hits.iter().map(|it| it.event.encoded_len()).sum();
        events + size_of_val(&*self.rest)
    }
}

/// A result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Hit {
    pub(crate) event: frame::Event,
    /// The span that finds this result again, and the older ones beside it.
    pub(crate) span: Span,
}

codec_struct! {
    Round { number, filter, spans, bytes, limit }
    Findings { number, hits, rest, entries, rescanned, scanned_bytes }
    Hit { event, span }
}

codec_protobuf!(frame::Event);
