//! Counts what each app uses on one node. A session holds its app's counters, so a request takes no lock for them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The counters of one app.
#[derive(Debug, Default)]
pub struct Usage {
    messages: AtomicU64,
    refusals: AtomicU64,
    /// A refund can make it negative.
    units: AtomicI64,
}

impl Usage {
    /// Counts a message or an operation that was committed.
    pub fn count_message(&self) {
        self.messages.fetch_add(1, Relaxed);
    }

    /// Counts a refused request.
    pub fn count_refusal(&self) {
        self.refusals.fetch_add(1, Relaxed);
    }

    /// Counts the difference between a request's charge and its cost.
    pub fn settle(&self, charged: u32, cost: u32) {
        if charged != cost {
            self.units
                .fetch_add(i64::from(cost) - i64::from(charged), Relaxed);
        }
    }
}

/// What an app has used since the last reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// Committed messages and operations.
    pub messages: u64,
    /// Refused requests.
    pub refusals: u64,
    /// The cost of all requests.
    pub units: u64,
    /// The sessions that it has now.
    pub connections: usize,
}

/// The counters of all apps.
#[derive(Debug, Default)]
pub struct Usages(Mutex<BTreeMap<String, Arc<Usage>>>);

impl Usages {
    /// The counters of an app. Whoever holds them counts as a connection.
    pub(super) fn hold(&self, app: &str) -> Arc<Usage> {
        self.with(app, Arc::clone)
    }

    /// Runs `act` on the counters of an app.
    pub fn with<T>(&self, app: &str, act: impl FnOnce(&Arc<Usage>) -> T) -> T {
        let mut all = self.lock();
        match all.get(app) {
            Some(usage) => act(usage),
            None => act(all.entry(app.to_owned()).or_default()),
        }
    }

    /// Resets the counters and returns their values. It forgets the apps without a connection.
    pub fn take(&self) -> Vec<(String, Used)> {
        let mut taken = Vec::new();
        self.lock().retain(|app, usage| {
            let connections = Arc::strong_count(usage) - 1;
            let units = usage.units.load(Relaxed).max(0);
            usage.units.fetch_sub(units, Relaxed);
            let used = Used {
                messages: usage.messages.swap(0, Relaxed),
                refusals: usage.refusals.swap(0, Relaxed),
                units: units.unsigned_abs(),
                connections,
            };
            taken.push((app.clone(), used));
            connections > 0
        });
        taken
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Usage>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
