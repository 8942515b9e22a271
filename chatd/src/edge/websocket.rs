//! The WebSocket transport, with or without TLS.
//!
//! An idle connection holds no buffer. Reads use the stack, and pending output is in one vector that
//! is freed when it is empty. Queued frames are written together, in TLS records of at most 16 KiB.

pub mod codec;
pub mod upgrade;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::codec::{Decoder, Item, Opcode, Violation};
use super::meter::{self, Meter};
use super::transport::{Arrival, Transport, forget_written, too_much_before_welcome};

/// Bytes of one read.
pub const READ_BYTES: usize = 16 * 1024;

/// A WebSocket whose handshake is done.
pub(crate) struct WebSocket<S> {
    stream: S,
    encoding: Encoding,
    decoder: Decoder,
    /// The limit of a message from WELCOME on.
    frame_bytes: u32,
    /// Frames that came with the request; read first.
    early: Box<[u8]>,
    pending: Vec<u8>,
    written: usize,
    /// After a violation the rest of the input cannot be decoded, not even a close frame.
    deaf: bool,
    close: Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Close {
    No,
    /// A close frame is queued; the client's is awaited.
    Sent,
    /// The input cannot be decoded any more, and is discarded until the client closes.
    Deaf,
    /// Both sides have sent a close frame, or the client has disconnected.
    Both,
}

impl<S: AsyncRead + AsyncWrite + Meter + Unpin> WebSocket<S> {
    /// A WebSocket over a stream; `early` is what was read behind the request.
    pub(crate) fn new(
        stream: S,
        encoding: Encoding,
        frame_bytes: u32,
        hello_bytes: usize,
        early: Vec<u8>,
    ) -> Self {
        Self {
            stream,
            encoding,
            decoder: Decoder::new(hello_bytes.min(frame_bytes as usize)),
            frame_bytes,
            early: early.into(),
            pending: Vec::new(),
            written: 0,
            deaf: false,
            close: Close::No,
        }
    }

    /// One read through the stack. 0 is the end of the stream.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        items: &mut Vec<Item>,
    ) -> Poll<io::Result<(usize, Result<(), Violation>)>> {
        if !self.early.is_empty() {
            let early = std::mem::take(&mut self.early);
            return Poll::Ready(Ok((early.len(), self.decoder.feed(&early, items))));
        }
        let mut space = [std::mem::MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
        let bytes = buffer.filled();
        Poll::Ready(Ok((bytes.len(), self.decoder.feed(bytes, items))))
    }

    fn send_close(&mut self, code: u16, reason: &str) {
        if self.close == Close::No {
            codec::encode_close(code, reason, &mut self.pending);
            self.close = if self.deaf { Close::Deaf } else { Close::Sent };
        }
    }

    fn arrival(&mut self, item: Item) -> Option<Arrival> {
        Some(match (item, self.encoding) {
            (Item::Text(bytes), Encoding::Json) | (Item::Binary(bytes), Encoding::Proto) => {
                Arrival::Frame(bytes)
            }
            (Item::Text(_), Encoding::Proto) => {
                self.send_close(1003, "chat.v1.proto travels in binary messages");
                Arrival::Closing("protocol")
            }
            (Item::Binary(_), Encoding::Json) => {
                self.send_close(1003, "chat.v1.json travels in text messages");
                Arrival::Closing("protocol")
            }
            (Item::Ping(payload), _) => {
                codec::encode(Opcode::Pong, &payload, &mut self.pending);
                Arrival::Alive
            }
            (Item::Pong, _) => Arrival::Alive,
            (Item::Close(code), _) => {
                self.send_close(code.unwrap_or(1000), "");
                self.close = Close::Both;
                Arrival::Closing("client")
            }
        })
    }

    fn violated(&mut self, violation: Violation) -> Arrival {
        if let Violation::TooLong { .. } = violation {
            self.deaf = true;
            // The session tells the client in a frame, and closes with 4101.
            return Arrival::Bad(Refusal::new(Code::FrameTooLarge, violation.to_string()));
        }
        self.send_close(violation.code(), &violation.to_string());
        self.close = Close::Deaf;
        Arrival::Closing("protocol")
    }
}

impl<S: AsyncRead + AsyncWrite + Meter + Unpin + Send + 'static> Transport for WebSocket<S> {
    const NAME: &'static str = if S::IS_TLS {
        "websocket_tls"
    } else {
        "websocket"
    };

    fn welcomed(&mut self) {
        self.decoder.set_limit(self.frame_bytes as usize);
        self.stream.lift();
    }

    fn poll_arrivals(&mut self, cx: &mut Context<'_>, arrivals: &mut Vec<Arrival>) -> Poll<()> {
        let mut items = Vec::new();
        match ready!(self.poll_read(cx, &mut items)) {
            Err(error) if meter::is_used_up(&error) => {
                self.deaf = true;
                // What still comes is thrown away.
                self.stream.lift();
                arrivals.push(Arrival::Bad(too_much_before_welcome()));
            }
            Err(_) => arrivals.push(Arrival::Gone("lost")),
            Ok((0, _)) => arrivals.push(Arrival::Gone("client")),
            Ok((_, result)) => {
                arrivals.reserve_exact(items.len());
                for item in items {
                    arrivals.extend(self.arrival(item));
                }
                if let Err(violation) = result {
                    let arrival = self.violated(violation);
                    arrivals.push(arrival);
                }
            }
        }
        Poll::Ready(())
    }

    fn queue(&mut self, frame: Bytes, _bulk: bool) {
        if self.close != Close::No {
            return;
        }
        let opcode = match self.encoding {
            Encoding::Proto => Opcode::Binary,
            Encoding::Json => Opcode::Text,
        };
        codec::encode(opcode, &frame, &mut self.pending);
    }

    fn queued(&self) -> usize {
        self.pending.len() - self.written
    }

    fn arriving(&self) -> usize {
        self.decoder.bytes()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.pending.len() {
            forget_written(&mut self.pending, &mut self.written);
            let rest = &self.pending[self.written..];
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
        }
        // TLS may hold records back; a bare socket does nothing here.
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.written = 0;
        self.pending = Vec::new();
        Poll::Ready(Ok(()))
    }

    fn ping(&mut self) {
        if self.close == Close::No {
            codec::encode(Opcode::Ping, b"", &mut self.pending);
        }
    }

    fn close(&mut self, refusal: Option<&Refusal>) {
        match refusal {
            None => self.send_close(1000, ""),
            Some(refusal) => {
                self.send_close(refusal.code.websocket_close(), &refusal.message);
            }
        }
    }

    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if ready!(self.poll_flush(cx)).is_err() {
            return Poll::Ready(());
        }
        while self.close == Close::Sent {
            let mut items = Vec::new();
            match ready!(self.poll_read(cx, &mut items)) {
                Ok((1.., Ok(()))) if !items.iter().any(|item| matches!(item, Item::Close(_))) => {}
                Ok((1.., Err(_))) => self.close = Close::Deaf,
                _ => self.close = Close::Both,
            }
        }
        if ready!(Pin::new(&mut self.stream).poll_shutdown(cx)).is_err() {
            return Poll::Ready(());
        }
        // Closing a socket with unread data sends a reset, which can discard the close frame at the
        // client.
        while self.close == Close::Deaf {
            let mut space = [std::mem::MaybeUninit::uninit(); READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut space);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                self.close = Close::Both;
            }
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn what_a_client_has_read_is_not_kept_while_it_leaves_a_little() {
        let (ours, mut theirs) = tokio::io::duplex(100);
        let stream = meter::Metered::new(ours, 0);
        let mut socket = WebSocket::new(stream, Encoding::Proto, 1_000, 1_000, Vec::new());
        let frame = Bytes::from_static(&[7; 98]);
        socket.queue(frame.clone(), false);
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..30 {
            socket.queue(frame.clone(), false);
            assert!(socket.poll_flush(&mut cx).is_pending());
            let mut read = [0; 100];
            theirs.read_exact(&mut read).await.unwrap();
            assert_eq!(read[2..], frame[..]);
        }
        assert!(socket.pending.capacity() < 1_000);
    }
}
