//! A node's part of a purge round, as the daemon does it.

use chatd_core::replication::placement::map::SYSTEM;

use super::*;

impl Process {
    /// Advances a purge round on this node, and fails with what the node still has to do.
    pub(crate) fn purge(&mut self, round: u64) -> Result<(), &'static str> {
        if !self.has_rewritten(round) {
            return Err("it has not rewritten its segments");
        }
        let files = self.worker(SYSTEM).unwrap().segment_files();
        if files.retry_removals().is_err() || self.has_old_segment() {
            return Err("it holds an old segment");
        }
        self.give_log(ToLog::Purge(round));
        let is_done = (self.running.as_ref()).is_some_and(|it| it.node.log.purged_round() >= round);
        is_done
            .then_some(())
            .ok_or("it has not replaced its WAL files")
    }

    fn has_rewritten(&self, round: u64) -> bool {
        let shards = (1..=self.config.shards).map(ShardId);
        let mut layouts = shards.filter_map(|it| self.worker(it)?.layout(it));
        self.running.is_some() && layouts.all(|it| it.has_rewritten(round))
    }

    fn has_old_segment(&self) -> bool {
        let is_old = |(shard, position, level): (ShardId, u64, u8)| {
            let layout = self.worker(shard).and_then(|it| it.layout(shard));
            shard != SYSTEM && layout.is_none_or(|it| it.is_left_over(position, level))
        };
        self.disk
            .files()
            .iter()
            .filter_map(|it| run_of(it))
            .any(is_old)
    }

    /// The paths and the contents of all files.
    pub(crate) fn files(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.disk.files().into_iter().map(|path| {
            let bytes = self.disk.bytes(&path).unwrap();
            (path, bytes)
        })
    }
}

/// The shard, position and level in the path of a segment.
fn run_of(path: &str) -> Option<(ShardId, u64, u8)> {
    let parts: Vec<_> = path.strip_prefix("segments/")?.split(['-', '.']).collect();
    let [shard, _replica, position, _part, level, ..] = parts[..] else {
        return None;
    };
    let position = u64::from_str_radix(position, 16).ok()?;
    Some((ShardId(shard.parse().ok()?), position, level.parse().ok()?))
}
