//! A connection pays for its changes of address: whoever has one can claim, in packets of 30 bytes
//! with forged addresses, to have moved there, and quinn probes each with 1,200 (RFC 9000, 9.3).
//!
//! So a connection is closed before its probes are more than three times all that came from it. One
//! that really moves answers with 1,200 bytes, too, and may do so for ever.
//!
//! Such packets never wake the session. What counts them therefore stands around quinn's own task
//! for the connection, and looks at its figures after each of that task's turns.

use std::{
    cell::Cell,
    future::poll_fn,
    io,
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Instant,
};

use chat_wire::error::Code;
use quinn::{AsyncTimer, AsyncUdpSocket, Connection, ConnectionError, Incoming, TokioRuntime};

/// What may go to an address that has not answered, for each byte that came.
pub(super) const TIMES: u64 = 3;
/// Bytes of a datagram with PATH_CHALLENGE or PATH_RESPONSE.
const PROBE_BYTES: u64 = 1_200;
/// Addresses that a connection sends to in one turn: its old one and its new one. What is for more is
/// dropped, since the figures would show it too late.
const ADDRESSES_A_TURN: u64 = 2;

tokio::task_local! {
    /// While quinn makes the task of a connection: where that will stand after its handshake.
    static ACCEPTED: Arc<OnceLock<Connection>>;
    /// During a turn of that task: where it sent last, and how often that was somewhere new.
    static SENT_TO: Cell<(Option<SocketAddr>, u64)>;
}

/// Carries a handshake out. The connection has to be closed: to drop it is not enough.
///
/// # Errors
/// If the handshake fails.
pub(crate) async fn accept(incoming: Incoming) -> Result<Connection, ConnectionError> {
    let accepted = Arc::new(OnceLock::new());
    let connecting = ACCEPTED.sync_scope(Arc::clone(&accepted), || incoming.accept())?;
    let connection = connecting.await?;
    Ok(accepted.get_or_init(|| connection).clone())
}

/// Whether the connection whose turn it is may send there. What no connection sends may go.
pub(super) fn may_send(to: SocketAddr) -> bool {
    let count = |sent_to: &Cell<_>| {
        let (last, addresses) = sent_to.get();
        let addresses = addresses + u64::from(last != Some(to));
        sent_to.set((Some(to), addresses));
        addresses <= ADDRESSES_A_TURN
    };
    SENT_TO.try_with(count).unwrap_or(true)
}

fn can_pay_for_another_turn(connection: &Connection) -> bool {
    let stats = connection.stats();
    let probes = stats.frame_tx.path_challenge + stats.frame_tx.path_response;
    (probes + ADDRESSES_A_TURN) * PROBE_BYTES <= stats.udp_rx.bytes * TIMES
}

/// tokio, for an endpoint whose connections come by [`accept`].
#[derive(Debug)]
pub(crate) struct CountingRuntime;

impl quinn::Runtime for CountingRuntime {
    fn spawn(&self, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut accepted = ACCEPTED.try_with(Arc::clone).ok();
        if accepted.is_none() {
            return TokioRuntime.spawn(task);
        }
        tokio::spawn(poll_fn(move |cx| {
            let turn = SENT_TO.sync_scope(Cell::default(), || task.as_mut().poll(cx));
            if let Some(connection) = accepted.as_deref().and_then(OnceLock::get)
                && !can_pay_for_another_turn(connection)
            {
                // Short: it answers each packet that still comes.
                connection.close(Code::RateLimited.number().into(), b"moves too often");
                accepted = None;
            }
            turn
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

    #[test]
    fn one_turn_answered_probes_from_sixteen_addresses() {
        let sends = |ports: [u16; 5]| ports.map(|port| may_send(([192, 0, 2, 1], port).into()));
        let turn = SENT_TO.sync_scope(Cell::default(), || sends([1, 2, 2, 3, 2]));
        assert_eq!(turn, [true, true, true, false, false]);
        assert_eq!(sends([1, 2, 3, 4, 5]), [true; 5], "the endpoint's own");
    }
}
