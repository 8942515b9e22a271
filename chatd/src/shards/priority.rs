//! Lowers the CPU priority of background threads, so that they yield to requests on a busy node.

/// The niceness of the compaction thread, which keeps about a third of a normal thread's share.
pub(super) const COMPACTION: i32 = 5;
/// The niceness of the transfer thread, which keeps about a ninth. Its pace also limits the work of
/// the peer links, because a receiver requests more pieces only as it writes them.
pub(super) const TRANSFER: i32 = 10;
/// The niceness of the search threads, and of those that encode and decode the pages of an export.
pub(crate) const SEARCH: i32 = 10;

/// Raises the niceness of the calling thread. Only Linux gives each thread a priority of its own.
pub(crate) fn lower(niceness: i32) {
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(niceness)
    {
        tracing::debug!(%error, "a background thread keeps its priority");
    }
}
