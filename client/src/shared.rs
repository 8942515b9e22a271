//! The commands that the application sends to the background task, and the state that both read.

use std::{
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use chat_proto::{
    capability::Capabilities,
    frame::{self, Body},
};
use chat_wire::ids::{ClientId, UserId};
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::{RequestError, SendError, arrivals::Arrivals, voice_hub::VoiceHub};

/// Requests other than SEND that the client's task holds; more wait in the channel.
pub const MAX_REQUESTS: usize = 256;
/// A command from the application to the background task.
pub(crate) enum Command {
    Send {
        id: ClientId,
        send: Box<frame::Send>,
        answer: Option<oneshot::Sender<Result<frame::Sent, SendError>>>,
    },
    Abandon(ClientId),
    Request {
        body: Box<Body>,
        answer: oneshot::Sender<Result<Body, RequestError>>,
    },
    /// Lossy and not answered.
    Typing(frame::Typing),
    /// Lossy and not answered.
    Voice(frame::Voice),
    Reauth {
        token: String,
        answer: oneshot::Sender<Result<Body, RequestError>>,
    },
}

/// The state that the application's handles share with the background task.
pub(crate) struct Shared {
    pub(crate) arrivals: Arc<Arrivals>,
    pub(crate) send_permits: Semaphore,
    pub(crate) closing: AtomicBool,
    pub(crate) close: Notify,
    pub(crate) closed: AtomicBool,
    pub(crate) closed_notify: Notify,
    /// The application has resumed, or has reported another network.
    pub(crate) resumed: Notify,
    pub(crate) has_new_network: AtomicBool,
    /// The device is revoking itself, which the server confirms by ending its session with `BAD_TOKEN`.
    pub(crate) signing_out: AtomicBool,
    pub(crate) signed_out: AtomicBool,
    pub(crate) clock: ServerClock,
    /// The server's time until which the last events that arrived late indicate a backlog.
    pub(crate) behind_until_ms: AtomicU64,
    pub(crate) content_bytes: AtomicU32,
    pub(crate) frame_bytes: AtomicU32,
    pub(crate) who: Mutex<Who>,
    pub(crate) counts: Counts,
    pub(crate) voice: VoiceHub,
}

#[derive(Clone, Default)]
pub(crate) struct Who {
    pub(crate) user: UserId,
    pub(crate) name: String,
    pub(crate) limits: frame::Limits,
    pub(crate) generation: u32,
    pub(crate) capabilities: Capabilities,
    /// The newest event when the session was opened.
    pub(crate) inbox_head: u64,
    /// Whether the session runs without TLS.
    pub(crate) is_plain: bool,
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) sent: AtomicU64,
    pub(crate) resent: AtomicU64,
    pub(crate) resubmitted: AtomicU64,
    pub(crate) answered_twice: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(crate) duplicates: AtomicU64,
    pub(crate) connects: AtomicU64,
    pub(crate) damaged: AtomicU64,
}

/// An estimate of the server's clock. It advances from the last reported time by the monotonic clock,
/// because a device's wall clock can be changed while it is connected.
pub(crate) struct ServerClock {
    /// The server's time when this process began to count.
    began_ms: AtomicU64,
}

impl ServerClock {
    /// Starts with this machine's time, until the server reports its own.
    pub(crate) fn new() -> Self {
        Self {
            began_ms: AtomicU64::new(unix_ms().saturating_sub(counted_ms())),
        }
    }

    pub(crate) fn observe_server_time(&self, server_time_ms: u64) {
        let began_ms = server_time_ms.saturating_sub(counted_ms());
        self.began_ms.store(began_ms, Ordering::Relaxed);
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.began_ms
            .load(Ordering::Relaxed)
            .saturating_add(counted_ms())
    }
}

fn counted_ms() -> u64 {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(BEGAN.elapsed().as_millis()).unwrap_or(u64::MAX)
}

impl Shared {
    pub(crate) fn start_closing(&self) {
        self.closing.store(true, Ordering::Release);
        self.close.notify_one();
        self.arrivals.driver.wake();
    }

    pub(crate) fn who(&self) -> Who {
        self.who
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .clone()
    }
}

pub(crate) fn unix_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
