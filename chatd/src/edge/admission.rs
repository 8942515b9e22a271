//! Admission control. It limits all connections and unauthenticated connections, refuses new ones
//! during an overload or a drain, and gives each source address a rate limit and a cap.
//!
//! A connection is unauthenticated until its token is verified. Such connections cannot use the
//! reserved slots, and their number per address is limited. When no slot is free, the connection that
//! has waited longest without sending HELLO is evicted, so idle connections cannot lock clients out.
//!
//! The source address is that of the socket, unless a trusted proxy forwards another. An unvalidated
//! address (QUIC before its handshake) is not charged, because anybody could forge it to use up
//! another client's share. Beyond a few such connections, the address must be validated first.
//! Trusted proxies, which by default include loopback, have no per-address limits. IPv6 addresses
//! count by their /64, which is what one subscriber gets.
//!
//! Known limit: all clients behind an untrusted proxy share that proxy's limits.

mod addresses;
mod unauthenticated;

use std::{
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use ipnet::IpNet;

use self::addresses::{Addresses, key};
use self::unauthenticated::{Eviction, Seat, Unauthenticated};
use crate::telemetry::metrics::{Metrics, Reason};
use crate::telemetry::refusals::{Cause, causes};

/// A new connection cannot be evicted for this long, which allows a few round trips.
const GRACE_MS: u64 = 1_000;
/// The maximum number of handshakes from an unvalidated address. Further ones need a QUIC Retry.
const CLAIMED: usize = 8;

/// The limits of admission control.
#[derive(Clone, Debug)]
pub(crate) struct Caps {
    /// The maximum number of connections, including unauthenticated ones.
    pub connections: usize,
    /// The maximum number of those that use TCP, and so a file descriptor. It is at most `connections`.
    pub tcp: usize,
    /// The maximum number of unauthenticated connections.
    pub unauthenticated: usize,
    /// The number of slots that are reserved for authenticated clients.
    pub reserved: usize,
    /// The maximum number of unauthenticated connections from one address.
    pub unauthenticated_per_address: usize,
    /// New connections a second from one address, sustained.
    pub per_address_per_second: u32,
    /// The burst of new connections from one address.
    pub per_address_burst: u32,
    /// The networks that are exempt from the per-address limits.
    pub trusted: Vec<IpNet>,
}

impl Caps {
    /// The effective limit on unauthenticated connections, which excludes the reserved slots.
    fn unauthenticated(&self) -> usize {
        let open = self.tcp.saturating_sub(self.reserved);
        self.unauthenticated.min(open).max(1)
    }
}

/// The source address of a connection, and whether it is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A validated address: TCP, or QUIC after a Retry.
    Proven(IpAddr),
    /// An unvalidated address, which may be forged.
    Claimed(IpAddr),
}

/// Why a connection gets no slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoSlot {
    /// The node drains.
    Draining,
    /// Too many connections.
    Connections,
    /// Too many unauthenticated connections.
    Handshakes,
    /// The node has too much to do, or holds too much memory.
    Overloaded,
    /// Too many new connections from this address.
    Address,
}

impl NoSlot {
    /// The label of this reason in metrics.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Connections => "connections",
            Self::Handshakes => "handshakes",
            Self::Overloaded => "overloaded",
            Self::Address => "address",
        }
    }
}

/// The limit behind a [`NoSlot`], as precisely as the log names it.
#[derive(Clone, Copy)]
enum Limit {
    Draining,
    Overloaded,
    Connections,
    TcpConnections,
    Handshakes,
    AddressHandshakes,
    AddressRate,
}

impl Limit {
    fn describe(self, caps: &Caps) -> (NoSlot, &'static Cause, String) {
        match self {
            Self::Draining => (
                NoSlot::Draining,
                &causes::DRAINING,
                "the node is draining".into(),
            ),
            Self::Overloaded => (
                NoSlot::Overloaded,
                &causes::OVERLOADED,
                "the node is overloaded".into(),
            ),
            Self::Connections => (
                NoSlot::Connections,
                &causes::MAX_CONNECTIONS,
                format!("the limit of {} connections is reached", caps.connections),
            ),
            Self::TcpConnections => (
                NoSlot::Connections,
                &causes::MAX_CONNECTIONS,
                format!("the limit of {} connections over TCP is reached", caps.tcp),
            ),
            Self::Handshakes => (
                NoSlot::Handshakes,
                &causes::MAX_HANDSHAKES,
                format!("{} connections are unauthenticated", caps.unauthenticated()),
            ),
            Self::AddressHandshakes => (
                NoSlot::Address,
                &causes::ADDRESS_HANDSHAKES,
                format!(
                    "the address has {} unauthenticated connections",
                    caps.unauthenticated_per_address
                ),
            ),
            Self::AddressRate => (
                NoSlot::Address,
                &causes::ADDRESS_RATE,
                format!(
                    "the address exceeds {} new connections per second",
                    caps.per_address_per_second
                ),
            ),
        }
    }
}

/// Counts the open connections, and decides whether a new one is admitted.
pub(crate) struct Admission {
    caps: Caps,
    connections: AtomicUsize,
    /// An evicted connection counts here until its socket is closed.
    tcp: AtomicUsize,
    draining: AtomicBool,
    overloaded: AtomicBool,
    state: Mutex<AdmissionState>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct AdmissionState {
    unauthenticated: Unauthenticated,
    addresses: Addresses,
}

impl Admission {
    /// Starts without connections.
    #[must_use]
    pub(crate) fn new(caps: Caps, metrics: Arc<Metrics>) -> Self {
        Self {
            caps,
            connections: AtomicUsize::new(0),
            tcp: AtomicUsize::new(0),
            draining: AtomicBool::new(false),
            overloaded: AtomicBool::new(false),
            state: Mutex::default(),
            metrics,
        }
    }

    /// Gives a new TCP connection a slot, like [`Self::admit`].
    pub(crate) fn admit_tcp(
        self: &Arc<Self>,
        ip: IpAddr,
        now_ms: u64,
    ) -> Result<ConnectionSlot, NoSlot> {
        let admitted = self.try_admit(Source::Proven(ip), true, now_ms);
        admitted.map_err(|limit| self.refuse(limit, ip))
    }

    /// Gives a new QUIC connection a slot, or returns why there is none.
    ///
    /// # Errors
    /// [`NoSlot`]. The refusal is counted.
    pub(crate) fn admit(
        self: &Arc<Self>,
        source: Source,
        now_ms: u64,
    ) -> Result<ConnectionSlot, NoSlot> {
        let (Source::Proven(ip) | Source::Claimed(ip)) = source;
        self.try_admit(source, false, now_ms)
            .map_err(|limit| self.refuse(limit, ip))
    }

    /// Counts and records a refusal.
    fn refuse(&self, limit: Limit, ip: IpAddr) -> NoSlot {
        let (no_slot, cause, detail) = limit.describe(&self.caps);
        self.count(no_slot.name());
        self.metrics.refusals.record(cause, Some(ip), detail);
        no_slot
    }

    fn count(&self, reason: &'static str) {
        self.metrics
            .connections_refused
            .get_or_create(&Reason { reason })
            .inc();
    }

    fn try_admit(
        self: &Arc<Self>,
        source: Source,
        is_tcp: bool,
        now_ms: u64,
    ) -> Result<ConnectionSlot, Limit> {
        let (Source::Proven(ip) | Source::Claimed(ip)) = source;
        let proven = source == Source::Proven(ip);
        if self.draining.load(Ordering::Relaxed) {
            return Err(Limit::Draining);
        }
        if self.overloaded.load(Ordering::Relaxed) {
            return Err(Limit::Overloaded);
        }
        let mut state = self.state();
        if proven {
            self.charge(&mut state, ip, now_ms)?;
        }
        let lacks_descriptor = is_tcp && self.tcp.load(Ordering::Relaxed) >= self.caps.tcp;
        let reached = if self.connections() >= self.caps.connections {
            Some(Limit::Connections)
        } else if lacks_descriptor {
            Some(Limit::TcpConnections)
        } else {
            (state.unauthenticated.count() >= self.caps.unauthenticated())
                .then_some(Limit::Handshakes)
        };
        let ousted = match reached {
            Some(limit) => Some((
                limit,
                self.oust(&mut state, now_ms, lacks_descriptor)
                    .ok_or(limit)?,
            )),
            None => None,
        };
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.tcp.fetch_add(is_tcp.into(), Ordering::Relaxed);
        let seat = state.unauthenticated.enter(ip, proven, is_tcp, now_ms);
        drop(state);
        if let Some((limit, ousted)) = ousted {
            ousted.wake();
            let (_, cause, detail) = limit.describe(&self.caps);
            let detail = format_args!("{detail}; a connection without HELLO was evicted");
            self.metrics.refusals.record(cause, None, detail);
        }
        Ok(ConnectionSlot {
            admission: Arc::clone(self),
            seat: Some(Box::new(seat)),
            is_tcp,
        })
    }

    /// Charges a new connection to the limits of its address.
    fn charge(&self, state: &mut AdmissionState, ip: IpAddr, now_ms: u64) -> Result<(), Limit> {
        let key = key(ip);
        if self.is_trusted(ip) {
            Ok(())
        } else if state.unauthenticated.proven(key) >= self.caps.unauthenticated_per_address {
            Err(Limit::AddressHandshakes)
        } else if state.addresses.take(key, now_ms, &self.caps) {
            Ok(())
        } else {
            Err(Limit::AddressRate)
        }
    }

    /// Evicts the connection that has waited longest without sending HELLO.
    fn oust(
        &self,
        state: &mut AdmissionState,
        now_ms: u64,
        only_tcp: bool,
    ) -> Option<Arc<Eviction>> {
        let ousted = state
            .unauthenticated
            .oust(now_ms.checked_sub(GRACE_MS)?, only_tcp)?;
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.count("ousted");
        Some(ousted)
    }

    /// Whether a QUIC client must validate its address before it gets a slot. It must if many
    /// connections are unauthenticated, if many claim this address, or if the address's token bucket
    /// is low.
    #[must_use]
    pub(crate) fn must_prove(&self, ip: IpAddr, now_ms: u64) -> bool {
        let state = self.state();
        let shares = !self.is_trusted(ip);
        state.unauthenticated.count() > self.caps.unauthenticated() / 2
            || (shares && state.unauthenticated.claimed(key(ip)) >= CLAIMED)
            || (shares && state.addresses.runs_low(key(ip), now_ms, &self.caps))
    }

    /// The number of connections, including unauthenticated ones.
    #[must_use]
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Connections that have not shown a valid token yet.
    #[must_use]
    pub(crate) fn unauthenticated(&self) -> usize {
        self.state().unauthenticated.count()
    }

    /// Sets whether new connections are refused because the node drains.
    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }

    /// Sets whether new connections are refused because the node is overloaded.
    pub(crate) fn set_overloaded(&self, full: bool) {
        self.overloaded.store(full, Ordering::Relaxed);
    }

    /// Whether the address is in `edge.trusted_proxies`.
    pub(crate) fn is_trusted(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.caps
            .trusted
            .iter()
            .any(|network| network.contains(&ip))
    }

    fn state(&self) -> MutexGuard<'_, AdmissionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection slot, which is freed when this is dropped.
pub(crate) struct ConnectionSlot {
    admission: Arc<Admission>,
    /// Present until the connection has authenticated.
    seat: Option<Box<Seat>>,
    is_tcp: bool,
}

impl ConnectionSlot {
    /// Ready when the connection has been evicted and must close at once.
    pub(crate) fn poll_ousted(&self, cx: &Context<'_>) -> Poll<()> {
        self.seat
            .as_ref()
            .map_or(Poll::Pending, |seat| seat.ousted().poll(cx))
    }

    /// Returns a handle that observes the eviction while a handshake owns the slot.
    #[must_use]
    pub(crate) fn watch(&self) -> SlotWatch {
        SlotWatch(self.seat.as_ref().map(|seat| seat.ousted()))
    }

    /// Marks the address as validated, and charges the connection to it.
    ///
    /// # Errors
    /// [`NoSlot::Address`] if the address is over its limits. The refusal is counted.
    pub(crate) fn prove(&mut self, now_ms: u64) -> Result<(), NoSlot> {
        let Some(seat) = &mut self.seat else {
            return Ok(());
        };
        if seat.proven {
            return Ok(());
        }
        let mut state = self.admission.state();
        let charged = self.admission.charge(&mut state, seat.ip, now_ms);
        state.unauthenticated.prove(seat);
        drop(state);
        charged.map_err(|limit| self.admission.refuse(limit, seat.ip))
    }

    /// Moves the connection from a trusted proxy's address to its client's, and charges that.
    ///
    /// # Errors
    /// [`NoSlot::Address`] if the client's address is over its limits.
    pub(crate) fn forward(&mut self, client: IpAddr, now_ms: u64) -> Result<(), NoSlot> {
        let Some(seat) = &mut self.seat else {
            return Ok(());
        };
        let mut state = self.admission.state();
        let charged = self.admission.charge(&mut state, client, now_ms);
        if charged.is_ok() {
            state.unauthenticated.change_address(seat, client);
        }
        drop(state);
        charged.map_err(|limit| self.admission.refuse(limit, client))
    }

    /// The client's address. It is kept only until the token is valid, to save memory.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.seat.as_ref().map(|seat| seat.ip)
    }

    /// Records that HELLO has arrived, after which the connection cannot be evicted.
    pub(crate) fn hello_received(&self) {
        if let Some(seat) = &self.seat {
            self.admission.state().unauthenticated.hello_received(seat);
        }
    }

    /// Records that the connection has authenticated.
    pub(crate) fn token_is_valid(&mut self) {
        // A connection that was evicted meanwhile keeps its seat, so that it still sees the eviction.
        self.seat
            .take_if(|seat| self.admission.state().unauthenticated.leave(seat));
    }
}

/// Observes the eviction of a [`ConnectionSlot`]. Only the task that polled last is woken.
pub(crate) struct SlotWatch(Option<Arc<Eviction>>);

impl SlotWatch {
    /// Resolves when the connection has been evicted.
    pub(crate) async fn ousted(self) {
        match self.0 {
            Some(ousted) => std::future::poll_fn(|cx| ousted.poll(cx)).await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        (self.admission.tcp).fetch_sub(self.is_tcp.into(), Ordering::Relaxed);
        let left = self
            .seat
            .take()
            .is_none_or(|seat| self.admission.state().unauthenticated.leave(&seat));
        if left {
            self.admission.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
