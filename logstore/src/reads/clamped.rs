//! Reads that span inboxes. They visit only the stretches of keys that the shard's filter may keep, so the
//! inboxes that it has given up in a split cost nothing.

use bytes::Bytes;

use super::{ReadError, Rows, Span};
use crate::key::{self, Direction, Key, Row, Shape};

impl Rows<'_> {
    /// At most `limit` rows from `from` to `to`, both included.
    ///
    /// # Errors
    /// If a block of the range is corrupt.
    pub fn range(
        self,
        from: &Key,
        to: &Key,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, ReadError> {
        self.range_within(from, to, direction, limit, usize::MAX)
    }

    /// Reads like [`Rows::range`], but stops after the row at which the bodies reach `body_bytes`. With 0,
    /// the rows are returned without reading their bodies.
    ///
    /// # Errors
    /// If a block of what is read is corrupt.
    pub fn range_within(
        self,
        from: &Key,
        to: &Key,
        direction: Direction,
        limit: usize,
        body_bytes: usize,
    ) -> Result<Vec<(Key, Row)>, ReadError> {
        let Some(filter) = self.filter else {
            return self.scan(from, to, direction, limit, body_bytes);
        };
        let scan = |(first, last), limit, body_bytes| {
            let from = Key::first(first, 0).max(*from);
            let to = Key::last(last, u8::MAX).min(*to);
            self.scan(&from, &to, direction, limit, body_bytes)
        };
        let mut stretches = filter.clamp(from.inbox, to.inbox);
        let first = match direction {
            Direction::Rising => stretches.next(),
            Direction::Falling => stretches.next_back(),
        };
        let mut rows = first.map_or(Ok(Vec::new()), |it| scan(it, limit, body_bytes))?;
        if let Some(second) = stretches.next().filter(|_| rows.len() < limit) {
            let bodies = rows.iter().filter_map(|(_, row)| row.body.as_ref());
            let bytes: usize = bodies.map(Bytes::len).sum();
            if bytes < body_bytes.max(1) {
                rows.extend(scan(second, limit - rows.len(), body_bytes - bytes)?);
            }
        }
        Ok(rows)
    }

    /// Inboxes from `from` to `to` that have rows of an append family, with the
    /// lowest and the highest sequence stored of each; at most `limit`.
    ///
    /// # Errors
    /// If a block of an inbox index is corrupt.
    ///
    /// # Panics
    /// If `family` is not an append family.
    pub fn inboxes(
        self,
        from: u64,
        to: u64,
        family: u8,
        limit: usize,
    ) -> Result<Vec<Span>, ReadError> {
        assert!(
            key::shape(family) == Shape::Append,
            "spans are of append families"
        );
        let Some(filter) = self.filter else {
            return self.spans(from, to, family, limit);
        };
        let mut spans = Vec::new();
        for (from, to) in filter.clamp(from, to) {
            let found = self.spans(from, to, family, limit - spans.len())?;
            let is_own = |span: &Span| filter.keeps(&Key::append(span.inbox, family, span.first));
            spans.extend(found.into_iter().filter(is_own));
        }
        Ok(spans)
    }
}
