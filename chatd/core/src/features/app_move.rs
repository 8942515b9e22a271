//! Moves an app to another cluster by copying its rows, so every id and every rule that reads them stays as it is.
//! [The decision record](../../../../docs/decisions/0080-an-app-moves-as-its-rows.md) has the reasons, and the
//! [table of families](crate::schema::rows::family) says what becomes of each kind of row.
//!
//! Invariants:
//! - No outbox has an entry of the app at the cut, because the app is paused until all shards have flushed.
//! - An export has no text that a read would mask.
//! - An imported inbox is a prefix of its source. One that is not is discarded before it takes further rows.
//! - No request of the app's users or backend is applied during its import, when a posting may still lack its event.

pub(crate) mod apply;
pub(crate) mod guard;
pub mod page;
pub(crate) mod read;
mod stages;
