//! Adapts the number of requests in flight to what a receiver can take.
//!
//! A round is as many results as the window has slots. If more than a tenth of them show a struggling receiver, the
//! size is halved. Otherwise a window that was busy grows. Single failures therefore slow nothing down. A refused retry
//! may be the fault of its event, so those count only when they outnumber the other results. For the same reason the
//! unanswered requests of one conversation count once in a round, and a round that has many of them does not grow the
//! window.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A receiver that is only slow keeps this size.
pub(super) const USUAL_SIZE: usize = 32;
/// The size for a receiver that keeps refusing.
const MIN_SIZE: usize = 4;
/// A receiver that takes longer probably has a queue.
const SLOW_MS: u64 = 2_000;

/// What a request has shown of its receiver.
#[derive(Clone, Copy)]
pub(super) enum Load {
    Fine,
    Slow,
    Refusing,
    RefusingRetry,
    /// Another request of its conversation got no response in this round either.
    UnansweredAgain,
}

impl Load {
    /// `status` is `None` without a response.
    pub(super) fn of(status: Option<u16>, took_ms: u64) -> Self {
        match status {
            None | Some(408 | 429 | 502..=504) => Self::Refusing,
            Some(_) if took_ms >= SLOW_MS + crate::base::grace::ms() => Self::Slow,
            Some(_) => Self::Fine,
        }
    }
}

/// The further permits that a request needs: one of `own` or `extra`, and one of `all`.
pub(super) struct Shares {
    pub own: Arc<Semaphore>,
    /// The other windows of the node use these two as well.
    pub extra: Arc<Semaphore>,
    pub all: Option<Arc<Semaphore>>,
}

/// The limit of the requests to one receiver.
pub(super) struct Window {
    permits: Arc<Semaphore>,
    max_size: usize,
    shares: Option<Shares>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    size: usize,
    /// The permits beyond the size, which are in use and are not returned.
    excess: usize,
    /// How often the size was halved. Before the first time it doubles, and afterwards it grows by an eighth.
    halvings: u64,
    round: Round,
}

#[derive(Default)]
struct Round {
    results: usize,
    slow: usize,
    refused: usize,
    refused_retries: usize,
    unanswered_again: usize,
    was_busy: bool,
    /// The conversations with a request that got no response.
    unanswered: HashSet<u64>,
}

/// The right to one request.
pub(super) struct Slot {
    window: Arc<Window>,
    permit: Option<OwnedSemaphorePermit>,
    /// The window's halvings when the slot was taken. Only a later halving can make it forfeit its permit.
    halvings: u64,
    _shares: [Option<OwnedSemaphorePermit>; 2],
}

impl Window {
    pub(super) fn new(first_size: usize, max_size: usize, shares: Option<Shares>) -> Arc<Self> {
        let size = first_size.min(max_size).max(1);
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(size)),
            max_size,
            shares,
            state: Mutex::new(State {
                size,
                ..State::default()
            }),
        })
    }

    /// Waits for a slot.
    pub(super) async fn slot(self: Arc<Self>) -> Slot {
        let acquire = |of: &Arc<Semaphore>| Arc::clone(of).acquire_owned();
        let permit = acquire(&self.permits).await.ok();
        let mut shares = [None, None];
        let halvings = self.state().halvings;
        if let Some(Shares { own, extra, all }) = &self.shares {
            shares[0] = tokio::select! {
                biased;
                share = acquire(own) => share.ok(),
                share = acquire(extra) => share.ok(),
            };
            if let Some(all) = all {
                shares[1] = acquire(all).await.ok();
            }
        }
        Slot {
            halvings,
            window: self,
            permit,
            _shares: shares,
        }
    }

    /// A slot, if one is free.
    pub(super) fn try_slot(self: &Arc<Self>) -> Option<Slot> {
        let acquire = |of: &Arc<Semaphore>| Arc::clone(of).try_acquire_owned().ok();
        let mut shares = [None, None];
        if let Some(Shares { own, extra, all }) = &self.shares {
            shares[0] = Some(acquire(own).or_else(|| acquire(extra))?);
            if let Some(all) = all {
                shares[1] = Some(acquire(all)?);
            }
        }
        let halvings = self.state().halvings;
        Some(Slot {
            halvings,
            permit: Some(acquire(&self.permits)?),
            window: Arc::clone(self),
            _shares: shares,
        })
    }

    pub(super) fn size(&self) -> usize {
        self.state().size
    }

    pub(super) fn free_slots(&self) -> usize {
        let shares = self.shares.as_ref();
        let shares = shares.map(|Shares { own, extra, all }| {
            let all = all.as_ref().map_or(usize::MAX, |it| it.available_permits());
            all.min(own.available_permits() + extra.available_permits())
        });
        self.permits
            .available_permits()
            .min(shares.unwrap_or(usize::MAX))
    }

    /// Records that a request of a conversation got no response. Returns whether it is its first in this round.
    pub(super) fn mark_unanswered(&self, conversation: u64) -> bool {
        self.state().round.unanswered.insert(conversation)
    }

    /// Counts the result of a request that still has its slot.
    pub(super) fn record(&self, load: Load) {
        let state = &mut *self.state();
        let size = state.size;
        let round = &mut state.round;
        match load {
            Load::RefusingRetry => round.refused_retries += 1,
            _ => round.results += 1,
        }
        round.slow += usize::from(matches!(load, Load::Slow));
        round.refused += usize::from(matches!(load, Load::Refusing));
        round.unanswered_again += usize::from(matches!(load, Load::UnansweredAgain));
        round.was_busy |= self.permits.available_permits() <= size / 2;
        if round.results < size && round.refused_retries < size {
            return;
        }
        let round = std::mem::take(round);
        state.size = if round.refused * 10 > size.max(10) || round.results < size {
            (size / 2).max(MIN_SIZE).min(size)
        } else if (round.refused + round.slow) * 10 > size && size >= USUAL_SIZE {
            (size / 2).max(USUAL_SIZE)
        } else if round.was_busy && round.unanswered_again * 2 < round.results {
            let step = if state.halvings > 0 {
                size / 8 + 1
            } else {
                size
            };
            (size + step).min(self.max_size)
        } else {
            size
        };
        if let Some(surplus @ 1..) = size.checked_sub(state.size) {
            // Some free permits stay, or requests that hang would hold up all others until their timeout.
            let spare = self
                .permits
                .available_permits()
                .saturating_sub(state.size / 2);
            state.excess += surplus - self.permits.forget_permits(surplus.min(spare));
            state.halvings += 1;
        } else {
            self.permits.add_permits(state.size - size);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slot {
    pub(super) fn record(&self, load: Load) {
        self.window.record(load);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.window.state();
        let is_excess = state.excess > 0 && self.halvings < state.halvings;
        if let Some(permit) = self.permit.take_if(|_| is_excess) {
            state.excess -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    /// Fills the window for each round trip, and returns its sizes. `load` gets the place of a request in its trip.
    fn trips(window: &Arc<Window>, count: usize, load: fn(usize) -> Load) -> Vec<usize> {
        let trip = |_| {
            let slots = Vec::from_iter(from_fn(|| window.try_slot()));
            (0..slots.len()).for_each(|at| window.record(load(at)));
            slots.len()
        };
        (0..count).map(trip).collect()
    }

    #[test]
    fn the_window_follows_what_the_receiver_takes() {
        let window = Window::new(USUAL_SIZE, 200, None);
        let seldom_fails = |at| Load::of((at % 20 != 19).then_some(200), 100);
        assert_eq!(trips(&window, 5, seldom_fails), [32, 64, 128, 200, 200]);
        let slow = |_| Load::of(Some(200), SLOW_MS);
        assert_eq!(trips(&window, 5, slow), [200, 100, 50, 32, 32]);
        let takes_ten = |at| Load::of(Some(if at < 10 { 200 } else { 429 }), 100);
        let sizes = trips(&window, 40, takes_ten);
        assert!(
            sizes[2..].iter().all(|it| (5..=13).contains(it)),
            "{sizes:?}"
        );
        assert_eq!(trips(&window, 4, |_| Load::Refusing)[3], MIN_SIZE);
        assert_eq!(trips(&window, 35, |_| Load::Fine)[34], 200);
    }

    #[test]
    fn refused_retries_shrink_the_window_only_as_a_majority() {
        let window = Window::new(USUAL_SIZE, 200, None);
        assert_eq!(trips(&window, 4, |_| Load::RefusingRetry), [32, 16, 8, 4]);
        let some = |at| {
            if at % 3 == 2 {
                Load::RefusingRetry
            } else {
                Load::Fine
            }
        };
        assert_eq!(trips(&window, 60, some)[59], 200);
    }

    #[test]
    fn the_windows_of_a_node_share_what_is_beyond_their_usual_size() {
        let extra = Arc::new(Semaphore::new(100));
        let shares = || Shares {
            own: Arc::new(Semaphore::new(USUAL_SIZE)),
            extra: Arc::clone(&extra),
            all: None,
        };
        let windows = [(); 2].map(|()| Window::new(200, 200, Some(shares())));
        let mut slots = windows
            .each_ref()
            .map(|it| Vec::from_iter(from_fn(|| it.try_slot())));
        assert_eq!(
            slots.each_ref().map(Vec::len),
            [USUAL_SIZE + 100, USUAL_SIZE]
        );
        slots[1].pop();
        assert!(windows[0].try_slot().is_none() && windows[1].try_slot().is_some());
    }

    #[test]
    fn requests_that_hang_while_the_window_shrinks_leave_slots_to_others() {
        let window = Window::new(USUAL_SIZE, 200, None);
        let hanging = Vec::from_iter(from_fn(|| window.try_slot()).take(USUAL_SIZE / 2));
        for _ in 0..2 * USUAL_SIZE {
            window.try_slot().unwrap().record(Load::Refusing);
        }
        drop(hanging);
        assert_eq!((window.size(), window.free_slots()), (MIN_SIZE, MIN_SIZE));
    }

    #[test]
    fn the_unanswered_requests_of_one_conversation_leave_the_size_alone() {
        let window = Window::new(USUAL_SIZE, 200, None);
        assert!(window.mark_unanswered(7) && !window.mark_unanswered(7));
        let load = |at| match at {
            0 => Load::Refusing,
            _ => Load::UnansweredAgain,
        };
        assert_eq!(trips(&window, 2, load), [USUAL_SIZE; 2]);
        assert!(window.mark_unanswered(7));
    }

    #[test]
    fn a_window_that_is_hardly_used_does_not_grow() {
        let window = Window::new(USUAL_SIZE, 200, None);
        for _ in 0..100 {
            window.try_slot().unwrap().record(Load::Fine);
        }
        assert_eq!(window.free_slots(), USUAL_SIZE);
    }
}
