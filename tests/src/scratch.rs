//! Creates temporary folders in memory, where a sync costs nothing and no test waits for another's writes.

use std::{fs, sync::Once, time::Duration};

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

const TMPFS: &str = "/dev/shm";
/// It leaves room for the tests that run at the same time. A container has only 64 MiB by default.
const MIN_FREE_BYTES: u64 = 4 << 30;
const PREFIX: &str = "chat-tests-";
/// No test that uses tmpfs runs this long.
const MAX_AGE: Duration = Duration::from_hours(6);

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
        static CLEANED: Once = Once::new();
        CLEANED.call_once(remove_old_folders);
        TempDir::with_prefix_in(PREFIX, TMPFS)
    } else {
        tempfile::tempdir()
    }
}

/// Frees the memory that interrupted runs have left behind.
fn remove_old_folders() {
    for entry in fs::read_dir(TMPFS).into_iter().flatten().flatten() {
        let modified = entry.metadata().and_then(|it| it.modified());
        let is_old = modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > MAX_AGE));
        if is_old && entry.file_name().to_string_lossy().starts_with(PREFIX) {
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}
