//! Tracks what a connection is doing, so that its port can close one that makes no progress.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};

use super::profile::HEAD_TIMEOUT;

/// The stage of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The headers of its first request have not arrived.
    New,
    /// It receives a request, sends a response, or is idle.
    Transferring,
    /// The node works on a request.
    Busy,
}

struct State {
    phase: Phase,
    since: Instant,
    /// When the client last took a part of a response.
    wrote: Instant,
    is_write_blocked: bool,
    /// While a chunked body arrives, the bytes that may still be read.
    readable: Option<usize>,
    /// The right to stay open between requests.
    pooled: Option<OwnedSemaphorePermit>,
}

/// The state of one connection.
pub(super) struct Activity(Mutex<State>);

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            phase: Phase::New,
            since: Instant::now(),
            wrote: Instant::now(),
            is_write_blocked: false,
            readable: None,
            pooled: None,
        })))
    }

    pub(super) fn enter(&self, phase: Phase) {
        let mut state = self.lock();
        (state.phase, state.since) = (phase, Instant::now());
    }

    /// Makes reading fail after so many more bytes. A chunk's head may be padded without end, and hyper reads it byte by
    /// byte.
    pub(super) fn limit_reads(&self, bytes: Option<usize>) {
        self.lock().readable = bytes;
    }

    /// Whether the connection may stay open after its response. A known client gets a place in the `pool`, and keeps it.
    pub(super) fn join(&self, pool: &Arc<Semaphore>, is_known: bool) -> bool {
        let pooled = &mut self.lock().pooled;
        if is_known && pooled.is_none() {
            *pooled = Arc::clone(pool).try_acquire_owned().ok();
        }
        pooled.is_some()
    }

    /// Whether the connection is outside the pool, and has waited for its client for `patience`.
    pub(super) fn is_evictable(&self, patience: Duration) -> bool {
        let state = self.lock();
        state.phase != Phase::Busy
            && state.pooled.is_none()
            && state.since.max(state.wrote).elapsed() >= patience
    }

    /// Returns once the client is too slow with its first request or with taking a response.
    pub(super) async fn stalled(&self, write_timeout: Duration) {
        loop {
            sleep(HEAD_TIMEOUT).await;
            let state = self.lock();
            if state.phase == Phase::New
                || state.is_write_blocked && state.since.elapsed() >= write_timeout
            {
                return;
            }
        }
    }

    fn record_write<T>(&self, polled: Poll<T>) -> Poll<T> {
        self.lock().is_write_blocked = polled.is_pending();
        polled
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A stream that reports its progress, because hyper limits neither the time of writes nor the padding of chunks.
pub(super) struct Watched<S>(pub(super) S, pub(super) Arc<Activity>);

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        if let Some(readable) = &mut self.1.lock().readable {
            let left = readable.checked_sub(buffer.filled().len() - before);
            *readable = left.ok_or(io::ErrorKind::FileTooLarge)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.0).poll_write_vectored(cx, slices);
        if polled.is_ready() {
            self.1.lock().wrote = Instant::now();
        }
        self.1.record_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.0).poll_flush(cx);
        self.1.record_write(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.0).poll_shutdown(cx);
        self.1.record_write(polled)
    }
}
