//! Hands out the segments of a backup's cut, for the shards that a worker leads.

use chat_proto::{ids::ShardId, media::Address};
use chatd_core::features::media;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::Unreadable;
use chatd_core::shard::backup;
use logstore::snapshot::Snapshot;

use super::state::Worker;
use crate::rows::Rows;

/// A shard's flushed cut, whose backup has not ended.
pub struct OpenCut {
    /// The shard.
    pub shard: ShardId,
    /// The number of the backup's job.
    pub number: u64,
    /// The state at the cut. It is `None` if a merge had to take a part of it to free a full disk.
    pub snapshot: Option<Snapshot>,
}

impl OpenCut {
    /// The address and the size of each media file that a cut's rows list as stored. It reads the disk.
    pub fn media_files(snapshot: &Snapshot) -> Result<Vec<(Address, u64)>, Unreadable> {
        media::read::stored_files(&Rows::new(snapshot.rows()))
    }
}

impl Worker {
    /// The open cuts of the shards that are led here.
    #[must_use]
    pub fn open_cuts(&self) -> Vec<OpenCut> {
        let shards = [SYSTEM].into_iter().chain(self.host.map().shards());
        let led = shards.filter(|shard| self.host.leads(*shard));
        led.filter_map(|shard| self.open_cut(shard)).collect()
    }

    /// A shard that cannot be read has no cut until it is repaired.
    fn open_cut(&self, shard: ShardId) -> Option<OpenCut> {
        let store = self.host.store(shard)?;
        let cut = backup::open_cut(store).ok()??;
        let snapshot = store.shard().snapshot_through(cut.position)?;
        Some(OpenCut {
            shard,
            number: cut.number,
            snapshot: (!cut.is_overwritten).then_some(snapshot),
        })
    }
}
