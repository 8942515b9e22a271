//! Creates temporary folders in memory, where a sync costs nothing and no test waits for another's writes.

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

const TMPFS: &str = "/dev/shm";
/// It leaves room for the tests that run at the same time. A container has only 64 MiB by default.
const MIN_FREE_BYTES: u64 = 4 << 30;

/// A folder on tmpfs, or on the disk if tmpfs is missing, is small, or cannot hold programs.
///
/// # Errors
/// If it cannot be created.
pub fn folder() -> std::io::Result<TempDir> {
    let is_usable = statvfs(TMPFS).is_ok_and(|it| {
        let forbidding = StatVfsMountFlags::NOEXEC | StatVfsMountFlags::RDONLY;
        it.f_bavail * it.f_frsize >= MIN_FREE_BYTES && !it.f_flag.intersects(forbidding)
    });
    if is_usable {
        TempDir::with_prefix_in("chat-tests-", TMPFS)
    } else {
        tempfile::tempdir()
    }
}
