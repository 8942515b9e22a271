//! Raft snapshots, which ship a shard's segment files to a replica that is too far behind for the log.
//!
//! 1. [`Shard::snapshot`] captures what the sender has flushed. Its [`SegmentList`] is sent first.
//! 2. [`Shard::receive`] turns the list into an [`Arrival`] at the receiver. The arrival requests only the
//!    segments that the receiver lacks.
//! 3. When all files are there, [`Arrival::finish`] returns an [`Arrived`]. The WAL commits the record from
//!    [`Shard::admit`], and [`Shard::replace`] swaps the state.
//!
//! Steps 1 and 2 begin on the shards' threads, and any thread can read and write the files. The receiving
//! shard is unchanged until the record is committed. Known limit: a transfer restarts after a crash,
//! because start-up removes the files that no record names.
//!
//! [`Shard::snapshot`]: crate::shard::Shard::snapshot
//! [`Shard::receive`]: crate::shard::Shard::receive
//! [`Shard::admit`]: crate::shard::Shard::admit
//! [`Shard::replace`]: crate::shard::Shard::replace

mod arrival;
mod link;

pub use arrival::{Arrival, ArrivalError, Arrived, Received};
pub use link::LinkJob;

use crate::{
    filter::KeyFilter,
    inspect::{self, Finding},
    reads::{ReadError, Rows},
    segment::{
        SegmentMeta,
        encoding::{Input, put_varint},
        reader::Segment,
    },
};
use std::{io, sync::Arc};

/// Segments that a list may name; it has less than 2.5 MiB then. A shard with more cannot be
/// shipped before some are merged.
pub const MAX_SEGMENTS: usize = 16_384;

/// The flushed state of a shard at one moment. It can move to any thread, and it keeps its files from being
/// removed even if the shard replaces them.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) position: u64,
    pub(crate) term: u64,
    /// Oldest first.
    pub(crate) segments: Arc<Vec<Arc<Segment>>>,
    pub(crate) filter: Option<KeyFilter>,
}

/// The list of a snapshot's segments, which [`Snapshot::list`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentList {
    position: u64,
    term: u64,
    /// Oldest first, each once.
    segments: Vec<SegmentMeta>,
}

/// The bytes of a snapshot that the receiver needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The segment, by its number in the list.
    pub segment: u64,
    /// From this byte of its file on.
    pub offset: u64,
}

impl Snapshot {
    /// The segments hold the state up to here.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// What the receiver must know before the files.
    #[must_use]
    pub fn list(&self) -> SegmentList {
        let metas = self.segments.iter().map(|segment| SegmentMeta {
            shipped_with: None,
            ..segment.meta().clone()
        });
        SegmentList {
            position: self.position,
            term: self.term,
            segments: metas.collect(),
        }
    }

    /// The rows as of the snapshot's position, whatever the shard has applied since. They pass the
    /// [filter](crate::shard::Shard::show_only) that the shard had when the snapshot was taken.
    #[must_use]
    pub fn rows(&self) -> Rows<'_> {
        Rows {
            active: None,
            frozen: &[],
            segments: &self.segments,
            hot: None,
            hidden_through: 0,
            floors: crate::erase::InboxFloors::NONE,
            filter: self.filter.as_ref(),
        }
    }

    /// Whether one of its segments is known to be corrupt, and therefore cannot be read.
    #[must_use]
    pub fn has_corrupt_segment(&self) -> bool {
        self.segments.iter().any(|segment| segment.is_corrupt())
    }

    /// Bytes that a receiver wants: `most`, or as many as there are to the end of the file.
    ///
    /// # Errors
    /// If there is no such segment, or its file cannot be read.
    pub fn read(&self, wanted: Wanted, most: usize) -> Result<Vec<u8>, ReadError> {
        self.find(wanted.segment)?.copy(wanted.offset, most)
    }

    /// Reads the segment with this number and verifies every checksum.
    ///
    /// # Errors
    /// If there is no such segment, or its file is corrupt or cannot be read.
    pub fn verify(&self, segment: u64) -> Result<(), ReadError> {
        let segment = self.find(segment)?;
        let wanted = SegmentMeta {
            shipped_with: None,
            ..segment.meta().clone()
        };
        let files = segment.files();
        let error = match inspect::compare(&*files.storage, segment.path(), &wanted) {
            Ok(None) => return Ok(()),
            Ok(Some(Finding { part, reason })) => ReadError::Damaged {
                segment: segment.path().to_owned(),
                part,
                reason,
            },
            Err(error) => error,
        };
        files.corruption.report(&error);
        Err(error)
    }

    fn find(&self, segment: u64) -> Result<&Arc<Segment>, ReadError> {
        let mut segments = self.segments.iter();
        let found = segments.find(|found| found.meta().id() == segment);
        found.ok_or_else(|| ReadError::Open {
            segment: format!("segment {segment}"),
            source: io::Error::new(io::ErrorKind::NotFound, "the snapshot does not have it"),
        })
    }
}

/// The encoding of a [`SegmentList`]; its first number.
const LIST_VERSION: u8 = 1;

impl SegmentList {
    /// The segments hold the state up to here.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// The term of that position.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// The segments, oldest first.
    #[must_use]
    pub fn segments(&self) -> &[SegmentMeta] {
        &self.segments
    }

    /// Whether each segment is named after the shard or a possible ancestor, which has a lower number. Shard 0
    /// never splits.
    pub(crate) fn may_belong_to(&self, shard: u16) -> bool {
        let mut named = self.segments.iter().map(|meta| meta.name.shard);
        named.all(|it| it == shard || (1..shard).contains(&it))
    }

    /// As bytes: `docs/internals/format.md` has them.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![LIST_VERSION];
        out.extend_from_slice(&self.position.to_le_bytes());
        out.extend_from_slice(&self.term.to_le_bytes());
        put_varint(&mut out, self.segments.len() as u64);
        for meta in &self.segments {
            let meta = meta.encode();
            put_varint(&mut out, meta.len() as u64);
            out.extend_from_slice(&meta);
        }
        out
    }

    /// The inverse.
    ///
    /// # Errors
    /// [`ArrivalError::Refused`] if the bytes are not such a list.
    pub fn decode(bytes: &[u8]) -> Result<Self, ArrivalError> {
        let mut input = Input(bytes);
        if input.byte() != Some(LIST_VERSION) {
            let what = "this version does not know the version of its list";
            return Err(ArrivalError::Refused(what));
        }
        let what = "its list is malformed, or names a segment twice, or more than 16384 of them";
        Self::fields(input).ok_or(ArrivalError::Refused(what))
    }

    fn fields(mut input: Input<'_>) -> Option<Self> {
        let (position, term, count) = (input.u64()?, input.u64()?, input.count()?);
        let mut segments: Vec<SegmentMeta> = Vec::new();
        let order = |it: &SegmentMeta| (it.name.position, it.name.part, it.name.level);
        for _ in 0..Some(count).filter(|count| *count <= MAX_SEGMENTS)? {
            let meta = SegmentMeta::decode(input.prefixed()?)?;
            let is_next = segments
                .last()
                .is_none_or(|last| order(last) < order(&meta));
            let is_its_own = meta.name.position <= position && meta.shipped_with.is_none();
            segments.push((is_next && is_its_own).then_some(meta)?);
        }
        input.0.is_empty().then_some(Self {
            position,
            term,
            segments,
        })
    }
}
