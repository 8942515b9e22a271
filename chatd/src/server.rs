//! Starts a node and shuts it down gracefully.
//!
//! Start-up opens the data directory, binds the ports, joins the peers, starts the shards and then
//! accepts clients. A port in use or a directory with another owner is found before the WAL is
//! touched, and the admin port answers during recovery.
//!
//! A graceful shutdown refuses new sessions, notifies clients, completes their remaining requests,
//! syncs the WAL and exits with 0. A failed write exits with 1 without a drain. A panic outside a
//! connection's task exits the process immediately (`crash_report`).

mod admin_port;
mod announcement;
mod apps;
mod authentication;
pub mod check;
mod cluster;
mod cluster_settings;
mod crash_report;
mod data;
pub mod dev_cluster;
mod empty_start;
mod erasure_list;
pub mod keys;
mod lost_shards;
mod memory;
mod process;
pub mod recovery;
mod removal_list;
mod restore;
mod retry;
mod role;
mod shard_startup;
mod snapshot;
mod threads;
pub mod upgrade_check;
mod volume;

use std::{
    convert::Infallible,
    future::pending,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use chat_admin::LastPanic;
use chatd_core::session::{AppRateLimiter, SessionSettings};
use logstore::segment::MapLimits;
use tokio_rustls::TlsAcceptor;

use self::announcement::{Listening, announce};
use self::cluster_settings::Values;
use self::crash_report::CrashReporter;
use self::data::Data;
use self::process::Stop;
use crate::base::file_descriptors::{self, Needs};
use crate::base::private_dir::PrivateDir;
use crate::base::tls::{self, Certificate, Files};
use crate::base::watchdog::{self, Watchdog};
use crate::edge::admission::{Admission, Caps};
use crate::edge::auth::Authenticator;
use crate::edge::heartbeat::Heartbeat;
use crate::edge::listeners::{self, Bound, Edge, Listeners};
use crate::edge::page::Page;
use crate::edge::shared::Shared;
use crate::edge::websocket::upgrade;
use crate::edge::{overload, quic};
use crate::http::admin::drain::Drain;
use crate::http::admin::gauges::watch_disk;
use crate::http::admin::state::{Admin, Parts};
use crate::http::admin::{audit, port};
use crate::object_storage::media::Media;
use crate::object_storage::ownership::Ownership;
use crate::peer::{ClusterConfig, Membership};
use crate::settings::Settings;
use crate::shards::Shards;
use crate::shards::caller::Caller;
use crate::shards::caller::backends::Backends;
use crate::shards::mailboxes::{Bounds, Sessions, Signal};
use crate::shards::start::Join;
use crate::telemetry::metrics::Metrics;

/// How often a shutdown checks whether all sessions have closed.
const DRAIN_STEP: Duration = Duration::from_millis(20);
/// How long connections that were closed may linger.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often start-up checks whether all shards serve.
const READY_STEP: Duration = Duration::from_millis(200);
/// The most segment files that a flush and a sweep have open at once.
const FLUSH_FILES: u64 = 32;

/// The parts of a running node.
struct Node {
    admin: Arc<Admin>,
    sessions: Arc<Sessions>,
    shards: Shards,
    /// The cluster membership, or `None` on a standalone node.
    membership: Option<Arc<Membership>>,
    listeners: Vec<Listeners>,
    join: Join,
    addresses: Vec<SocketAddr>,
    admin_address: SocketAddr,
    api_address: Option<SocketAddr>,
    crash_reporter: Arc<CrashReporter>,
    /// Holds the lock on the data directory until the node exits.
    _data: Data,
}

/// Runs a node until a signal or a failure stops it.
pub async fn run(settings: Settings) -> Result<()> {
    serve(&settings, |node| announce(&settings, &[node])).await
}

/// Runs one node, and calls `listens` when its ports are open.
async fn serve(settings: &Settings, listens: impl FnOnce(Listening)) -> Result<()> {
    process::use_small_pages();
    let mut stop = Stop::listen().context("the signal handlers cannot be installed")?;
    let Some(node) = start(settings, &mut stop).await? else {
        return Ok(());
    };
    listens(Listening {
        clients: node.addresses.clone(),
        admin: node.admin_address,
        api: node.api_address,
        data: settings.data.clone(),
    });
    tokio::spawn(crate::http::admin::clock_jumps::watch(Arc::clone(
        &node.admin,
    )));
    tokio::spawn(crate::http::admin::client_balance::run(
        Arc::clone(&node.admin),
        node.shards.clone(),
        settings.edge.rebalance_per_second,
    ));
    tokio::spawn(follow_recovery(
        Arc::clone(&node.admin),
        Arc::clone(&node.crash_reporter),
    ));
    let failed = tokio::select! {
        name = stop.next() => {
            tracing::info!(signal = name, "shutting down gracefully; send the signal again to stop at once");
            None
        }
        reason = node.shards.failed() => Some(reason),
        never = stop_serving_when_removed(settings, &node) => match never {},
    };
    tokio::select! {
        () = close(settings, &node, failed.is_some()) => {}
        name = stop.next() => {
            tracing::warn!(signal = name, "stopping without waiting for clients");
            node.join.skip_flushes();
        }
    }
    // The WAL is synced even if clients are still connected.
    let join = node.join;
    tokio::task::spawn_blocking(move || join.stop())
        .await
        .context("the shard threads did not exit")?;
    match failed {
        Some(reason) => bail!("the node has stopped: {reason}"),
        None => Ok(()),
    }
}

/// Closes the client ports once the node is removed from its cluster. The process stays, so that the
/// admin port can say why and a supervisor does not restart it in a loop.
async fn stop_serving_when_removed(settings: &Settings, node: &Node) -> Infallible {
    if let Some(membership) = &node.membership {
        membership.removed().await;
        node.admin.removed();
        // Without links no request can complete, so clients are not waited for.
        close(settings, node, true).await;
    }
    pending().await
}

/// Starts a node. Returns `None` if a signal stops it while it waits to join, or after its removal.
async fn start(settings: &Settings, stop: &mut Stop) -> Result<Option<Node>> {
    let data = open_data(settings)?;
    let crash_reporter = CrashReporter::new(data.note(), env!("CARGO_PKG_VERSION"));
    let watchdog = {
        let crash_reporter = Arc::clone(&crash_reporter);
        Watchdog::new(move |ended| crash_reporter.end(ended))
    };
    let workers = tokio::runtime::Handle::current().metrics().num_workers();
    let (connections, tcp) = connections(settings, &data, workers)?;
    let certificate = certificate(settings, data.folder())?;
    let bind = || bind(settings, workers, certificate.is_some());
    let bound = bind()?;
    let admin_listener = bind_admin(settings).await?;
    let admin_address = admin_listener.local_addr()?;
    let apps = apps::Apps::open(settings)?;

    let metrics = Arc::new(Metrics::new());
    let sessions = Arc::new(Sessions::new(data.node, bounds(settings)));
    let (authenticator, source) = authentication::authenticator(settings, workers, &metrics)?;
    count_task_panics(&metrics);
    let admission = Arc::new(Admission::new(
        caps(settings, connections, tcp),
        Arc::clone(&metrics),
    ));
    let drain_timeout = Duration::from_millis(settings.drain_timeout_ms());
    let admin = Arc::new(Admin::new(Parts {
        node: format!("{:016x}", data.node.0),
        level: Arc::clone(&data.level),
        watchdog: Arc::clone(&watchdog),
        last_panic: crash_reporter
            .last()
            .map(|(reason, unix_ms)| last_panic(reason, unix_ms)),
        sessions: Arc::clone(&sessions),
        admission: Arc::clone(&admission),
        authenticator: Arc::clone(&authenticator),
        metrics: Arc::clone(&metrics),
        ownership: Arc::new(Ownership::open(settings)?),
        drain: Drain::new(Arc::clone(&sessions), Arc::clone(&admission), drain_timeout),
        gauges: admin_port::gauge_sources(settings, certificate.clone())?,
        limits: settings.protocol_limits(),
    }));
    let disk = admin.parts.gauges.data.clone();
    tokio::spawn(watch_disk(disk, Arc::clone(&metrics)));
    admin_port::serve(settings, admin_listener, &admin)?;
    tracing::info!(address = %admin_address, "the admin port answers; the WAL is read next");
    if cluster::is_removed(&data)? {
        drop(bound);
        admin.removed();
        stop.next().await;
        return Ok(None);
    }
    let entered = cluster::enter(settings, &data, &watchdog).await?;
    let membership = entered.as_ref().map(|it| Arc::clone(&it.membership));
    let Some(bound) = await_membership(entered.as_ref(), &admin, stop, bound, bind).await? else {
        return Ok(None);
    };
    let panicked = crash_reporter.down();
    let opened = shard_startup::open(settings, &data, entered, &admin, panicked, stop);
    let Some((shards, join)) = Box::pin(opened).await? else {
        return Ok(None);
    };

    let heartbeat = Arc::new(Heartbeat::new(Arc::clone(&sessions), workers));
    for worker in 0..heartbeat.workers() {
        tokio::spawn(watchdog.task("heartbeat", Arc::clone(&heartbeat).run(worker)));
    }
    if let Some(source) = source {
        let keys = source.follow(Arc::clone(&authenticator));
        tokio::spawn(watchdog.task("keys", keys));
    }
    authentication::end_sessions_of_withdrawn_keys(&admin);
    let shared = shared(settings, &shards, &admin, heartbeat, authenticator, &apps)?;
    shard_startup::spawn_tasks(settings, &admin, &shards, &shared.media)?;
    let backends = spawn_overload(&admin, &admission, &shared, settings);
    let addresses = Vec::from_iter(bound.iter().map(|bound| bound.address));
    let api_address = apps.api_address();
    apps::follow_policies(settings, &admin, &shards, &backends)?;
    apps.serve(settings, &admin, &addresses, &shared, backends)?;
    let listener_parts = ListenerParts {
        bound,
        certificate,
        secret: data.secret()?,
        watchdog,
    };
    let listeners = open_listeners(settings, listener_parts, shared, Arc::clone(&admin))?;
    let pace = settings.audit.events_per_second;
    tokio::spawn(audit::walk(shards.clone(), metrics, pace));
    Ok(Some(Node {
        admin,
        sessions,
        shards,
        membership,
        listeners,
        join,
        addresses,
        admin_address,
        api_address,
        crash_reporter,
        _data: data,
    }))
}

fn open_data(settings: &Settings) -> Result<Data> {
    if dev_cluster::is_cluster(&settings.data) {
        bail!(
            "{} holds a cluster of several nodes: start it with --dev --nodes",
            settings.data.display()
        );
    }
    empty_start::check_volume(settings)?;
    let data = Data::open(&settings.data, rand::random)?;
    restore::check(settings, &data)?;
    let shards = cluster::shard_count(settings, ClusterConfig::read(data.folder())?.as_ref())?;
    Values::of(settings).check_shards(Values::previous(data.folder())?, shards)?;
    Ok(data)
}

async fn bind_admin(settings: &Settings) -> Result<tokio::net::TcpListener> {
    let address = settings.admin.listen;
    let bound = tokio::net::TcpListener::bind(address).await;
    Ok(bound.map_err(|error| listeners::bind_error(address, "TCP", "admin.listen", error))?)
}

/// Returns the client sockets once the node is standalone or a member, or `None` if it is stopped
/// first. Bootstrap may take days, so the sockets are closed meanwhile and clients fail over at once.
async fn await_membership(
    entered: Option<&cluster::Entered>,
    admin: &Admin,
    stop: &mut Stop,
    bound: Vec<Bound>,
    bind: impl FnOnce() -> Result<Vec<Bound>>,
) -> Result<Option<Vec<Bound>>> {
    let Some(entered) = entered else {
        return Ok(Some(bound));
    };
    admin.joins(&entered.membership);
    let bound = entered.membership.record().is_some().then_some(bound);
    tokio::select! {
        _ = entered.membership.joined() => bound.map_or_else(bind, Ok).map(Some),
        name = stop.next() => {
            tracing::info!(signal = name, "stopping while awaiting bootstrap");
            Ok(None)
        }
    }
}

/// Binds the client sockets. QUIC is bound only if there is a certificate.
fn bind(settings: &Settings, workers: usize, quic: bool) -> Result<Vec<Bound>> {
    let udp = quic.then(|| listeners::Udp {
        sockets: threads::quic_endpoints(settings, workers),
        buffer_bytes: settings.edge.udp_buffer_bytes,
    });
    Ok(listeners::bind_all(&settings.listen, workers, udp)?)
}

/// Starts load shedding, and returns where the server API reports its load.
fn spawn_overload(
    admin: &Admin,
    admission: &Arc<Admission>,
    shared: &Shared,
    settings: &Settings,
) -> Arc<Backends> {
    let (watchdog, apps) = (&admin.parts.watchdog, &shared.websocket.apps);
    let backends = Arc::new(Backends::new(Arc::clone(apps)));
    let watched = overload::monitor::Watched::new(
        admission,
        &shared.sessions,
        apps,
        &backends,
        &shared.shards,
    );
    let overload = overload::monitor::watch(
        watched,
        Arc::clone(&admin.parts.metrics),
        settings.edge.memory_bytes,
    );
    tokio::spawn(watchdog.task("overload", overload));
    let sources = overload::sources::report(
        shared.shards.clone(),
        Arc::clone(&backends),
        Arc::clone(&admin.parts.metrics),
    );
    tokio::spawn(watchdog.task("load sources", sources));
    backends
}

/// The sockets, certificate and secret from which the client listeners are built.
struct ListenerParts {
    bound: Vec<Bound>,
    certificate: Option<Arc<Certificate>>,
    secret: [u8; 32],
    watchdog: Arc<Watchdog>,
}

fn last_panic(reason: String, unix_ms: u64) -> LastPanic {
    tracing::warn!(
        reason,
        unix_ms,
        "an earlier run of this node exited with a panic"
    );
    LastPanic { reason, unix_ms }
}

/// Counts and logs panics in the tasks of connections and libraries, which terminate only that task.
fn count_task_panics(metrics: &Arc<Metrics>) {
    let metrics = Arc::clone(metrics);
    watchdog::on_task_panic(move |at, text| {
        metrics.task_panics.inc();
        tracing::error!(
            at,
            text,
            "a task has panicked: its connection is closed, and the node keeps running"
        );
    });
}

/// The number of connections, and of those over TCP. The latter get the file descriptors that the node does
/// not need itself.
fn connections(settings: &Settings, data: &Data, workers: usize) -> Result<(usize, usize)> {
    let shards = cluster::shard_count(settings, ClusterConfig::read(data.folder())?.as_ref())?;
    let limit = file_descriptors::raise_limit();
    let wanted = memory::sizes(settings, shards).connections;
    if let Some(reserved) = settings.edge.reserved.filter(|it| *it >= wanted) {
        tracing::warn!(
            "edge.reserved is {reserved}, but memory allows only {wanted} connections, so clients can \
             authenticate only one at a time: lower edge.reserved or set edge.max_connections"
        );
    }
    let log = volume::log_options(settings, shards)?;
    let needs = Needs {
        // The WAL's budget and pool, plus the files for control records, one being created, and the
        // manifest.
        log_files: log.budget_bytes / log.file_bytes + log.pool_files as u64 + 4,
        segments: MapLimits::DESCRIPTORS as u64
            + u64::from(threads::background(settings))
                * (2 * logstore::merge::MAX_OPEN_FILES as u64 + FLUSH_FILES),
        listeners: (settings.listen.len() * 2 * workers + 1) as u64,
        admin: (port::CONNECTIONS
            + 1
            + settings
                .api
                .listen
                .map_or(0, |_| apps::api_connections(settings))) as u64,
    };
    let connections = needs.connections(limit, wanted)?;
    file_descriptors::refill();
    // A limit that only memory would allow is no reason for a warning.
    let expected = settings
        .edge
        .max_connections
        .unwrap_or(memory::MIN_CONNECTIONS);
    if connections < expected {
        tracing::warn!(
            limit,
            connections,
            "edge.max_connections is {wanted}, but the file descriptor limit allows only \
             {connections} connections over TCP: raise it (`ulimit -n`, LimitNOFILE)"
        );
    }
    Ok((wanted, connections))
}

fn bounds(settings: &Settings) -> Bounds {
    Bounds {
        session_bytes: settings.edge.outbound_session_bytes,
        total_bytes: memory::sizes(settings, settings.cluster.shards).outbound_bytes,
        ..Bounds::default()
    }
}

fn caps(settings: &Settings, connections: usize, tcp: usize) -> Caps {
    Caps {
        connections,
        tcp,
        unauthenticated: settings.edge.handshakes_at_once,
        reserved: settings.reserved_of(tcp),
        unauthenticated_per_address: settings.edge.handshakes_per_address,
        per_address_per_second: settings.edge.connects_per_second,
        per_address_burst: settings.edge.connects_burst,
        trusted: settings.edge.trusted_proxies.clone(),
    }
}

/// The certificate that the settings name, or the one for `dev`.
fn certificate(settings: &Settings, data: &PrivateDir) -> Result<Option<Arc<Certificate>>> {
    let files = match (&settings.tls.certificate, &settings.tls.key) {
        (Some(certificate), Some(key)) => Files {
            certificate: certificate.clone(),
            key: key.clone(),
        },
        _ if settings.dev => tls::dev_files(data)?,
        _ => return Ok(None),
    };
    let certificate = Certificate::load(files).context("tls.certificate and tls.key")?;
    Ok(Some(Arc::new(certificate)))
}

fn shared(
    settings: &Settings,
    shards: &Shards,
    admin: &Admin,
    heartbeat: Arc<Heartbeat>,
    authenticator: Arc<Authenticator>,
    apps: &apps::Apps,
) -> Result<Arc<Shared>> {
    let (sessions, metrics) = (&admin.parts.sessions, &admin.parts.metrics);
    let caller = Caller::new(Arc::clone(sessions), shards.clone());
    let media = Media::open(
        settings,
        admin.membership().is_some(),
        caller.clone(),
        &admin.parts.ownership,
        metrics,
    )?;
    let sweep = crate::workers::files::sweep(Arc::clone(&media), caller);
    tokio::spawn((admin.parts.watchdog).task("media sweep", sweep));
    let (web_push, hooks) = (apps.web_push(settings), apps.hooks(settings, metrics));
    // The key is new at every start, so an old resume token costs its client one round trip.
    let mut common = SessionSettings {
        mailbox_bytes: settings.edge.outbound_session_bytes,
        apps: Arc::new(AppRateLimiter::new(settings.limits.app_sends_per_second)),
        retries: shards.peers().has_others(),
        is_doubling: Arc::clone(&shards.is_doubling),
        hooks: Arc::clone(&hooks.apps),
        ..SessionSettings::new(settings.protocol_limits(), rand::random())
    };
    common
        .capabilities
        .extend(web_push.is_some().then(|| "push".to_owned()));
    common.web_push = web_push;
    common
        .capabilities
        .extend(media.is_on().then(|| "media".to_owned()));
    let with_heartbeat = |heartbeat_ms| {
        Arc::new(SessionSettings {
            heartbeat_ms,
            ..common.clone()
        })
    };
    Ok(Arc::new(Shared {
        media,
        hooks,
        sessions: Arc::clone(sessions),
        heartbeat,
        shards: shards.clone(),
        authenticator,
        metrics: Arc::clone(metrics),
        websocket: with_heartbeat(settings.edge.websocket_heartbeat_ms),
        quic: with_heartbeat(settings.edge.quic_heartbeat_ms),
        reconnect_within_ms: settings.edge.reconnect_within_ms,
    }))
}

fn open_listeners(
    settings: &Settings,
    listener_parts: ListenerParts,
    shared: Arc<Shared>,
    admin: Arc<Admin>,
) -> Result<Vec<Listeners>> {
    let ListenerParts {
        bound,
        certificate,
        secret,
        watchdog,
    } = listener_parts;
    let quic = match &certificate {
        Some(certificate) => Some(quic::server_config(
            certificate.quic()?,
            settings.edge.quic_moves,
        )),
        None => None,
    };
    let tls = match &certificate {
        Some(certificate) => Some(TlsAcceptor::from(certificate.tcp()?)),
        None => None,
    };
    if let Some(certificate) = certificate {
        tokio::spawn(watchdog.task("certificate", certificate.follow()));
    }
    let page = settings
        .serves_web()
        .then(|| Page::new(settings.dev, &shared.media.origins()));
    let edge = Arc::new(Edge {
        shared,
        watchdog,
        admission: Arc::clone(&admin.parts.admission),
        readiness: Box::new(move || Box::pin(Arc::clone(&admin).takes_clients())),
        tls,
        plain: settings.mode().plain,
        proxy_protocol: settings.edge.proxy_protocol,
        forwarded_for: settings.edge.forwarded_for,
        rules: upgrade::Rules {
            head_bytes: settings.edge.http_header_bytes,
            local_origins_only: settings.dev,
        },
        page,
        handshake_timeout_ms: settings.edge.handshake_timeout_ms,
    });
    bound
        .into_iter()
        .map(|bound| {
            edge.listen(bound, quic.as_ref(), &secret)
                .context("a socket cannot be used")
        })
        .collect()
}

/// Waits until every shard serves or has stopped, and then records in the crash report that this
/// start succeeded.
async fn follow_recovery(admin: Arc<Admin>, crash_reporter: Arc<CrashReporter>) {
    let began = Instant::now();
    loop {
        // A node that has learnt of its removal has no status any more.
        let Some(status) = admin.status().await else {
            return;
        };
        let settled = |shard| crash_report::has_started(shard, &status.node);
        if status.silent_threads == 0 && status.shards.iter().all(settled) {
            crash_reporter.settle();
            if status.ready {
                let seconds = began.elapsed().as_secs_f64();
                tracing::info!(shards = status.shards.len(), seconds, "every shard serves");
            }
            return;
        }
        tokio::time::sleep(READY_STEP).await;
    }
}

/// The time for a batch of ACKs to find an entry and be committed.
const LAST_BATCH_WITHIN: Duration = Duration::from_millis(200);

/// Stops accepting clients, drains them unless the node has failed, and closes their connections.
async fn close(settings: &Settings, node: &Node, failed: bool) {
    node.admin.parts.drain.begin_shutdown();
    for listeners in &node.listeners {
        listeners.stop_accepting();
    }
    let had_clients = !node.sessions.is_empty();
    if !failed {
        node.sessions.signal_all(Signal::Drain);
        let timeout = Duration::from_millis(settings.drain_timeout_ms());
        until_empty(&node.sessions, timeout).await;
    }
    node.sessions.signal_all(Signal::Stop);
    until_empty(&node.sessions, CLOSE_TIMEOUT).await;
    for listeners in &node.listeners {
        listeners.wait_idle(CLOSE_TIMEOUT).await;
    }
    if had_clients && !failed {
        // The clients' last-seen times are stored with the next batch of ACKs, which a stopping shard drops.
        let batched = Duration::from_millis(settings.shards.ack_flush_ms);
        tokio::time::sleep(batched + LAST_BATCH_WITHIN).await;
    }
    let parts = &node.admin.parts;
    if let Some(destination) = node.admin.backups.get().filter(|_| !failed) {
        let caller = Caller::new(Arc::clone(&node.sessions), node.shards.clone());
        removal_list::flush(destination, &parts.ownership, &caller).await;
    }
}

async fn until_empty(sessions: &Sessions, at_most: Duration) {
    let empty = async {
        while !sessions.is_empty() {
            tokio::time::sleep(DRAIN_STEP).await;
        }
    };
    if tokio::time::timeout(at_most, empty).await.is_err() {
        tracing::info!(sessions = sessions.len(), "clients are still connected");
    }
}
