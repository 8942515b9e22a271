//! Lowers the CPU priority of background threads, so that they yield to requests on a busy node.

/// The niceness of the compaction thread, which keeps about a third of a normal thread's share.
pub(super) const COMPACTION: i32 = 5;
/// The niceness of the transfer thread, which keeps about a ninth. Its pace also limits the work of
/// the peer links, because a receiver requests more pieces only as it writes them.
pub(super) const TRANSFER: i32 = 10;

/// Raises the niceness of the calling thread. Only Linux gives each thread a priority of its own.
pub(super) fn lower(niceness: i32) {
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(niceness)
    {
        tracing::debug!(%error, "a background thread keeps its priority");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_calling_thread_gets_a_lower_priority() {
        let niceness = || rustix::process::nice(0).unwrap();
        let before = niceness();
        let thread = std::thread::spawn(move || {
            lower(TRANSFER);
            niceness()
        });
        assert_eq!(thread.join().unwrap(), (before + TRANSFER).min(19));
        assert_eq!(niceness(), before);
    }
}
