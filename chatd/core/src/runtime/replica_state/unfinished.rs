//! The rest of an entry that takes several steps to apply.

use crate::schema::command::Batch;

/// An entry of which only the first commands are applied.
#[derive(Debug)]
pub(crate) struct Unfinished {
    pub(crate) rest: Batch,
    /// The rows that the entry has written so far.
    pub(crate) rows: usize,
}

impl Unfinished {
    /// The bytes of the payload that are applied.
    pub(crate) fn applied_bytes(&self) -> u64 {
        let next = self.rest.items.iter().flatten().next();
        next.map_or(0, |it| it.body_offset.into())
    }

    /// Splits off the items after the first `done`, if there are any.
    pub(crate) fn after(batch: &mut Batch, done: usize, rows: usize) -> Option<Self> {
        let items = batch.items.split_off(done);
        let rest = Batch { items, ..*batch };
        (!rest.items.is_empty()).then_some(Self { rest, rows })
    }
}
