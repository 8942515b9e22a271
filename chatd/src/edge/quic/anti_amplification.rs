//! Enforces QUIC's anti-amplification limit: an unvalidated address is sent at most three times the
//! bytes received from it. Otherwise anybody could forge an address and direct this server's traffic
//! at it (RFC 9000, section 8.1).
//!
//! quinn counts too, but sends a whole datagram while one byte of its budget is left, which allows up
//! to four times. The socket therefore counts the actual UDP payloads: the handshake, its
//! retransmissions and close, and any 1-RTT packets before the client has answered. Excess packets
//! are dropped, and quinn retransmits them when the client has sent more.
//!
//! A forged address may belong to an established session. Once a short-header packet arrives from an
//! address, no short-header packets to it are dropped.
//!
//! At most `ADDRESSES` are tracked, and further clients get a Retry. A failed handshake is tracked
//! for `AFTERWARDS_MS`, during which quinn may still repeat its close.

use std::{
    collections::{HashMap, VecDeque},
    io::{self, IoSliceMut},
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit},
};

use super::migration::{self, TIMES};
use crate::base::clock;

/// Addresses that are remembered.
const ADDRESSES: usize = 16_384;
/// How long an address is still tracked after a failed handshake.
const AFTERWARDS_MS: u64 = 10_000;
/// Bytes that a client's first datagram has at least; quinn drops shorter ones.
const FIRST_BYTES: u64 = 1_200;
/// Set in the first byte of a packet with a long header.
const LONG_HEADER: u8 = 0x80;

/// The byte counts of unvalidated addresses with a handshake in progress.
#[derive(Debug, Default)]
pub(crate) struct UnvalidatedAddresses {
    /// Checked first, so that packets take no lock while the table is empty.
    count: AtomicUsize,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    addresses: HashMap<SocketAddr, Bytes>,
    /// Handshakes that failed, and until when they count.
    failed: VecDeque<(u64, SocketAddr)>,
}

#[derive(Debug, Default)]
struct Bytes {
    received: u64,
    sent: u64,
    handshakes: u32,
    /// There seems to be a session with this address.
    session: bool,
}

/// A handshake with an unvalidated address. Dropping it without validation counts as a failure.
pub(crate) struct Handshake {
    unvalidated: Arc<UnvalidatedAddresses>,
    address: SocketAddr,
    proven: bool,
}

impl UnvalidatedAddresses {
    /// Starts tracking an address whose first datagram has arrived. Returns `None` if the table is
    /// full.
    pub(crate) fn begin(self: &Arc<Self>, address: SocketAddr, now_ms: u64) -> Option<Handshake> {
        let mut table = self.table();
        table.forget(now_ms);
        if table.addresses.len() >= ADDRESSES && !table.addresses.contains_key(&address) {
            return None;
        }
        let bytes = table.addresses.entry(address).or_default();
        bytes.handshakes += 1;
        bytes.received += FIRST_BYTES;
        self.recount(&table);
        Some(Handshake {
            unvalidated: Arc::clone(self),
            address,
            proven: false,
        })
    }

    /// A datagram, or several of one kind, came from an address.
    fn heard(&self, address: SocketAddr, bytes: usize, handshake: bool) {
        if let Some(found) = self.table().addresses.get_mut(&address) {
            found.received += bytes as u64;
            found.session |= !handshake;
        }
    }

    /// How many of these bytes may go, in whole segments; they are counted.
    fn take(&self, address: SocketAddr, bytes: usize, segment: usize, handshake: bool) -> usize {
        let mut table = self.table();
        let Some(found) = table.addresses.get_mut(&address) else {
            return bytes;
        };
        if found.session && !handshake {
            // Nor does it count: many connections may share an address, and what a session
            // is sent must not be missing for the next handshake.
            return bytes;
        }
        let left = (found.received * TIMES).saturating_sub(found.sent);
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        let goes = if bytes <= left {
            bytes
        } else {
            left / segment * segment
        };
        found.sent += goes as u64;
        goes
    }

    /// Bytes were taken and did not go.
    fn give_back(&self, address: SocketAddr, bytes: usize, handshake: bool) {
        if let Some(found) = self.table().addresses.get_mut(&address)
            && (handshake || !found.session)
        {
            // The entry may be another one by now.
            found.sent = found.sent.saturating_sub(bytes as u64);
        }
    }

    fn recount(&self, table: &Table) {
        self.count.store(table.addresses.len(), Ordering::Relaxed);
    }

    fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn forget(&mut self, now_ms: u64) {
        while let Some((_, address)) = self.failed.pop_front_if(|(until, _)| *until <= now_ms) {
            self.end(address);
        }
    }

    fn end(&mut self, address: SocketAddr) {
        if let Some(bytes) = self.addresses.get_mut(&address) {
            bytes.handshakes -= 1;
            if bytes.handshakes == 0 {
                self.addresses.remove(&address);
            }
        }
    }
}

impl Handshake {
    /// Marks the address as validated.
    pub(crate) fn proven(mut self) {
        self.proven = true;
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut table = self.unvalidated.table();
        if self.proven {
            table.end(self.address);
        } else {
            let until_ms = clock::mono_ms() + AFTERWARDS_MS;
            table.failed.push_back((until_ms, self.address));
        }
        self.unvalidated.recount(&table);
    }
}

/// A UDP socket that drops packets which would exceed the anti-amplification limit.
#[derive(Debug)]
pub(crate) struct AmplificationLimiter {
    socket: Arc<dyn AsyncUdpSocket>,
    unvalidated: Arc<UnvalidatedAddresses>,
}

impl AmplificationLimiter {
    /// Sends through `socket`.
    pub(crate) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        unvalidated: Arc<UnvalidatedAddresses>,
    ) -> Self {
        Self {
            socket,
            unvalidated,
        }
    }
}

impl AsyncUdpSocket for AmplificationLimiter {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if !migration::may_send(transmit.destination, transmit.contents.len()) {
            return Ok(());
        }
        if self.unvalidated.is_empty() {
            return self.socket.try_send(transmit);
        }
        let contents = transmit.contents;
        let to = transmit.destination;
        let segment = transmit.segment_size.unwrap_or(contents.len());
        let handshake = is_handshake(contents);
        let goes = self
            .unvalidated
            .take(to, contents.len(), segment, handshake);
        if goes == 0 {
            return Ok(());
        }
        let part = Transmit {
            destination: to,
            ecn: transmit.ecn,
            contents: &contents[..goes],
            segment_size: transmit.segment_size.filter(|size| goes > *size),
            src_ip: transmit.src_ip,
        };
        self.socket
            .try_send(&part)
            .inspect_err(|_| self.unvalidated.give_back(to, goes, handshake))
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(cx, buffers, meta))?;
        if !self.unvalidated.is_empty() {
            for (buffer, meta) in buffers.iter().zip(meta.iter()).take(count) {
                let handshake = is_handshake(&buffer[..meta.len]);
                self.unvalidated.heard(meta.addr, meta.len, handshake);
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

fn is_handshake(datagram: &[u8]) -> bool {
    datagram
        .first()
        .is_some_and(|first| first & LONG_HEADER != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([192, 0, 2, 1], port).into()
    }

    #[test]
    fn a_datagram_needs_budget_for_all_of_its_bytes() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let handshake = unvalidated.begin(address(1), 0).unwrap();
        assert_eq!(unvalidated.take(address(1), 3_599, 1_200, true), 3_599);
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, true), 0);
        unvalidated.heard(address(1), 1_200, true);
        // Of a batch, what fits.
        assert_eq!(unvalidated.take(address(1), 6_000, 1_200, true), 3_600);
        unvalidated.give_back(address(1), 3_600, true);
        assert_eq!(unvalidated.take(address(1), 3_601, 3_601, true), 3_601);
        // Another address is not counted, and this one no longer once it has answered.
        assert_eq!(unvalidated.take(address(2), 9_000, 1_200, true), 9_000);
        handshake.proven();
        assert!(unvalidated.is_empty());
        assert_eq!(unvalidated.take(address(1), 9_000, 1_200, true), 9_000);
    }

    #[test]
    fn packets_before_the_clients_answer_are_counted() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let _handshake = unvalidated.begin(address(1), 0).unwrap();
        // What was seen: a flight, connection ids in a 1-RTT packet, two repetitions.
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, true), 1_200);
        assert_eq!(unvalidated.take(address(1), 222, 222, false), 222);
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, true), 1_200);
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, true), 0);
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, false), 0);
    }

    #[test]
    fn a_session_goes_on_whoever_forges_its_address() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let _forged = unvalidated.begin(address(1), 0).unwrap();
        unvalidated.heard(address(1), 40, false);
        assert_eq!(unvalidated.take(address(1), 60_000, 1_200, false), 60_000);
    }

    /// All that its sessions were sent counted, and nobody else could begin one there.
    #[test]
    fn session_traffic_does_not_use_the_handshake_budget_of_its_address() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let _first = unvalidated.begin(address(1), 0).unwrap();
        unvalidated.heard(address(1), 40, false);
        assert_eq!(unvalidated.take(address(1), 60_000, 1_200, false), 60_000);
        let _second = unvalidated.begin(address(1), 0).unwrap();
        assert_eq!(unvalidated.take(address(1), 7_200, 1_200, true), 7_200);
        assert_eq!(unvalidated.take(address(1), 1_200, 1_200, true), 0);
    }

    #[test]
    fn a_failed_handshake_counts_on_for_its_close_and_is_then_forgotten() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let now_ms = clock::mono_ms();
        drop(unvalidated.begin(address(1), now_ms));
        assert_eq!(unvalidated.take(address(1), 9_000, 1_200, true), 3_600);
        let later = unvalidated.begin(address(2), clock::mono_ms() + AFTERWARDS_MS);
        assert_eq!(unvalidated.take(address(1), 9_000, 1_200, true), 9_000);
        drop(later);
    }

    #[test]
    fn addresses_are_bounded() {
        let unvalidated = Arc::new(UnvalidatedAddresses::default());
        let begin = |at: usize| {
            let port = u16::try_from(at % 60_000).unwrap();
            let host = u8::try_from(at / 60_000).unwrap();
            unvalidated.begin(([192, 0, 2, host], port).into(), 0)
        };
        let handshakes: Vec<_> = (0..ADDRESSES).map(|at| begin(at).unwrap()).collect();
        assert!(begin(ADDRESSES).is_none());
        assert!(begin(0).is_some(), "one that is known");
        drop(handshakes);
    }
}
