//! The part of a merge that removes data on request. A rewrite sees all runs up to a position. It drops
//! the state rows that a newer run has replaced, and passes the other rows to the caller's redaction.

use super::{MayStay, inputs::InputRow};
use crate::{
    erase::{InboxFloors, Redact, RowSource},
    filter::KeyFilter,
    hot::HotRows,
    key::{Direction, Key, Row, Shape},
    reads::{Rows, SegmentReader},
    segment::{
        ReadError, SegmentFiles,
        builder::{DELETED, INLINE_BODY, NO_BODY},
        encoding::{Input, put_varint},
        reader::Segment,
        runs,
    },
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

const ROW_CACHE_BYTES: usize = 8 << 20;

/// A requested rewrite. Its handles keep the files from being unlinked.
pub(crate) struct Rewrite {
    /// All runs up to the position that the plan names.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) redact: Redact,
}

/// A rewrite that has begun.
pub(super) struct Rewriter {
    view: SegmentReader,
    /// The index in the view of the first segment after the inputs.
    newer: usize,
    /// Every event asks for the same few state rows, such as those of erased users.
    hot: RefCell<HotRows>,
    redact: Redact,
}

impl Rewriter {
    pub(super) fn new(
        rewrite: &Rewrite,
        output_position: u64,
        floors: &Arc<InboxFloors>,
        filter: Option<KeyFilter>,
        files: &Arc<SegmentFiles>,
    ) -> Self {
        let segments = &rewrite.segments;
        Self {
            newer: segments.partition_point(|it| it.meta().name.position <= output_position),
            view: SegmentReader {
                segments: Arc::new(segments.iter().map(|it| it.through(files)).collect()),
                floors: Arc::clone(floors),
                filter,
                ..SegmentReader::default()
            },
            hot: RefCell::new(HotRows::new(Arc::new(ROW_CACHE_BYTES.into()))),
            redact: rewrite.redact,
        }
    }

    /// Whether a newer run has a version of a state row, or its tombstone.
    pub(super) fn is_replaced(&self, key: &Key) -> Result<bool, ReadError> {
        if key.shape() == Shape::State {
            for segment in runs::overlapping(&self.view.segments[self.newer..], key, key) {
                if segment.get(key)?.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The stored value that replaces a row's, if the redaction changes the row.
    pub(super) fn redacted(
        &self,
        key: &Key,
        row: &InputRow<'_>,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        let Some(header) = header_of(row)? else {
            return Ok(None);
        };
        let new = self.ask(row, |source| (self.redact)(key, header, source))?;
        Ok(new.as_ref().map(stored))
    }

    /// Whether the redaction changes a row, or the rewrite may drop it although it must not stay.
    pub(super) fn affects(
        &self,
        key: &Key,
        row: &InputRow<'_>,
        may_stay: MayStay,
    ) -> Result<bool, ReadError> {
        let header = header_of(row)?;
        let is_changed = |source: &dyn RowSource| {
            let new = header.and_then(|header| (self.redact)(key, header, source));
            new.is_some_and(|new| Some(&new.header[..]) != header || new.body != source.body())
        };
        Ok(self.ask(row, is_changed)?
            || !self.ask(row, |source| may_stay(key, header, source))?
                && (header.is_none() || self.is_replaced(key)?))
    }

    /// Runs a function of the caller, and fails if one of its reads has.
    fn ask<T>(
        &self,
        row: &InputRow<'_>,
        function: impl FnOnce(&dyn RowSource) -> T,
    ) -> Result<T, ReadError> {
        let source = Source {
            rows: Rows {
                hot: Some(&self.hot),
                ..self.view.rows()
            },
            row,
            error: Cell::new(None),
        };
        let answer = function(&source);
        source.error.take().map_or(Ok(answer), Err)
    }
}

/// The header of a row, or `None` for a tombstone.
fn header_of<'a>(row: &InputRow<'a>) -> Result<Option<&'a [u8]>, ReadError> {
    let mut input = Input(row.value);
    if input.byte() == Some(DELETED) {
        return Ok(None);
    }
    let header = input.prefixed().map(Some);
    header.ok_or_else(|| row.segment.malformed(row.block))
}

fn stored(Row { header, body }: &Row) -> Vec<u8> {
    let mut value = vec![if body.is_some() { INLINE_BODY } else { NO_BODY }];
    put_varint(&mut value, header.len() as u64);
    value.extend_from_slice(header);
    value.extend_from_slice(body.as_deref().unwrap_or_default());
    value
}

struct Source<'a> {
    rows: Rows<'a>,
    row: &'a InputRow<'a>,
    error: Cell<Option<ReadError>>,
}

impl Source<'_> {
    fn unless_failed<T>(&self, read: Result<Option<T>, ReadError>) -> Option<T> {
        read.unwrap_or_else(|error| {
            self.error.set(Some(error));
            None
        })
    }
}

impl RowSource for Source<'_> {
    fn get(&self, key: &Key) -> Option<Row> {
        self.unless_failed(self.rows.get(key))
    }

    fn range(&self, from: &Key, to: &Key, limit: usize) -> Option<Vec<(Key, Row)>> {
        self.unless_failed(
            self.rows
                .range(from, to, Direction::Rising, limit)
                .map(Some),
        )
    }

    fn body(&self) -> Option<Bytes> {
        let row = self.row;
        let open = row.segment.open();
        let read = open.and_then(|open| row.segment.row(&open.summary, row.block, row.value, true));
        self.unless_failed(read)?.body
    }
}
