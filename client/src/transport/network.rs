//! The UDP sockets of QUIC connections.
//!
//! Load balancers and connection tracking bind a UDP source port to one backend, even after that
//! backend is gone. A client therefore never makes two connection attempts from the same socket.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// A reconnect shares another client's socket only if the socket is this new, because an older
/// one may be bound to a backend that has stopped since.
const MAX_SHARED_AGE: Duration = Duration::from_millis(250);

/// The UDP sockets of QUIC. Clients that share a `Network` make their first connection from one
/// socket. Each further attempt of a client uses a new socket, which the clients that reconnect
/// within the same 250 ms share. A socket belongs to the tokio runtime that opened it.
#[derive(Clone, Default)]
pub struct Network {
    newest: Arc<Mutex<Newest>>,
}

/// The newest socket of each address family. An older one closes with its last connection.
#[derive(Default)]
struct Newest {
    v4: Option<Socket>,
    v6: Option<Socket>,
}

struct Socket {
    endpoint: quinn::Endpoint,
    /// Counts the sockets of one address family, from 1.
    number: u64,
    opened: Instant,
}

impl Network {
    /// A network of its own, whose first socket is opened when it is first used.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}

/// One client's use of a [`Network`].
pub(super) struct Sockets {
    network: Network,
    /// The number of the last IPv4 socket that the client used; 0 before the first.
    last_v4: AtomicU64,
    last_v6: AtomicU64,
}

impl Sockets {
    pub(super) const fn new(network: Network) -> Self {
        Self {
            network,
            last_v4: AtomicU64::new(0),
            last_v6: AtomicU64::new(0),
        }
    }

    /// A socket that this client has not used before.
    pub(super) fn for_attempt(&self, server: SocketAddr) -> io::Result<quinn::Endpoint> {
        let newest = self.network.newest.lock();
        let mut newest = newest.unwrap_or_else(PoisonError::into_inner);
        let (slot, last, local): (_, _, SocketAddr) = match server {
            SocketAddr::V4(_) => (
                &mut newest.v4,
                &self.last_v4,
                (Ipv4Addr::UNSPECIFIED, 0).into(),
            ),
            SocketAddr::V6(_) => (
                &mut newest.v6,
                &self.last_v6,
                (Ipv6Addr::UNSPECIFIED, 0).into(),
            ),
        };
        let used = last.load(Ordering::Relaxed);
        let is_fresh =
            |socket: &Socket| socket.number > used && socket.opened.elapsed() < MAX_SHARED_AGE;
        let socket = match slot {
            Some(socket) if used == 0 || is_fresh(socket) => socket,
            _ => {
                let endpoint = quinn::Endpoint::new(
                    quinn::EndpointConfig::default(),
                    None,
                    UdpSocket::bind(local)?,
                    Arc::new(quinn::TokioRuntime),
                )?;
                let number = slot.as_ref().map_or(0, |socket| socket.number) + 1;
                slot.insert(Socket {
                    endpoint,
                    number,
                    opened: Instant::now(),
                })
            }
        };
        last.store(socket.number, Ordering::Relaxed);
        Ok(socket.endpoint.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_share_their_first_socket_and_none_uses_a_socket_twice() {
        let network = Network::new();
        let (alice, bob) = (Sockets::new(network.clone()), Sockets::new(network));
        // The sockets stay open, so that the system cannot hand out a port again.
        let mut open = Vec::new();
        let mut port = |client: &Sockets| {
            let endpoint = client.for_attempt(([127, 0, 0, 1], 1).into()).unwrap();
            open.push(endpoint.clone());
            endpoint.local_addr().unwrap().port()
        };
        let first = port(&alice);
        assert_eq!(port(&bob), first);
        let (second, third) = (port(&alice), port(&alice));
        assert!(second != first && third != first && third != second);
        tokio::time::sleep(MAX_SHARED_AGE).await;
        assert!(![first, second, third].contains(&port(&bob)));
    }
}
