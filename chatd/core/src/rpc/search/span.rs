//! The parts of logs that a merged search has left. Its cursor lists them, so the server keeps no state. A span grants
//! nothing, because each read is authorized again.

use bytes::{Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

use super::cursor::Source;
use crate::base::codec::Codec;

/// The first byte of a cursor. No [`Source`] has this number.
const FORMAT: u8 = 0;
/// The longest cursor. It fits into a client's frame in both encodings.
pub(crate) const CURSOR_BYTES: usize = 160 << 10;
/// The most spans in a cursor.
pub(crate) const CURSOR_SPANS: usize = 8_192;

/// The positions `first .. before` of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) source: Source,
    pub(crate) first: u64,
    pub(crate) before: u64,
    /// The highest id that a further result is expected to have. An edited message counts with the id of its edit.
    pub(crate) newest: i64,
    /// If the span was scanned and has results that had to wait, the position of the one with the id `newest`, and
    /// otherwise 0.
    pub(crate) next_result: u64,
    /// The entries that are known and not scanned yet.
    pub(crate) remaining: u64,
}

impl Span {
    /// A whole source.
    pub(crate) const fn of(source: Source) -> Self {
        Self {
            source,
            first: 0,
            before: u64::MAX,
            newest: i64::MAX,
            next_result: 0,
            remaining: 0,
        }
    }

    pub(crate) const fn has_result(&self) -> bool {
        self.next_result != 0
    }

    /// The order of results. The position tells apart imported messages with the same id.
    pub(crate) const fn order(&self) -> (i64, u64) {
        (self.newest, self.next_result)
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.source == other.source && self.first <= other.first && other.before <= self.before
    }
}

/// The numbers have variable lengths, because a cursor can have thousands of spans.
impl Codec for Span {
    fn put(&self, out: &mut BytesMut) {
        self.source.put(out);
        self.newest.put(out);
        for number in [
            self.first,
            self.before.wrapping_add(1),
            self.next_result,
            self.remaining,
        ] {
            encode_varint(number, out);
        }
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Some(Self {
            source: Source::take(from).filter(|it| it.is_valid())?,
            newest: i64::take(from)?,
            first: decode_varint(from).ok()?,
            before: decode_varint(from).ok()?.wrapping_sub(1),
            next_result: decode_varint(from).ok()?,
            remaining: decode_varint(from).ok()?,
        })
    }
}

pub(crate) fn encode(spans: &[Span]) -> Bytes {
    let mut out = BytesMut::from(&[FORMAT][..]);
    spans.iter().for_each(|it| it.put(&mut out));
    out.freeze()
}

/// Whether a cursor begins or continues a merged search.
pub(crate) fn is_merged(cursor: &[u8]) -> bool {
    cursor.first().is_none_or(|it| *it == FORMAT)
}

pub(crate) fn decode(mut cursor: Bytes) -> Option<Vec<Span>> {
    u8::take(&mut cursor).filter(|it| *it == FORMAT)?;
    let mut spans = Vec::new();
    while !cursor.is_empty() {
        spans.push(Span::take(&mut cursor)?);
    }
    Some(spans)
}
