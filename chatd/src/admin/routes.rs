//! `/healthz`, `/readyz`, `/metrics`, `/v1/node`, `/v1/cluster`, which tells of the whole cluster and founds one,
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
    http::{StatusCode, Uri, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use chat_core::command::PlacedReplica;
use chat_wire::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use self::hosts::Hosts;
use super::{
    overview::{Group, Health},
    port::Caller,
};
use crate::{
    clock, descriptors,
    edge::{admission::Admission, auth::Authenticator},
    mailboxes::Sessions,
    metrics::Metrics,
    peer::{self, Card, Membership, ShardCopy, Survey, record::Member},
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
    has_tls: bool,
    draining: AtomicBool,
    status: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
    survey: Mutex<Option<(Instant, Survey)>>,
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
struct Other<'a> {
    node: String,
    name: Option<String>,
    address: String,
    zone: Option<String>,
    /// This one, or it hears this one and is heard.
    linked: bool,
    /// It has said how it is.
    answers: bool,
    /// Why it has not.
    trouble: Option<String>,
    /// Shards that were placed on it.
    replicas: usize,
    leads: usize,
    // What it says of itself.
    version: Option<&'a str>,
    problems: Option<&'a [String]>,
    clock_ahead_ms: Option<i64>,
    messages_lost: Option<u64>,
}

/// `/v1/cluster`: the whole cluster, and beside it the node that was asked.
#[derive(Serialize)]
struct Cluster<'a> {
    /// Of a cluster of several nodes.
    cluster: Option<String>,
    name: Option<&'a str>,
    health: Option<Health>,
    nodes: Vec<Other<'a>>,
    groups: &'a [Group],
    #[serde(flatten)]
    own: Own<'a>,
}

/// `/v1/node`.
#[derive(Serialize)]
struct Own<'a> {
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
    /// The port speaks TLS, and other machines have to.
    pub has_tls: bool,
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
            has_tls: access.has_tls,
            hosts: Hosts::new(access.hosts),
            draining: AtomicBool::new(false),
            status: Mutex::new(None),
            survey: Mutex::new(None),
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

    /// The answer while there are no shards. `chatctl` knows a joining node by these words.
    fn not_open(&self) -> (StatusCode, String) {
        let why = match self.joining() {
            Some(_) => {
                "this node waits to be named as one of a cluster: chatctl cluster bootstrap\n"
            }
            None => "the data directory is being opened and its log read\n",
        };
        (StatusCode::SERVICE_UNAVAILABLE, why.into())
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

    /// How the other nodes are: asked as the shard threads are, once for all who wait.
    async fn survey(&self) -> Survey {
        let (Some(membership), Some(shards)) = (self.membership.get(), self.shards.get()) else {
            return Survey::new();
        };
        let mut last = self.survey.lock().await;
        if let Some((at, survey)) = &*last
            && at.elapsed() < FRESH_FOR
        {
            return survey.clone();
        }
        let fresh = peer::survey(membership, shards).await;
        *last = Some((Instant::now(), fresh.clone()));
        fresh
    }

    fn own<'a>(&'a self, node: &'a NodeStatus) -> Own<'a> {
        Own {
            version: env!("CARGO_PKG_VERSION"),
            draining: self.draining.load(Ordering::Relaxed),
            connections: self.admission.connections(),
            last_panic: self.last_panic.as_ref(),
            node,
        }
    }

    fn is_allowed(&self, request: &Request) -> bool {
        let Some(token) = &self.token else {
            return true;
        };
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
        .route("/v1/node", get(node))
        .route("/v1/cluster", get(cluster).post(found))
        .route("/v1/registry", get(registry))
        .route("/v1/shards/{shard}/segments", get(segments))
        .layer(middleware::from_fn_with_state(Arc::clone(&admin), guard))
        .with_state(admin)
}

async fn guard(
    State(admin): State<Arc<Admin>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    if !admin.hosts.take(&request) {
        let told = "this name is not one of admin.hosts: use the address, or add the name there\n";
        return (StatusCode::MISDIRECTED_REQUEST, told).into_response();
    }
    let is_probe = matches!(request.uri().path(), "/healthz" | "/readyz");
    if admin.has_tls && !caller.is_private && !is_probe {
        let told = "from another machine this port takes TLS only: ask with https://\n";
        return (StatusCode::FORBIDDEN, told).into_response();
    }
    if is_probe || admin.is_allowed(&request) {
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

/// With `?clients` it is for load balancers: one shard without a majority must not take all nodes from them.
async fn readyz(State(admin): State<Arc<Admin>>, uri: Uri) -> (StatusCode, String) {
    let Some(status) = admin.status().await else {
        return admin.not_open();
    };
    let draining = admin.draining.load(Ordering::Relaxed);
    let has_keys = admin.authenticator.has_keys();
    let takes_clients = has_keys && !draining && status.serves_most();
    let is_enough = takes_clients && uri.query() == Some("clients");
    match unready(&status, draining, has_keys).filter(|_| !is_enough) {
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
    why.extend(status.problems());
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
    let (status, mut survey) = tokio::join!(admin.status(), admin.survey());
    let (Some(status), Some(shards)) = (status, admin.shards.get()) else {
        return admin.not_open().into_response();
    };
    survey.insert(status.node.clone(), Ok(shards.summary(&status)));
    let record = admin.membership.get().and_then(|of| of.record());
    let is_cut = record
        .as_ref()
        .is_some_and(|it| peer::note_cuts(&mut survey, &it.nodes));
    let at_best = is_cut.then_some(Health::Degraded);
    let placement: Vec<Vec<String>> = match &record {
        Some(record) => {
            let number = |replica: &PlacedReplica| format!("{:016x}", replica.node);
            let placed = record.founding().into_iter();
            placed.map(|of| of.iter().map(number).collect()).collect()
        }
        None => vec![vec![status.node.clone()]; shards.map().len_with_system()],
    };
    let groups = (0..)
        .zip(&placement)
        .map(|(shard, at)| Group::new(shard, at, &survey));
    let groups: Vec<_> = groups.collect();
    let linked = shards.peers().linked();
    let members = record.iter().flat_map(|record| record.members());
    let other = |(node, member): (NodeId, &'_ Member)| {
        let said = survey.get(&member.node);
        let summary = said.and_then(|said| said.as_ref().ok());
        let leads = |group: &&Group| group.leader.as_ref() == Some(&member.node);
        Other {
            node: member.node.clone(),
            name: member.name.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            linked: linked.contains(&node),
            answers: summary.is_some(),
            trouble: said.and_then(|said| said.as_ref().err().cloned()),
            replicas: placement
                .iter()
                .filter(|at| at.contains(&member.node))
                .count(),
            leads: groups.iter().filter(leads).count(),
            version: summary.map(|it| &*it.version),
            problems: summary.map(|it| &*it.problems),
            clock_ahead_ms: summary.map(|it| it.clock_ahead_ms),
            messages_lost: summary.map(|it| it.messages_lost),
        }
    };
    let cluster = Cluster {
        cluster: record.as_ref().map(|record| record.number()),
        name: record.as_ref().map(|record| &*record.name),
        health: groups.iter().map(|group| group.health).chain(at_best).max(),
        nodes: members.map(other).collect(),
        groups: &groups,
        own: admin.own(&status),
    };
    Json(cluster).into_response()
}

async fn node(State(admin): State<Arc<Admin>>) -> Response {
    match admin.status().await {
        Some(status) => Json(admin.own(&status)).into_response(),
        None => readyz(State(admin), Uri::default()).await.into_response(),
    }
}

async fn segments(State(admin): State<Arc<Admin>>, Path(shard): Path<u16>) -> Response {
    let Some(shards) = admin.shards.get() else {
        return admin.not_open().into_response();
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

async fn registry(State(admin): State<Arc<Admin>>) -> Response {
    let Some(shards) = admin.shards.get().cloned() else {
        return admin.not_open().into_response();
    };
    let read = tokio::task::spawn_blocking(move || shards.registry()).await;
    match read.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(registry) => Json(registry).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response(),
    }
}

/// Whoever founds a cluster decides who has everybody's messages: the token is needed on loopback, too, and
/// nobody else's machine may have read it on its way.
async fn found(
    State(admin): State<Arc<Admin>>,
    Extension(caller): Extension<Caller>,
    Json(Founding { nodes }): Json<Founding>,
) -> Response {
    if admin.token.is_none() {
        let token =
            "a cluster is founded with a credential: set admin.token_file, and send its token\n";
        return (StatusCode::FORBIDDEN, token).into_response();
    }
    if !caller.is_private {
        let local = "a cluster is founded over TLS (admin.certificate), or from the machine of one of its nodes: \
                     the token could be read on its way\n";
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
            disk_hangs: false,
            owes_generation: false,
        }
    }

    #[test]
    fn a_node_whose_log_had_no_room_did_not_say_why_it_is_not_ready() {
        let after = |no_room_ms| {
            let report = crate::shards::ShardReport {
                serves: true,
                caught_up: true,
                no_room_ms,
                ..Default::default()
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
