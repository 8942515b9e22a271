//! The segment files that are known to be corrupt.
//!
//! Every reader reports here, so a repair need not know who found the corruption. The list is in
//! memory only: after a restart, the checks at start-up, a read or the scrub find it again.

use super::ReadError;
use std::{
    collections::BTreeMap,
    io,
    ops::Bound,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// The reason for a block that passes its checksums and cannot be parsed. That is a bug and not
/// corruption: every replica has the same block.
pub(crate) const MALFORMED: &str = "its content is malformed";

/// Set in the path suffix of a repaired or linked file. The suffix of a snapshot's file is a log index.
const REPAIR_BIT: u64 = 1 << 63;

/// The corrupt files of one data directory.
#[derive(Default)]
pub(crate) struct Corruption {
    /// The first finding in each file, by path.
    findings: Mutex<BTreeMap<String, String>>,
    /// Whether there are findings. A healthy node takes no lock.
    any: AtomicBool,
    last_suffix: AtomicU64,
}

/// The file that an error proves corrupt, and the finding. A shortage of descriptors or memory
/// proves nothing about a file.
pub(crate) fn finding(error: &ReadError) -> Option<(&str, String)> {
    match error {
        ReadError::Damaged {
            segment,
            part,
            reason,
        } if *reason != MALFORMED => Some((segment, format!("{part} is corrupt: {reason}"))),
        ReadError::Fenced { segment } => {
            Some((segment, "reading it raised SIGBUS in an earlier run".into()))
        }
        ReadError::Open { segment, source } if source.kind() == io::ErrorKind::NotFound => {
            Some((segment, "the file is missing".into()))
        }
        ReadError::Open { segment, source } if source.raw_os_error() == Some(libc::EIO) => {
            Some((segment, source.to_string()))
        }
        _ => None,
    }
}

/// Whether a path suffix was given out by [`Corruption::next_suffix`].
pub(crate) const fn is_repair_suffix(suffix: u64) -> bool {
    suffix & REPAIR_BIT != 0
}

impl Corruption {
    /// Records the file if the error proves it corrupt, and returns whether it does.
    pub(crate) fn report(&self, error: &ReadError) -> bool {
        let Some((path, finding)) = finding(error) else {
            return false;
        };
        self.record(path, finding);
        true
    }

    /// Records a corrupt file, unless it is known.
    pub(crate) fn record(&self, path: &str, finding: String) {
        let mut findings = self.lock();
        findings.entry(path.to_owned()).or_insert(finding);
        self.any.store(true, Ordering::Release);
    }

    /// The file was removed, or has passed a verification.
    pub(crate) fn forget(&self, path: &str) {
        if self.any.load(Ordering::Acquire) {
            let mut findings = self.lock();
            findings.remove(path);
            self.any.store(!findings.is_empty(), Ordering::Release);
        }
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.any.load(Ordering::Acquire) && self.lock().contains_key(path)
    }

    /// The findings in the files whose path begins with the prefix.
    pub(crate) fn under(&self, prefix: impl FnOnce() -> String) -> BTreeMap<String, String> {
        if !self.any.load(Ordering::Acquire) {
            return BTreeMap::new();
        }
        let prefix = prefix();
        self.lock()
            .range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded))
            .take_while(|(path, _)| path.starts_with(&prefix))
            .map(|(path, finding)| (path.clone(), finding.clone()))
            .collect()
    }

    /// Makes sure that later suffixes are above this one, which a file already has.
    pub(crate) fn reserve_suffix(&self, suffix: u64) {
        if is_repair_suffix(suffix) {
            self.last_suffix
                .fetch_max(suffix & !REPAIR_BIT, Ordering::Relaxed);
        }
    }

    /// A path suffix for the files of one repair or link job.
    pub(crate) fn next_suffix(&self) -> u64 {
        REPAIR_BIT | (self.last_suffix.fetch_add(1, Ordering::Relaxed) + 1)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
