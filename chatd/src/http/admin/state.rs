//! The parts of a node that the admin routes read, and the cached answers of the slow ones.
//!
//! The port answers before the data directory is open, so the shards and the membership are set later.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use axum::http::StatusCode;
use chat_admin::{ErrorCode, LastPanic, NodeDetails, Phase};
use chatd_core::base::level::Level;
use chatd_core::schema::settings::SettingsChange;
use tokio::sync::Mutex;

use super::drain::Drain;
use super::error::ApiError;
use super::gauges::Sources;
use super::readiness::{self, Probe};
use crate::base::watchdog::Watchdog;
use crate::edge::admission::Admission;
use crate::edge::auth::Authenticator;
use crate::object_storage::backup::inspection::Inspection;
use crate::peer::{
    self, ClusterSettings, DirectoryLevel, Membership, PeerStatuses, TopologyHandle,
};
use crate::shards::mailboxes::Sessions;
use crate::shards::{NodeStatus, Shards};
use crate::telemetry::metrics::Metrics;

/// How long the status of this node or of its peers is cached.
const FRESH_FOR: Duration = Duration::from_millis(100);

/// Why a removed node does not serve.
const REMOVED: &str = "this node was removed from its cluster or replaced, and serves no clients: stop \
    it, or start it with a new data directory and add it with `chatctl cluster add`. Keep the old directory \
    until the cluster is healthy and lacks no messages or files";

/// The parts that exist from the start of the process.
pub(crate) struct Parts {
    /// The ID of this node, in hexadecimal.
    pub node: String,
    pub level: Arc<DirectoryLevel>,
    pub watchdog: Arc<Watchdog>,
    pub last_panic: Option<LastPanic>,
    pub sessions: Arc<Sessions>,
    pub admission: Arc<Admission>,
    pub authenticator: Arc<Authenticator>,
    pub metrics: Arc<Metrics>,
    pub ownership: Arc<crate::object_storage::ownership::Ownership>,
    pub drain: Drain,
    pub gauges: Sources,
    /// The limits in this node's configuration.
    pub limits: chat_proto::limits::Limits,
}

/// The state of the admin routes.
pub(crate) struct Admin {
    pub(crate) parts: Parts,
    pub(super) last_clock_jump: std::sync::Mutex<Option<chat_admin::ClockJump>>,
    /// Set at the start, if the node has `backup.url`.
    pub(crate) backups: OnceLock<crate::object_storage::destination::Destination>,
    pub(super) backup_inspection: Inspection,
    /// Set once the shards run.
    pub(crate) media: OnceLock<Arc<crate::object_storage::media::Media>>,
    /// Set when the data directory is open.
    shards: OnceLock<Shards>,
    /// Set unless this node is standalone.
    membership: OnceLock<Arc<Membership>>,
    /// Set before `shards`, unless this node is standalone.
    topology: OnceLock<TopologyHandle>,
    is_removed: AtomicBool,
    status: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
    peer_statuses: Mutex<Option<(Instant, PeerStatuses)>>,
}

impl Admin {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            parts,
            last_clock_jump: std::sync::Mutex::default(),
            backups: OnceLock::new(),
            backup_inspection: Inspection::default(),
            media: OnceLock::new(),
            shards: OnceLock::new(),
            membership: OnceLock::new(),
            topology: OnceLock::new(),
            is_removed: AtomicBool::new(false),
            status: Mutex::new(None),
            peer_statuses: Mutex::new(None),
        }
    }

    /// This node is a member of a cluster, or awaits bootstrap. Only the first call counts.
    pub(crate) fn joins(&self, membership: &Arc<Membership>) {
        drop(self.membership.set(Arc::clone(membership)));
    }

    /// The data directory is open. Only the first call counts.
    pub(crate) fn opened(&self, shards: Shards, topology: Option<TopologyHandle>) {
        if let Some(topology) = topology {
            drop(self.topology.set(topology));
        }
        self.parts.drain.attach(shards.clone());
        drop(self.shards.set(shards));
    }

    /// This node was removed from its cluster. From now on, the routes only say so.
    pub(crate) fn removed(&self) {
        tracing::error!("{REMOVED}");
        self.is_removed.store(true, Ordering::Release);
    }

    /// The topology of a running member.
    pub(super) fn topology(&self) -> Result<TopologyHandle, ApiError> {
        self.shards()?;
        self.topology.get().cloned().ok_or_else(|| {
            let text = "this node is standalone: restart it with cluster.join and peer certificates \
                to make it a cluster that other nodes can join";
            ApiError::new(StatusCode::CONFLICT, ErrorCode::Standalone, text)
        })
    }

    pub(crate) fn membership(&self) -> Option<&Arc<Membership>> {
        self.membership.get()
    }

    /// The membership, while the node awaits bootstrap.
    pub(super) fn joining(&self) -> Option<&Arc<Membership>> {
        self.membership().filter(|it| it.record().is_none())
    }

    pub(super) fn shards(&self) -> Result<&Shards, ApiError> {
        let is_removed = self.is_removed.load(Ordering::Acquire);
        let shards = self.shards.get().filter(|_| !is_removed);
        shards.ok_or_else(|| self.not_running())
    }

    /// The phase of a node whose shards do not run, and a sentence about it.
    pub(super) fn early_phase(&self) -> (Phase, &'static str) {
        match self.joining() {
            _ if self.is_removed.load(Ordering::Acquire) => (Phase::Removed, REMOVED),
            // Released versions of chatctl match the words "waits to be named".
            Some(_) => (
                Phase::AwaitingBootstrap,
                "this node is awaiting bootstrap and waits to be named as a member: run chatctl \
                 cluster bootstrap, or for a running cluster chatctl cluster add or replace",
            ),
            None => (
                Phase::Starting,
                "the data directory is being opened and its WAL read, or a backup is being restored",
            ),
        }
    }

    pub(super) fn not_running(&self) -> ApiError {
        match self.early_phase() {
            (Phase::Starting, text) => ApiError::unavailable(ErrorCode::Starting, text),
            (Phase::Removed, text) => ApiError::unavailable(ErrorCode::Unavailable, text),
            (_, text) => ApiError::unavailable(ErrorCode::AwaitingBootstrap, text),
        }
    }

    /// The status from the shard threads, or `None` before the data directory is open.
    pub(crate) async fn status(&self) -> Option<Arc<NodeStatus>> {
        let shards = self.shards().ok()?.clone();
        // The lock is held while the threads are asked, so that concurrent requests share one answer.
        let mut status = self.status.lock().await;
        if let Some((at, status)) = &*status
            && at.elapsed() < FRESH_FOR
        {
            return Some(Arc::clone(status));
        }
        let fresh = tokio::task::spawn_blocking(move || shards.status())
            .await
            .expect("asking for the status does not panic");
        let first_child = self.membership().and_then(|it| it.first_new_child());
        let fresh = Arc::new(fresh.with_new_children(first_child));
        *status = Some((Instant::now(), Arc::clone(&fresh)));
        Some(fresh)
    }

    /// What the other nodes report, at most [`FRESH_FOR`] old.
    pub(super) async fn peer_statuses(&self) -> PeerStatuses {
        let mut last = self.peer_statuses.lock().await;
        if let Some((at, peer_statuses)) = &*last
            && at.elapsed() < FRESH_FOR
        {
            return peer_statuses.clone();
        }
        let fresh = self.fresh_peer_statuses().await;
        *last = Some((Instant::now(), fresh.clone()));
        fresh
    }

    /// Asks the other nodes now.
    pub(super) async fn fresh_peer_statuses(&self) -> PeerStatuses {
        match (self.membership.get(), self.shards.get()) {
            (Some(membership), Some(shards)) => peer::peer_statuses(membership, shards).await,
            _ => PeerStatuses::new(),
        }
    }

    /// The current status of every member, including this node.
    pub(super) async fn all_statuses(&self) -> Result<PeerStatuses, ApiError> {
        let shards = self.shards()?;
        let (status, mut statuses) = tokio::join!(self.status(), self.fresh_peer_statuses());
        let status = status.ok_or_else(|| self.not_running())?;
        let mut own = shards.summary(&status);
        if let Some(membership) = self.membership() {
            own = peer::with_links(own, membership, shards);
        }
        statuses.insert(status.node.clone(), Ok(own));
        Ok(statuses)
    }

    /// Commits a change of the cluster's settings through shard 0, wherever that is led, and returns
    /// the result. An empty change only reads them.
    pub(super) async fn change_settings(
        &self,
        change: SettingsChange,
    ) -> Result<ClusterSettings, ApiError> {
        let membership = self.membership().map(Arc::as_ref);
        Ok(peer::change_settings(membership, self.shards()?, change).await?)
    }

    /// Whether a load balancer should send clients here.
    pub(crate) async fn takes_clients(self: Arc<Self>) -> bool {
        self.status()
            .await
            .is_some_and(|it| self.problems(Probe::Clients, &it).is_empty())
    }

    /// Why a readiness probe fails. The list is empty if it passes.
    pub(super) fn problems(&self, probe: Probe, status: &NodeStatus) -> Vec<String> {
        let has_keys = self.parts.authenticator.has_keys();
        let mut problems = readiness::problems(probe, status, self.parts.drain.state(), has_keys);
        // Voters show whether a node reaches leaders. A member without any relies on announcements.
        if let Ok(shards) = self.shards()
            && status.shards.iter().all(|replica| replica.learner)
        {
            let led = shards.peers().reachable_leaders();
            let all = shards.map().len_with_system();
            if 2 * led <= all {
                problems.push(format!(
                    "this node reaches the leaders of {led} of {all} shards"
                ));
            }
        }
        if problems.is_empty() && self.shards().is_ok_and(|it| !it.app_gate.is_open()) {
            problems.push("this node has not yet read which apps are suspended".to_owned());
        }
        problems
    }

    /// The details of this node. Without a status, the fields about shards have their defaults.
    pub(super) fn details(&self, status: Option<&NodeStatus>) -> NodeDetails {
        let process = NodeDetails {
            version: env!("CARGO_PKG_VERSION").into(),
            level: self.parts.level.get().0,
            supported_level: Level::SUPPORTED.0,
            draining: self.parts.drain.state().is_draining(),
            connections: self.parts.admission.connections(),
            last_panic: self.parts.last_panic.clone(),
            last_clock_jump: self.last_clock_jump.lock().map_or(None, |jump| *jump),
            node: self.parts.node.clone(),
            ..NodeDetails::default()
        };
        let Some(status) = status else {
            return process;
        };
        NodeDetails {
            epoch: status.epoch,
            generation: status.generation,
            ready: status.ready,
            disk_full: status.disk_full,
            failed: status.failed.clone(),
            shards: status.shards.clone(),
            down: status.down.clone(),
            silent_threads: status.silent_threads,
            disk_hangs: status.disk_hangs,
            owes_generation: status.owes_generation,
            ..process
        }
    }
}
