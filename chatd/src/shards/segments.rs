//! Lists the segments of a replica. All replicas flush at the same log indexes and write segments
//! with the same digests, so they can be compared without reading a row.
//!
//! The digests come from the WAL, and start-up compares them with the files' footers. Reads, the
//! scrub and `chatctl inspect --verify` check that the blocks of a file are intact.

use chat_admin::{SegmentDigest, SegmentList};
use logstore::{segment::SegmentMeta, shard::Shard};

/// The maximum number of segments in a list. The newest are kept.
const MAX_LISTED_SEGMENTS: usize = 4_096;

/// The segments of the local replica.
pub(super) fn list(shard: &Shard) -> SegmentList {
    let all: Vec<_> = shard.segments().collect();
    newest(shard.flushed(), &all, MAX_LISTED_SEGMENTS)
}

fn newest(flushed: u64, all: &[&SegmentMeta], most: usize) -> SegmentList {
    let more = all.len().saturating_sub(most);
    let last = all[..more].last();
    let left_out = last.map_or(0, |meta| meta.name.position);
    // The parts of one flush are listed either all or not at all.
    let told = all.iter().filter(|meta| meta.name.position > left_out);
    SegmentList {
        flushed,
        left_out,
        segments: told.map(|meta| digest(meta)).collect(),
    }
}

fn digest(meta: &SegmentMeta) -> SegmentDigest {
    SegmentDigest {
        position: meta.name.position,
        part: meta.name.part,
        level: meta.name.level,
        digest: format!("{:032x}", u128::from_be_bytes(meta.digest)),
    }
}

#[cfg(test)]
mod tests {
    use logstore::{key::Key, segment::Name};

    use super::*;

    fn meta(position: u64, part: u16) -> SegmentMeta {
        let (shard, level) = (1, 0);
        SegmentMeta {
            name: Name {
                shard,
                position,
                part,
                level,
            },
            file_bytes: 0,
            rows: 0,
            postings: 0,
            min: Key::first(0, 0),
            max: Key::first(0, 0),
            highest_client_ms: None,
            digest: [7; 16],
            shipped_with: None,
        }
    }

    #[test]
    fn of_too_many_segments_whole_flushes_are_left_out() {
        let all = [meta(3, 0), meta(5, 0), meta(5, 1), meta(5, 2), meta(8, 0)];
        let all: Vec<_> = all.iter().collect();
        for (most, left_out, told) in [(9, 0, 5), (5, 0, 5), (4, 3, 4), (3, 5, 1), (1, 5, 1)] {
            let newest = newest(9, &all, most);
            assert_eq!((newest.left_out, newest.segments.len()), (left_out, told));
            assert_eq!(newest.flushed, 9);
        }
        let digest = &newest(9, &all, 9).segments[0].digest;
        assert_eq!(*digest, "07".repeat(16));
    }
}
