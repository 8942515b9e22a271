//! Tells a merge whether a tombstone still hides a row in the runs before its inputs.

use crate::{
    key::{Direction, Key},
    segment::{ReadError, SegmentFiles, cursor::RowCursor, reader::Segment, runs},
};
use std::sync::Arc;

/// Further files are reopened on demand.
pub(super) const MAX_OPEN_FILES: usize = 48;

/// A private cache for the filter pages and index blocks of the other runs. A merge moves through the keys in
/// order, so it needs those of one part of each run.
const CACHE_BYTES: usize = 16 << 20;

/// The runs before the inputs of a merge, newest first.
pub(super) struct OlderRuns(Vec<OlderRun>);

struct OlderRun {
    parts: Vec<Arc<Segment>>,
    /// The run has no key from the last one that was asked for up to this one, which is excluded.
    absent_below: Key,
}

/// The cache and the descriptors through which a merge reads other runs than its inputs.
pub(super) fn private_files(files: &SegmentFiles) -> Arc<SegmentFiles> {
    files.unshared(CACHE_BYTES, MAX_OPEN_FILES)
}

impl OlderRuns {
    pub(super) fn new(segments: &[Arc<Segment>], files: &Arc<SegmentFiles>) -> Self {
        let run = |parts: &[Arc<Segment>]| OlderRun {
            parts: parts.iter().map(|part| part.through(files)).collect(),
            absent_below: Key::first(0, 0),
        };
        Self(runs::newest_first(segments).map(run).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the newest version of a state row above its inbox's floor is live. Merging the older
    /// runs does not change the answer. The keys of successive calls must not fall.
    pub(super) fn holds_live_row(&mut self, key: &Key, floor: u64) -> Result<bool, ReadError> {
        let is_visible = |run: &&mut OlderRun| run.parts[0].meta().name.position > floor;
        let visible = self.0.iter_mut().take_while(is_visible);
        for run in visible.filter(|run| *key >= run.absent_below) {
            if let Some(is_live) = run.find(key)? {
                return Ok(is_live);
            }
        }
        Ok(false)
    }
}

impl OlderRun {
    /// Whether the run's version of a row is live, or `None` if it has none.
    fn find(&mut self, key: &Key) -> Result<Option<bool>, ReadError> {
        let Some(part) = runs::parts(&self.parts, key, key).first() else {
            return Ok(None);
        };
        if key.inbox != 0 {
            return Ok(part.get(key)?.map(|row| row.is_some()));
        }
        // The shard's own rows include queues, which leave one tombstone for every entry. One seek
        // answers for a whole stretch of them, where the filter would be probed for each.
        let end = Key::last(0, key.family).min(part.meta().max);
        let cursor = RowCursor::open(part, key, &end, Direction::Rising)?.pop();
        self.absent_below = cursor.as_ref().and_then(RowCursor::key).unwrap_or(end);
        match cursor {
            Some(cursor) if cursor.key() == Some(*key) => Ok(Some(cursor.row(false)?.is_some())),
            _ => Ok(None),
        }
    }
}
