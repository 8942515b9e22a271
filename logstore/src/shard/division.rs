//! Bounds what both halves of a divided shard keep.

use super::Shard;
use crate::{
    reads::ReadError,
    segment::{reader::Segment, table::BLOCK_BYTES},
};
use std::ops::Range;

impl Shard {
    /// An upper bound on the bytes of its segments that each side of a [filter](crate::filter) may keep. Those
    /// are the shared bodies, the rows of inbox 0 and the fixed parts of each file.
    ///
    /// Each segment is read only once, which takes one of `reads_left`. The result is `None` if those run out.
    ///
    /// # Errors
    /// If a segment is corrupt.
    pub fn indivisible_bytes(&self, reads_left: &mut usize) -> Result<Option<u64>, ReadError> {
        let mut total = 0;
        for segment in &self.sealed.segments[..] {
            total += match segment.indivisible_bytes().get() {
                Some(bytes) => *bytes,
                None if *reads_left == 0 => return Ok(None),
                None => {
                    *reads_left -= 1;
                    let bytes = indivisible_bytes(segment)?;
                    *segment.indivisible_bytes().get_or_init(|| bytes)
                }
            };
        }
        Ok(Some(total))
    }
}

fn indivisible_bytes(segment: &Segment) -> Result<u64, ReadError> {
    let open = segment.open()?;
    let file_bytes = segment.meta().file_bytes;
    // The summary is the last block, so each of these ranges has a block after it.
    let bytes_of = |blocks: Range<u32>| {
        let length = || {
            open.place(blocks.end)?
                .0
                .checked_sub(open.place(blocks.start)?.0)
        };
        length().unwrap_or(file_bytes).min(file_bytes)
    };
    let rows = &open.summary.rows;
    let last_of_inbox_0 = segment.locate(rows, &1_u64.to_be_bytes())?;
    let row_bytes = last_of_inbox_0.map_or(0, |(last, _)| bytes_of(rows.first..last + 1));
    let (first, count) = open.summary.bodies;
    // A row's entries in the filter and the index take less than the row.
    Ok(file_bytes.min(bytes_of(first..first + count) + 2 * row_bytes + BLOCK_BYTES as u64))
}
