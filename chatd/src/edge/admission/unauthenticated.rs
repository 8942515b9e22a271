//! Tracks unauthenticated connections: their number, their addresses, and which one has waited
//! longest without sending HELLO.
//!
//! The state is bounded by the number of connection slots. An address without a connection is
//! forgotten, so forged addresses leave nothing behind.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;

use super::addresses::key;

/// All unauthenticated connections.
#[derive(Default)]
pub(super) struct Unauthenticated {
    entered: u64,
    count: usize,
    /// The connections that have not sent HELLO, oldest first.
    owing: BTreeMap<u64, Owing>,
    addresses: HashMap<u128, OfAddress>,
}

struct Owing {
    since_ms: u64,
    is_tcp: bool,
    key: u128,
    proven: bool,
    ousted: Arc<Eviction>,
}

#[derive(Default)]
struct OfAddress {
    /// The connections that have validated this address.
    proven: usize,
    /// The connections that only claim this address, which is QUIC before its handshake.
    claimed: usize,
}

/// The flag and waker that tell a connection that it has been evicted.
#[derive(Default)]
pub(super) struct Eviction {
    ousted: AtomicBool,
    waker: AtomicWaker,
}

/// The registration of one unauthenticated connection.
pub(super) struct Seat {
    number: u64,
    pub(super) ip: IpAddr,
    pub(super) proven: bool,
    ousted: Arc<Eviction>,
}

impl Unauthenticated {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The number of connections that have validated this address.
    pub(super) fn proven(&self, key: u128) -> usize {
        self.addresses.get(&key).map_or(0, |of| of.proven)
    }

    /// The number of connections that only claim this address.
    pub(super) fn claimed(&self, key: u128) -> usize {
        self.addresses.get(&key).map_or(0, |of| of.claimed)
    }

    pub(super) fn enter(&mut self, ip: IpAddr, proven: bool, is_tcp: bool, now_ms: u64) -> Seat {
        let key = key(ip);
        self.entered += 1;
        self.count += 1;
        *self.of(key, proven) += 1;
        let ousted = Arc::default();
        let owing = Owing {
            since_ms: now_ms,
            is_tcp,
            key,
            proven,
            ousted: Arc::clone(&ousted),
        };
        self.owing.insert(self.entered, owing);
        Seat {
            number: self.entered,
            ip,
            proven,
            ousted,
        }
    }

    /// Records that HELLO has arrived. The client now waits for the server, so it cannot be evicted.
    pub(super) fn hello_received(&mut self, seat: &Seat) {
        self.owing.remove(&seat.number);
    }

    /// Marks the connection's address as validated.
    pub(super) fn prove(&mut self, seat: &mut Seat) {
        if seat.ousted.is() || std::mem::replace(&mut seat.proven, true) {
            return;
        }
        let key = key(seat.ip);
        self.forget(key, false);
        *self.of(key, true) += 1;
        if let Some(owing) = self.owing.get_mut(&seat.number) {
            owing.proven = true;
        }
    }

    /// Counts the connection under another address from now on.
    pub(super) fn change_address(&mut self, seat: &mut Seat, ip: IpAddr) {
        let old = std::mem::replace(&mut seat.ip, ip);
        if seat.ousted.is() {
            return;
        }
        self.forget(key(old), seat.proven);
        *self.of(key(ip), seat.proven) += 1;
        if let Some(owing) = self.owing.get_mut(&seat.number) {
            owing.key = key(ip);
        }
    }

    /// Removes a connection. Returns false if it had already been evicted.
    pub(super) fn leave(&mut self, seat: &Seat) -> bool {
        if seat.ousted.is() {
            return false;
        }
        self.owing.remove(&seat.number);
        self.count -= 1;
        self.forget(key(seat.ip), seat.proven);
        true
    }

    /// Evicts the oldest connection without HELLO, if it arrived at or before `before_ms`. The caller
    /// wakes it after releasing the lock.
    pub(super) fn oust(&mut self, before_ms: u64, only_tcp: bool) -> Option<Arc<Eviction>> {
        let mut old = self
            .owing
            .iter()
            .take_while(|(_, it)| it.since_ms <= before_ms);
        let (&number, _) = old.find(|(_, it)| it.is_tcp || !only_tcp)?;
        let owing = self.owing.remove(&number)?;
        self.count -= 1;
        self.forget(owing.key, owing.proven);
        owing.ousted.ousted.store(true, Ordering::Release);
        Some(owing.ousted)
    }

    fn of(&mut self, key: u128, proven: bool) -> &mut usize {
        let of = self.addresses.entry(key).or_default();
        if proven {
            &mut of.proven
        } else {
            &mut of.claimed
        }
    }

    fn forget(&mut self, key: u128, proven: bool) {
        let of = self.of(key, proven);
        *of -= 1;
        if self.proven(key) + self.claimed(key) == 0 {
            self.addresses.remove(&key);
        }
    }
}

impl Seat {
    pub(super) fn ousted(&self) -> Arc<Eviction> {
        Arc::clone(&self.ousted)
    }
}

impl Eviction {
    fn is(&self) -> bool {
        self.ousted.load(Ordering::Acquire)
    }

    /// Ready when the connection has been evicted.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.waker.register(cx.waker());
        if self.is() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Wakes the evicted connection.
    pub(super) fn wake(&self) {
        self.waker.wake();
    }
}
