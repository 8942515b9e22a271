//! The interface between a connection and its transport. WebSocket and QUIC implement it, and the
//! code above it is the same for both.

use std::{
    io,
    task::{Context, Poll},
};

use bytes::Bytes;
use chat_proto::error::{Code, Refusal};

/// An event that a transport has read from the client.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A whole frame.
    Frame(Bytes),
    /// A sign of life without meaning.
    Alive,
    /// An invalid frame, after which the stream cannot be read. The client gets this refusal.
    Bad(Refusal),
    /// The transport has begun to close, for this reason: `client` or `protocol`.
    Closing(&'static str),
    /// The connection is gone, for this reason: `client` or `lost`.
    Gone(&'static str),
}

/// A transport that carries whole frames between a client and its session.
pub(crate) trait Transport: Send + Unpin + 'static {
    /// Its name in metrics.
    const NAME: &'static str;

    /// Lifts the limits that apply before WELCOME.
    fn welcomed(&mut self);

    /// Reads once and appends what that completed. Ready means something did happen.
    fn poll_arrivals(&mut self, cx: &mut Context<'_>, arrivals: &mut Vec<Arrival>) -> Poll<()>;

    /// The next datagram, if the transport has datagrams. Unless one `is_wanted`, the transport stops
    /// waiting for it.
    fn poll_datagram(&mut self, _cx: &mut Context<'_>, _is_wanted: bool) -> Poll<Bytes> {
        Poll::Pending
    }

    /// Sends a frame as a datagram. Returns false if the transport or the client has none.
    fn send_datagram(&mut self, _frame: &Bytes) -> bool {
        false
    }

    /// Queues a frame to be written; a bulk frame may overtake and be overtaken.
    fn queue(&mut self, frame: Bytes, bulk: bool);

    /// Bytes that are queued and not written.
    fn queued(&self) -> usize;

    /// Bytes that are kept for the client, pages that it has not taken among them.
    fn held(&self) -> usize {
        self.queued()
    }

    /// The bytes of a partially received frame.
    fn arriving(&self) -> usize;

    /// Writes what is queued.
    ///
    /// # Errors
    /// If the connection is gone.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Queues something that makes the client answer, if the transport has that.
    fn ping(&mut self);

    /// Begins to close after what is queued.
    fn close(&mut self, refusal: Option<&Refusal>);

    /// Ready when the other side has taken what was written, or is gone.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A partial frame must complete or grow by this many bytes within `GROWS_MS`.
const GROWS_BYTES: usize = 16 * 1024;
/// The time within which a partial frame must complete or grow by `GROWS_BYTES`.
const GROWS_MS: u64 = 60_000;

/// Tracks the progress of a partial frame: when it last grew enough, and its size then. It is boxed,
/// because an idle connection has none.
#[derive(Debug, Default)]
pub(super) struct Unfinished(Option<Box<(u64, usize)>>);

impl Unfinished {
    /// Records a read. `whole` says whether it completed a frame, and `arriving` is the size of the
    /// partial one.
    pub(super) fn came(&mut self, now_ms: u64, whole: bool, arriving: usize) {
        let grew = |had: usize| arriving >= had + GROWS_BYTES;
        if arriving == 0 {
            self.0 = None;
        } else if whole || self.0.as_deref().is_none_or(|(_, had)| grew(*had)) {
            **self.0.get_or_insert_default() = (now_ms, arriving);
        }
    }

    /// The deadline by which more of the frame must arrive.
    pub(super) fn until_ms(&self) -> Option<u64> {
        self.0.as_deref().map(|(since_ms, _)| since_ms + GROWS_MS)
    }
}

/// The refusal for a client that sends more before WELCOME than a HELLO can need.
pub(super) fn too_much_before_welcome() -> Refusal {
    let much = "too much before WELCOME: send HELLO alone, with a token within auth.token_bytes";
    Refusal::new(Code::FrameTooLarge, much)
}

/// Reserves `more` bytes in a buffer whose final size is `whole`. The capacity doubles, but never
/// beyond `whole`.
pub(super) fn grow(bytes: &mut Vec<u8>, more: usize, whole: usize) {
    let needed = bytes.len() + more;
    if needed > bytes.capacity() {
        let doubled = (bytes.capacity() * 2).min(whole);
        bytes.reserve_exact(needed.max(doubled) - bytes.len());
    }
}

/// Drops the written prefix of `pending` when it exceeds the rest. The buffer of a client that always
/// lags a little never empties, and would otherwise grow without bound.
pub(super) fn forget_written(pending: &mut Vec<u8>, written: &mut usize) {
    if *written > pending.len() / 2 {
        *pending = pending[*written..].to_vec();
        *written = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client with a narrow window had all that it had read in the node's memory, and weighed nothing.
    #[test]
    fn written_bytes_are_released_while_a_few_remain_unwritten() {
        let (mut pending, mut written) = (vec![0_u8; 10], 0);
        for number in 1..=200_u8 {
            forget_written(&mut pending, &mut written);
            assert_eq!(pending[written..], [number - 1; 10]);
            pending.extend_from_slice(&[number; 1_000]);
            written += 1_000;
            assert!(pending.capacity() < 4_000);
        }
    }

    /// Sessions that hold half a frame each and answer every heartbeat must not keep new clients out.
    #[test]
    fn a_frame_could_take_for_ever() {
        let mut unfinished = Unfinished::default();
        let mut until = |now_ms, whole, arriving| {
            unfinished.came(now_ms, whole, arriving);
            unfinished.until_ms()
        };
        assert_eq!(until(1_000, false, 4_096), Some(61_000));
        assert_eq!(until(50_000, false, 8_192), Some(61_000));
        // Whoever has a slow line gets there.
        assert_eq!(until(60_000, false, 4_096 + GROWS_BYTES), Some(120_000));
        // Another one has begun behind it.
        assert_eq!(until(70_000, true, 10), Some(130_000));
        assert_eq!(until(80_000, true, 0), None);
    }
}
