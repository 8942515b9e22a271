//! The queries, cursors and rounds of a search.

pub mod cursor;
pub mod query;
pub mod round;
pub(crate) mod span;
