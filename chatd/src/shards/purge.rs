//! This node's part of a purge round: it checks that no file holds what the round removes, and has the
//! WAL files replaced.

use std::sync::atomic::Ordering;

use chat_proto::ids::ShardId;
use chatd_core::replication::placement::map::SYSTEM;
use logstore::segment::SEGMENT_DIR;

use super::Shards;
use super::shared::ToThread;

impl Shards {
    /// Advances a purge round on this node. It waits for the shard threads, so call it off the event loop.
    ///
    /// # Errors
    /// What the node still has to do.
    pub(crate) fn purge(&self, round: u64) -> Result<(), String> {
        (self.files.retry_removals())
            .map_err(|error| format!("it cannot remove an old segment: {error}"))?;
        let names = match self.shared.disk.list(SEGMENT_DIR) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            names => names.map_err(|error| format!("its segments cannot be listed: {error}"))?,
        };
        let layouts = self.storage().ok_or("a shard thread does not answer")?;
        if let Some(down) = self.shared.down().first() {
            return Err(format!("its replica of shard {} is down", down.shard));
        }
        // Shard 0 holds no user data.
        let mut data = layouts.iter().filter(|(shard, _)| *shard != SYSTEM);
        if data.any(|(_, layout)| !layout.has_rewritten(round)) {
            return Err("it has not rewritten its segments yet".into());
        }
        for (shard, position, level) in names.iter().filter_map(|name| run_of(name)) {
            let layout = layouts.iter().find(|(it, _)| *it == shard);
            if shard != SYSTEM && layout.is_none_or(|(_, it)| it.is_left_over(position, level)) {
                return Err(format!("it still holds an old segment of shard {shard}"));
            }
        }
        if self.shared.purged_round.load(Ordering::Acquire) < round {
            self.shared.send_to_thread(0, ToThread::PurgeWal(round));
            return Err("it has not replaced its WAL files yet".into());
        }
        Ok(())
    }
}

/// The shard, log index and level in the name of a segment file, finished or not.
fn run_of(name: &str) -> Option<(ShardId, u64, u8)> {
    let [shard, _replica, position, _part, level, ..] =
        name.split(['-', '.']).collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let position = u64::from_str_radix(position, 16).ok()?;
    Some((ShardId(shard.parse().ok()?), position, level.parse().ok()?))
}
