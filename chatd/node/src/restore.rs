//! Fills a data directory with the shards of a backup, before the node starts.
//!
//! Each replica receives its segments as it would a Raft snapshot, which verifies them. One more
//! segment then makes it a replica of the new cluster. A shard is committed as a whole, so an
//! interrupted restore continues with the shards that are missing. The caller must not start the node
//! until all are there.

use std::sync::Arc;

use chat_proto::ids::ShardId;
use chatd_core::replication::store::{Unreadable, Write};
use chatd_core::schema::settings::Bootstrap;
use chatd_core::shard::restore;
use logstore::{
    engine::{self, Append, Log},
    flush::FlushError,
    log_index::{HardState, LogIndex},
    segment::SegmentMeta,
    shard::Shard,
    snapshot::{Arrival, ArrivalError, SegmentList},
};

use crate::{
    rows::Rows,
    startup::{self, Config, OpenError},
};

/// The Raft term in which every restored log begins.
const TERM: u64 = 1;

/// Why a shard cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A segment is corrupt, or cannot be written.
    #[error(transparent)]
    Arrival(#[from] ArrivalError),
    /// The segments do not hold a shard's state.
    #[error(transparent)]
    Rows(#[from] Unreadable),
    /// The last segment cannot be written.
    #[error(transparent)]
    Flush(#[from] FlushError),
}

/// The WAL of a data directory that is being restored.
pub struct Restore(Log);

/// A replica that has no state yet.
pub struct Empty(Shard);

/// A replica whose segments are arriving.
pub struct Receiving {
    shard: Shard,
    arrival: Arrival,
}

/// A replica whose files are durable, and that the WAL does not know yet.
pub struct Received([Append; 2]);

impl Restore {
    /// Opens or creates the WAL, and returns the replicas that are still to be restored.
    pub fn open(config: &Config) -> Result<(Self, Vec<Empty>), OpenError> {
        let opened = engine::open(Arc::clone(&config.storage), config.engine.clone())?;
        let (mut log, mut replicas) = (opened.log, opened.replicas);
        // Until a shard is restored, a crash may have left only some of the replicas.
        if replicas.values().all(|replica| replica.flushed.0 == 0) {
            for replica in replicas.values() {
                log.commit(&[Append::RetireReplica { key: replica.key }])?;
            }
            replicas = startup::create_shards(&mut log, config)?;
        }
        let files = startup::segment_files(config)?;
        let missing = replicas.values().filter(|replica| replica.flushed.0 == 0);
        let empty = missing.map(|replica| {
            let shard = Shard::open(
                replica.key,
                LogIndex::new(),
                0,
                &[],
                &files,
                config.segments,
            );
            shard.map(Empty).map_err(OpenError::Segment)
        });
        Ok((Self(log), empty.collect::<Result<_, _>>()?))
    }

    /// Makes a replica's state durable.
    ///
    /// # Errors
    /// [`OpenError::Log`] if the WAL cannot be written.
    pub fn commit(&mut self, received: &Received) -> Result<(), OpenError> {
        self.0.commit(&received.0)?;
        Ok(())
    }
}

impl Empty {
    /// The replica's shard.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        ShardId(self.0.key().shard)
    }

    /// Begins to receive these segments.
    ///
    /// # Errors
    /// [`RestoreError`] if the list belongs neither to this shard nor to a possible ancestor.
    pub fn receive(mut self, list: SegmentList) -> Result<Receiving, RestoreError> {
        let arrival = self.0.receive(list)?;
        let shard = self.0;
        Ok(Receiving { shard, arrival })
    }

    /// Makes it a replica of `cluster` without any data. All replicas must get the same arguments.
    pub fn accept_loss(
        self,
        cluster: &Bootstrap,
        backup_ms: u64,
    ) -> Result<Received, RestoreError> {
        Received::after(self.0, restore::writes_of_lost_shard(cluster, backup_ms))
    }
}

impl Receiving {
    /// Writes the next bytes, in the order of the list. A call holds bytes of one segment only.
    ///
    /// # Errors
    /// [`ArrivalError`] if the segment is corrupt or cannot be written.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), ArrivalError> {
        let wanted = self.arrival.wanted();
        let wanted = wanted.ok_or(ArrivalError::Refused("it has more bytes than its list"))?;
        self.arrival.write(wanted, bytes)
    }

    /// Makes the replica one of `cluster`. All replicas must get the same arguments.
    pub fn finish(
        self,
        cluster: &Bootstrap,
        pauses_retention: bool,
    ) -> Result<Received, RestoreError> {
        let Self { mut shard, arrival } = self;
        let arrived = arrival.finish()?;
        // The record below replaces this one. Admitting keeps the files when the shard is dropped.
        drop(shard.admit(&arrived)?);
        drop(shard.replace(arrived));
        let writes = restore::writes(&Rows::new(shard.rows()), cluster, pauses_retention)?;
        Received::after(shard, writes)
    }
}

impl Received {
    /// Flushes the last rows of a replica.
    fn after(mut shard: Shard, writes: Vec<Write>) -> Result<Self, RestoreError> {
        let position = shard.flushed() + 1;
        shard.apply(position, writes);
        assert!(shard.freeze(position + 1), "nothing else is frozen");
        let flushed = shard.flush_job().expect("it was frozen").run()?;
        let segments = shard.segments().chain(flushed.segments());
        let (key, term) = (shard.key(), TERM);
        let installed = Append::Installed {
            key,
            position,
            term,
            segments: segments.map(SegmentMeta::reference).collect(),
        };
        // The hard state goes first, because a replica with segments counts as complete.
        let state = HardState {
            term,
            ..HardState::default()
        };
        Ok(Self([Append::HardState { key, state }, installed]))
    }
}
