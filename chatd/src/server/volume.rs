//! Sizes the write-ahead log for the data volume. A setting that is given always wins.
//!
//! The defaults are fractions of the volume's size class, a power of two. A file system reports
//! a little less than its device holds, and the class hides that difference.

use anyhow::{Context as _, Result, bail};
use chat_node::wal_space;
use chatd_core::runtime::{compaction, largest_entry_bytes};
use logstore::engine::Options;

use crate::settings::Settings;

const MIB: u64 = 1 << 20;
/// The smallest volume that the defaults fit.
const MIN_VOLUME_BYTES: u64 = 256 * MIB;
/// The smallest file system that counts as such a volume. On a device of 256 MiB, ext4 takes
/// about 32 MiB for its journal and inode tables.
const MIN_FILE_SYSTEM_BYTES: u64 = 210 * MIB;
/// The size class from which the defaults no longer grow.
const MAX_CLASS_BYTES: u64 = 8_192 * MIB;
const MIN_FILE_BYTES: u64 = 4 * MIB;
const MAX_DEFAULT_FILE_BYTES: u64 = 64 * MIB;
/// A shard is flushed when its entries are a third of the WAL behind. With less than this for each shard, those
/// flushes write tiny runs.
const BUDGET_BYTES_PER_SHARD: u64 = 16 * MIB;
const MAX_DEFAULT_BUDGET_BYTES: u64 = 4_096 * MIB;
/// The storage engine refuses a budget of fewer files.
const MIN_BUDGET_FILES: u64 = 6;
/// The size of one ballast file, which is about what one flush writes.
const BALLAST_FILE_BYTES: u64 = 16 * MIB;

/// The log's options for the file system of the data directory, which must exist.
pub(super) fn log_options(settings: &Settings, shards: u16) -> Result<Options> {
    derive(settings, file_system_bytes(settings)?, shards)
}

/// The limits of merges. By default a merge needs at most a 64th of the volume as free space.
pub(super) fn compaction_limits(settings: &Settings) -> Result<compaction::Limits> {
    let volume_bytes = volume_bytes(settings, file_system_bytes(settings)?)?;
    let usual = compaction::Limits::default();
    Ok(compaction::Limits {
        max_run_bytes: settings
            .compaction
            .max_run_bytes
            .unwrap_or(volume_bytes / 64),
        bytes_per_second: (settings.compaction.bytes_per_second).unwrap_or(usual.bytes_per_second),
        ..usual
    })
}

fn file_system_bytes(settings: &Settings) -> Result<Option<u64>> {
    let path = &settings.data;
    let stat = rustix::fs::statvfs(path)
        .with_context(|| format!("cannot read the size of the volume of {}", path.display()))?;
    // A file system without a fixed size, such as ramfs, reports zero blocks.
    Ok(Some(stat.f_blocks.saturating_mul(stat.f_frsize)).filter(|bytes| *bytes > 0))
}

/// Checks the log's sizes as far as the settings determine them, without looking at the volume.
pub(super) fn check(settings: &Settings) -> Result<()> {
    let options = derive(settings, None, settings.cluster.shards)?;
    if !options.file_bytes.is_multiple_of(4_096) {
        bail!("`log.file_bytes` must be a multiple of 4096");
    }
    Ok(fits(settings, &options, settings.cluster.shards)?)
}

fn derive(settings: &Settings, file_system_bytes: Option<u64>, shards: u16) -> Result<Options> {
    let log = &settings.log;
    let volume_bytes = volume_bytes(settings, file_system_bytes)?;
    let class = size_class(volume_bytes);
    let stop_free_bytes = log.stop_free_bytes.unwrap_or_else(|| {
        let default = (class / 32).max(16 * MIB);
        default.min(log.resume_free_bytes.unwrap_or(u64::MAX))
    });
    let resume_default = (class / 16).max(32 * MIB).max(stop_free_bytes);
    let ballast_bytes = log.ballast_bytes.unwrap_or(class / 64);
    let pool_default = if class > MIN_VOLUME_BYTES { 2 } else { 1 };
    let for_shards = (u64::from(shards) * BUDGET_BYTES_PER_SHARD).min(MAX_DEFAULT_BUDGET_BYTES);
    let budget_default = (class / 8).max(for_shards.min(volume_bytes / 64));
    let with_files = |file_bytes: u64| Options {
        file_bytes,
        pool_files: log.pool_files.unwrap_or(pool_default),
        budget_bytes: log
            .budget_bytes
            .unwrap_or(budget_default.max(MIN_BUDGET_FILES * file_bytes)),
        stop_free_bytes,
        resume_free_bytes: log.resume_free_bytes.unwrap_or(resume_default),
        ballast_files: u32::try_from(ballast_bytes.div_ceil(BALLAST_FILE_BYTES))
            .unwrap_or(u32::MAX),
        ballast_bytes: BALLAST_FILE_BYTES,
        log_id: rand::random(),
        ..Options::default()
    };
    if let Some(file_bytes) = log.file_bytes {
        return Ok(with_files(file_bytes));
    }
    let largest = log.budget_bytes.map_or(MAX_DEFAULT_FILE_BYTES, |budget| {
        power_of_two_below(budget / MIN_BUDGET_FILES).min(MAX_DEFAULT_FILE_BYTES)
    });
    let mut options = with_files((class / 128).max(MIN_FILE_BYTES).min(largest));
    // Many shards or large frames need larger files than the volume alone suggests.
    while options.file_bytes < largest && fits(settings, &options, shards).is_err() {
        options = with_files(options.file_bytes * 2);
    }
    if log.budget_bytes.is_none() && options.budget_bytes > volume_bytes {
        bail!(
            "the data volume has {} MiB, but the write-ahead log for {shards} shards needs {} MiB: \
             use a larger volume or lower `cluster.shards`",
            volume_bytes / MIB,
            options.budget_bytes / MIB
        );
    }
    Ok(options)
}

/// The smaller of `log.volume_bytes` and the file system; `u64::MAX` if neither is known.
fn volume_bytes(settings: &Settings, file_system_bytes: Option<u64>) -> Result<u64> {
    let log = &settings.log;
    let declared = Some(log.volume_bytes).filter(|bytes| *bytes > 0);
    let declared = declared.unwrap_or(u64::MAX);
    let measured = file_system_bytes.unwrap_or(u64::MAX);
    let bytes = declared.min(measured);
    let is_too_small = declared < MIN_VOLUME_BYTES || measured < MIN_FILE_SYSTEM_BYTES;
    if is_too_small && (log.file_bytes.is_none() || log.stop_free_bytes.is_none()) {
        let found = if bytes == declared {
            format!("`log.volume_bytes` is {bytes}")
        } else {
            let path = settings.data.display();
            format!("the volume of {path} has {} MiB", bytes / MIB)
        };
        bail!(
            "{found}, but chatd needs a volume of at least {} MiB: use a larger volume, or size \
             the log yourself with `log.file_bytes` and `log.stop_free_bytes`",
            MIN_VOLUME_BYTES / MIB
        );
    }
    Ok(bytes)
}

/// Rounds to a power of two: up if the volume has four fifths of it, otherwise down.
fn size_class(volume_bytes: u64) -> u64 {
    let padded = volume_bytes.saturating_add(volume_bytes / 4);
    power_of_two_below(padded.clamp(MIN_VOLUME_BYTES, MAX_CLASS_BYTES))
}

const fn power_of_two_below(bytes: u64) -> u64 {
    1 << bytes.ilog2()
}

pub(super) fn fits(
    settings: &Settings,
    options: &Options,
    shards: u16,
) -> Result<(), wal_space::LogTooSmall> {
    // The system shard comes on top of `cluster.shards`.
    let shards = usize::from(shards) + 1;
    wal_space::check(
        options,
        largest_entry_bytes(&settings.protocol_limits()),
        shards,
    )
}

#[cfg(test)]
mod tests;
