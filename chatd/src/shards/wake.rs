//! Who is woken for what is in a queue: under a light load, waking threads is most of what a message costs.
//!
//! Shard threads and the log thread never wait at their queues, which spin first. A thread parks, and whoever has put something into its queue
//! wakes it. While a node runs *solo* (see `solo`) the log thread is woken in the place of every shard thread.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering, fence},
    },
    thread::Thread,
};

/// A thread, from when it runs. It looks at its queue before it parks for the first time.
#[derive(Default)]
pub(super) struct Sleeper(OnceLock<Thread>);

impl Sleeper {
    /// It is the calling one.
    pub(super) fn register(&self) {
        self.0.get_or_init(std::thread::current);
        fence(Ordering::SeqCst);
    }

    pub(super) fn wake(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}

/// See the module.
pub(super) struct Sleepers {
    pub(super) log: Sleeper,
    pub(super) shards: Box<[Sleeper]>,
    solo: AtomicBool,
}

impl Sleepers {
    pub(super) fn new(threads: usize) -> Self {
        Self {
            log: Sleeper::default(),
            shards: (0..threads).map(|_| Sleeper::default()).collect(),
            solo: AtomicBool::new(false),
        }
    }

    /// Something was put into the queue of a shard thread.
    pub(super) fn wake_for(&self, thread: usize) {
        if self.is_solo() {
            self.log.wake();
        } else {
            self.shards[thread].wake();
        }
    }

    pub(super) fn is_solo(&self) -> bool {
        self.solo.load(Ordering::SeqCst)
    }

    /// All are woken after a change: a wake-up may have gone to the thread that has just handed over.
    pub(super) fn set_solo(&self, solo: bool) {
        if self.solo.swap(solo, Ordering::SeqCst) != solo {
            self.log.wake();
            self.shards.iter().for_each(Sleeper::wake);
        }
    }
}
