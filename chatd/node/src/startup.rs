//! Start-up: builds a node's state machines from its data directory. It recovers the WAL, creates the
//! shards at the first start and opens their segments. A shard that cannot be opened stays down, and the
//! others serve.

use std::{collections::BTreeMap, io, sync::Arc};

use chat_proto::ids::{NodeId, ReplicaId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::replication::topology::placement::{PlacedReplica, Placement};
use chatd_core::replication::topology::split::MAX_SPLIT_SHARDS;
use chatd_core::runtime::{
    ENTRY_COST, Host, HostError, HostSettings, ShardPosition, ToHost, largest_entry_bytes,
};
use chatd_core::schema::command::MAX_ENTRY_BYTES;
use chatd_core::schema::rows::settings::current;
use chatd_core::shard::settings;
use logstore::{
    cache::BlockCache,
    engine::{self, Append, Log, LogError, Recovered},
    flush, inspect,
    log_index::LogIndex,
    loss,
    replicas::ReplicaKey,
    segment::{MapLimits, SegmentFiles, SegmentOptions},
    shard::{Shard, ShardError},
    storage::Storage,
};

use crate::{
    generation_bump::Losses,
    identity::Identity,
    log_writer::LogWriter,
    merger::Merger,
    queues::Queues,
    repair::STANDALONE_ADVICE,
    rows::Rows,
    segments::ReceiveLimits,
    wal_space::{self, LogTooSmall, SharedWalSpace},
    worker::{ReplicaSet, Unopened, Volume, Worker},
};

/// The configuration from which a node is opened.
#[derive(Clone)]
pub struct Config {
    /// The data directory.
    pub storage: Arc<dyn Storage>,
    /// How the log is laid out.
    pub engine: engine::Options,
    /// How segments are written.
    pub segments: SegmentOptions,
    /// Bytes of decompressed blocks that are kept.
    pub cache_bytes: usize,
    /// Bytes of small rows that are kept, such as the heads of inboxes.
    pub row_cache_bytes: usize,
    /// How many segments may be mapped.
    pub maps: MapLimits,
    /// How many workers share the shards.
    pub workers: usize,
    /// How many ranges the map has. A member takes it from its cached topology, and a standalone node uses it at
    /// the first start only.
    pub shards: u16,
    /// How often a member's shards have doubled, by the same topology.
    pub doublings: u32,
    /// What each host is told; `map` and `entry_bytes` follow from what the directory holds, and
    /// `hosts`, `held_bytes` and `memory` from `workers`.
    pub host: HostSettings,
    /// Shards that have panicked again and again, and where: they stay down.
    pub panicked: Vec<Panicked>,
    /// The initial voters of each shard, the system shard first. They are used at the first start only, and
    /// the list is empty on a node that joins later. It is `None` for a standalone node, where a shard with other voters
    /// stays down.
    pub initial_voters: Option<Vec<Vec<PlacedReplica>>>,
    /// Whether the directory has held a WAL before. If that is missing it is not recreated, because
    /// other nodes rely on votes that this node would have forgotten.
    pub has_voted: bool,
}

impl Config {
    fn volume(&self) -> Volume {
        Volume {
            storage: Arc::clone(&self.storage),
            reserve_bytes: self.engine.resume_free_bytes,
        }
    }

    /// Whether this node starts out with a replica of the shard.
    fn has_copy(&self, shard: u16) -> bool {
        let voters = self.initial_voters.as_ref();
        let mut voters = voters
            .and_then(|all| all.get(usize::from(shard)))
            .into_iter()
            .flatten();
        self.initial_voters.is_none() || voters.any(|voter| voter.node == self.host.node.0)
    }
}

/// A shard that would panic again if it were stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Panicked {
    /// Its number; 0 is the system shard.
    pub shard: u16,
    /// The log index at which it panicked.
    pub position: u64,
}

/// Callbacks that record the current shard and log index for a crash report.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// The log of a shard is looked at, or none any more.
    pub opens: fn(Option<ShardPosition>),
    /// A position of a shard is applied.
    pub applies: fn(ShardId, u64),
}

impl Hooks {
    /// Hooks that do nothing.
    pub const NONE: Self = Self {
        opens: |_| {},
        applies: |_, _| {},
    };
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The engine refuses it.
    #[error(transparent)]
    Engine(#[from] engine::OpenError),
    /// The log cannot be written.
    #[error("the WAL cannot be written: {0}")]
    Log(#[from] LogError),
    /// The largest request, or all flushes, would not fit.
    #[error(transparent)]
    LogTooSmall(#[from] LogTooSmall),
    /// A shard's log and Raft do not fit.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The log is gone.
    #[error(
        "its log is gone, and with it what this node has acknowledged to the other nodes of its \
         cluster: put the directory back as it was. The others serve without it"
    )]
    Forgotten,
    /// A segment needs a newer version.
    #[error(transparent)]
    Segment(ShardError),
    /// Something could not be read or removed.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// What the system said.
        source: io::Error,
    },
}

/// A shard that cannot run on this node, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Down {
    /// Its number; 0 is the system shard.
    pub shard: u16,
    /// Why, and what to do.
    pub reason: String,
}

/// An opened node, whose state machines are ready to be stepped.
pub struct Node {
    /// Which shard owns which keys.
    pub map: Arc<ShardMap>,
    /// Shards by [`worker_of`].
    pub workers: Vec<Worker>,
    /// The one log of all of them.
    pub log: LogWriter,
    /// Executes the merges of all workers.
    pub merger: Merger,
    /// How long the queues between them are.
    pub queues: Queues,
    /// What the snapshots that it receives may use.
    pub snapshots: Arc<ReceiveLimits>,
    /// The data losses that were accepted since the last start. The flusher's driver completes them.
    pub losses: Losses,
    /// Shards that are not stepped.
    pub down: Vec<Down>,
    /// Whether the disk is full. A node starts on a full disk too, to serve reads.
    pub disk_full: bool,
    /// Files that a crash had left of unfinished segments.
    pub removed: Vec<String>,
}

/// Which of so many workers owns a shard.
#[must_use]
pub fn worker_of(shard: ShardId, workers: usize) -> usize {
    usize::from(shard.0) % workers
}

/// Opens the directory, or creates one in an empty directory. Returns before the shards have
/// replayed their logs: that is the workers' first task.
pub fn open(config: &Config, now: Now, hooks: Hooks) -> Result<Node, OpenError> {
    let Opened {
        mut log,
        map,
        shards,
        files,
        stuck,
        down,
        removed,
    } = open_directory(config)?;
    let disk_full = !log.check_space().map_or(true, |space| space.accepting);
    let most_bytes = MAX_ENTRY_BYTES.min(log.max_entry_bytes());
    let largest = largest_entry_bytes(&config.host.limits).max(most_bytes);
    let entry_bytes = ENTRY_COST.of(largest);
    let capacity_bytes = wal_space::capacity_bytes(&config.engine, entry_bytes);
    let wal_space = Arc::new(SharedWalSpace::new(capacity_bytes));
    let mut lost = loss::pending(&*config.storage).map_err(|source| OpenError::Io {
        what: "the records of accepted data losses cannot be read",
        source,
    })?;
    // A shard that is down announces its loss when it is back, so its record stays until then.
    lost.retain(|lost| shards.iter().any(|(_, shard)| shard.key().shard == *lost));
    let mut losses = Losses::new(Arc::clone(&config.storage), lost, config.host.seed);
    let (held_bytes, memory) = (Arc::default(), Arc::default());
    let snapshot_bytes = config.host.max_memory_bytes / 16;
    let limits = ReceiveLimits::new(config.engine.resume_free_bytes, snapshot_bytes);
    let count = config.workers.max(1);
    // A member's shards can double while it runs.
    let most_shards = config
        .initial_voters
        .as_ref()
        .map_or(0, |_| MAX_SPLIT_SHARDS)
        .max(map.count());

    let worker = |index| {
        let own = (0..=most_shards)
            .map(ShardId)
            .filter(|shard| worker_of(*shard, count) == index);
        let files = Arc::clone(&files);
        let replicas = ReplicaSet::new(
            config.host.node,
            own.collect(),
            files,
            config.segments,
            hooks.applies,
        );
        let host = Host::new(HostSettings {
            map: Arc::clone(&map),
            entry_bytes: most_bytes,
            // A standalone node's WAL can have more shards than the slots were sized for.
            cache_slots: config
                .host
                .cache_slots
                .div_ceil(map.len().div_ceil(config.shards.into())),
            hosts: config.workers.max(1) as u64,
            held_bytes: Arc::clone(&held_bytes),
            memory: Arc::clone(&memory),
            ..config.host.clone()
        });
        Worker::new(
            host,
            Arc::clone(&wal_space),
            Arc::clone(&limits),
            count,
            replicas,
            config.volume(),
        )
    };
    let mut workers: Vec<_> = (0..count).map(worker).collect();
    for (identity, shard) in shards {
        let id = ShardId(shard.key().shard);
        (hooks.opens)(Some(ShardPosition {
            shard: id,
            position: shard.log().last_position(),
            served: false,
        }));
        let worker = &mut workers[worker_of(id, count)];
        worker.own(now, shard, identity, &mut losses, hooks.applies)?;
    }
    (hooks.opens)(None);
    record_absent(&mut workers, config, &log, &stuck, &down);
    for worker in &mut workers {
        worker.host_mut().step(now, ToHost::DiskFull(disk_full));
    }
    Ok(Node {
        queues: Queues::new(count, usize::from(most_shards) + 1),
        map,
        workers,
        log: LogWriter::new(log, wal_space, stuck, entry_bytes, disk_full),
        merger: Merger::new(
            Arc::clone(&config.storage),
            config.engine.resume_free_bytes,
            config.host.compaction.bytes_per_second,
        ),
        snapshots: limits,
        losses,
        down,
        disk_full,
        removed,
    })
}

/// Tells the workers which shards do not run here, before anybody asks for those.
fn record_absent(
    workers: &mut [Worker],
    config: &Config,
    log: &Log,
    stuck: &[ReplicaKey],
    down: &[Down],
) {
    let (count, map) = (workers.len(), workers[0].host().map().clone());
    for shard in [SYSTEM].into_iter().chain(map.shards()) {
        let host = workers[worker_of(shard, count)].host_mut();
        if config.initial_voters.is_some() && host.store(shard).is_none() {
            host.set_down(shard, "its replicas are on other nodes".to_owned(), true);
        }
    }
    for key in stuck {
        workers[worker_of(ShardId(key.shard), count)].own_unopened(unopened(config, log, *key));
    }
    for Down { shard, reason } in down {
        let shard = ShardId(*shard);
        let host = workers[worker_of(shard, count)].host_mut();
        let voters = config.initial_voters.as_ref();
        let voters = voters.and_then(|initial_voters| initial_voters.get(usize::from(shard.0)));
        let has_peers = config.initial_voters.is_some() && voters.is_none_or(|it| it.len() > 1);
        host.set_down(shard, reason.clone(), has_peers);
    }
}

fn unopened(config: &Config, log: &Log, key: ReplicaKey) -> Unopened {
    let name = log.replica(key).map(|state| &state.name);
    let identity = name.and_then(|name| Identity::decode(name, config.host.node));
    Unopened {
        key,
        id: identity.map(|identity| identity.id),
        needs_rebuild: config.panicked.iter().all(|it| it.shard != key.shard),
        is_unused: log
            .replica(key)
            .is_some_and(|it| it.hard_state.term == 0 && it.flushed.0 == 0),
    }
}

/// The recovered contents of a data directory.
pub(crate) struct Opened {
    pub(crate) log: Log,
    map: Arc<ShardMap>,
    pub(crate) shards: Vec<(Identity, Shard)>,
    files: Arc<SegmentFiles>,
    /// Replicas that are never stepped.
    stuck: Vec<ReplicaKey>,
    pub(crate) down: Vec<Down>,
    removed: Vec<String>,
}

/// Opens the directory, or creates one in an empty directory.
pub(crate) fn open_directory(config: &Config) -> Result<Opened, OpenError> {
    // Opening would create a manifest, which the next start would take for that of a node without replicas.
    if config.has_voted && engine::lacks_manifest(&*config.storage) {
        return Err(OpenError::Forgotten);
    }
    let engine::Opened {
        mut log,
        mut replicas,
        damaged,
        ..
    } = {
        let largest = largest_entry_bytes(&config.host.limits);
        wal_space::check(&config.engine, largest, usize::from(config.shards) + 1)?;
        engine::open_within(
            Arc::clone(&config.storage),
            config.engine.clone(),
            config.host.max_recovery_bytes,
        )?
    };
    // A node whose replicas have all been retired has given out numbers.
    let is_new = log.next_replica() == 0 || config.initial_voters.is_none();
    if replicas.is_empty() && damaged.is_empty() && is_new {
        if config.has_voted && (0..=config.shards).any(|shard| config.has_copy(shard)) {
            return Err(OpenError::Forgotten);
        }
        replicas = create_shards(&mut log, config)?;
    } else if config.initial_voters.is_none() && !config.has_voted {
        // In a cluster, a replica without an identity has lost what it had acknowledged, and must not vote.
        name_shards(&mut log, config.host.node, &mut replicas)?;
    }
    let known = replicas
        .keys()
        .chain(damaged.iter().map(|damaged| &damaged.key.shard));
    // A cluster node does not hold every shard.
    let highest = match config.initial_voters {
        Some(_) => config.shards,
        None => known.copied().max().unwrap_or(config.shards),
    };

    // The data may have more shards than the settings of its first start say now.
    let largest = largest_entry_bytes(&config.host.limits);
    wal_space::check(&config.engine, largest, usize::from(highest) + 1)?;
    let mut stuck: Vec<_> = damaged.iter().map(|damaged| damaged.key).collect();
    let found = replicas
        .values()
        .map(|found| (found.key, &found.segments[..]));
    let removed =
        flush::sweep(&*config.storage, found, &stuck).map_err(|source| OpenError::Io {
            what: "files that a crash left behind cannot be removed",
            source,
        })?;
    let mut down = damaged.iter().map(down_shard).collect();
    stuck.extend(take_panicked(config, &mut replicas, &mut down));
    let files = segment_files(config)?;
    let shards = open_shards(config, replicas, &files, &mut down, &mut stuck)?;
    down.retain(|it| it.shard <= highest);
    // A standalone node has doubled shards if it was restored from a cluster's backup.
    let stored =
        |(_, shard): &(_, Shard)| Some(current(&Rows::new(shard.rows())).ok()??.map().doublings());
    let doublings = match config.initial_voters {
        Some(_) => config.doublings,
        None => shards.iter().filter_map(stored).max().unwrap_or(0),
    };
    Ok(Opened {
        log,
        map: Arc::new(ShardMap::new(highest, doublings)),
        shards,
        files,
        stuck,
        down,
        removed,
    })
}

/// The first start: a replica of each shard, the system shard included.
pub(crate) fn create_shards(
    log: &mut Log,
    config: &Config,
) -> Result<BTreeMap<u16, Recovered>, OpenError> {
    let first = log.next_replica();
    let identity = |key: ReplicaKey| {
        let Some(initial_voters) = &config.initial_voters else {
            return Identity::drawn(config.host.seed, config.host.node, key);
        };
        let voters = initial_voters[usize::from(key.shard)].clone();
        let own = voters.iter().find(|voter| voter.node == config.host.node.0);
        let id = ReplicaId(own.expect("only those are made").replica);
        Identity { id, voters }
    };
    let new = |shard| {
        let replica = first + u32::from(shard);
        let key = ReplicaKey { shard, replica };
        let recovered = Recovered {
            key,
            name: identity(key).encode(),
            log: LogIndex::new(),
            flushed: (0, 0),
            segments: Vec::new(),
        };
        (shard, recovered)
    };
    let own = (0..=config.shards).filter(|shard| config.has_copy(*shard));
    let replicas: BTreeMap<_, _> = own.map(new).collect();
    let creates = replicas
        .values()
        .map(|new| Append::CreateReplica { key: new.key });
    let appends: Vec<_> = creates.chain(replicas.values().map(naming)).collect();
    log.commit(&appends)?;
    Ok(replicas)
}

/// Stores an identity for each replica whose WAL has none, with the id under which it has voted.
fn name_shards(
    log: &mut Log,
    node: NodeId,
    replicas: &mut BTreeMap<u16, Recovered>,
) -> Result<(), OpenError> {
    let mut names = Vec::new();
    for recovered in replicas.values_mut().filter(|of| of.name.is_empty()) {
        recovered.name = Identity::of_nameless(node, recovered.key).encode();
        names.push(naming(recovered));
    }
    match log.commit(&names) {
        // A node with a full disk starts to serve reads. The next start stores the identities.
        Ok(_) | Err(LogError::Full { .. } | LogError::DiskFull { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn naming(recovered: &Recovered) -> Append {
    Append::NameReplica {
        key: recovered.key,
        name: recovered.name.clone(),
    }
}

/// Shards that would panic again stay down, as they are; the others serve.
fn take_panicked(
    config: &Config,
    replicas: &mut BTreeMap<u16, Recovered>,
    down: &mut Vec<Down>,
) -> Vec<ReplicaKey> {
    let mut keys = Vec::new();
    for Panicked { shard, position } in &config.panicked {
        let Some(recovered) = replicas.remove(shard) else {
            continue;
        };
        keys.push(recovered.key);
        down.push(Down {
            shard: *shard,
            reason: format!(
                "it has panicked twice at position {position}, which is a defect of this version \
                 and not data loss: report the location that `chatctl doctor` shows, and start a version \
                 that fixes it. To try this one again, remove the file PANIC from the data \
                 directory of the stopped node"
            ),
        });
    }
    keys
}

pub(crate) fn segment_files(config: &Config) -> Result<Arc<SegmentFiles>, OpenError> {
    if config.initial_voters.is_some() {
        // A stale fence does no harm, so a full disk need not stop the start.
        drop(inspect::lift_stale_fences(&*config.storage));
    }
    SegmentFiles::planted(
        Arc::clone(&config.storage),
        BlockCache::new(config.cache_bytes),
        config.maps,
        config.engine.plant,
    )
    .inspect(|files| files.set_row_cache_bytes(config.row_cache_bytes))
    .map_err(|source| OpenError::Io {
        what: "the directory of segments cannot be created",
        source,
    })
}

/// A shard with a corrupt segment is repaired if it has other replicas. Otherwise it stays down,
/// and the other shards serve.
fn open_shards(
    config: &Config,
    replicas: BTreeMap<u16, Recovered>,
    files: &Arc<SegmentFiles>,
    down: &mut Vec<Down>,
    stuck: &mut Vec<ReplicaKey>,
) -> Result<Vec<(Identity, Shard)>, OpenError> {
    let mut shards = Vec::with_capacity(replicas.len());
    for (shard, recovered) in replicas {
        let key = recovered.key;
        match open_shard(config, recovered, files)? {
            Ok(opened) => shards.push(opened),
            Err(reason) => {
                stuck.push(key);
                down.push(Down { shard, reason });
            }
        }
    }
    Ok(shards)
}

/// One shard, with who votes in it as of what its segments hold; or why it stays down.
fn open_shard(
    config: &Config,
    recovered: Recovered,
    files: &Arc<SegmentFiles>,
) -> Result<Result<(Identity, Shard), String>, OpenError> {
    let Recovered {
        key,
        name,
        log,
        flushed,
        segments,
    } = recovered;
    let Some(mut identity) = Identity::decode(&name, config.host.node) else {
        let unknown = "its replica has no identity in the WAL that this version can read: start the \
                       version that wrote it, or, if the shard was begun empty in a cluster, leave it \
                       to the other nodes";
        return Ok(Err(unknown.to_owned()));
    };
    let has_peers = config.initial_voters.is_some() && identity.voters.len() != 1;
    let open = if has_peers {
        Shard::open_for_repair
    } else {
        Shard::open
    };
    let shard = match open(key, log, flushed.0, &segments, files, config.segments) {
        Ok(shard) => shard,
        Err(error @ ShardError::UnknownSegment { .. }) => return Err(OpenError::Segment(error)),
        Err(error) if has_peers => return Ok(Err(error.to_string())),
        Err(error) => return Ok(Err(format!("{error}. {STANDALONE_ADVICE}"))),
    };
    let placed = match settings::placed(&Rows::new(shard.rows())) {
        Ok(placed) => placed,
        // The host reads the voters when the worker restarts the repaired replica.
        Err(_) if has_peers && shard.has_corrupt_segment() => None,
        Err(unreadable) => return Ok(Err(unreadable.to_string())),
    };
    let has_learners = placed.as_ref().is_some_and(|it| !it.learners.is_empty());
    // A standalone replica has a new id if its identity was lost with a corrupt part of the WAL. The row
    // names the old one until the replica has led and flushed.
    let has_founded = matches!(identity.voters[..], [sole] if sole.replica == identity.id.0);
    let placed = placed.filter(|it| {
        !has_founded
            || it
                .sole_member_on(config.host.node)
                .is_none_or(|id| id == identity.id)
    });
    if let Some(Placement { voters, .. }) = placed {
        identity.voters = voters;
    }
    let votes = |voter: &PlacedReplica| voter.replica == identity.id.0;
    let is_only_member = matches!(&identity.voters[..], [sole] if votes(sole)) && !has_learners;
    if config.initial_voters.is_none() && (!is_only_member || changes_members(&shard)) {
        return Ok(Err(settings::MISSING_CLUSTER_CONFIGURATION.to_owned()));
    }
    Ok(Ok((identity, shard)))
}

/// Whether the unflushed log changes the Raft membership. A standalone node cannot run such a shard.
fn changes_members(shard: &Shard) -> bool {
    let log = shard.log();
    let tail = (shard.flushed() + 1).max(log.first_position())..=log.last_position();
    let mut tail = tail.filter_map(|position| log.entry(position));
    tail.any(|entry| entry.kind != 0)
}

fn down_shard(damaged: &engine::Damaged) -> Down {
    let damage = &damaged.damage;
    let lost = if damage.kept_to < damage.seen_to {
        format!(
            "Log indexes {} to {} are lost on this node",
            damage.kept_to + 1,
            damage.seen_to
        )
    } else {
        "No log entry is known to be lost".to_owned()
    };
    Down {
        shard: damaged.key.shard,
        reason: format!(
            "its WAL is corrupt: {}. {lost}; if no other replica exists, only `chatctl inspect \
             --accept-loss` on the stopped node lets the shard continue without the lost entries",
            damage.reason,
        ),
    }
}

#[cfg(test)]
pub(crate) mod tests;
