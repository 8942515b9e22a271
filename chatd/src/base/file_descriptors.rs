//! Budgets the process's file descriptors between clients and the node's own files, and keeps a
//! reserve.
//!
//! `RLIMIT_NOFILE` is raised to its hard limit. The node's own needs are subtracted, and the rest
//! goes to connections. An open can still fail, because of a library or the system-wide limit. It
//! then releases one descriptor of the reserve and is retried once. The reserve is refilled later.

use std::{
    fs::File,
    io,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};

/// The number of file descriptors in the reserve.
const RESERVE: usize = 8;
/// The allowance for sockets that are being accepted or refused.
const REFUSED: u64 = 96;
/// The allowance for standard streams, the runtime, the lock, small state files, keys, certificates
/// and DNS lookups.
const OTHERS: u64 = 64;
/// The node refuses to start with fewer file descriptors than this for clients.
const CLIENTS_AT_LEAST: u64 = 16;

static HELD: Mutex<Vec<File>> = Mutex::new(Vec::new());
static EXHAUSTED: AtomicU64 = AtomicU64::new(0);

/// The file descriptors that the node needs besides client connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    /// WAL files, including one that is being created.
    pub log_files: u64,
    /// Segments that are read without a memory map, and those that a flush writes.
    pub segments: u64,
    /// Listening sockets.
    pub listeners: u64,
    /// Connections of the admin port.
    pub admin: u64,
}

/// The file descriptor limit is too low for the settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process may open {limit} files, and needs {needed} with these settings, {CLIENTS_AT_LEAST} \
     of them for clients: raise the limit (`ulimit -n`, LimitNOFILE), or lower log.budget_bytes or \
     raise log.file_bytes"
)]
pub(crate) struct TooFew {
    /// The current limit.
    pub limit: u64,
    /// The lowest limit that suffices.
    pub needed: u64,
}

impl Needs {
    /// The number of file descriptors that are not available to clients.
    fn kept(&self) -> u64 {
        let own = self.log_files + self.segments + self.listeners + self.admin;
        own + REFUSED + OTHERS + RESERVE as u64
    }

    /// The number of connections that this limit allows, up to `wanted`.
    pub(crate) fn connections(&self, limit: Option<u64>, wanted: usize) -> Result<usize, TooFew> {
        let Some(limit) = limit else {
            return Ok(wanted);
        };
        let left = limit.saturating_sub(self.kept());
        if left < CLIENTS_AT_LEAST {
            let needed = self.kept() + CLIENTS_AT_LEAST;
            return Err(TooFew { limit, needed });
        }
        Ok(wanted.min(usize::try_from(left).unwrap_or(usize::MAX)))
    }
}

/// Raises the soft limit to the hard limit and returns it. `None` means unlimited.
#[must_use]
pub(crate) fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Refills the reserve with as many file descriptors as can be opened.
pub(crate) fn refill() {
    let mut held = held();
    while held.len() < RESERVE {
        let Ok(file) = File::open("/dev/null") else {
            return;
        };
        held.push(file);
    }
}

/// How often an open has failed for lack of file descriptors.
#[must_use]
pub(crate) fn exhausted() -> u64 {
    EXHAUSTED.load(Ordering::Relaxed)
}

/// Counts and logs a lack of file descriptors, here or in the storage engine, which has its own reserve.
pub(crate) fn report(error: &io::Error) {
    EXHAUSTED.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(%error, "only the reserve of file descriptors is left: \
        raise the limit (`ulimit -n`, LimitNOFILE)");
}

/// Runs `open`. If no file descriptor is left, it releases one from the reserve and retries once,
/// which is safe because such a failure has no side effects.
pub(crate) fn retry<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let result = open();
    match &result {
        Err(error) if is_exhausted(error) => {
            report(error);
            if held().pop().is_none() {
                return result;
            }
            open()
        }
        _ => result,
    }
}

fn is_exhausted(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

fn held() -> std::sync::MutexGuard<'static, Vec<File>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const NEEDS: Needs = Needs {
        log_files: 20,
        segments: 100,
        listeners: 4,
        admin: 32,
    };

    #[test]
    fn connections_are_clamped_to_what_the_limit_leaves() {
        let kept = NEEDS.kept();
        assert_eq!(NEEDS.connections(None, 10_000), Ok(10_000));
        assert_eq!(NEEDS.connections(Some(1 << 20), 10_000), Ok(10_000));
        assert_eq!(NEEDS.connections(Some(kept + 500), 10_000), Ok(500));
        assert_eq!(NEEDS.connections(Some(kept + 500), 100), Ok(100));
        let too_few = NEEDS.connections(Some(kept + 15), 10_000).unwrap_err();
        assert_eq!(too_few.needed, kept + 16);
        assert!(too_few.to_string().contains("ulimit -n"));
    }

    #[test]
    fn an_open_without_a_descriptor_left_gets_one_of_the_reserve_and_others_are_not_repeated() {
        refill();
        let tries = Cell::new(0);
        let opened = retry(|| {
            tries.set(tries.get() + 1);
            match tries.get() {
                1 => Err(Errno::MFILE.into()),
                _ => Ok(7),
            }
        });
        assert_eq!((opened.unwrap(), tries.get()), (7, 2));
        assert!(exhausted() >= 1);
        tries.set(0);
        let refused: io::Result<()> = retry(|| {
            tries.set(tries.get() + 1);
            Err(Errno::ACCESS.into())
        });
        assert_eq!((refused.is_err(), tries.get()), (true, 1));
        // An empty reserve must not cause an endless loop.
        held().clear();
        tries.set(0);
        let refused: io::Result<()> = retry(|| {
            tries.set(tries.get() + 1);
            Err(Errno::NFILE.into())
        });
        assert_eq!((refused.is_err(), tries.get()), (true, 1));
        refill();
        assert_eq!(held().len(), RESERVE);
    }
}
