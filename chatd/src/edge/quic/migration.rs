//! Limits amplification through QUIC connection migration. A client can claim new addresses with
//! forged packets of 30 bytes, and quinn probes each address with 1,200 bytes (RFC 9000, section
//! 9.3).
//!
//! A connection is therefore closed before its probes exceed three times the bytes received from it.
//! A client that really migrates answers with 1,200 bytes, which pays for its next migration. Known
//! limit: a client that has sent little and loses several probes in a row is closed too.
//!
//! Such packets never wake the session. The accounting therefore wraps quinn's own task for the
//! connection, and reads its statistics after each poll, which is called a turn here.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Instant,
};

use chat_proto::error::Code;
use quinn::{
    AsyncTimer, AsyncUdpSocket, Connection, ConnectionError, ConnectionStats, Incoming,
    TokioRuntime,
};

/// The amplification limit: the bytes that may go to an unvalidated address for each byte received.
pub(super) const TIMES: u64 = 3;
/// Bytes of a datagram with PATH_CHALLENGE or PATH_RESPONSE.
const PROBE_BYTES: u64 = 1_200;
/// The number of addresses that a connection may send to in one turn: its old and its new one.
/// Packets to further addresses are dropped, because the statistics would show them too late.
const ADDRESSES_PER_TURN: u64 = 2;

tokio::task_local! {
    /// While quinn makes the task of a connection.
    static ACCEPTED: Arc<Accepted>;
    /// During a turn of that task.
    static TURN: RefCell<Turn>;
}

struct Accepted {
    /// The address that the handshake validates. Traffic to it is not counted.
    home: SocketAddr,
    /// Set when the handshake is complete.
    connection: OnceLock<Connection>,
}

/// The destinations that a connection has sent to in one poll of its task.
struct Turn {
    home: SocketAddr,
    last: Option<SocketAddr>,
    addresses: u64,
    bytes_elsewhere: u64,
}

impl Turn {
    /// Returns the result of `act`, and the bytes that it sent to addresses other than `home`.
    fn take<T>(home: SocketAddr, act: impl FnOnce() -> T) -> (T, u64) {
        let turn = Self {
            home,
            last: None,
            addresses: 0,
            bytes_elsewhere: 0,
        };
        TURN.sync_scope(RefCell::new(turn), || {
            (act(), TURN.with(|turn| turn.borrow().bytes_elsewhere))
        })
    }
}

/// The path probes that count against a connection's amplification limit.
#[derive(Default)]
struct Probes {
    counted: u64,
    bytes: u64,
}

impl Probes {
    /// Counts the probes of one turn. Returns false if another turn could exceed the limit.
    fn count(&mut self, stats: &ConnectionStats, bytes_elsewhere: u64) -> bool {
        let all = stats.frame_tx.path_challenge + stats.frame_tx.path_response;
        self.bytes += ((all - self.counted) * PROBE_BYTES).min(bytes_elsewhere);
        self.counted = all;
        self.bytes + ADDRESSES_PER_TURN * PROBE_BYTES <= stats.udp_rx.bytes * TIMES
    }
}

/// Completes a handshake. The caller must close the connection explicitly, because dropping it is not
/// enough.
pub(crate) async fn accept(incoming: Incoming) -> Result<Connection, ConnectionError> {
    let accepted = Arc::new(Accepted {
        home: incoming.remote_address(),
        connection: OnceLock::new(),
    });
    let connecting = ACCEPTED.sync_scope(Arc::clone(&accepted), || incoming.accept())?;
    let connection = connecting.await?;
    Ok(accepted.connection.get_or_init(|| connection).clone())
}

/// Whether the connection that is being polled may send to this address. Other packets are always
/// allowed.
pub(super) fn may_send(to: SocketAddr, bytes: usize) -> bool {
    let count = |turn: &RefCell<Turn>| {
        let turn = &mut *turn.borrow_mut();
        turn.addresses += u64::from(turn.last.replace(to) != Some(to));
        let goes = turn.addresses <= ADDRESSES_PER_TURN;
        if goes && to != turn.home {
            turn.bytes_elsewhere += bytes as u64;
        }
        goes
    };
    TURN.try_with(count).unwrap_or(true)
}

/// The tokio runtime for quinn, extended to count the probes of connections from [`accept`].
#[derive(Debug)]
pub(crate) struct CountingRuntime;

impl quinn::Runtime for CountingRuntime {
    fn spawn(&self, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let Ok(accepted) = ACCEPTED.try_with(Arc::clone) else {
            return TokioRuntime.spawn(task);
        };
        let (mut probes, mut bytes_elsewhere) = (Probes::default(), 0);
        tokio::spawn(poll_fn(move |cx| {
            let (polled, bytes) = Turn::take(accepted.home, || task.as_mut().poll(cx));
            bytes_elsewhere += bytes;
            if bytes_elsewhere > 0
                && let Some(connection) = accepted.connection.get()
                && !probes.count(&connection.stats(), std::mem::take(&mut bytes_elsewhere))
                && connection.close_reason().is_none()
            {
                // The reason is short, because it is sent in answer to every further packet.
                connection.close(Code::RateLimited.number().into(), b"moves too often");
            }
            polled
        }));
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edge::quic::anti_amplification::AmplificationLimiter;

    /// Each try probes the old address too: a client that lost three was closed at its first move.
    #[test]
    fn probes_of_the_validated_address_are_free() {
        let (mut probes, mut stats) = (Probes::default(), ConnectionStats::default());
        stats.udp_rx.bytes = 3_600;
        assert!(probes.count(&stats, 1 << 20), "events are no probes");
        for tried in 1..=8 {
            stats.frame_tx.path_challenge += 2 * (tried % 2);
            stats.frame_tx.path_response += 1 - tried % 2;
            assert_eq!(probes.count(&stats, PROBE_BYTES), tried < 8);
        }
    }

    #[test]
    fn one_turn_answers_probes_from_few_addresses() {
        let at = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let sends = |ports: [u16; 5]| ports.map(|port| may_send(at(port), 10));
        let turn = Turn::take(at(1), || sends([1, 2, 2, 3, 2]));
        assert_eq!(turn, ([true, true, true, false, false], 20));
        assert_eq!(sends([1, 2, 3, 4, 5]), [true; 5], "the endpoint's own");
    }

    #[tokio::test]
    async fn the_socket_drops_what_is_for_a_third_address() {
        let ours = UdpSocket::bind("127.0.0.1:0").unwrap();
        let ours = quinn::Runtime::wrap_udp_socket(&CountingRuntime, ours).unwrap();
        let mut poller = Arc::clone(&ours).create_io_poller();
        poll_fn(|cx| poller.as_mut().poll_writable(cx))
            .await
            .unwrap();
        let ours = AmplificationLimiter::new(ours, Arc::default());
        let third = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for before in [2_u8, 1] {
            let transmit = quinn::udp::Transmit {
                destination: third.local_addr().unwrap(),
                ecn: None,
                contents: &[before],
                segment_size: None,
                src_ip: None,
            };
            Turn::take(transmit.destination, || {
                assert!((0..before).all(|host| may_send(([192, 0, 2, host], 1).into(), 0)));
                ours.try_send(&transmit).unwrap();
            });
        }
        let mut first = [0];
        third.recv(&mut first).await.unwrap();
        assert_eq!(first, [1]);
    }
}
