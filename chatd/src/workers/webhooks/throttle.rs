//! Decides when a request may go to a push service. Users choose push URLs, so each device, user and
//! service gets only a share of the node's requests, and a subscription waits for its Retry-After.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::time::timeout;

use super::window::{Load, Slot, Window};
use crate::base::clock;

/// The most requests in flight to one device.
const DEVICE_REQUESTS: usize = 4;
/// One user gets this fraction of the node's requests.
const USER_SHARE: usize = 8;
/// The most requests in flight for one user, however many the node has.
const MAX_USER_REQUESTS: usize = 32;
/// One push service gets this fraction of the node's requests, unless it struggles.
const SERVICE_SHARE: usize = 2;
/// How long a notification waits for its turn. It then returns to its queue, which checks it anew.
const TURN_TIMEOUT: Duration = Duration::from_millis(500);
/// The most subscriptions whose Retry-After is remembered. Beyond it, only the refused message waits.
const MAX_PAUSED: usize = 65_536;

/// Whose requests a limit counts.
#[derive(PartialEq, Eq, Hash)]
enum Party {
    Device(u64, u64),
    User(u64),
    Service(String),
    Node,
}

/// The right to one push request.
pub(super) struct Turn {
    service: Slot,
    _others: [Slot; 3],
}

impl Turn {
    /// Tells the limit of the service how a request has ended. `status` is `None` without a response.
    pub(super) fn record(&self, began_ms: u64, status: Option<u16>) {
        // A 429 concerns one device, whose user must not be able to slow down the others.
        if status != Some(429) {
            self.service
                .record(Load::of(status, clock::mono_ms() - began_ms));
        }
    }
}

/// The limits on the Web Push requests of one node.
pub(super) struct Throttle {
    concurrency: usize,
    /// A limit exists while a request holds it or waits for it.
    limits: Mutex<HashMap<Party, Weak<Window>>>,
    /// By the hash of a subscription's URL, the monotonic time in ms at which its pause ends.
    paused: Mutex<HashMap<blake3::Hash, u64>>,
}

impl Throttle {
    pub(super) fn new(concurrency: usize) -> Self {
        Self {
            concurrency,
            limits: Mutex::default(),
            paused: Mutex::default(),
        }
    }

    /// Waits for the right to one request. Returns `None` if the limits do not admit it in time.
    pub(super) async fn turn(&self, user: u64, device: u64, origin: String) -> Option<Turn> {
        // The narrowest limit comes first, so that a request which waits holds nothing of other users.
        let slot = |party, requests| self.limit(party, requests).slot();
        let of_user = (self.concurrency / USER_SHARE).min(MAX_USER_REQUESTS);
        let all = async {
            let device = slot(Party::Device(user, device), DEVICE_REQUESTS).await;
            let user = slot(Party::User(user), of_user).await;
            let service = slot(Party::Service(origin), self.concurrency / SERVICE_SHARE).await;
            let _others = [device, user, slot(Party::Node, self.concurrency).await];
            Turn { service, _others }
        };
        timeout(TURN_TIMEOUT, all).await.ok()
    }

    fn limit(&self, party: Party, requests: usize) -> Arc<Window> {
        let mut limits = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(limit) = limits.get(&party).and_then(Weak::upgrade) {
            return limit;
        }
        if limits.len() == limits.capacity() {
            limits.retain(|_, limit| limit.strong_count() > 0);
            let live = limits.len();
            limits.reserve(live);
        }
        let limit = Window::new(requests, requests.max(1), None);
        limits.insert(party, Arc::downgrade(&limit));
        limit
    }

    /// Holds back all messages to a subscription for `wait_ms`.
    pub(super) fn pause(&self, url: &str, mono_ms: u64, wait_ms: u64) {
        let mut paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
        if paused.len() >= MAX_PAUSED {
            paused.retain(|_, until_ms| *until_ms > mono_ms);
        }
        if paused.len() < MAX_PAUSED {
            let until_ms = paused.entry(blake3::hash(url.as_bytes())).or_default();
            *until_ms = (*until_ms).max(mono_ms + wait_ms);
        }
    }

    /// How long a subscription's pause still lasts.
    pub(super) fn paused_ms(&self, url: &str, mono_ms: u64) -> u64 {
        let paused = self.paused.lock().unwrap_or_else(PoisonError::into_inner);
        let until_ms = paused.get(&blake3::hash(url.as_bytes()));
        until_ms.map_or(0, |until_ms| until_ms.saturating_sub(mono_ms))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_device_a_user_and_a_service_each_leave_requests_to_the_others() {
        let (throttle, mut held) = (Throttle::new(64), Vec::new());
        let mut admitted = |of: fn(u64) -> (u64, u64), origin: &str| {
            let before = held.len();
            for at in 0..100 {
                let (user, device) = of(at);
                let turn = tokio::task::unconstrained(throttle.turn(user, device, origin.into()));
                held.extend(turn.now_or_never().flatten());
            }
            held.len() - before
        };
        assert_eq!(admitted(|_| (1, 1), "a"), 4);
        assert_eq!(admitted(|at| (1, at), "a"), 8 - 4);
        assert_eq!(admitted(|at| (at, 0), "a"), 32 - 8);
        assert_eq!(admitted(|at| (at, 0), "b"), 32);
        assert_eq!(admitted(|at| (at, 0), "c"), 0);
        held.clear();
        assert!(throttle.turn(1, 1, "a".into()).await.is_some());
    }

    #[tokio::test]
    async fn a_failing_service_gets_fewer_requests_but_not_for_its_limit_on_a_device() {
        for (status, left) in [(429, 31), (503, 15)] {
            let throttle = Throttle::new(64);
            let turn = |user| {
                let turn = tokio::task::unconstrained(throttle.turn(user, 0, "a".into()));
                turn.now_or_never().flatten()
            };
            let first = turn(0).unwrap();
            (0..32).for_each(|_| first.record(clock::mono_ms(), Some(status)));
            assert_eq!(Vec::from_iter((1..100).filter_map(turn)).len(), left);
        }
    }

    #[test]
    fn a_pause_holds_back_only_its_subscription() {
        let throttle = Throttle::new(1);
        throttle.pause("https://push.example/a", 1_000, 500);
        assert_eq!(throttle.paused_ms("https://push.example/a", 1_100), 400);
        assert_eq!(throttle.paused_ms("https://push.example/a", 1_500), 0);
        assert_eq!(throttle.paused_ms("https://push.example/b", 1_100), 0);
    }
}
