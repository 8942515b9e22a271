//! The client listeners. WebSocket (TCP) and QUIC (UDP) share one port number, and this module takes
//! a client from its first byte to an established connection.
//!
//! The steps up to HELLO have a deadline, and [`super::admission`] bounds how many run
//! concurrently. A bounded number of tasks answer refused WebSocket clients with 503, and further
//! sockets are just closed.

mod tcp;

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener as StdTcpListener, UdpSocket},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use chat_proto::error::Code;
use quinn::{Runtime as _, VarInt};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_rustls::TlsAcceptor;

use super::admission::{Admission, ConnectionSlot, SlotWatch, Source};
use super::connection::Connection;
use super::quic::anti_amplification::{AmplificationLimiter, Handshake, UnvalidatedAddresses};
use super::quic::migration::{self, CountingRuntime};
use super::quic::steering::{self, Place};
use super::quic::{self, Quic};
use super::shared::Shared;
use super::websocket::upgrade::Rules;
use crate::base::watchdog::Watchdog;
use crate::base::{clock, tls};
use crate::telemetry::refusals::{Refusals, causes};

/// Connections that the kernel keeps until they are accepted.
const BACKLOG: i32 = 4_096;
/// The maximum number of tasks that answer refused clients.
const REFUSALS: usize = 64;

/// Why a port cannot be listened on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BindError {
    /// Another process uses the port.
    #[error(
        "port {} of {} is in use by another process ({transport}): stop it, or choose another with {setting}",
        address.port(),
        address.ip()
    )]
    InUse {
        /// The requested address.
        address: SocketAddr,
        /// TCP or UDP.
        transport: &'static str,
        /// The setting that names it.
        setting: &'static str,
    },
    /// Two entries of `listen` cover the same address and port.
    #[error("the addresses {0} and {1} in the setting listen overlap: remove one of them")]
    Overlap(SocketAddr, SocketAddr),
    /// Binding failed for another reason.
    #[error("cannot listen on {address} ({transport}): {error}; see the setting {setting}")]
    Io {
        /// The requested address.
        address: SocketAddr,
        /// TCP or UDP.
        transport: &'static str,
        /// The setting that names it.
        setting: &'static str,
        error: io::Error,
    },
}

/// Bound sockets of one address.
pub(crate) struct Bound {
    /// The bound address, with the assigned port if port 0 was requested.
    pub address: SocketAddr,
    tcp: Vec<StdTcpListener>,
    udp: Vec<UdpSocket>,
}

/// The UDP sockets of one address.
#[derive(Clone, Copy)]
pub(crate) struct Udp {
    pub sockets: u8,
    pub buffer_bytes: usize,
}

/// Binds each address for WebSocket, with one TCP socket for each acceptor, and for QUIC if `udp` is given.
pub(crate) fn bind_all(
    addresses: &[SocketAddr],
    acceptors: usize,
    udp: Option<Udp>,
) -> Result<Vec<Bound>, BindError> {
    let mut all = Vec::new();
    for (at, address) in addresses.iter().enumerate() {
        let shares_port = |other: &&SocketAddr| other.port() == address.port() && other.port() != 0;
        let overlaps = |other: &&SocketAddr| {
            let is_wildcard = other.ip().is_unspecified() || address.ip().is_unspecified();
            *other == address || (is_wildcard && other.is_ipv4() == address.is_ipv4())
        };
        if let Some(other) = addresses[..at].iter().filter(shares_port).find(overlaps) {
            return Err(BindError::Overlap(*other, *address));
        }
        // `[::]` also accepts IPv4, unless IPv4 has its own entry for the port.
        let only_v6 = addresses
            .iter()
            .filter(shares_port)
            .any(SocketAddr::is_ipv4);
        all.push(bind(*address, only_v6, acceptors, udp)?);
    }
    Ok(all)
}

fn bind(
    address: SocketAddr,
    only_v6: bool,
    acceptors: usize,
    udp: Option<Udp>,
) -> Result<Bound, BindError> {
    const SETTING: &str = "listen";
    let failed = |transport, error: io::Error| bind_error(address, transport, SETTING, error);
    // With `SO_REUSEPORT` another chatd could share the port unnoticed, so a first socket without it
    // checks that the port is free.
    let probe = tcp_socket(address, only_v6, false).map_err(|error| failed("TCP", error))?;
    let at = probe.local_addr().map_err(|error| failed("TCP", error))?;
    drop(probe);
    let tcp = (0..acceptors.max(1))
        .map(|_| tcp_socket(at, only_v6, true))
        .collect::<Result<_, _>>()
        .map_err(|error| failed("TCP", error))?;
    let udp = udp
        .map_or(Ok(Vec::new()), |it| udp_sockets(at, only_v6, it))
        .map_err(|error| failed("UDP", error))?;
    Ok(Bound {
        address: at,
        tcp,
        udp,
    })
}

/// Distinguishes a port in use from other errors.
#[must_use]
pub(crate) fn bind_error(
    address: SocketAddr,
    transport: &'static str,
    setting: &'static str,
    error: io::Error,
) -> BindError {
    if error.kind() == io::ErrorKind::AddrInUse {
        BindError::InUse {
            address,
            transport,
            setting,
        }
    } else {
        BindError::Io {
            address,
            transport,
            setting,
            error,
        }
    }
}

fn socket(
    address: SocketAddr,
    only_v6: bool,
    kind: Type,
    protocol: Protocol,
) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    if only_v6 && address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

pub(crate) fn tcp_socket(
    address: SocketAddr,
    only_v6: bool,
    shared: bool,
) -> io::Result<StdTcpListener> {
    let socket = socket(address, only_v6, Type::STREAM, Protocol::TCP)?;
    // A restart must not wait for connections of the process before.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Binds several sockets if the kernel can steer packets by their connection, and otherwise one.
fn udp_sockets(address: SocketAddr, only_v6: bool, udp: Udp) -> io::Result<Vec<UdpSocket>> {
    let Udp {
        sockets: count,
        buffer_bytes,
    } = udp;
    let open = |is_shared| {
        let socket = socket(address, only_v6, Type::DGRAM, Protocol::UDP)?;
        socket.set_reuse_port(is_shared)?;
        socket.bind(&address.into())?;
        // A socket receives the packets of many connections, so a burst would overflow the default buffer.
        socket.set_recv_buffer_size(buffer_bytes)?;
        socket.set_send_buffer_size(buffer_bytes)?;
        io::Result::Ok(socket)
    };
    // A socket without `SO_REUSEPORT` also checks that the port is free.
    check_buffers(&open(false)?, buffer_bytes)?;
    if count > 1 {
        let sockets = (0..count).map(|_| open(true).map(UdpSocket::from));
        let sockets: Vec<_> = sockets.collect::<io::Result<_>>()?;
        match steering::steer(&sockets[0], count) {
            Ok(()) => return Ok(sockets),
            Err(error) => {
                tracing::info!(%error, "the kernel cannot steer QUIC packets, so one socket receives all")
            }
        }
    }
    Ok(vec![open(false)?.into()])
}

fn check_buffers(socket: &Socket, buffer_bytes: usize) -> io::Result<()> {
    // Linux reports twice the requested size.
    let receive = socket.recv_buffer_size()? / 2;
    let send = socket.send_buffer_size()? / 2;
    if receive.min(send) < buffer_bytes {
        tracing::warn!(
            buffer_bytes,
            receive,
            send,
            "the kernel caps the buffers of the UDP socket, so bursts of QUIC packets are \
             dropped: set net.core.rmem_max and net.core.wmem_max to edge.udp_buffer_bytes"
        );
    }
    Ok(())
}

/// The state and settings that the client listeners share.
pub(crate) struct Edge {
    /// For the connections.
    pub shared: Arc<Shared>,
    /// The watchdog, which handles a panic in an accept loop.
    pub watchdog: Arc<Watchdog>,
    /// Admission control.
    pub admission: Arc<Admission>,
    /// TLS for WebSockets, if there is a certificate.
    pub tls: Option<TlsAcceptor>,
    /// Whether WebSockets without TLS are accepted.
    pub plain: bool,
    /// Whether trusted proxies may send a PROXY protocol header.
    pub proxy_protocol: bool,
    /// The value of `edge.forwarded_for`.
    pub forwarded_for: Option<bool>,
    /// The limits on upgrade requests.
    pub rules: Rules,
    /// Answers `/readyz`.
    pub readiness: super::health::Readiness,
    /// The web chat, if this node serves it.
    pub page: Option<super::page::Page>,
    /// How long everything up to HELLO may take.
    pub handshake_timeout_ms: u64,
}

/// The accept tasks and QUIC endpoints of one address.
pub(crate) struct Listeners {
    tasks: Vec<tokio::task::JoinHandle<()>>,
    endpoints: Vec<quinn::Endpoint>,
}

impl Edge {
    /// Begins to accept on what was bound.
    ///
    /// # Errors
    /// If the runtime cannot take a socket.
    pub(crate) fn listen(
        self: &Arc<Self>,
        bound: Bound,
        quic: Option<&quinn::ServerConfig>,
        secret: &[u8; 32],
    ) -> io::Result<Listeners> {
        let refusals = Arc::new(Semaphore::new(REFUSALS));
        let mut tasks = Vec::new();
        for listener in bound.tcp {
            let listener = TcpListener::from_std(listener)?;
            let accept = tcp::accept(Arc::clone(self), listener, Arc::clone(&refusals));
            tasks.push(tokio::spawn(self.watchdog.task("TCP port", accept)));
        }
        let mut endpoints = Vec::new();
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let count = u8::try_from(bound.udp.len()).expect("an address has few sockets");
        for (index, socket) in (0..).zip(bound.udp) {
            let Some(server) = quic else { break };
            let runtime = Arc::new(CountingRuntime);
            let socket = AmplificationLimiter::new(
                runtime.wrap_udp_socket(socket)?,
                Arc::clone(&unvalidated),
            );
            let endpoint = quinn::Endpoint::new_with_abstract_socket(
                quic::endpoint_config(secret, bound.address, Place { index, count }),
                Some(server.clone()),
                Arc::new(socket),
                runtime,
            )?;
            let accept = accept_quic(Arc::clone(self), endpoint.clone(), Arc::clone(&unvalidated));
            tokio::spawn(self.watchdog.task("QUIC port", accept));
            endpoints.push(endpoint);
        }
        Ok(Listeners { tasks, endpoints })
    }
}

impl Listeners {
    /// Closes the TCP ports; connections that are open stay. The QUIC port keeps running, so that
    /// admission refuses a new client at once instead of leaving it to a timeout.
    pub(crate) fn stop_accepting(&self) {
        for task in &self.tasks {
            task.abort();
        }
    }

    /// Lets the last packets of QUIC connections leave.
    pub(crate) async fn wait_idle(&self, at_most: Duration) {
        let idle = async {
            for endpoint in &self.endpoints {
                endpoint.wait_idle().await;
            }
        };
        if tokio::time::timeout(at_most, idle).await.is_err() {
            tracing::debug!("QUIC connections were still closing");
        }
    }
}

impl Edge {
    fn refusals(&self) -> &Refusals {
        &self.shared.metrics.refusals
    }

    /// Runs a handshake until it ends, times out or is evicted. It is boxed, because the task would
    /// otherwise hold three copies of it.
    async fn in_time<T>(
        &self,
        source: IpAddr,
        ousted: SlotWatch,
        handshake: Pin<Box<impl Future<Output = T>>>,
    ) {
        let timeout = Duration::from_millis(self.handshake_timeout_ms);
        let is_late = tokio::select! {
            biased;
            result = tokio::time::timeout(timeout, handshake) => result.is_err(),
            () = ousted.ousted() => false,
        };
        if is_late {
            let detail = format_args!("the handshake took longer than {timeout:?}");
            let cause = &causes::HANDSHAKE_TIMEOUT;
            self.refusals().record(cause, Some(source), detail);
        }
    }
}

async fn accept_quic(
    edge: Arc<Edge>,
    endpoint: quinn::Endpoint,
    unvalidated: Arc<UnvalidatedAddresses>,
) {
    while let Some(incoming) = endpoint.accept().await {
        let now_ms = clock::mono_ms();
        let ip = incoming.remote_address().ip();
        let proven = incoming.remote_address_validated();
        // The source address of a UDP packet may be forged.
        if !proven && incoming.may_retry() && edge.admission.must_prove(ip, now_ms) {
            drop(incoming.retry());
            continue;
        }
        let source = if proven {
            Source::Proven(ip)
        } else {
            Source::Claimed(ip)
        };
        let Ok(place) = edge.admission.admit(source, now_ms) else {
            incoming.refuse();
            continue;
        };
        let claim = if proven {
            None
        } else {
            let Some(claim) = unvalidated.begin(incoming.remote_address(), now_ms) else {
                drop(incoming.retry());
                continue;
            };
            Some(claim)
        };
        let edge = Arc::clone(&edge);
        tokio::spawn(async move {
            let ousted = place.watch();
            edge.in_time(
                ip,
                ousted,
                Box::pin(edge.open_quic(incoming, place, claim, now_ms)),
            )
            .await;
        });
    }
    // When the node stops this task is aborted and does not come here.
    panic!("the QUIC endpoint has ended by itself");
}

impl Edge {
    async fn open_quic(
        &self,
        incoming: quinn::Incoming,
        mut place: ConnectionSlot,
        claim: Option<Handshake>,
        began_ms: u64,
    ) -> Result<(), quinn::ConnectionError> {
        let connection = migration::accept(incoming).await.inspect_err(|error| {
            if let Some(detail) = tls::quic_handshake_failure(error) {
                let cause = &causes::TLS_HANDSHAKE;
                self.refusals().record(cause, place.address(), detail);
            }
        })?;
        if let Some(claim) = claim {
            claim.proven();
        }
        if place.prove(clock::mono_ms()).is_err() {
            let code = VarInt::from(Code::TooManyConnections.number());
            connection.close(
                code,
                b"too many connections from this address: try again later",
            );
            return Ok(());
        }
        // If the deadline cancels this future, the guard closes the connection with HELLO_TIMEOUT.
        let late = Late(Some(connection.clone()));
        let (send, receive) = connection.accept_bi().await?;
        late.came();
        let settings = &self.shared.quic;
        let frame_bytes = settings.limits.frame_bytes as usize;
        let hello_bytes = self.shared.authenticator.hello_bytes();
        let transport = Quic::new(connection, send, receive, frame_bytes, hello_bytes);
        Connection::new(
            &self.shared,
            settings,
            transport,
            chat_proto::codec::Encoding::Proto,
            place,
            began_ms + self.handshake_timeout_ms,
        )
        .spawn();
        Ok(())
    }
}

/// Closes a connection whose session stream did not come in time.
struct Late(Option<quinn::Connection>);

impl Late {
    fn came(mut self) {
        self.0 = None;
    }
}

impl Drop for Late {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            let code = VarInt::from(Code::HelloTimeout.number());
            connection.close(code, b"open a stream and send HELLO first");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;
    use crate::edge::meter::Metered;
    use crate::edge::websocket::WebSocket;

    const UDP: Udp = Udp {
        sockets: 3,
        buffer_bytes: 65_536,
    };

    #[test]
    fn the_wildcards_of_both_families_share_a_port() {
        let bind = |addresses: &[SocketAddr]| bind_all(addresses, 2, Some(UDP));
        let v4 = |port| SocketAddr::from(([0; 4], port));
        let v6 = |port| SocketAddr::from(([0; 16], port));
        let Ok(port) = bind(&[v6(0)]).map(|bound| bound[0].address.port()) else {
            return println!("SKIPPED: listening on both families: this machine has no IPv6");
        };
        for order in [[v4(port), v6(port)], [v6(port), v4(port)]] {
            assert_eq!(bind(&order).unwrap().len(), 2);
        }
        let overlap = bind(&[v4(port), SocketAddr::from(([127, 0, 0, 1], port))]);
        assert!(matches!(overlap, Err(BindError::Overlap(..))));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_packet_from_any_address_reaches_the_socket_that_has_issued_its_id() {
        use quinn::ConnectionIdGenerator as _;
        let free = || bind_all(&[SocketAddr::from(([127, 0, 0, 1], 0))], 1, Some(UDP)).ok();
        // The port is chosen for TCP, so another test may have it for UDP.
        let bound = (0..10).find_map(|_| free()).unwrap().remove(0);
        assert_eq!(bound.udp.len(), 3);
        for (index, socket) in (0..).zip(&bound.udp) {
            socket
                .set_read_timeout(Some(Duration::from_secs(10)))
                .unwrap();
            for header in [&[0x40][..], &[0xc0, 0, 0, 0, 1, 8]].repeat(8) {
                let id = Place { index, count: 3 }.generate_cid();
                let is_own = |index| Place { index, count: 3 }.validate(&id).is_ok();
                assert!((0..3).filter(|it| is_own(*it)).eq([index]));
                let packet = [header, &id[..]].concat();
                let (from, mut received) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 32]);
                from.send_to(&packet, bound.address).unwrap();
                let length = socket.recv(&mut received).unwrap();
                assert_eq!(received[..length], packet);
            }
        }
    }

    /// The allocator's next size is 768: with two million connections that is 256 MB.
    #[test]
    fn the_size_of_an_idle_connection_is_bounded() {
        let bytes = size_of::<Connection<WebSocket<Metered<TcpStream>>>>();
        assert!(bytes <= 648, "{bytes}");
    }
}
