//! Search, without an index. A background thread [scans](scan) logs for candidates, and the shard thread then
//! [decides](visit) which of them the user may see. A send therefore does no work for it.
//!
//! The session's pager merges all of a user's logs by time. Before feature level 5, a page
//! [covers one log](read), and the client merges them.

pub mod read;
pub(crate) mod request;
pub mod scan;
mod searcher;
pub mod visit;

#[cfg(test)]
mod tests;
