//! Reads of many keys or ranges at once. Each run is visited once per inbox and family, whereas
//! single reads would visit it once per key.

use super::{ReadError, Rows};
use crate::{
    key::{Key, Row},
    segment::{
        batch::{self, LookupKey},
        runs,
    },
};
use bytes::Bytes;

impl Rows<'_> {
    /// The rows of `keys`, in their order. If the bodies exceed `body_bytes`, the result covers
    /// only some leading keys, and always at least one.
    ///
    /// # Errors
    /// If a block that may hold one of the rows is corrupt.
    pub fn get_many(self, keys: &[Key], body_bytes: usize) -> Result<Vec<Option<Row>>, ReadError> {
        let mut keys = keys;
        loop {
            let budget = if keys.len() > 1 {
                body_bytes
            } else {
                usize::MAX
            };
            if let Some(rows) = self.get_all(keys, budget)? {
                return Ok(rows);
            }
            // Rows are not found in the order of `keys`, so the fitting prefix is not known.
            keys = &keys[..keys.len().div_ceil(4)];
        }
    }

    /// The rows of all keys, or `None` as soon as their bodies exceed `body_bytes`.
    fn get_all(
        self,
        keys: &[Key],
        body_bytes: usize,
    ) -> Result<Option<Vec<Option<Row>>>, ReadError> {
        let mut found = Found {
            rows: vec![None; keys.len()],
            bytes: 0,
            body_bytes,
        };
        let mut order: Vec<_> = (0..keys.len()).collect();
        order.retain(|index| self.owns(&keys[*index]));
        order.sort_unstable_by_key(|index| keys[*index]);
        let family = |index: &usize| (keys[*index].inbox, keys[*index].family);
        for indexes in order.chunk_by(|a, b| family(a) == family(b)) {
            let layers = self.showing(&keys[indexes[0]]);
            let mut pending = Vec::with_capacity(indexes.len());
            for index in indexes.iter().copied() {
                match layers.recent(&keys[index]) {
                    Some(row) => drop(found.add(index, row)),
                    None => pending.push((LookupKey::new(keys[index]), index)),
                }
            }
            for run in runs::newest_first(layers.segments) {
                let (Some((from, _)), Some((to, _))) = (pending.first(), pending.last()) else {
                    break;
                };
                for part in runs::parts(run, &from.key, &to.key) {
                    if !found.fits() {
                        return Ok(None);
                    }
                    batch::get_many(part, &pending, |index, row| found.add(index, row))?;
                }
                pending.retain(|(_, index)| found.rows[*index].is_none());
            }
        }
        let fits = found.fits();
        Ok(fits.then(|| found.rows.into_iter().map(Option::flatten).collect()))
    }

    /// The number of postings in each inclusive range, as [`Rows::count`] gives it.
    ///
    /// # Errors
    /// If a block that must be read is corrupt.
    ///
    /// # Panics
    /// If the keys of a range are not postings of one family of one inbox.
    pub fn count_many(self, ranges: &[(Key, Key)]) -> Result<Vec<u64>, ReadError> {
        let layers = self.unexpired();
        let in_memory = Self {
            segments: &[],
            ..layers
        };
        let mut totals = Vec::with_capacity(ranges.len());
        let mut sought = Vec::with_capacity(ranges.len());
        for (index, (from, to)) in ranges.iter().enumerate() {
            totals.push(in_memory.count(from, to)?);
            if from <= to && self.owns(from) {
                sought.push((LookupKey::new(*from), LookupKey::new(*to), index));
            }
        }
        sought.sort_unstable_by_key(|(from, ..)| from.key);
        for ranges in sought.chunk_by(|a, b| a.0.key.inbox == b.0.key.inbox) {
            let from = ranges[0].0.key;
            let to = ranges.iter().map(|(_, to, _)| to.key).fold(from, Key::max);
            for segment in layers.of_inbox(from.inbox).segments(&from, &to) {
                batch::count_many(segment, ranges, &mut totals)?;
            }
        }
        Ok(totals)
    }
}

/// The rows that a batch has found. The outer `None` is a key that no layer has decided yet.
struct Found {
    rows: Vec<Option<Option<Row>>>,
    bytes: usize,
    body_bytes: usize,
}

impl Found {
    /// Returns whether the bodies still fit.
    fn add(&mut self, index: usize, row: Option<Row>) -> bool {
        let body = row.as_ref().and_then(|row| row.body.as_ref());
        self.bytes += body.map_or(0, Bytes::len);
        self.rows[index] = Some(row);
        self.fits()
    }

    fn fits(&self) -> bool {
        self.bytes <= self.body_bytes
    }
}
