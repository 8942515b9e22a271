//! The peer listener, which accepts mutual-TLS connections from other nodes. The number of unfinished
//! TLS handshakes is bounded. A connection either becomes a long-lived link or carries one HTTP
//! request, for example during bootstrap.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use chat_node::{fencing::ConnectionToken, peers::Negotiated};
use chat_proto::ids::ShardId;
use chatd_core::base::level::Level;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::bootstrap::coordinator::Forwarded;
use super::finalization::DirectoryLevel;
use super::link::Links;
use super::membership::cluster_config::ClusterConfig;
use super::membership::discovery::NodeInfo;
use super::membership::reservation::Reservation;
use super::membership::{Membership, Refused};
use super::settings_change;
use super::status::expiry::ExpiryQuery;
use super::status::{fan_out, footprints, replica_segments};
use super::topology::{address, former_members, handle};
use super::transport::certificate::{HTTP_ALPN, Shown};
use super::transport::handshake::{self, Answer, Handshake};
use super::transport::http_client::BODY_BYTES;
use super::transport::protocol;
use crate::base::watchdog::Watchdog;
use crate::base::{clock, grace};

/// The timeout of the TLS handshake, and of each step of the peer handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the handshake of an unknown node waits for the topology. The dialling node waits 2 s.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of one HTTP request, which may involve requests to other nodes.
const HTTP_TIMEOUT: Duration = Duration::from_secs(25);
/// The maximum number of unfinished TLS handshakes from addresses at which no peer is known.
const MAX_UNKNOWN_HANDSHAKES: usize = 16;
/// The maximum number of unfinished TLS handshakes from the addresses of peers.
const MAX_KNOWN_HANDSHAKES: usize = 128;
/// The pause after `accept` fails.
const PAUSE: Duration = Duration::from_millis(100);
/// A rejected peer retries every second, so each reason is logged only once per interval.
const WARNS_EVERY_MS: u64 = 60_000;

/// Accepts mutual-TLS connections from other nodes.
pub(crate) struct PeerListener {
    membership: Arc<Membership>,
    level: Arc<DirectoryLevel>,
    /// Set when the shards are running.
    links: OnceLock<Arc<Links>>,
    /// For each reason of a rejection, the time at which it may be logged again.
    warns_at_ms: Mutex<BTreeMap<&'static str, u64>>,
}

/// The slots of unfinished TLS handshakes, oldest first. At the limit the oldest is evicted. A real
/// peer needs only milliseconds, so idle connections cannot lock it out.
#[derive(Default)]
struct HandshakeSlots(VecDeque<oneshot::Sender<()>>);

impl HandshakeSlots {
    /// Takes one of `most` slots. Dropping the receiver frees the slot, and the receiver resolves on
    /// eviction.
    fn take(&mut self, most: usize) -> oneshot::Receiver<()> {
        self.0.retain(|place| !place.is_closed());
        if self.0.len() >= most {
            self.0.pop_front();
        }
        let (kept, place) = oneshot::channel();
        self.0.push_back(kept);
        place
    }
}

impl PeerListener {
    /// Spawns the task that accepts connections.
    #[must_use]
    pub(crate) fn open(
        listener: TcpListener,
        membership: &Arc<Membership>,
        level: &Arc<DirectoryLevel>,
        watchdog: &Arc<Watchdog>,
    ) -> Arc<Self> {
        let peer_listener = Arc::new(Self {
            membership: Arc::clone(membership),
            level: Arc::clone(level),
            links: OnceLock::new(),
            warns_at_ms: Mutex::default(),
        });
        tokio::spawn(watchdog.task("peers", Arc::clone(&peer_listener).accept(listener)));
        peer_listener
    }

    /// Hands accepted links to `links` from now on. Only the first call has an effect.
    pub(crate) fn set_links(&self, links: &Arc<Links>) {
        drop(self.links.set(Arc::clone(links)));
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut known = HandshakeSlots::default();
        let mut strangers = HandshakeSlots::default();
        loop {
            let Ok((stream, address)) = listener.accept().await else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            // Connections from unknown addresses must not evict those of peers.
            let place = if self.membership.discovery().is_known(address.ip()) {
                known.take(MAX_KNOWN_HANDSHAKES)
            } else {
                strangers.take(MAX_UNKNOWN_HANDSHAKES)
            };
            let peer_listener = Arc::clone(&self);
            tokio::spawn(async move {
                if let Err(error) = peer_listener.exchange_handshake(stream, place).await {
                    tracing::debug!(%address, %error, "an inbound peer connection failed");
                }
            });
            // An evicted task must run to close its socket.
            tokio::task::yield_now().await;
        }
    }

    async fn exchange_handshake(
        &self,
        stream: TcpStream,
        place: oneshot::Receiver<()>,
    ) -> Result<()> {
        stream.set_nodelay(true)?;
        let tls = self.membership.certificates().current();
        let acceptor = TlsAcceptor::from(tls.server(self.level.get()));
        let mut stream = tokio::select! {
            accepted = timeout(grace::extend(HANDSHAKE_TIMEOUT), acceptor.accept(stream)) => accepted??,
            _ = place => bail!("the TLS handshake was evicted by newer connections"),
        };
        if stream.get_ref().1.alpn_protocol() == Some(HTTP_ALPN) {
            return timeout(HTTP_TIMEOUT, self.answer(stream)).await?;
        }
        let protocol = protocol::negotiated(stream.get_ref().1);
        let protocol = protocol.context("the peer offered no protocol version")?;
        let mut bytes = [0; handshake::BYTES];
        timeout(
            grace::extend(HANDSHAKE_TIMEOUT),
            stream.read_exact(&mut bytes),
        )
        .await??;
        let handshake = Handshake::decode(&bytes);
        let shown = Shown::by(stream.get_ref().1).context("the peer presented no certificate")?;
        let level = match protocol {
            protocol::WITH_LEVEL.. => {
                Level(timeout(grace::extend(HANDSHAKE_TIMEOUT), stream.read_u32_le()).await??)
            }
            _ => Level::INITIAL,
        };
        let judged = match self.catch_up_for(handshake).await {
            true => self.judge(handshake, &shown),
            false => Err(Answer::Starting),
        };
        if judged.is_ok() {
            // The peer may send the formats of its level as soon as it is welcome.
            self.level.raise(level).await?;
        }
        let answer = match &judged {
            Ok((links, _)) => [&[Answer::Welcome as u8][..], &links.nonce().to_le_bytes()].concat(),
            Err(answer) => {
                self.warn(*answer, handshake, &shown);
                vec![*answer as u8]
            }
        };
        timeout(grace::extend(HANDSHAKE_TIMEOUT), stream.write_all(&answer)).await??;
        timeout(grace::extend(HANDSHAKE_TIMEOUT), stream.flush()).await??;
        if let Ok((links, heard)) = judged {
            let negotiated = Negotiated { protocol, level };
            links.hear(handshake.from, heard, negotiated, stream).await;
        }
        Ok(())
    }

    /// Fetches the topology if the sender is unknown, because it may have joined while this node was
    /// down. Returns false if that has not completed, so that the sender must try again.
    async fn catch_up_for(&self, handshake: Handshake) -> bool {
        let is_unknown = self.membership.record().is_some_and(|record| {
            (handshake.cluster, handshake.to) == (record.cluster, self.membership.node())
                && record.member(handshake.from).is_none()
                && !record.is_removed(handshake.from)
        });
        match self.links.get() {
            _ if !is_unknown => true,
            Some(links) => links.topology().catch_up(CATCH_UP_TIMEOUT).await,
            None => false,
        }
    }

    /// Accepts a peer's handshake, or returns the answer with which it is rejected.
    fn judge(
        &self,
        handshake: Handshake,
        shown: &Shown,
    ) -> Result<(&Links, ConnectionToken), Answer> {
        let record = self.membership.record().ok_or(Answer::Joining)?;
        if handshake.cluster != record.cluster {
            return Err(Answer::OtherCluster);
        }
        if record.is_removed(handshake.from) {
            return Err(Answer::Removed);
        }
        let own = self.membership.node();
        let is_for_this = handshake.to == own && handshake.from != own && !record.is_removed(own);
        let member = record.member(handshake.from).filter(|_| is_for_this);
        if !member.ok_or(Answer::UnknownPeer)?.has_shown(shown) {
            return Err(Answer::OtherName);
        }
        let links = self.links.get().ok_or(Answer::Starting)?;
        Ok((links, links.admit(handshake)?))
    }

    fn warn(&self, answer: Answer, handshake: Handshake, shown: &Shown) {
        let Some(reason) = answer.refusal() else {
            return;
        };
        let mut all = self
            .warns_at_ms
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let at_ms = all.entry(reason).or_default();
        let now_ms = clock::mono_ms();
        if now_ms >= *at_ms {
            *at_ms = now_ms + WARNS_EVERY_MS;
            let node = format!("{:016x}", handshake.from.0);
            tracing::warn!(
                node,
                name = shown.name,
                reason,
                "rejected a peer's handshake"
            );
        }
    }

    async fn answer(&self, stream: TlsStream<TcpStream>) -> Result<()> {
        let of_shards: Router = Router::new()
            .route("/shards/{shard}/segments", get(segments))
            .route("/footprints", get(own_footprints))
            .route("/expiry", post(expiry))
            .route("/purges/{round}", post(purge))
            .route("/removal", put(hear_removal))
            .route("/summary", get(summary))
            .route("/settings", post(change_settings))
            .route("/topology", post(change_topology))
            .with_state(self.links.get().cloned());
        let routes = Router::new()
            .route("/node", get(node_info))
            .route("/address", put(hear_address))
            .route("/founding", post(bootstrap))
            .route("/promise", put(reserve))
            .route("/record", put(take))
            .route("/record/{after}", get(newer_record))
            .layer(DefaultBodyLimit::max(BODY_BYTES))
            .with_state(Arc::clone(&self.membership))
            .merge(of_shards);
        let routes = TowerToHyperService::new(routes);
        let service = service_fn(move |request| hyper::service::Service::call(&routes, request));
        http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service)
            .await?;
        Ok(())
    }
}

async fn node_info(State(membership): State<Arc<Membership>>) -> Json<NodeInfo> {
    Json(membership.node_info())
}

async fn hear_address(
    State(membership): State<Arc<Membership>>,
    Json(moved): Json<NodeInfo>,
) -> Result<(), Refused> {
    address::hear(&membership, moved).await
}

async fn hear_removal(State(links): State<Option<Arc<Links>>>, body: Bytes) -> StatusCode {
    match (links, ClusterConfig::parse(&body)) {
        (None, _) => StatusCode::SERVICE_UNAVAILABLE,
        (_, Err(_)) => StatusCode::BAD_REQUEST,
        (Some(links), Ok(theirs)) => {
            former_members::hear(links.topology(), &theirs).await;
            StatusCode::OK
        }
    }
}

async fn bootstrap(
    State(membership): State<Arc<Membership>>,
    Json(forwarded): Json<Forwarded>,
) -> Response {
    match membership.bootstrap(forwarded.into()).await {
        Ok(record) => Json(&*record).into_response(),
        Err(refused) => refused.into_response(),
    }
}

async fn segments(State(links): State<Option<Arc<Links>>>, Path(shard): Path<u16>) -> Response {
    let held = match links {
        Some(links) => replica_segments::here(links.shards(), ShardId(shard)).await,
        None => Err("it is starting".into()),
    };
    match held {
        Ok(held) => Json(held).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why).into_response(),
    }
}

async fn expiry(State(links): State<Option<Arc<Links>>>, body: Bytes) -> Response {
    match (links, serde_json::from_slice::<ExpiryQuery>(&body)) {
        (Some(links), Ok(query)) => Json(query.here(links.shards()).await).into_response(),
        (_, Err(error)) => (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
        (None, _) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

async fn own_footprints(State(links): State<Option<Arc<Links>>>) -> Json<footprints::Answer> {
    Json(match links {
        Some(links) => footprints::here(links.shards()).await,
        None => footprints::Answer::new(),
    })
}

async fn purge(State(links): State<Option<Arc<Links>>>, Path(round): Path<u64>) -> Response {
    let done = match links {
        Some(links) => crate::peer::status::purge::here(links.shards(), round).await,
        None => Err("it is starting".into()),
    };
    let done = done.map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why));
    done.map(Json).into_response()
}

async fn reserve(
    State(membership): State<Arc<Membership>>,
    Json(to): Json<Reservation>,
) -> Result<(), Refused> {
    membership.reserve(&to).await
}

async fn summary(State(links): State<Option<Arc<Links>>>) -> Response {
    let summary = match links {
        Some(links) => fan_out::summary(links.membership(), links.shards()).await,
        None => Err("it is starting".into()),
    };
    let summary = summary.map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why));
    summary.map(Json).into_response()
}

async fn change_settings(
    State(links): State<Option<Arc<Links>>>,
    Json(request): Json<settings_change::Request>,
) -> Json<settings_change::Reply> {
    Json(match links {
        Some(links) => settings_change::here(links.shards(), request).await,
        None => settings_change::Reply::Retry,
    })
}

async fn change_topology(
    State(links): State<Option<Arc<Links>>>,
    Json(request): Json<handle::Request>,
) -> Json<handle::Reply> {
    Json(match links {
        Some(links) => handle::here(links.shards(), request).await,
        None => handle::Reply::Retry,
    })
}

/// The cluster configuration, if its topology is newer than the caller's.
async fn newer_record(
    State(membership): State<Arc<Membership>>,
    Path(after): Path<u64>,
) -> Response {
    let is_newer = membership.topology().revision > after;
    match membership.record().filter(|_| is_newer) {
        Some(record) => Json(&*record).into_response(),
        None => StatusCode::NO_CONTENT.into_response(),
    }
}

async fn take(State(membership): State<Arc<Membership>>, body: Bytes) -> Response {
    let taken = ClusterConfig::parse(&body).map_err(|text| Refused {
        status: StatusCode::BAD_REQUEST,
        text,
    });
    match taken.and_then(|record| membership.take(record)) {
        Ok(()) => ().into_response(),
        Err(refused) => refused.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::NodeId;

    use super::*;
    use crate::peer::membership::tests::{member, of};

    #[test]
    fn silent_connections_do_not_keep_a_node_out() {
        use oneshot::error::TryRecvError::{Closed, Empty};

        let mut places = HandshakeSlots::default();
        let mut oldest = places.take(2);
        drop(places.take(2));
        let silent = places.take(2);
        assert_eq!(oldest.try_recv(), Err(Empty));
        let node = places.take(2);
        let places_now = [oldest, silent, node].map(|mut place| place.try_recv());
        assert_eq!(places_now, [Err(Closed), Err(Empty), Err(Empty)]);
    }

    /// An address can pass to another node with the same certificate, which must not take the old node's messages.
    #[test]
    fn a_handshake_for_another_node_is_from_an_unknown_peer() {
        let folder = tempfile::tempdir().unwrap();
        let membership = Arc::new(of(folder.path(), "a"));
        let shown = membership.certificates().current().shown.clone();
        let peer_listener = PeerListener {
            membership: Arc::clone(&membership),
            level: Arc::new(DirectoryLevel::new(folder.path())),
            links: OnceLock::new(),
            warns_at_ms: Mutex::default(),
        };
        let handshake = |from, to| Handshake {
            cluster: membership.record().map_or(0, |record| record.cluster),
            from: NodeId(from),
            to: NodeId(to),
            process: chat_node::fencing::Process::default(),
        };
        let answer = |handshake| {
            peer_listener
                .judge(handshake, &shown)
                .map(drop)
                .unwrap_err()
        };
        assert_eq!(answer(handshake(2, 1)), Answer::Joining);
        let members = (1..=3).map(|node| member(node, "a")).collect();
        membership
            .take(ClusterConfig::new("x".into(), 1, members, Vec::new()))
            .unwrap();
        assert_eq!(answer(handshake(2, 1)), Answer::Starting);
        for (from, to) in [(2, 3), (1, 1), (4, 1)] {
            let answer = answer(handshake(from, to));
            assert_eq!(answer, Answer::UnknownPeer, "{from} to {to}");
        }
        let other = Handshake {
            cluster: 0,
            ..handshake(2, 1)
        };
        assert_eq!(answer(other), Answer::OtherCluster);
    }
}
