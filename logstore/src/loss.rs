//! Accepts data loss on a stopped node, after corruption that no peer can repair.
//!
//! A replica with a corrupt log is truncated to its last contiguous position. A segment that cannot be
//! opened has its header and footer rebuilt if all its blocks verify, which loses nothing. Otherwise the
//! whole replica must be emptied, because dropping one segment would silently roll back inbox heads,
//! deduplication rows and outboxes. [`begin_empty`] does that only if the caller confirms what will be
//! lost.
//!
//! Clients must learn that acknowledged data is gone. A loss therefore stays [`pending`] until the shard's
//! owner has announced it and called [`settle`]. The engine cannot detect a restore from a backup, so the
//! caller records one with [`note`].

use crate::{
    engine::{self, Append, LogError, OpenError, Opened, Options, Recovered},
    inspect,
    replicas::{Damage, ReplicaKey},
    segment::{
        SegmentMeta, Unrepairable,
        repair::{self, Proven},
    },
    storage::Storage,
};
use std::{io, sync::Arc};

/// The directory with one file, named by its shard, for each loss that has not been announced.
const DIRECTORY: &str = "losses";

/// The action that was taken to make a corrupt replica usable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// The log was truncated.
    Cut(Loss),
    /// The headers and footers of these segments were rebuilt, and nothing is lost.
    Rebuilt(Vec<String>),
}

/// The part of a replica's log that was discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The replica that lost them.
    pub key: ReplicaKey,
    /// The log ends here now.
    pub kept_to: u64,
    /// Positions from `kept_to` + 1 to this one were written and are lost, with
    /// anything the log does not name any more.
    pub seen_to: u64,
    /// What had happened.
    pub reason: String,
}

/// Describes the data that is lost when a replica is emptied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WholeLoss {
    /// The replica that begins empty.
    pub key: ReplicaKey,
    /// Positions up to here were written.
    pub last_position: u64,
    /// The segments that are given up with it.
    pub segments: Vec<LostSegment>,
}

/// A segment that is discarded when its replica is emptied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostSegment {
    /// Where the segment stands, or stood.
    pub path: String,
    /// Rows that are not postings.
    pub rows: u64,
    /// How many postings go with it.
    pub postings: u64,
    /// The segment's corruption, or `None` if it is intact but discarded with the others.
    pub damage: Option<String>,
}

impl WholeLoss {
    /// Rows that are lost; those of the log behind the segments not counted.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.segments.iter().map(|segment| segment.rows).sum()
    }
}

/// Why a loss was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum LossError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The shard is not corrupt.
    #[error("shard {0} is not damaged: there is no loss to accept")]
    NotDamaged(u16),
    /// The segments cannot be rebuilt, so the replica can only be emptied. Nothing was changed.
    #[error(
        "shard {} has segments that cannot be rebuilt from their blocks: it can only be emptied",
        .0.key.shard
    )]
    Whole(Box<WholeLoss>),
    /// What would be lost is not what was confirmed. Nothing was done.
    #[error("the data that shard {} would lose differs from what was confirmed", .0.key.shard)]
    Unconfirmed(Box<WholeLoss>),
    /// A segment is described in a form that this version does not know.
    #[error(
        "segment {id} of shard {shard} is described in a form that this version does not know: \
         use the version that wrote it, or a newer one"
    )]
    UnknownSegment {
        /// The shard whose log names the segment.
        shard: u16,
        /// The segment's number.
        id: u64,
    },
    /// What was decided could not be made durable.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The loss could not be recorded.
    #[error("the loss cannot be recorded in the data directory: {0}")]
    Note(io::Error),
    /// A segment cannot be rewritten, or its fence not be lifted.
    #[error("segment {path}: {source}")]
    Segment {
        /// The file of that segment.
        path: String,
        /// The disk's I/O error.
        source: io::Error,
    },
}

/// Durably truncates a shard's corrupt log, or rebuilds the headers and footers of its segments.
///
/// # Errors
/// See [`LossError`]; nothing is cut then.
pub fn accept_loss(
    storage: Arc<dyn Storage>,
    options: Options,
    shard: u16,
) -> Result<Accepted, LossError> {
    let mut opened = engine::open(Arc::clone(&storage), options)?;
    let damaged = opened
        .damaged
        .iter()
        .find(|damaged| damaged.key.shard == shard);
    let Some(damaged) = damaged else {
        return rebuild(&*storage, &opened, shard).map(Accepted::Rebuilt);
    };
    let key = damaged.key;
    let Damage {
        kept_to,
        seen_to,
        reason,
        ..
    } = damaged.damage.clone();
    // Before the cut: a note without a cut costs nothing, a cut without a note hides it.
    note(&*storage, shard).map_err(LossError::Note)?;
    opened.log.commit(&[Append::LossAccepted {
        key,
        position: kept_to,
        holes: opened.report.holes.clone(),
    }])?;
    opened.log.prove()?;
    Ok(Accepted::Cut(Loss {
        key,
        kept_to,
        seen_to,
        reason,
    }))
}

/// Replaces a replica whose segments cannot be rebuilt with a new, empty one. `confirmed` is the loss that
/// [`accept_loss`] reported.
///
/// # Errors
/// See [`LossError`]. Nothing is done if less or more would be lost now.
pub fn begin_empty(
    storage: Arc<dyn Storage>,
    options: Options,
    confirmed: &WholeLoss,
) -> Result<ReplicaKey, LossError> {
    let shard = confirmed.key.shard;
    let mut opened = engine::open(Arc::clone(&storage), options)?;
    match judge(&*storage, &opened, shard)? {
        Judged::Lost(lost) if lost == *confirmed => {}
        Judged::Lost(lost) => return Err(LossError::Unconfirmed(Box::new(lost))),
        Judged::Provable(_) => return Err(LossError::NotDamaged(shard)),
    }
    note(&*storage, shard).map_err(LossError::Note)?;
    let new = ReplicaKey {
        shard,
        replica: opened.log.next_replica(),
    };
    opened.log.commit(&[
        Append::RetireReplica { key: confirmed.key },
        Append::CreateReplica { key: new },
    ])?;
    opened.log.prove()?;
    Ok(new)
}

/// The result of checking a shard's segments.
enum Judged {
    /// All blocks of all segments are intact.
    Provable(Vec<(String, Proven)>),
    /// Some blocks are corrupt or missing.
    Lost(WholeLoss),
}

fn judge(storage: &dyn Storage, opened: &Opened, shard: u16) -> Result<Judged, LossError> {
    let recovered = opened.replicas.get(&shard);
    let recovered = recovered.ok_or(LossError::NotDamaged(shard))?;
    let Recovered { key, log, .. } = recovered;
    let (mut proven, mut segments, mut lost) = (Vec::new(), Vec::new(), false);
    for segment in &recovered.segments {
        let id = segment.id;
        let unknown = LossError::UnknownSegment { shard, id };
        let meta = SegmentMeta::decode(&segment.meta).ok_or(unknown)?;
        let path = meta.path_in(*key);
        let damage = match repair::prove(storage, &path, &meta) {
            Ok(found) => {
                proven.push((path.clone(), found));
                None
            }
            Err(Unrepairable::Io(source)) if source.kind() != io::ErrorKind::NotFound => {
                return Err(LossError::Segment { path, source });
            }
            Err(error) => Some(error.to_string()),
        };
        lost |= damage.is_some();
        segments.push(LostSegment {
            path,
            rows: meta.rows,
            postings: meta.postings,
            damage,
        });
    }
    Ok(if lost {
        Judged::Lost(WholeLoss {
            key: *key,
            last_position: log.last_position(),
            segments,
        })
    } else {
        Judged::Provable(proven)
    })
}

/// Rebuilds the corrupt headers and footers of a shard's segments, and lifts their fences.
fn rebuild(storage: &dyn Storage, opened: &Opened, shard: u16) -> Result<Vec<String>, LossError> {
    let proven = match judge(storage, opened, shard)? {
        Judged::Provable(proven) => proven,
        Judged::Lost(lost) => return Err(LossError::Whole(Box::new(lost))),
    };
    let failed = |path: &str| {
        let path = path.to_owned();
        |source| LossError::Segment { path, source }
    };
    let fences = inspect::fences(storage).map_err(failed("faults"))?;
    let mut rebuilt = Vec::new();
    for (path, found) in proven {
        let fenced = fences.contains(&path);
        if found.is_whole && !fenced {
            continue;
        }
        // A fenced one is written anew, too: the disk failed where it stood.
        repair::rebuild(storage, &path, &found).map_err(failed(&path))?;
        if fenced {
            inspect::lift(storage, &path).map_err(failed(&path))?;
        }
        rebuilt.push(path);
    }
    if rebuilt.is_empty() {
        return Err(LossError::NotDamaged(shard));
    }
    Ok(rebuilt)
}

/// Records that a shard may have lost acknowledged data. The loss then stays [`pending`].
///
/// # Errors
/// Returns the disk's I/O error; it may be called again.
pub fn note(storage: &dyn Storage, shard: u16) -> io::Result<()> {
    storage.create_dir(DIRECTORY)?;
    match storage.create(&path(shard)) {
        Ok(file) => file.sync()?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    storage.sync_dir(DIRECTORY)?;
    storage.sync_dir("")
}

fn path(shard: u16) -> String {
    format!("{DIRECTORY}/{shard:04}")
}

/// The shards with a loss that has not been announced.
///
/// # Errors
/// Returns the disk's I/O error.
pub fn pending(storage: &dyn Storage) -> io::Result<Vec<u16>> {
    match storage.list(DIRECTORY) {
        Ok(names) => Ok(names.iter().filter_map(|name| name.parse().ok()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Durably records that a shard's loss has been announced.
///
/// # Errors
/// Returns the disk's I/O error; it may be called again.
pub fn settle(storage: &dyn Storage, shard: u16) -> io::Result<()> {
    match storage.remove(&path(shard)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => storage.sync_dir(DIRECTORY),
    }
}
