//! The formats of segments, and the bounds that format 2 keeps so that reads and rewrites can skip a segment.

use super::{
    encoding::{Input, put_varint},
    table::BLOCK_BYTES,
};
use crate::key::{Key, Shape};
use std::ops::RangeInclusive;

/// Returns a number for what a row is about, such as the id of its message. The arguments are the row's key
/// and header. [`Shard::runs_about`](crate::shard::Shard::runs_about) finds runs by these numbers, which
/// works well if they rise with time.
pub type SubjectOf = fn(&Key, &[u8]) -> Option<u64>;

/// The format that a flush or a merge writes. Every format can be read.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Format {
    /// Blocks of 16 KiB, and a hash chain over each inbox.
    V1,
    /// Blocks of 8 KiB, zstd for the rows of merged runs, bounds in the summary, and no hash chain.
    V2(SubjectOf),
}

impl Format {
    /// The number in the header and the footer.
    pub(crate) const fn version(self) -> u32 {
        match self {
            Self::V1 => 1,
            Self::V2(_) => 2,
        }
    }

    /// The size at which the blocks of a table are cut. A point read decodes a whole block.
    pub(crate) const fn block_bytes(self) -> usize {
        match self {
            Self::V1 => BLOCK_BYTES,
            Self::V2(_) => 8 << 10,
        }
    }

    pub(crate) const fn has_chains(self) -> bool {
        matches!(self, Self::V1)
    }
}

/// The lowest and the highest of some numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent(Option<(u64, u64)>);

impl Extent {
    fn add(&mut self, number: u64) {
        let (lowest, highest) = self.0.unwrap_or((number, number));
        self.0 = Some((lowest.min(number), highest.max(number)));
    }

    pub(crate) fn contains(self, number: u64) -> bool {
        self.overlaps(&(number..=number))
    }

    pub(crate) fn overlaps(self, range: &RangeInclusive<u64>) -> bool {
        let overlaps = |(lowest, highest)| lowest <= *range.end() && *range.start() <= highest;
        self.0.is_some_and(overlaps)
    }
}

/// What the summary of format 2 knows of all rows of its segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The highest order of a posting, or 0.
    pub(crate) highest_order: u64,
    /// The second numbers in the sub-keys of overlay rows, including deleted ones.
    pub(crate) overlays: Extent,
    pub(crate) subjects: Extent,
}

impl Bounds {
    /// Covers one more row or posting. A deleted row has no header.
    pub(crate) fn add(&mut self, format: Format, key: &Key, header: Option<&[u8]>) {
        match key.shape() {
            Shape::Posting => return self.highest_order = self.highest_order.max(key.number(8)),
            Shape::State if key.expires_with_run() => self.overlays.add(key.number(8)),
            _ => {}
        }
        if let Format::V2(subject_of) = format
            && let Some(subject) = header.and_then(|header| subject_of(key, header))
        {
            self.subjects.add(subject);
        }
    }

    /// The bounds as the summary of a format has them.
    pub(crate) fn stored_in(self, format: Format) -> Option<Self> {
        matches!(format, Format::V2(_)).then_some(self)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.highest_order);
        for extent in [self.overlays, self.subjects] {
            let (lowest, highest) = extent.0.unwrap_or((1, 0));
            put_varint(out, lowest);
            put_varint(out, highest);
        }
    }

    pub(crate) fn decode(input: &mut Input<'_>) -> Option<Self> {
        let highest_order = input.varint()?;
        let mut extent = || {
            let (lowest, highest) = (input.varint()?, input.varint()?);
            Some(Extent((lowest <= highest).then_some((lowest, highest))))
        };
        Some(Self {
            highest_order,
            overlays: extent()?,
            subjects: extent()?,
        })
    }
}
