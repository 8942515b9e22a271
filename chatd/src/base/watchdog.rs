//! The watchdog. It tracks whether each essential thread is working, waiting or in a disk call, and
//! detects threads that are hung or have exited unexpectedly.
//!
//! A thread publishes its state with one relaxed store into its `Beacon` and reads no clock.
//! [`Watchdog::look`] compares each beacon with its value at the previous call, so detecting a hung
//! thread takes two calls.
//!
//! The node cannot continue without an essential thread or task. If one panics, the panic hook calls
//! the exit handler with an [`Ended`] before anything unwinds. The same happens if an essential
//! thread returns unexpectedly. A panic in any other task terminates only that task and is counted.
//!
//! Known limits: a livelocked thread is not detected, nor is one that returns during shutdown.

use std::{
    cell::RefCell,
    future::Future,
    io,
    panic::PanicHookInfo,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    thread::JoinHandle,
    time::Duration,
};

use chatd_core::runtime::{PanicContext, ShardPosition};
use crossbeam_channel::{Receiver, RecvError, RecvTimeoutError, SendError, Sender};

use super::{clock, planted};

/// A thread that has work and makes no progress for this long is hung.
pub(crate) const STUCK_MS: u64 = 60_000;

/// The role of a thread or task that the node cannot run without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The shard thread with this index.
    Shards(u16),
    /// Writes the WAL.
    Log,
    /// The flush thread with this index, which writes segments.
    Flush(u16),
    /// Reads and writes the files of snapshot transfers.
    Transfer,
    /// The compaction thread with this index.
    Merge(u16),
    /// Preallocates WAL files.
    Pool,
    /// The reader thread with this index.
    Reader(u16),
    /// The search thread with this index.
    Search(u16),
    /// Opens the data directory, which has no time limit.
    Start,
    /// A task of the runtime that must not end, such as one that accepts connections.
    Task(&'static str),
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Shards(number) => write!(f, "shards-{number}"),
            Self::Log => f.write_str("log"),
            Self::Flush(0) => f.write_str("flush"),
            Self::Flush(number) => write!(f, "flush-{number}"),
            Self::Transfer => f.write_str("transfer"),
            Self::Merge(0) => f.write_str("compaction"),
            Self::Merge(number) => write!(f, "compaction-{number}"),
            Self::Pool => f.write_str("pool"),
            Self::Reader(number) => write!(f, "reader-{number}"),
            Self::Search(number) => write!(f, "search-{number}"),
            Self::Start => f.write_str("start"),
            Self::Task(name) => write!(f, "task {name}"),
        }
    }
}

/// The state of a thread, as encoded in the low bits of its beacon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doing {
    /// The thread has no work and waits for its queue.
    Waits,
    Works,
    /// The thread is in a disk call, which has no time limit.
    Disk,
    /// The thread waits for space in another thread's queue, or for its lock.
    Sends(Role),
    Ended,
}

/// The number of low bits in a beacon, which hold the state and the thread that is waited for.
const BELOW_COUNT: u32 = 24;

impl Doing {
    fn bits(self) -> u64 {
        let to = |role| match role {
            Role::Shards(number) => u64::from(number) << 8,
            Role::Log => 1 << 4,
            Role::Flush(number) => u64::from(number) << 8 | 2 << 4,
            Role::Pool => 3 << 4,
            Role::Reader(number) => u64::from(number) << 8 | 4 << 4,
            Role::Transfer => 6 << 4,
            // No thread sends to these roles.
            Role::Merge(_) | Role::Search(_) | Role::Start | Role::Task(_) => 5 << 4,
        };
        match self {
            Self::Waits => 0,
            Self::Works => 1,
            Self::Disk => 2,
            Self::Sends(role) => 3 | to(role),
            Self::Ended => 4,
        }
    }

    fn of(bits: u64) -> Self {
        let number = u16::try_from(bits >> 8 & 0xffff).expect("sixteen bits");
        let to = match bits >> 4 & 0xf {
            0 => Role::Shards(number),
            1 => Role::Log,
            2 => Role::Flush(number),
            3 => Role::Pool,
            4 => Role::Reader(number),
            6 => Role::Transfer,
            _ => Role::Start,
        };
        match bits & 0xf {
            0 => Self::Waits,
            1 => Self::Works,
            2 => Self::Disk,
            3 => Self::Sends(to),
            _ => Self::Ended,
        }
    }
}

/// The published state of a thread. Only that thread writes it, so no atomic increment is needed.
#[derive(Debug)]
struct Beacon {
    role: Role,
    /// A change counter in the high bits, and the state in the low bits.
    value: AtomicU64,
}

impl Beacon {
    fn report(&self, doing: Doing) {
        let changes = (self.value.load(Ordering::Relaxed) >> BELOW_COUNT).wrapping_add(1);
        let value = changes << BELOW_COUNT | doing.bits();
        self.value.store(value, Ordering::Relaxed);
    }

    fn doing(value: u64) -> Doing {
        Doing::of(value & ((1 << BELOW_COUNT) - 1))
    }
}

/// The failure of an essential thread or task, which terminates the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The thread or task that has failed.
    pub role: Role,
    /// Where it panicked, as `file:line`; `None` if it returned.
    pub at: Option<String>,
    /// The panic message, if it is a constant. A formatted one is omitted because it may quote client
    /// data.
    pub text: Option<&'static str>,
    /// The shard and log index that the thread was working on.
    pub place: Option<ShardPosition>,
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            role,
            at,
            text,
            place,
        } = self;
        match at {
            Some(at) => write!(f, "{role} panicked at {at}")?,
            None => write!(f, "{role} exited unexpectedly")?,
        }
        if let Some(text) = text {
            write!(f, ": {text}")?;
        }
        if let Some(ShardPosition {
            shard, position, ..
        }) = place
        {
            write!(f, " (shard {shard}, position {position})")?;
        }
        Ok(())
    }
}

/// A thread failure that fails the liveness probe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The thread has exited unexpectedly.
    #[error("the thread {0} exited unexpectedly")]
    Ended(Role),
    /// The thread has work, is not in a disk call, and has made no progress for this many seconds.
    #[error("the thread {0} is hung: it has had work for {1} s and made no progress")]
    Stuck(Role, u64),
}

/// A thread's beacon, with its last observed value and when that value was first seen.
struct Seen {
    beacon: Arc<Beacon>,
    value: u64,
    since_ms: u64,
}

/// The watchdog over the essential threads and tasks of a node.
pub struct Watchdog {
    threads: Mutex<Vec<Seen>>,
    asked: AtomicBool,
    end: Box<dyn Fn(&Ended) + Send + Sync>,
}

/// The thread-local context: the current role, its beacon, and the watchdog that handles a panic.
struct CurrentThread {
    role: Role,
    /// The thread's beacon, or `None` for a task, which shares its thread.
    beacon: Option<Arc<Beacon>>,
    watchdog: Arc<Watchdog>,
    panic_context: Arc<PanicContext>,
}

thread_local! {
    static HERE: RefCell<Option<CurrentThread>> = const { RefCell::new(None) };
}

/// The handler for panics that terminate only one task.
type TaskPanicked = Box<dyn Fn(&str, &str) + Send + Sync>;
static TASK_PANICKED: OnceLock<TaskPanicked> = OnceLock::new();

impl Watchdog {
    /// Creates a watchdog without threads. `end` is called on the failed thread, during its panic or
    /// when it returns. In the daemon, `end` exits the process.
    #[must_use]
    pub fn new(end: impl Fn(&Ended) + Send + Sync + 'static) -> Arc<Self> {
        static HOOK: OnceLock<()> = OnceLock::new();
        HOOK.get_or_init(|| {
            let before = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |info| on_panic(info, &before)));
        });
        Arc::new(Self {
            threads: Mutex::default(),
            asked: AtomicBool::new(false),
            end: Box::new(end),
        })
    }

    /// Spawns a monitored thread. A panic is reported with the shard and log index that the thread
    /// last recorded.
    ///
    /// # Errors
    /// If the system starts no more threads.
    pub fn spawn(
        self: &Arc<Self>,
        role: Role,
        panic_context: Arc<PanicContext>,
        run: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let beacon = Arc::new(Beacon {
            role,
            value: AtomicU64::new(Doing::Works.bits()),
        });
        let here = CurrentThread {
            role,
            beacon: Some(Arc::clone(&beacon)),
            watchdog: Arc::clone(self),
            panic_context,
        };
        let handle = std::thread::Builder::new()
            .name(role.to_string())
            .spawn(move || {
                let _presence = Registration::enter(here);
                run();
            })?;
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let value = beacon.value.load(Ordering::Relaxed);
        threads.push(Seen {
            beacon,
            value,
            // The first check sets this time.
            since_ms: u64::MAX,
        });
        Ok(handle)
    }

    /// Runs `run` on this thread without a time limit. A panic in it terminates the node.
    pub fn during<T>(self: &Arc<Self>, role: Role, run: impl FnOnce() -> T) -> T {
        self.present(role, &Arc::default(), run)
    }

    fn present<T>(
        self: &Arc<Self>,
        role: Role,
        panic_context: &Arc<PanicContext>,
        run: impl FnOnce() -> T,
    ) -> T {
        let here = CurrentThread {
            role,
            beacon: None,
            watchdog: Arc::clone(self),
            panic_context: Arc::clone(panic_context),
        };
        let _presence = Registration::enter(here);
        run()
    }

    /// Wraps an essential task, so that a panic in it terminates the node.
    pub fn task<F: Future>(self: &Arc<Self>, name: &'static str, task: F) -> Essential<F> {
        Essential {
            task: Box::pin(task),
            role: Role::Task(name),
            watchdog: Arc::clone(self),
            panic_context: Arc::default(),
        }
    }

    /// Announces the shutdown, after which threads may exit.
    pub fn ask_to_end(&self) {
        self.asked.store(true, Ordering::Release);
    }

    /// The failures for the liveness probe. A thread fails if it has exited unexpectedly, or if it
    /// has had work and made no progress for [`STUCK_MS`]. A thread that is in a disk call, or waits
    /// for one that is, does not fail.
    #[must_use]
    pub fn look(&self, now_ms: u64) -> Vec<Fault> {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for seen in threads.iter_mut() {
            let value = seen.beacon.value.load(Ordering::Relaxed);
            if value != seen.value || seen.since_ms == u64::MAX {
                seen.value = value;
                seen.since_ms = now_ms;
            }
        }
        let asked = self.asked.load(Ordering::Acquire);
        let trouble = |seen: &Seen| {
            let still_ms = now_ms.saturating_sub(seen.since_ms);
            let role = seen.beacon.role;
            if Beacon::doing(seen.value) == Doing::Ended {
                return (!asked).then_some(Fault::Ended(role));
            }
            is_hung(&threads, seen, now_ms).then_some(Fault::Stuck(role, still_ms / 1_000))
        };
        threads.iter().filter_map(trouble).collect()
    }
}

/// Follows the chain of waiting threads to its end, and checks whether that thread is hung. A cycle
/// is a deadlock.
fn is_hung(threads: &[Seen], first: &Seen, now_ms: u64) -> bool {
    let mut seen = first;
    for _ in 0..=threads.len() {
        if now_ms.saturating_sub(seen.since_ms) < STUCK_MS {
            return false;
        }
        match Beacon::doing(seen.value) {
            Doing::Works => return true,
            Doing::Sends(to) => match threads.iter().find(|seen| seen.beacon.role == to) {
                Some(next) => seen = next,
                None => return true,
            },
            // A thread that has exited is reported separately.
            Doing::Waits | Doing::Disk | Doing::Ended => return false,
        }
    }
    true
}

/// Sets the handler for panics in unmonitored tasks. `heard` receives the location and the message,
/// as in [`Ended`]. Only the first call has an effect.
pub(crate) fn on_task_panic(heard: impl Fn(&str, &str) + Send + Sync + 'static) {
    // A process has one daemon.
    drop(TASK_PANICKED.set(Box::new(heard)));
}

fn on_panic(info: &PanicHookInfo<'_>, before: &dyn Fn(&PanicHookInfo<'_>)) {
    let at = info.location().map_or_else(
        || "an unknown place".to_owned(),
        |at| format!("{}:{}", at.file(), at.line()),
    );
    let text = info.payload().downcast_ref::<&'static str>().copied();
    let lost = HERE.try_with(|here| {
        let here = here.try_borrow().ok()?;
        let here = here.as_ref()?;
        let ended = Ended {
            role: here.role,
            at: Some(at.clone()),
            text,
            place: here.panic_context.place(),
        };
        Some((Arc::clone(&here.watchdog), ended))
    });
    match (lost.ok().flatten(), TASK_PANICKED.get()) {
        (Some((watchdog, ended)), _) => (watchdog.end)(&ended),
        (None, Some(heard)) => heard(
            &at,
            text.unwrap_or("the message is omitted because it may quote client data"),
        ),
        (None, None) => before(info),
    }
}

/// A guard that installs a thread-local context, and restores the previous one when dropped.
struct Registration {
    outer: Option<CurrentThread>,
}

impl Registration {
    fn enter(here: CurrentThread) -> Self {
        Self {
            outer: HERE.replace(Some(here)),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Some(here) = HERE.replace(self.outer.take()) else {
            return;
        };
        let Some(beacon) = here.beacon else { return };
        beacon.report(Doing::Ended);
        // The panic hook has already reported a panic.
        if !std::thread::panicking() && !here.watchdog.asked.load(Ordering::Acquire) {
            (here.watchdog.end)(&Ended {
                role: here.role,
                at: None,
                text: None,
                place: here.panic_context.place(),
            });
        }
    }
}

/// A future whose panic terminates the node. [`Watchdog::task`] creates it.
pub struct Essential<F> {
    task: Pin<Box<F>>,
    role: Role,
    watchdog: Arc<Watchdog>,
    panic_context: Arc<PanicContext>,
}

impl<F: Future> Future for Essential<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let task = &mut this.task;
        let watchdog = &this.watchdog;
        watchdog.present(this.role, &this.panic_context, || task.as_mut().poll(cx))
    }
}

fn report(doing: Doing) {
    HERE.with_borrow(|here| {
        if let Some(beacon) = here.as_ref().and_then(|here| here.beacon.as_ref()) {
            beacon.report(doing);
        }
    });
}

/// Records the shard and log index that this thread works on, for threads that have no host to do so.
pub(crate) fn about(place: Option<ShardPosition>) {
    HERE.with_borrow(|here| {
        if let Some(here) = here {
            match place {
                Some(place) => here.panic_context.enter(place),
                None => here.panic_context.leave(),
            }
        }
    });
}

/// Marks the start of a disk call on this thread.
pub(crate) fn disk_begins() {
    report(Doing::Disk);
}

/// Marks the end of a disk call on this thread.
pub(crate) fn disk_ends() {
    report(Doing::Works);
}

fn asks() {
    if let Some(role) = HERE.with_borrow(|here| here.as_ref().map(|here| here.role)) {
        planted::thread(role);
    }
    report(Doing::Waits);
}

/// Parks this thread until it is woken or the monotonic clock reaches `due_ms`.
pub(crate) fn park_until(due_ms: u64) {
    asks();
    if let wait_ms @ 1.. = due_ms.saturating_sub(clock::mono_ms()) {
        std::thread::park_timeout(Duration::from_millis(wait_ms));
    }
    report(Doing::Works);
}

/// Takes a lock that one other thread may hold.
pub(crate) fn lock<T>(mutex: &Mutex<T>, other: Role) -> MutexGuard<'_, T> {
    report(Doing::Sends(other));
    let locked = mutex.lock().expect("a panic under it ends the node");
    report(Doing::Works);
    locked
}

/// Runs the work of another thread. A panic in it is reported with that thread's role and context.
pub(crate) fn in_place_of<T>(
    mut role: Role,
    mut panic_context: Arc<PanicContext>,
    run: impl FnOnce() -> T,
) -> T {
    let mut swap = || {
        HERE.with_borrow_mut(|here| {
            if let Some(here) = here {
                std::mem::swap(&mut here.role, &mut role);
                std::mem::swap(&mut here.panic_context, &mut panic_context);
            }
        });
    };
    swap();
    let result = run();
    swap();
    result
}

/// Receives the next message from this thread's queue, with a timeout.
pub(crate) fn receive_within<T>(
    queue: &Receiver<T>,
    wait: Duration,
) -> Result<T, RecvTimeoutError> {
    asks();
    let received = queue.recv_timeout(wait);
    report(Doing::Works);
    received
}

/// Receives the next message from this thread's queue.
pub(crate) fn receive<T>(queue: &Receiver<T>) -> Result<T, RecvError> {
    asks();
    let received = queue.recv();
    report(Doing::Works);
    received
}

/// Sends to another thread, and blocks while its queue is full.
///
/// # Errors
/// If that thread has ended.
pub(crate) fn send<T>(queue: &Sender<T>, to: Role, message: T) -> Result<(), SendError<T>> {
    report(Doing::Sends(to));
    let sent = queue.send(message);
    report(Doing::Works);
    sent
}

#[cfg(test)]
mod tests;
