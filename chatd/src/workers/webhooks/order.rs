//! Keeps an older notification of a conversation from replacing a newer one.
//!
//! A device shows the notification that arrives last under a tag. Only a first attempt that follows the end of all
//! earlier ones therefore gets its conversation's tag. That also holds after a leader change, because a queue starts
//! first attempts in order. A retry is dropped if this node knows that the device has a newer notification.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use chatd_core::access::queued::Item;
use tokio::{sync::watch, time::timeout};

use super::payload;

/// How long an attempt waits for earlier ones. It then goes ahead under a tag of its own.
const TURN_TIMEOUT: Duration = Duration::from_millis(500);
/// From this size on, a full map forgets the entries that have no attempt in flight instead of growing.
const PRUNE_AT: usize = 8_192;

/// The notifications of one device in one conversation.
#[derive(Default)]
struct Attempts {
    /// The ids of the messages, in the order in which their attempts began.
    in_flight: Vec<i64>,
    /// The newest message that the push service has accepted, or 0.
    accepted: i64,
}

type SharedAttempts = Arc<watch::Sender<Attempts>>;

/// The attempts of this node, by recipient, device and conversation. A slow device therefore delays no other.
#[derive(Default)]
pub(super) struct Order(Mutex<HashMap<[u64; 3], SharedAttempts>>);

/// The place of an attempt among those of its device and conversation. Dropping it lets the next one begin.
pub(super) struct Place {
    attempts: SharedAttempts,
    msg_id: i64,
    is_retry: bool,
}

impl Order {
    /// Puts an attempt behind those that have entered before it, and returns one place for each of its targets.
    pub(super) fn enter(&self, item: &Item) -> Vec<Place> {
        let targets = item.targets.iter();
        targets
            .map(|it| self.enter_device(item, it.device))
            .collect()
    }

    fn enter_device(&self, item: &Item, device: u64) -> Place {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= all.capacity().max(PRUNE_AT) {
            all.retain(|_, attempts| Arc::strong_count(attempts) > 1);
        }
        let key = [item.event.recipient, device, payload::conversation(item)];
        let new = || Arc::new(watch::Sender::new(Attempts::default()));
        let attempts = Arc::clone(all.entry(key).or_insert_with(new));
        let msg_id = item.event.msg_id;
        attempts.send_modify(|it| it.in_flight.push(msg_id));
        Place {
            attempts,
            msg_id,
            is_retry: item.failure.is_some(),
        }
    }
}

impl Place {
    /// Waits for the earlier attempts, and returns whether this one may replace their notifications.
    pub(super) async fn wait_for_turn(&self) -> bool {
        let mut changes = self.attempts.subscribe();
        let turn = changes.wait_for(|it| it.in_flight.first() == Some(&self.msg_id));
        let has_turn = timeout(TURN_TIMEOUT, turn).await.is_ok();
        has_turn && !self.is_retry && !self.is_overtaken()
    }

    fn is_overtaken(&self) -> bool {
        self.attempts.borrow().accepted > self.msg_id
    }

    /// Whether this is a retry for a device that has a newer notification.
    pub(super) fn is_superseded(&self) -> bool {
        self.is_retry && self.is_overtaken()
    }

    pub(super) fn record_accepted(&self) {
        self.attempts
            .send_modify(|it| it.accepted = it.accepted.max(self.msg_id));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.attempts.send_modify(|it| {
            if let Some(at) = it.in_flight.iter().position(|id| *id == self.msg_id) {
                it.in_flight.remove(at);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use chatd_core::schema::rows::queue::Failure;

    use super::*;

    fn item(group: u64, msg_id: i64, is_retry: bool) -> Item {
        let mut item = Item::default();
        (item.event.group, item.event.msg_id) = (group, msg_id);
        item.failure = is_retry.then(Failure::default);
        item
    }

    #[tokio::test]
    async fn only_a_first_attempt_after_the_earlier_ones_replaces_a_notification() {
        let order = Order::default();
        let [older, newer] = [1, 2].map(|msg_id| order.enter_device(&item(1, msg_id, false), 7));
        assert!(older.wait_for_turn().await);
        assert!(!newer.wait_for_turn().await);
        let of_other_device = order.enter_device(&item(1, 2, false), 8);
        assert!(of_other_device.wait_for_turn().await);
        drop(older);
        assert!(newer.wait_for_turn().await);
        let at_new_leader = Order::default().enter_device(&item(1, 1, true), 7);
        assert!(!at_new_leader.wait_for_turn().await);
    }

    #[test]
    fn a_retry_is_superseded_only_for_the_same_device_and_conversation() {
        let order = Order::default();
        order.enter_device(&item(1, 2, false), 7).record_accepted();
        let retry = |group, device| order.enter_device(&item(group, 1, true), device);
        let in_flight = retry(1, 7);
        assert!(in_flight.is_superseded());
        assert!(!retry(1, 8).is_superseded() && !retry(2, 7).is_superseded());

        for group in 2..3 * PRUNE_AT as u64 {
            drop(retry(group, 7));
        }
        assert!(order.0.lock().unwrap().len() <= 2 * PRUNE_AT);
        assert!(retry(1, 7).is_superseded());
    }
}
