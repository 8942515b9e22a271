//! Finds out whether a rewrite would remove anything from a run, without writing. It reads as a rewrite
//! does, and stops at the first such row.

use super::{
    STEP_BYTES,
    inputs::{Inputs, Item},
    older,
    rewrite::{Rewrite, Rewriter},
};
use crate::{
    erase::{InboxFloors, RowSource},
    key::Key,
    segment::{ReadError, SegmentFiles, reader::Segment},
};
use std::sync::Arc;

/// Whether a row may stay in its file even if a newer run has replaced it. The arguments are the row's key and
/// header. A tombstone has no header.
pub type MayStay = fn(&Key, Option<&[u8]>, &dyn RowSource) -> bool;

/// The dry run of one run's rewrite. It comes from [`Shard::dry_run`](crate::shard::Shard::dry_run).
pub struct DryRun {
    pub(crate) run: Vec<Arc<Segment>>,
    pub(crate) rewrite: Rewrite,
    pub(crate) may_stay: MayStay,
    pub(crate) floors: Arc<InboxFloors>,
    pub(crate) files: Arc<SegmentFiles>,
    /// `None` before the first step.
    pub(crate) reading: Option<Reading>,
}

/// The state of a dry run between two steps.
pub(crate) struct Reading(Inputs, Rewriter);

impl DryRun {
    /// Reads about 1 MiB. Returns the uncompressed bytes, and after the last step whether the run needs
    /// the rewrite. A run of segment format 1 always does, because its hash chains cover removed texts.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn step(&mut self) -> Result<(u64, Option<bool>), ReadError> {
        let position = self.run[0].meta().name.position;
        let Reading(inputs, rewriter) = match &mut self.reading {
            Some(reading) => reading,
            None => {
                let files = older::private_files(&self.files);
                for part in &self.run {
                    if part.through(&files).open()?.summary.bounds.is_none() {
                        return Ok((0, Some(true)));
                    }
                }
                let inputs = Inputs::open(&self.run, &self.files, false, true, None)?;
                let rewriter = Rewriter::new(&self.rewrite, position, &self.floors, None, &files);
                self.reading.insert(Reading(inputs, rewriter))
            }
        };
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some((key, item)) = inputs.peek() else {
                return Ok((bytes, Some(false)));
            };
            let is_affected = match item {
                _ if self.floors.hides(key.inbox, position) => true,
                Item::Row(row) => rewriter.affects(&key, &row, self.may_stay)?,
                Item::Posting { .. } | Item::ChainHead { .. } | Item::Shadowed | Item::Foreign => {
                    false
                }
            };
            if is_affected {
                return Ok((bytes, Some(true)));
            }
            bytes += inputs.advance()?;
        }
        Ok((bytes, None))
    }
}
