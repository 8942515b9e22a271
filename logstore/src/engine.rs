//! Opens a data directory and commits to its write-ahead log (WAL).
//!
//! [`open`] returns the [`Log`], which one thread owns, and the recovered replicas, which may move to any
//! thread. To write, the caller appends entries to the shard's [`LogIndex`], passes the same entries to
//! [`Log::commit`], and acknowledges them when that returns.
//!
//! Known limit: commits are synchronous, so the caller must batch what arrives meanwhile into the next one.

mod append;
mod backpressure;
mod ballast;
mod commit;
mod log;
mod purge;
mod rewrite;
mod space;

pub use crate::{
    recovery::OutOfMemory,
    startup::{OpenError, Options},
    wal::pool::{PrepareFile, PreparedFile},
};
pub use append::{Append, MAX_NAME};
pub use backpressure::{Room, entry_bytes};
pub use ballast::FillBallast;
pub use commit::Committed;
pub use log::{Log, LogError};
pub use rewrite::Forwarded;
pub use space::{LogStats, Pin, Space};

use log::{Ballast, damage_record};

use crate::{
    log_index::LogIndex,
    manifest::{self, Checkpoint},
    plant::is_planted,
    recovery::{self, RecoveryReport, START_FILES, Surveyed, chain::TailRecord, live::Live},
    replicas::{Damage, ReplicaKey, ReplicaState, SegmentRef},
    storage::Storage,
    wal::{
        self,
        frame::{BLOCK, Record, RecordHeader, frame_bytes},
        pool::Pool,
        writer::{Numbers, WriteError, Writer},
    },
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

/// A recovered replica. The caller restores its state by reapplying the committed entries after `flushed`.
#[derive(Debug)]
pub struct Recovered {
    /// The shard, and the replica's number on this node.
    pub key: ReplicaKey,
    /// The name from [`Append::NameReplica`], or empty if the replica has none.
    pub name: Bytes,
    /// The replica's log, including its hard state.
    pub log: LogIndex,
    /// The segments hold the state up to here (position, term).
    pub flushed: (u64, u64),
    /// Its segments by number.
    pub segments: Vec<SegmentRef>,
}

/// A replica that must not run, because durable parts of its log are lost. Its data can seed a repair.
/// Without a peer to repair from, [`accept_loss`](crate::loss::accept_loss) makes it usable again.
#[derive(Debug)]
pub struct Damaged {
    /// The shard, and the replica's number on this node.
    pub key: ReplicaKey,
    /// The location and kind of the corruption.
    pub damage: Damage,
    /// The intact part of the log.
    pub log: LogIndex,
}

/// An opened data directory: the WAL and the replicas that were recovered from it.
pub struct Opened {
    /// The log, for one thread.
    pub log: Log,
    /// The usable replicas, by shard.
    pub replicas: BTreeMap<u16, Recovered>,
    /// The replicas whose logs are corrupt.
    pub damaged: Vec<Damaged>,
    /// What was found and done.
    pub report: RecoveryReport,
}

/// Opens a data directory, or initializes an empty one.
///
/// A WAL tail that is not known to be durable is rewritten and synced first, so everything that this
/// function returns is durable.
///
/// # Errors
/// An [`OpenError`] if the directory is unusable. A corrupt replica is instead listed in [`Opened::damaged`].
pub fn open(storage: Arc<dyn Storage>, options: Options) -> Result<Opened, OpenError> {
    open_within(storage, options, u64::MAX)
}

/// Like [`open`], with a limit on the memory of the entries that are loaded.
///
/// # Errors
/// As [`open`]. Above the limit it changes nothing, and returns an [`OpenError::Io`] whose cause is [`OutOfMemory`].
pub fn open_within(
    storage: Arc<dyn Storage>,
    options: Options,
    memory_bytes: u64,
) -> Result<Opened, OpenError> {
    check(&options)?;
    let found = match recovery::find(&*storage, &options, memory_bytes)? {
        Some(found) => found,
        None => create(&*storage, &options)?,
    };
    settle(&*storage, &found.checkpoint, &options)?;
    clean(&*storage, &found.leftovers)?;
    let io = |error| OpenError::io("opening the WAL", error);
    let mut log = Log {
        writer: Writer::new(
            Arc::clone(&storage),
            found.place,
            found.numbers,
            options.file_bytes,
            options.plant,
        )
        .map_err(io)?,
        pool: Pool::new(found.free, found.next_file),
        live: found.live,
        replicas: found.replayed.replicas,
        generation: found.checkpoint.generation,
        installed: BTreeMap::new(),
        poisoned: None,
        stopped: false,
        free_bytes: 0,
        cannot_prepare: false,
        stalls: 0,
        ballast: Ballast::default(),
        purge_below: 0,
        storage,
        options,
    };
    log.adopt_active();
    log.fill_pool()?;
    log.check_space()
        .map_err(|error| OpenError::io("measuring free disk space", error))?;
    let mut report = found.report;
    if !is_planted!(log.options.plant, NoTailCopy) {
        report.copied = found.tail.len();
        log.copy_tail(&found.tail)?;
    }
    if let Some(number) = found.unproven_start {
        rewrite_first_block(&*log.storage, number).map_err(io)?;
    }
    log.record_damage(&found.replayed.new_damage)?;
    let mut logs = found.replayed.logs;
    let mut opened = Opened {
        replicas: BTreeMap::new(),
        damaged: Vec::new(),
        report,
        log,
    };
    for (key, state) in &opened.log.replicas.all {
        let log = logs.remove(key).unwrap_or_default();
        match &state.damage {
            None => {
                opened
                    .replicas
                    .insert(key.shard, recovered(*key, state, log));
            }
            Some(damage) => {
                opened.damaged.push(Damaged {
                    key: *key,
                    damage: damage.clone(),
                    log,
                });
            }
        }
    }
    Ok(opened)
}

/// Whether a directory has no manifest, so that [`open`] would take it for a new one or refuse it.
#[must_use]
pub fn lacks_manifest(storage: &dyn Storage) -> bool {
    let is_absent = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
    (manifest::SLOTS.iter()).all(|slot| storage.open(slot).is_err_and(is_absent))
}

/// The highest shard of a directory, without an [`open`]. Until the manifest names a replica, it reads the
/// first file of the WAL.
#[must_use]
pub fn highest_shard(storage: &dyn Storage) -> Option<u16> {
    let slots = manifest::read(storage).ok()?;
    let checkpoints = slots.iter().filter_map(|slot| match slot {
        manifest::Slot::Valid(it) => Some(it),
        _ => None,
    });
    let named = checkpoints.clone().flat_map(|it| it.replicas.all.keys());
    named.map(|key| key.shard).max().or_else(|| {
        let newest = checkpoints.max_by_key(|it| it.generation)?;
        let wanted = wal::scan::Wanted {
            log_id: newest.log_id,
            first_lsn: newest.first_lsn,
            keeps_entries: false,
            check_lengths: true,
            check_bodies: true,
        };
        let file = wal::scan::scan(storage, newest.first_file, wanted).ok()?;
        let headers = file.records.iter().map(|it| &it.header);
        let created = headers.filter(|it| it.kind == wal::frame::kind::REPLICA_CREATED);
        created.map(|it| it.shard).max()
    })
}

fn recovered(key: ReplicaKey, state: &ReplicaState, log: LogIndex) -> Recovered {
    let segments = state.segments.iter();
    let segments = segments
        .map(|(id, meta)| SegmentRef {
            id: *id,
            meta: meta.clone(),
        })
        .collect();
    Recovered {
        key,
        name: state.name.clone(),
        log,
        flushed: state.flushed,
        segments,
    }
}

fn check(options: &Options) -> Result<(), OpenError> {
    let bytes = options.file_bytes;
    if !bytes.is_multiple_of(BLOCK as u64) || !(32 << 10..=4 << 30).contains(&bytes) {
        return Err(OpenError::Options(
            "the size of a WAL file must be a multiple of 4096 from 32 KiB to 4 GiB",
        ));
    }
    if options.budget_bytes / bytes < backpressure::LEAST_FILES {
        return Err(OpenError::Options(
            "the WAL budget must be at least six WAL files",
        ));
    }
    if options.resume_free_bytes < options.stop_free_bytes {
        return Err(OpenError::Options(
            "the free space at which writes resume must not be below that at which they stop",
        ));
    }
    Ok(())
}

/// Creates the first checkpoint; WAL files come after it is durable.
fn create(storage: &dyn Storage, options: &Options) -> Result<Surveyed, OpenError> {
    let io = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull => OpenError::DiskFull {
            needed: options.file_bytes * (START_FILES as u64 + 1),
        },
        _ => OpenError::io("creating the data directory", error),
    };
    storage.create_dir(wal::DIRECTORY).map_err(io)?;
    let checkpoint = Checkpoint {
        generation: 2,
        first_lsn: 1,
        log_id: options.log_id,
        epoch: 0,
        ..Checkpoint::default()
    };
    manifest::create(storage).map_err(io)?;
    let log_id = checkpoint.log_id;
    Ok(Surveyed {
        checkpoint,
        replayed: recovery::replay::Replayed::default(),
        live: Live::default(),
        free: Vec::new(),
        leftovers: Vec::new(),
        next_file: 0,
        place: None,
        unproven_start: None,
        numbers: Numbers {
            log_id,
            epoch: 0,
            next_lsn: 1,
            previous_lsn: 0,
            synced_lsn: 0,
        },
        tail: Vec::new(),
        report: RecoveryReport {
            created: true,
            ..RecoveryReport::default()
        },
    })
}

/// Syncs what recovery relies on. After a failed sync, the page cache may show a checkpoint or a file name
/// that is not on the disk.
fn settle(
    storage: &dyn Storage,
    checkpoint: &Checkpoint,
    options: &Options,
) -> Result<(), OpenError> {
    let io = |error| OpenError::io("making the manifest durable", error);
    manifest::settle(storage, checkpoint, options.plant).map_err(io)?;
    storage.sync_dir("").map_err(io)?;
    storage.sync_dir(wal::DIRECTORY).map_err(io)
}

/// Recovery tells a file in use from an empty one by its first block. After a failed sync that block is readable but
/// never becomes durable, and the link to the file may have the same fate. Its frame is no longer needed here.
fn rewrite_first_block(storage: &dyn Storage, number: u32) -> io::Result<()> {
    let (file, mut block) = (storage.open(&wal::file_path(number))?, [0; BLOCK]);
    let bytes = file.read_at(&mut block, 0)?;
    file.write_at(&block[..bytes], 0)?;
    file.sync()
}

/// Removes files that were being prepared when the last run ended.
fn clean(storage: &dyn Storage, leftovers: &[String]) -> Result<(), OpenError> {
    for name in leftovers {
        storage
            .remove(&format!("{}/{name}", wal::DIRECTORY))
            .map_err(|error| OpenError::io("removing an unfinished WAL file", error))?;
    }
    Ok(())
}

impl Log {
    /// Marks the file that is being written as in use.
    fn adopt_active(&mut self) {
        if let Some(number) = self.writer.file() {
            self.live.adopt(number, self.writer.numbers().next_lsn);
        }
    }

    /// Prepares a file to write and the reserve, even beyond the budget, because a WAL without them could
    /// never free space. On a full disk the node starts with the files that it has.
    fn fill_pool(&mut self) -> Result<(), OpenError> {
        let wanted = START_FILES - usize::from(self.writer.file().is_some());
        let most = self.options.budget_bytes / self.options.file_bytes + START_FILES as u64;
        while self.pool.len() < wanted && ((self.live.len() + self.pool.len()) as u64) < most {
            match self.prepare_now() {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(OpenError::io("preparing a WAL file", error)),
            }
        }
        Ok(())
    }

    /// Rewrites the tail that is not known to be durable. It uses one frame, so the rewrite is atomic.
    fn copy_tail(&mut self, tail: &[TailRecord]) -> Result<(), OpenError> {
        if tail.is_empty() {
            return Ok(());
        }
        let records: Vec<Record<'_>> = tail
            .iter()
            .map(|record| Record {
                header: record.header,
                body: &record.body,
            })
            .collect();
        let body_bytes = records.iter().map(|record| record.body.len()).sum();
        self.writer
            .leave_full(frame_bytes(records.len(), body_bytes));
        self.write_at_start(&records)
    }

    fn record_damage(&mut self, damaged: &BTreeSet<ReplicaKey>) -> Result<(), OpenError> {
        let of = |key: &ReplicaKey| {
            let state = self.replicas.all.get(key);
            let damage = state.and_then(|state| state.damage.as_ref());
            damage_record(*key, damage.expect("new damage is in the replica's state"))
        };
        let bodies: Vec<(RecordHeader, Vec<u8>)> = damaged.iter().map(of).collect();
        let records: Vec<Record<'_>> = bodies
            .iter()
            .map(|(header, body)| Record {
                header: *header,
                body,
            })
            .collect();
        // At most a few hundred bytes a replica; in pieces that fit the smallest file.
        records
            .chunks(64)
            .try_for_each(|piece| self.write_at_start(piece))
    }

    fn write_at_start(&mut self, records: &[Record<'_>]) -> Result<(), OpenError> {
        match self.write_frame(records, true) {
            Ok(_) => Ok(()),
            Err(WriteError::NoFile) => Err(OpenError::DiskFull {
                needed: self.options.file_bytes * START_FILES as u64,
            }),
            Err(WriteError::Disk(error)) => Err(OpenError::io("rewriting the WAL's tail", error)),
        }
    }
}
