//! Finds the numbers of shards to which a node's settings, volume and memory allow a split.

use anyhow::Result;
use chatd_core::replication::topology::split::MAX_SPLIT_SHARDS;
use logstore::{
    engine::Options,
    storage::{Storage as _, disk::Disk},
};

use crate::server::{memory, volume};
use crate::settings::Settings;
use crate::shards::SplitLimits;

/// The limits of a node that starts with so many shards. Its WAL keeps its sizes until the next start.
pub(super) fn of(settings: &Settings, shards: u16) -> Result<SplitLimits> {
    let log = volume::log_options(settings, shards)?;
    let no_links = "its volume has no hard links, so writes would pause while all segments are \
                    copied: move the data directory to a file system such as ext4 or XFS";
    let has_links = has_hard_links(&Disk::new(settings.data.as_path())?);
    let refusals = targets(shards).filter_map(|count| {
        let cause = if has_links {
            refusal(settings, &log, count)?
        } else {
            no_links.to_owned()
        };
        Some((count.into(), cause))
    });
    let memory = targets(shards).map(|count| (count.into(), memory::split_bytes(settings, count)));
    Ok(SplitLimits {
        reserve_bytes: log.resume_free_bytes,
        refusals: refusals.collect(),
        memory_bytes: memory.collect(),
    })
}

/// The most shards that such a node can reach.
pub(super) fn max_shards(settings: &Settings, log: &Options, shards: u16) -> u16 {
    let allowed = targets(shards).take_while(|it| refusal(settings, log, *it).is_none());
    allowed.last().unwrap_or(shards)
}

fn targets(shards: u16) -> impl Iterator<Item = u16> {
    std::iter::successors(Some(2 * shards), |it| Some(2 * it))
        .take_while(|it| (1..=MAX_SPLIT_SHARDS).contains(it))
}

fn refusal(settings: &Settings, log: &Options, count: u16) -> Option<String> {
    Some(if settings.compaction.bytes_per_second == Some(0) {
        "`compaction.bytes_per_second` is 0, which pauses trimming: raise it".to_owned()
    } else if let Err(error) = memory::check_split(settings, count) {
        error.to_string()
    } else {
        let error = volume::fits(settings, log, count).err()?;
        format!("{error}; if its volume cannot hold that, enlarge it")
    })
}

/// Tries a link among the segments, where the next start removes one that a crash has left.
fn has_hard_links(disk: &Disk) -> bool {
    let probe = "segments/link-probe";
    match disk.link("CLUSTER", probe) {
        Ok(()) => {
            drop(disk.remove(probe));
            true
        }
        Err(error) => error.kind() != std::io::ErrorKind::Unsupported,
    }
}
