//! Counts the undelivered rows of a write against its app and its conversation. A charge ends when it is dropped, so
//! no refusal and no change of leader can leak one.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

/// The budget against which rows count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pool {
    /// The write is small, and its conversation has little else in flight.
    Light,
    /// The write has taken its turn among the other heavy ones of its app.
    Heavy,
    /// The rows wait for a shard that has stalled. They hold up only their own conversation.
    Overdue,
}

#[derive(Debug, Default)]
struct Counts {
    rows: [AtomicUsize; 3],
    lag_ms: AtomicU64,
    changes: AtomicUsize,
}

/// The undelivered rows of an app or a conversation, by pool.
#[derive(Debug, Default)]
pub(crate) struct Balance(Arc<Counts>);

impl Balance {
    /// The longest time that a heavy write has taken to its destination since the last call.
    pub(super) fn take_lag_ms(&self) -> u64 {
        self.0.lag_ms.swap(0, Relaxed)
    }

    pub(crate) fn of(&self, pool: Pool) -> usize {
        self.0.rows[pool as usize].load(Relaxed)
    }

    /// Whether a change of this group is admitted and not yet applied.
    pub(super) fn is_changing(&self) -> bool {
        self.0.changes.load(Relaxed) > 0
    }

    pub(super) fn has_charges(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// Rows that are admitted and not yet delivered.
#[derive(Debug)]
pub(crate) struct Charge {
    rows: usize,
    pool: Pool,
    /// The balances of the write's app and of its conversation.
    balances: [Balance; 2],
    /// Whether the charge stands for a change of a group until that is applied. The parts of a charge never do.
    is_change: bool,
}

impl Charge {
    pub(crate) fn new(rows: usize, pool: Pool, balances: [&Balance; 2]) -> Self {
        for balance in balances {
            balance.0.rows[pool as usize].fetch_add(rows, Relaxed);
        }
        Self {
            rows,
            pool,
            balances: balances.map(|it| Balance(Arc::clone(&it.0))),
            is_change: false,
        }
    }

    pub(super) fn mark_as_change(&mut self) {
        self.balances[1].0.changes.fetch_add(1, Relaxed);
        self.is_change = true;
    }

    /// A further charge for an equal part of these rows.
    pub(crate) fn part(&self, parts: usize) -> Self {
        let rows = self.rows.div_ceil(parts);
        Self::new(rows, self.pool, self.balances.each_ref())
    }

    pub(super) const fn pool(&self) -> Pool {
        self.pool
    }

    /// Ends the charge of rows that their destination has applied after this time.
    pub(super) fn deliver(self, lag_ms: u64) {
        if self.pool == Pool::Heavy {
            self.balances[0].0.lag_ms.fetch_max(lag_ms, Relaxed);
        }
    }

    pub(super) fn set_overdue(&mut self) {
        *self = Self::new(self.rows, Pool::Overdue, self.balances.each_ref());
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.is_change {
            self.balances[1].0.changes.fetch_sub(1, Relaxed);
        }
        for balance in &self.balances {
            balance.0.rows[self.pool as usize].fetch_sub(self.rows, Relaxed);
        }
    }
}
