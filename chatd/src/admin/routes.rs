//! `/healthz`, `/readyz`, `/metrics`, `/v1/cluster`, which tells of the node and its cluster, and founds one,
//! and `/v1/shards/N/segments`, by which the copies of a shard are compared.
//!
//! Health says that no thread is lost or stuck, for a probe that kills: neither load nor
//! recovery, damage or a slow or full disk is a reason, since none of them is mended by a
//! restart. Readiness says that every shard serves. The port answers from before the data
//! directory is opened. What the shard threads are asked for is asked once for all who
//! wait, at most every `FRESH_FOR`. With a token, `/metrics` and everything under `/v1` demand it;
//! the two probes do not, and say nothing that is secret. A request for a name that is
//! not ours is answered nothing at all.

mod hosts;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Extension, Json, Router,
    extract::{Path, Request, State},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use chat_wire::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use self::hosts::Hosts;
use super::port::Caller;
use crate::{
    clock, descriptors,
    edge::{admission::Admission, auth::Authenticator},
    mailboxes::Sessions,
    metrics::Metrics,
    peer::{self, Card, Membership, ShardCopy, record::Member},
    shards::{NodeStatus, Shards},
    watch::Watch,
};

/// How long a status is good for.
const FRESH_FOR: Duration = Duration::from_millis(100);

/// What the routes tell of.
pub(crate) struct Admin {
    /// Set when the data directory is open.
    shards: OnceLock<Shards>,
    /// Set if this node is not alone.
    membership: OnceLock<Arc<Membership>>,
    watch: Arc<Watch>,
    last_panic: Option<LastPanic>,
    sessions: Arc<Sessions>,
    admission: Arc<Admission>,
    authenticator: Arc<Authenticator>,
    metrics: Arc<Metrics>,
    token: Option<String>,
    hosts: Hosts,
    draining: AtomicBool,
    status: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
}

/// Why this node ended before, if that was a panic.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LastPanic {
    /// Which thread, where, and what it was busy with.
    pub reason: String,
    /// When, in ms since 1970.
    pub unix_ms: u64,
}

/// `/v1/cluster` of a node that waits to be named.
#[derive(Serialize)]
struct Joining {
    version: &'static str,
    node: String,
    ready: bool,
    joining: bool,
    /// Who could be named, this node among them.
    seen: Vec<Card>,
    /// Where nobody is reached, and why.
    troubles: BTreeMap<String, String>,
}

/// What `POST /v1/cluster` takes.
#[derive(Deserialize)]
struct Founding {
    /// By number, name or address.
    nodes: Vec<String>,
}

/// A node of the cluster, as this one sees it.
#[derive(Serialize)]
struct Other {
    node: String,
    name: Option<String>,
    address: String,
    zone: Option<String>,
    /// This one, or it hears this one and is heard.
    linked: bool,
    /// Why it is not reached.
    trouble: Option<String>,
}

/// `/v1/cluster`.
#[derive(Serialize)]
struct Cluster<'a> {
    /// Of a cluster of several nodes.
    cluster: Option<String>,
    name: Option<&'a str>,
    nodes: Vec<Other>,
    version: &'static str,
    draining: bool,
    connections: usize,
    last_panic: Option<&'a LastPanic>,
    #[serde(flatten)]
    node: &'a NodeStatus,
}

/// `/v1/shards/N/segments`.
#[derive(Serialize)]
struct Copies {
    shard: u16,
    /// So many there are: their numbers are below this.
    shards: usize,
    /// One a node that has one.
    copies: Vec<ShardCopy>,
}

/// Who may ask.
#[derive(Debug, Default)]
pub(crate) struct Access {
    /// The token that most routes demand.
    pub token: Option<String>,
    /// The names under which they are reached.
    pub hosts: Vec<String>,
}

impl Admin {
    /// The state of the routes before the data directory is open.
    #[must_use]
    pub(crate) fn new(
        watch: Arc<Watch>,
        last_panic: Option<LastPanic>,
        sessions: Arc<Sessions>,
        admission: Arc<Admission>,
        authenticator: Arc<Authenticator>,
        metrics: Arc<Metrics>,
        access: Access,
    ) -> Self {
        Self {
            shards: OnceLock::new(),
            membership: OnceLock::new(),
            watch,
            last_panic,
            sessions,
            admission,
            authenticator,
            metrics,
            token: access.token,
            hosts: Hosts::new(access.hosts),
            draining: AtomicBool::new(false),
            status: Mutex::new(None),
        }
    }

    /// This node is one of a cluster, or will be. Only the first time counts.
    pub(crate) fn joins(&self, membership: &Arc<Membership>) {
        drop(self.membership.set(Arc::clone(membership)));
    }

    fn joining(&self) -> Option<&Arc<Membership>> {
        let membership = self.membership.get();
        membership.filter(|membership| membership.record().is_none())
    }

    /// The data directory is open. Only the first time counts.
    pub(crate) fn opened(&self, shards: Shards) {
        // There is one data directory.
        drop(self.shards.set(shards));
    }

    /// The node is not ready any more.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// How the node is: asked of the shard threads if the last answer is old. None before
    /// the data directory is open.
    pub(crate) async fn status(&self) -> Option<Arc<NodeStatus>> {
        let shards = self.shards.get()?.clone();
        // Held while the threads are asked: everybody else waits for the same answer.
        let mut status = self.status.lock().await;
        if let Some((at, status)) = &*status
            && at.elapsed() < FRESH_FOR
        {
            return Some(Arc::clone(status));
        }
        let fresh = tokio::task::spawn_blocking(move || shards.status())
            .await
            .expect("asking for the status does not panic");
        let fresh = Arc::new(fresh);
        *status = Some((Instant::now(), Arc::clone(&fresh)));
        Some(fresh)
    }

    fn is_allowed(&self, request: &Request) -> bool {
        let Some(token) = &self.token else {
            return true;
        };
        let path = request.uri().path();
        if path == "/healthz" || path == "/readyz" {
            return true;
        }
        let given = request
            .headers()
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok())
            .and_then(|value| value.strip_prefix("Bearer "))
            .unwrap_or_default();
        // Time must not tell how much of a guess was right.
        blake3::hash(given.as_bytes()) == blake3::hash(token.as_bytes())
    }
}

/// All that the admin port answers.
pub(crate) fn router(admin: Arc<Admin>) -> Router {
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route("/v1/cluster", get(cluster).post(found))
        .route("/v1/shards/{shard}/segments", get(segments))
        .layer(middleware::from_fn_with_state(Arc::clone(&admin), guard))
        .with_state(admin)
}

async fn guard(State(admin): State<Arc<Admin>>, request: Request, next: Next) -> Response {
    if !admin.hosts.take(&request) {
        let told = "this name is not one of admin.hosts: use the address, or add the name there\n";
        return (StatusCode::MISDIRECTED_REQUEST, told).into_response();
    }
    if admin.is_allowed(&request) {
        return next.run(request).await;
    }
    let told = [(header::WWW_AUTHENTICATE, "Bearer")];
    (
        StatusCode::UNAUTHORIZED,
        told,
        "send the token of admin.token_file as a bearer token\n",
    )
        .into_response()
}

async fn healthz(State(admin): State<Arc<Admin>>) -> (StatusCode, String) {
    let troubles = admin.watch.look(clock::mono_ms());
    if troubles.is_empty() {
        return (StatusCode::OK, "ok\n".into());
    }
    let lines = troubles.iter().map(|trouble| format!("{trouble}\n"));
    (StatusCode::SERVICE_UNAVAILABLE, lines.collect())
}

const OPENING: &str = "the data directory is being opened and its log read\n";

async fn readyz(State(admin): State<Arc<Admin>>) -> (StatusCode, String) {
    if admin.joining().is_some() {
        let waits = "this node waits to be named as one of a cluster: chatctl cluster bootstrap\n";
        return (StatusCode::SERVICE_UNAVAILABLE, waits.into());
    }
    let Some(status) = admin.status().await else {
        return (StatusCode::SERVICE_UNAVAILABLE, OPENING.into());
    };
    let draining = admin.draining.load(Ordering::Relaxed);
    match unready(&status, draining, admin.authenticator.has_keys()) {
        None => (StatusCode::OK, "ready\n".into()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
    }
}

/// Why a node is not ready, a line each; `None` if it is.
fn unready(status: &NodeStatus, draining: bool, has_keys: bool) -> Option<String> {
    let mut why = Vec::new();
    if !has_keys {
        why.push("no keys for tokens yet: see auth.jwks_url and the log".to_owned());
    }
    if draining {
        why.push("draining: this node is about to stop".to_owned());
    }
    if let Some(failed) = &status.failed {
        why.push(format!("failed: {failed}"));
    }
    for down in &status.down {
        why.push(format!("shard {} is down: {}", down.shard, down.reason));
    }
    for report in &status.shards {
        if let Some(stopped) = &report.stopped {
            why.push(format!(
                "shard {} stopped at position {}: {stopped}",
                report.shard, report.applied
            ));
        }
    }
    let starting = status
        .shards
        .iter()
        .filter(|report| !report.is_served(&status.node) && report.stopped.is_none())
        .count();
    if starting > 0 {
        why.push(format!(
            "{starting} of {} shards do not serve yet",
            status.shards.len()
        ));
    }
    let behind = status
        .shards
        .iter()
        .filter(|report| !report.caught_up && report.is_served(&status.node));
    let behind = behind.count();
    if behind > 0 {
        why.push(format!(
            "{behind} copies have not caught up with their leaders yet"
        ));
    }
    if status.shards.iter().any(|report| !report.finds_room()) {
        why.push("requests find no room in the log: see log.budget_bytes".to_owned());
    }
    if status.silent_threads > 0 {
        why.push(format!(
            "{} shard threads do not answer",
            status.silent_threads
        ));
    }
    if why.is_empty() && !status.ready {
        why.push("not ready yet".into());
    }
    (!why.is_empty()).then(|| why.join("\n") + "\n")
}

async fn metrics(State(admin): State<Arc<Admin>>) -> impl IntoResponse {
    // Sets the gauges of the shards.
    admin.status().await;
    let waiting = i64::try_from(admin.sessions.queued_bytes()).unwrap_or(i64::MAX);
    admin.metrics.outbound_bytes.set(waiting);
    let exhausted = i64::try_from(descriptors::exhausted()).unwrap_or(i64::MAX);
    admin.metrics.descriptors_exhausted.set(exhausted);
    let newcomers = i64::try_from(admin.admission.newcomers()).unwrap_or(i64::MAX);
    admin.metrics.newcomers.set(newcomers);
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], admin.metrics.encode())
}

async fn cluster(State(admin): State<Arc<Admin>>) -> Response {
    if let Some(membership) = admin.joining() {
        let joining = Joining {
            version: env!("CARGO_PKG_VERSION"),
            node: membership.card().node,
            ready: false,
            joining: true,
            seen: membership.seen().await,
            troubles: membership.lookout().troubles(),
        };
        return Json(joining).into_response();
    }
    let Some(status) = admin.status().await else {
        return (StatusCode::SERVICE_UNAVAILABLE, OPENING).into_response();
    };
    let record = admin
        .membership
        .get()
        .and_then(|membership| membership.record());
    let linked = admin.shards.get().map(|shards| shards.peers().linked());
    let linked = linked.unwrap_or_default();
    let members = record.iter().flat_map(|record| record.members());
    let other = |(node, member): (NodeId, &'_ Member)| Other {
        node: member.node.clone(),
        name: member.name.clone(),
        address: member.address.clone(),
        zone: member.zone.clone(),
        linked: linked.contains(&node),
        trouble: admin
            .membership
            .get()
            .and_then(|of| of.lookout().trouble(&member.address)),
    };
    let cluster = Cluster {
        cluster: record.as_ref().map(|record| record.number()),
        name: record.as_ref().map(|record| &*record.name),
        nodes: members.map(other).collect(),
        version: env!("CARGO_PKG_VERSION"),
        draining: admin.draining.load(Ordering::Relaxed),
        connections: admin.admission.connections(),
        last_panic: admin.last_panic.as_ref(),
        node: &status,
    };
    Json(cluster).into_response()
}

async fn segments(State(admin): State<Arc<Admin>>, Path(shard): Path<u16>) -> Response {
    let Some(shards) = admin.shards.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, OPENING).into_response();
    };
    let Some(membership) = admin.membership.get() else {
        let alone = "this node is alone: its shards have no other copies\n";
        return (StatusCode::CONFLICT, alone).into_response();
    };
    let count = shards.map().len_with_system();
    if usize::from(shard) >= count {
        let none = format!("there are shards 0 to {}\n", count - 1);
        return (StatusCode::NOT_FOUND, none).into_response();
    }
    let copies = Copies {
        shard,
        shards: count,
        copies: peer::copies(membership, shards, ShardId(shard)).await,
    };
    Json(copies).into_response()
}

/// Whoever founds a cluster decides who has everybody's messages: the token is needed on loopback, too, and
/// nobody else's machine may have read it on its way.
async fn found(
    State(admin): State<Arc<Admin>>,
    Extension(Caller(address)): Extension<Caller>,
    Json(Founding { nodes }): Json<Founding>,
) -> Response {
    if admin.token.is_none() {
        let token =
            "a cluster is founded with a credential: set admin.token_file, and send its token\n";
        return (StatusCode::FORBIDDEN, token).into_response();
    }
    if !address.is_loopback() {
        let local = "a cluster is founded from the machine of one of its nodes: this port has no TLS, and the \
                     token would be read on its way\n";
        return (StatusCode::FORBIDDEN, local).into_response();
    }
    let Some(membership) = admin.membership.get() else {
        let alone = "this node is alone: start it with cluster.join and an empty data directory\n";
        return (StatusCode::CONFLICT, alone).into_response();
    };
    match membership.found(nodes).await {
        Ok(record) => Json(&*record).into_response(),
        Err(refused) => refused.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::DownShard;

    fn status() -> NodeStatus {
        NodeStatus {
            node: "1".into(),
            epoch: 1,
            generation: 1,
            ready: true,
            disk_full: false,
            failed: None,
            shards: Vec::new(),
            down: Vec::new(),
            silent_threads: 0,
        }
    }

    #[test]
    fn a_node_whose_log_had_no_room_did_not_say_why_it_is_not_ready() {
        let after = |no_room_ms| {
            let report = crate::shards::ShardReport {
                shard: 1,
                replica: "1".into(),
                thread: 0,
                serves: true,
                led_by: Some("1".into()),
                lags: [].into(),
                caught_up: true,
                term: 1,
                last: 1,
                committed: 1,
                applied: 1,
                flushed: 0,
                queued: 0,
                sessions: 0,
                outbox_entries: 0,
                outbox_age_ms: 0,
                inbox_lag_ms: 0,
                no_room_ms,
                stopped: None,
            };
            let node = NodeStatus {
                shards: vec![report],
                ..status()
            };
            unready(&node, false, true)
        };
        assert_eq!(after(4_999), None);
        assert!(after(5_000).unwrap().contains("no room in the log"));
    }

    #[test]
    fn readiness_names_what_is_missing() {
        assert_eq!(unready(&status(), false, true), None);
        assert!(unready(&status(), true, true).unwrap().contains("draining"));
        let keyless = unready(&status(), false, false).unwrap();
        assert!(keyless.contains("no keys for tokens"), "{keyless}");
        let down = DownShard {
            shard: 7,
            reason: "positions 3 to 5 are damaged".into(),
        };
        let damaged = NodeStatus {
            ready: false,
            down: vec![down],
            ..status()
        };
        assert_eq!(
            unready(&damaged, false, true).unwrap(),
            "shard 7 is down: positions 3 to 5 are damaged\n"
        );
        let silent = NodeStatus {
            ready: false,
            silent_threads: 1,
            ..status()
        };
        assert!(
            unready(&silent, false, true)
                .unwrap()
                .contains("1 shard threads do not answer")
        );
    }
}
