//! Starts a node's shards and peer connections. The node is standalone, is a member of a cluster, or
//! awaits bootstrap.

mod growth;
mod local_media;
mod split_limits;

use std::{net::SocketAddr, path::Path, sync::Arc};

use anyhow::{Context as _, Result, bail};
use chat_node::{
    peers::Peers,
    startup::{self, Panicked},
};
use chatd_core::base::level::Level;
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::runtime::HostSettings;
use logstore::{
    loss,
    segment::{Compression, SegmentOptions},
    storage::disk::Disk,
};
use tokio::net::TcpListener;

use super::data::Data;
use super::{snapshot, volume};
use crate::base::private_dir::PrivateDir;
use crate::base::watchdog::{Role, Watchdog};
use crate::base::{file_descriptors, tls};
use crate::edge::listeners;
use crate::peer::membership::cluster_config;
use crate::peer::{
    BootstrapParameters, Certificates, ClusterConfig, Files, Links, Membership, NodeInfo,
    NodeParts, PeerListener, TopologyHandle, TopologySync, fence_former_members, register_address,
};
use crate::settings::Settings;
use crate::shards::start::Join;
use crate::shards::{Shards, start};

/// A file whose presence shows that the storage engine has used the directory.
const LOG: &str = "manifest-0";

/// The membership and the peer listener of a node that is not standalone.
pub(super) struct Entered {
    pub(super) membership: Arc<Membership>,
    peer_listener: Arc<PeerListener>,
}

/// Opens the peer listener. Returns `None` for a standalone node.
///
/// # Errors
/// If the listener cannot be opened, or a standalone node cannot become a cluster.
pub(super) async fn enter(
    settings: &Settings,
    data: &Data,
    watchdog: &Arc<Watchdog>,
) -> Result<Option<Entered>> {
    let record = ClusterConfig::read(data.folder())?;
    if record.is_none() && settings.cluster.join.is_empty() {
        return Ok(None);
    }
    let was_standalone = record.is_none() && data.path().join(LOG).exists();
    let copied = if was_standalone {
        growth::check(data)?;
        local_media::Copied::verify(settings).await?
    } else {
        None
    };
    // A directory whose node ID is not a member's must not vote.
    let own = record
        .as_ref()
        .map(|record| record.own(data.node))
        .transpose()?;
    let fixed = record
        .as_ref()
        .map(|record| record.credentials(data.folder(), data.node));
    let fixed = fixed.transpose()?.flatten();
    let (listen, certificates) = match (&own, fixed) {
        // With pinned certificates, the configuration also gives the address.
        (Some(own), Some(fixed)) => (own.address.parse()?, Certificates::fixed(fixed)?),
        _ => (settings.peer.listen, Certificates::load(files(settings)?)?),
    };
    let certificates = Arc::new(certificates);
    let shown = &certificates.current().shown;
    if let Some(own) = own.filter(|own| !own.has_shown(shown)) {
        bail!(
            "`peer.certificate` is for {}, but this node was registered as {}: use a \
             certificate with that as its first DNS name",
            shown.name,
            own.name.unwrap_or_default()
        );
    }
    let listener = TcpListener::bind(listen).await;
    let listener =
        listener.map_err(|error| listeners::bind_error(listen, "TCP", "peer.listen", error))?;
    let advertised = settings.peer.advertise.clone();
    let address = advertised.unwrap_or_else(|| listen.to_string());
    let wishes = BootstrapParameters {
        name: settings.cluster.name.clone(),
        shards: settings.cluster.shards,
        copies: settings.cluster.replicas,
    };
    let source = crate::object_storage::destination::Source::of(settings)?;
    let node_info = NodeInfo {
        node: format!("{:016x}", data.node.0),
        name: String::new(),
        client_address: client_address(settings),
        admin_address: Some(admin_address(settings, &address)),
        address,
        zone: settings.peer.zone.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        supported_level: Level::SUPPORTED.0,
        cluster: was_standalone.then(|| format!("{:016x}", rand::random::<u64>())),
        founds: None,
        restores: source
            .as_ref()
            .map(|it| format!("{} in {}", it.backup, it.location)),
        lost_shards: None,
        fenced: false,
        host: settings.cluster.host.clone(),
        wishes,
    };
    if record.is_none() && !was_standalone {
        tracing::info!(
            node = node_info.node,
            "this node is awaiting bootstrap: run chatctl cluster bootstrap NODE..., or for a \
             running cluster chatctl cluster add or replace"
        );
    }
    let join = settings.cluster.join.clone();
    let folder = PrivateDir::open(data.path())?;
    let membership = Membership::new(folder, node_info, Arc::clone(&certificates), join, record);
    let membership = Arc::new(membership.restoring(source));
    tokio::spawn(watchdog.task("peer certificates", certificates.follow()));
    let peer_listener = PeerListener::open(listener, &membership, &data.level, watchdog);
    if was_standalone {
        let config = node_config(settings, data, None, Vec::new())?;
        membership.grow(config).await.with_context(|| {
            let path = data.path().display();
            format!("{path} holds the data of a standalone node, which cannot become a cluster")
        })?;
    }
    copied.map_or(Ok(()), local_media::Copied::remove)?;
    local_media::complete_handover(settings, &membership).await;
    Ok(Some(Entered {
        membership,
        peer_listener,
    }))
}

/// Whether the storage engine has used the data directory.
pub(super) fn has_log(data: &Data) -> bool {
    is_used(data.path())
}

/// Like [`has_log`], for a directory that is not open.
pub(super) fn is_used(data: &Path) -> bool {
    data.join(LOG).exists()
}

/// Whether the data directory records that its node was removed from the cluster.
pub(super) fn is_removed(data: &Data) -> Result<bool> {
    let record = ClusterConfig::read(data.folder())?;
    Ok(record.is_some_and(|record| record.is_removed(data.node)))
}

/// Where clients reach this node, if that is known.
fn client_address(settings: &Settings) -> Option<String> {
    // A loopback address is useless to clients on other machines.
    let local = settings.peer.listen.ip().is_loopback();
    let is_reached = |address: &&SocketAddr| {
        let ip = address.ip();
        !ip.is_unspecified() && (local || !ip.is_loopback())
    };
    let listens = settings.listen.first().filter(is_reached);
    let advertised = settings.edge.advertise.clone();
    advertised.or_else(|| listens.map(ToString::to_string))
}

/// A port that listens on all addresses is reached at the host that other nodes know.
fn admin_address(settings: &Settings, peer_address: &str) -> String {
    let listen = settings.admin.listen;
    match peer_address.rsplit_once(':') {
        Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

pub(super) fn files(settings: &Settings) -> Result<Files> {
    let peer = &settings.peer;
    let (Some(certificate), Some(key)) = (&peer.certificate, &peer.key) else {
        bail!(
            "a member of a cluster needs a peer certificate for mutual TLS: set \
             `peer.certificate`, `peer.key` and `peer.ca`; `chatctl certs` makes such files"
        );
    };
    Ok(Files {
        own: tls::Files {
            certificate: certificate.clone(),
            key: key.clone(),
        },
        authorities: peer.ca.clone(),
    })
}

/// Starts the shards and the links to the other nodes.
pub(super) async fn start(
    settings: &Settings,
    data: &Data,
    entered: Option<Entered>,
    parts: NodeParts<'_>,
    panicked: Vec<Panicked>,
) -> Result<(Shards, Join, Option<TopologyHandle>)> {
    let record = entered
        .as_ref()
        .and_then(|entered| entered.membership.record());
    let clients = client_address(settings);
    let mut peers = Peers::new(data.node, [])
        .with_clients_at(clients.unwrap_or_default())
        .with_memory(super::memory::sizes(settings, settings.cluster.shards).peer_bytes);
    if let Some(record) = &record {
        peers = peers.in_cluster();
        peers.follow(&record.topology());
    }
    let is_new = !data.path().join(LOG).exists() && !cluster_config::has_voted(data.folder())?;
    if record.is_none() && is_new {
        // A new standalone node starts finalized. In a cluster, the bootstrap decides.
        data.level.raise(Level::SUPPORTED).await?;
    }
    let peers = Arc::new(peers.with_level(data.level.load()?));
    // The restore marker is removed once the restore has been announced.
    let restored = !loss::pending(&Disk::new(data.path())?)?.is_empty();
    let started = start_shards(settings, data, record.as_deref(), &peers, parts, panicked);
    let (shards, join) = started.await?;
    let (Some(entered), Some(record)) = (entered, record) else {
        return Ok((shards, join, None));
    };
    let limits = split_limits::of(settings, shards.map().count())?;
    entered.membership.split_limits.get_or_init(|| limits);
    // The marker must be durable before any peer can receive a vote.
    cluster_config::note_votes(data.folder())?;
    let watchdog = parts.watchdog;
    let topology = TopologySync::open(&entered.membership, &data.level, &shards, watchdog);
    let links = Links::open(
        &entered.membership,
        record.cluster,
        &topology,
        &peers,
        &shards,
        parts,
        restored,
    )?;
    entered.peer_listener.set_links(&links);
    tokio::spawn(watchdog.task("address", register_address(Arc::clone(&topology))));
    let former_members = fence_former_members(Arc::clone(&topology));
    tokio::spawn(watchdog.task("former members", former_members));
    if restored
        && record
            .topology()
            .replica_on(SYSTEM.0, data.node.0)
            .is_none()
    {
        // Other nodes choose the new generation. If the marker stayed, every start would discard
        // the peers' recorded WAL positions.
        loss::settle(&Disk::new(data.path())?, SYSTEM.0)?;
    }
    Ok((shards, join, Some(TopologyHandle::new(topology))))
}

async fn start_shards(
    settings: &Settings,
    data: &Data,
    record: Option<&ClusterConfig>,
    peers: &Arc<Peers>,
    parts: NodeParts<'_>,
    panicked: Vec<Panicked>,
) -> Result<(Shards, Join)> {
    let NodeParts {
        sessions,
        metrics,
        watchdog,
    } = parts;
    let config = start::Config {
        node: node_config(settings, data, record, panicked)?,
        background_threads: super::threads::background(settings),
        shares_merge_pace: settings.compaction.bytes_per_second.is_some(),
        scrub_bytes_per_second: settings.scrub.bytes_per_second,
        trace_log_writes: settings.log.trace_writes.clone(),
        max_queued_bytes: super::memory::sizes(settings, settings.cluster.shards).queue_bytes,
        watchdog: Arc::clone(watchdog),
        peers: Arc::clone(peers),
    };
    let (sessions, metrics) = (Arc::clone(sessions), Arc::clone(metrics));
    let (path, watchdog) = (settings.data.clone(), Arc::clone(watchdog));
    let start = move || watchdog.during(Role::Start, || Shards::start(config, sessions, metrics));
    let (shards, join) = tokio::task::spawn_blocking(start)
        .await?
        .map_err(|error| super::memory::explain(error.into()))
        .with_context(|| format!("the data directory {} cannot be used", path.display()))?;
    // A corrupt WAL can hide the number of shards until it is recovered.
    super::memory::check(settings, shards.map().len().try_into()?, None)?;
    Ok((shards, join))
}

/// The number of shards in the data directory. The setting counts only at the first start.
pub(super) fn shard_count(settings: &Settings, record: Option<&ClusterConfig>) -> Result<u16> {
    if let Some(record) = record {
        return Ok(record.topology().map().count());
    }
    let stored = logstore::engine::highest_shard(&Disk::new(settings.data.as_path())?);
    Ok(stored.unwrap_or(settings.cluster.shards))
}

/// The configuration of the storage engine and the shards. Without a record, the node is standalone.
pub(super) fn node_config(
    settings: &Settings,
    data: &Data,
    record: Option<&ClusterConfig>,
    panicked: Vec<Panicked>,
) -> Result<startup::Config> {
    let (own, log) = (&settings.shards, &settings.log);
    let compression = if log.compression {
        Compression::default()
    } else {
        Compression::None
    };
    let storage = Disk::new(data.path())?.reporting_shortages(file_descriptors::report);
    let shards = shard_count(settings, record)?;
    super::memory::check(settings, shards, None)?;
    let (engine, sizes) = (
        volume::log_options(settings, shards)?,
        super::memory::sizes(settings, shards),
    );
    tracing::info!(
        cache_bytes = sizes.block_cache_bytes,
        row_cache_bytes = sizes.row_cache_bytes,
        memtable_bytes = sizes.memtable_bytes,
        max_connections = sizes.connections,
        file_bytes = engine.file_bytes,
        budget_bytes = engine.budget_bytes,
        stop_free_bytes = engine.stop_free_bytes,
        resume_free_bytes = engine.resume_free_bytes,
        "opening the write-ahead log"
    );
    let max_shards = split_limits::max_shards(settings, &engine, shards);
    Ok(startup::Config {
        storage: Arc::new(storage),
        engine,
        segments: SegmentOptions {
            compression,
            ..SegmentOptions::default()
        },
        cache_bytes: sizes.block_cache_bytes,
        row_cache_bytes: sizes.row_cache_bytes,
        maps: super::memory::map_limits(),
        workers: super::threads::shards(settings),
        shards,
        doublings: record.map_or(0, |record| record.topology().doublings),
        host: HostSettings {
            bootstrap: record.map(|record| Arc::new(record.bootstrap())),
            level: data.level.load()?,
            limits: settings.protocol_limits(),
            outbox_bytes: settings.cluster.outbox_bytes,
            known_users_only: settings.cluster.known_users_only,
            ack_flush_ms: own.ack_flush_ms,
            grace_ms: crate::base::grace::ms(),
            outbox_resend_ms: own.outbox_resend_ms,
            presence_coalesce_ms: own.presence_coalesce_ms,
            slow_consumer_ms: own.slow_consumer_ms,
            flush_bytes: own.flush_bytes,
            memory_bytes: sizes.memtable_bytes,
            max_memory_bytes: sizes.max_unflushed_bytes,
            max_recovery_bytes: sizes.recovery_bytes,
            cache_slots: sizes.cache_slots,
            max_shards,
            compaction: volume::compaction_limits(settings)?,
            expiry_needs_revision: snapshot::expiry_needs_revision(data),
            user_devices: settings.limits.user_devices,
            new_inboxes_per_hour: settings.limits.new_inboxes_per_hour,
            // The stored shard map replaces this one when the data is read.
            ..HostSettings::new(data.node, rand::random(), Arc::new(ShardMap::even(1)))
        },
        panicked,
        initial_voters: record.map(|record| record.initial_voters_for(data.node)),
        has_voted: cluster_config::has_voted(data.folder())?,
    })
}
