//! Handles a fatal panic: it writes a crash report that `chatctl doctor` shows, logs one line, and
//! exits with a dedicated code.
//!
//! Nothing is drained or unwound, because memory cannot be trusted after a panic and all acknowledged
//! writes are on disk. The process exits within twice [`END_WITHIN`], even if the report or the log
//! line blocks. Two threads enforce that, since either may hang in its write.
//!
//! The report has a fixed size and is overwritten in place, so it needs no space on a full disk and
//! does not grow in a crash loop. If it is lost or torn, the reason is missing and a shard gets one
//! more try.
//!
//! ```text
//! PANIC    16,384 bytes: sixteen hexadecimal digits (the first half of the BLAKE3 of what
//!          follows the line), a line feed, JSON, spaces
//! ```
//!
//! A shard that panics again at the same log index, or again before it has served, would do so
//! forever. It stays down until another version starts or the report is removed.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    sync::{Arc, Mutex, PoisonError, mpsc},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use chat_admin::ShardReport;
use chat_node::startup::Panicked;
use serde::{Deserialize, Serialize};

use crate::base::watchdog::Ended;

/// The exit code after a fatal panic: `EX_SOFTWARE` of sysexits.
pub(crate) const EXIT_CODE: u8 = 70;
/// The file name of the crash report in the data directory.
pub(crate) const FILE: &str = "PANIC";
/// The time allowed for writing the report, and again for the log line. A test node adds its grace time.
pub(crate) const END_WITHIN: Duration = Duration::from_millis(400);
/// The size of the file, which fits the largest possible report.
const NOTE_BYTES: usize = 16_384;
/// The maximum number of shards in the report. Beyond it the oldest is dropped and gets another try.
const SHARDS: usize = 64;
/// Longest reason.
const REASON_BYTES: usize = 1_024;

/// The content of the crash report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CrashReport {
    /// The version that panicked.
    version: String,
    /// The last panic, in words.
    reason: String,
    /// The time of the panic, in Unix milliseconds.
    unix_ms: u64,
    /// The shards that were being stepped during a panic.
    shards: Vec<ShardPanic>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ShardPanic {
    shard: u16,
    position: u64,
    /// The node has served since then.
    settled: bool,
    /// The shard has panicked twice and stays down.
    down: bool,
}

impl CrashReport {
    /// Parses a report. Returns `None` if it is torn or corrupt.
    fn read(bytes: &[u8]) -> Option<Self> {
        let (digits, rest) = bytes.split_at_checked(17)?;
        let (sum, line) = digits.split_at(16);
        if line != b"\n" || sum != checksum(rest).as_bytes() {
            return None;
        }
        serde_json::from_slice(rest.trim_ascii_end()).ok()
    }

    fn bytes(&self) -> Vec<u8> {
        let mut rest = serde_json::to_vec(self).expect("plain data");
        rest.resize(NOTE_BYTES - 17, b' ');
        let mut bytes = checksum(&rest).into_bytes();
        bytes.push(b'\n');
        bytes.append(&mut rest);
        bytes
    }

    /// Forgets the shards' panics if another version recorded them, so that this version retries the
    /// shards.
    fn for_version(mut self, version: &str) -> Self {
        if self.version != version {
            self.shards.clear();
            version.clone_into(&mut self.version);
        }
        self
    }

    /// The shards that stay down.
    fn down(&self) -> Vec<Panicked> {
        let down = self.shards.iter().filter(|panic| panic.down);
        down.map(|panic| Panicked {
            shard: panic.shard,
            position: panic.position,
        })
        .collect()
    }

    fn panicked(&mut self, ended: &Ended, unix_ms: u64) {
        self.reason = ended.to_string();
        let end = self.reason.floor_char_boundary(REASON_BYTES);
        self.reason.truncate(end);
        self.unix_ms = unix_ms;
        let Some(place) = ended.place else { return };
        let known = self
            .shards
            .iter()
            .position(|panic| panic.shard == place.shard.0)
            .map(|known| self.shards.remove(known));
        let down = known.is_some_and(|before| {
            before.position == place.position || !before.settled && !place.served
        });
        if self.shards.len() == SHARDS {
            self.shards.remove(0);
        }
        self.shards.push(ShardPanic {
            shard: place.shard.0,
            position: place.position,
            settled: false,
            down,
        });
    }

    /// Records that the node has served since each panic. Returns true if the report changed.
    fn settle(&mut self) -> bool {
        let mut changed = false;
        for panic in &mut self.shards {
            changed |= !std::mem::replace(&mut panic.settled, true);
        }
        changed
    }
}

/// Whether the start-up of this replica on `node` is over. A sole voter leads before it has replayed its log.
/// A follower counts as started once it knows its leader.
pub(super) fn has_started(shard: &ShardReport, node: &str) -> bool {
    shard.is_served(node) || shard.stopped.is_some()
}

fn checksum(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..16].to_owned()
}

/// Keeps the crash report of a data directory, and exits the process after a fatal panic.
pub(crate) struct CrashReporter {
    note: Mutex<CrashReport>,
    /// Opened at start-up, because no file descriptor may be left at a panic. It is `None` if the
    /// file could not be opened, as on a disk that was full at the first start.
    file: Option<File>,
}

impl CrashReporter {
    /// Loads the crash report, which may be empty or unreadable.
    #[must_use]
    pub(crate) fn new<E: std::fmt::Display>(file: Result<File, E>, version: &str) -> Arc<Self> {
        let file = file
            .inspect_err(|error| {
                tracing::warn!(%error, "the crash report PANIC cannot be opened, so a panic will \
                    only be logged");
            })
            .ok();
        let mut bytes = vec![0; NOTE_BYTES];
        let found = match file.as_ref().map(|file| file.read_at(&mut bytes, 0)) {
            Some(Ok(0)) | None => None,
            Some(Ok(read)) => {
                let note = CrashReport::read(&bytes[..read]);
                if note.is_none() {
                    tracing::warn!("the crash report PANIC is corrupt and is reset");
                }
                note
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "the crash report PANIC cannot be read and is reset");
                None
            }
        };
        let note = found.unwrap_or_default().for_version(version);
        let words = Self {
            note: Mutex::new(note),
            file,
        };
        // This allocates the file's blocks before the disk can fill up.
        words.write(&words.note());
        Arc::new(words)
    }

    /// The shards that stay down because they panicked repeatedly.
    #[must_use]
    pub(crate) fn down(&self) -> Vec<Panicked> {
        self.note().down()
    }

    /// The description of the last panic, and its time in Unix milliseconds.
    #[must_use]
    pub(crate) fn last(&self) -> Option<(String, u64)> {
        let note = self.note();
        (!note.reason.is_empty()).then(|| (note.reason.clone(), note.unix_ms))
    }

    /// Records that start-up is complete, so that a later panic is not attributed to it.
    pub(crate) fn settle(&self) {
        let mut note = self.note();
        if note.settle() {
            self.write(&note);
        }
    }

    /// Exits the process. It runs on the thread that has failed.
    pub(crate) fn end(self: &Arc<Self>, ended: &Ended) -> ! {
        let (done, written) = mpsc::sync_channel(1);
        let words = Arc::clone(self);
        let noted = ended.clone();
        let within = crate::base::grace::extend(END_WITHIN);
        // If no thread can be spawned, no report is written.
        let writes = std::thread::Builder::new()
            .name("last-words".into())
            .spawn(move || {
                words.remember(&noted);
                if done.send(()).is_err() {
                    return;
                }
                // This thread exits the process if the other one hangs while logging.
                std::thread::sleep(within);
                std::process::exit(i32::from(EXIT_CODE));
            });
        let noted = writes.is_ok() && written.recv_timeout(within).is_ok();
        tracing::error!(
            exit_code = EXIT_CODE,
            noted,
            "the node exits at once: {ended}. All acknowledged writes are on disk"
        );
        crate::telemetry::logging::drain();
        std::process::exit(i32::from(EXIT_CODE))
    }

    fn remember(&self, ended: &Ended) {
        let unix = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or(Duration::ZERO);
        let mut note = self.note();
        note.panicked(ended, u64::try_from(unix.as_millis()).unwrap_or(u64::MAX));
        self.write(&note);
    }

    /// Writes the report. A failure is only logged.
    fn write(&self, note: &CrashReport) {
        let Some(file) = &self.file else { return };
        let written = file
            .write_all_at(&note.bytes(), 0)
            .and_then(|()| file.sync_data());
        if let Err(error) = written {
            tracing::warn!(%error, "the crash report PANIC cannot be written");
        }
    }

    fn note(&self) -> std::sync::MutexGuard<'_, CrashReport> {
        self.note.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
