//! The QUIC transport. The session uses one bidirectional stream of length-prefixed frames. Pages
//! arrive on streams that the server opens, so that they never delay a message. Audio travels in
//! datagrams.
//!
//! A frame from the server has at most 1 MiB, and at most [`PAGES`] pages are read ahead.

use std::{
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chat_proto::{
    codec,
    frame::{Body, Frame},
};
use chat_wire::{codec::Encoding, limits};
use prost::Message;
use quinn::{Connection, ConnectionError, RecvStream, SendStream, VarInt};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
};

use super::{BACKLOG_BYTES, network::Sockets, stall::Stall};
use crate::error::TransportError;

/// Pages that wait to be taken; then the server's next stream waits.
const PAGES: usize = 16;
/// Bytes read at once.
const READ_BYTES: usize = 16 * 1024;
/// Bytes of datagrams that wait to be read. Beyond this the oldest are dropped.
const DATAGRAMS_IN_BYTES: usize = 64 * 1024;
/// The same for datagrams that wait to be sent.
const DATAGRAMS_OUT_BYTES: usize = 8 * 1024;

/// How long a closing connection waits for its close packet to be sent.
const LEAVE: Duration = Duration::from_millis(25);

pub(super) fn transport_config() -> quinn::TransportConfig {
    let mut config = quinn::TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(16))
        .stream_receive_window(VarInt::from_u32(1024 * 1024))
        .receive_window(VarInt::from_u32(4 * 1024 * 1024))
        .datagram_receive_buffer_size(Some(DATAGRAMS_IN_BYTES))
        .datagram_send_buffer_size(DATAGRAMS_OUT_BYTES)
        // NAT forgets UDP flows after 30 s in bad networks. The default heartbeat comes first and resets
        // this timer, so a phone's radio wakes only once.
        .keep_alive_interval(Some(Duration::from_secs(28)))
        // The probes would occupy a slow link for seconds.
        .mtu_discovery_config(None)
        .max_idle_timeout(Some(VarInt::from_u32(60_000).into()));
    config
}

/// A connection whose session stream is open.
pub(crate) struct Quic {
    endpoint: quinn::Endpoint,
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
    outgoing: BytesMut,
    incoming: BytesMut,
    pages: mpsc::Receiver<Result<Frame, TransportError>>,
    datagram: Option<NextDatagram>,
    stall: Stall,
}

type NextDatagram = Pin<Box<dyn Future<Output = Option<Bytes>> + Send + Sync>>;

pub(super) async fn connect(
    sockets: &Sockets,
    config: quinn::ClientConfig,
    address: SocketAddr,
    host: &str,
) -> Result<Quic, TransportError> {
    let endpoint = sockets.for_attempt(address)?;
    let connection = endpoint
        .connect_with(config, address, host)
        .map_err(|error| TransportError::Protocol(error.to_string()))?
        .await
        .map_err(connection_error)?;
    let (send, receive) = connection.open_bi().await.map_err(connection_error)?;
    let (sender, pages) = mpsc::channel(PAGES);
    tokio::spawn(read_pages(connection.clone(), sender));
    Ok(Quic {
        endpoint,
        connection,
        send,
        receive,
        outgoing: BytesMut::new(),
        incoming: BytesMut::new(),
        pages,
        datagram: None,
        stall: Stall::default(),
    })
}

/// Reads the server's streams one after the other. Ends with the connection.
async fn read_pages(connection: Connection, pages: mpsc::Sender<Result<Frame, TransportError>>) {
    while let Ok(mut stream) = connection.accept_uni().await {
        let page = stream
            .read_to_end(limits::SERVER_FRAME_BYTES as usize + 4)
            .await
            .map_err(|error| TransportError::Protocol(error.to_string()))
            .and_then(|bytes| {
                let mut bytes = BytesMut::from(Bytes::from(bytes));
                next_frame(&mut bytes)?.ok_or_else(|| {
                    TransportError::Protocol("a stream of the server ended within a frame".into())
                })
            });
        if pages.send(page).await.is_err() {
            return;
        }
    }
}

/// Takes a whole frame from the front of `bytes`.
fn next_frame(bytes: &mut BytesMut) -> Result<Option<Frame>, TransportError> {
    let Some(prefix) = bytes.first_chunk::<4>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*prefix);
    if length > limits::SERVER_FRAME_BYTES {
        return Err(TransportError::Protocol(format!(
            "the server sent a frame of {length} bytes; no frame is longer than {}",
            limits::SERVER_FRAME_BYTES
        )));
    }
    let length = length as usize;
    if bytes.len() < 4 + length {
        return Ok(None);
    }
    bytes.advance(4);
    let frame = bytes.split_to(length).freeze();
    // The server's bounds, also of the number of fields: a batch of events has more of them
    // than a client may send.
    codec::decode(Encoding::Proto, &frame, limits::SERVER_FRAME_BYTES as usize)
        .map(Some)
        .map_err(|refusal| TransportError::Protocol(refusal.to_string()))
}

/// The task that reads pages would otherwise keep an abandoned connection open and retransmitting.
impl Drop for Quic {
    fn drop(&mut self) {
        self.connection.close(VarInt::from_u32(0), b"");
    }
}

impl Quic {
    pub(super) fn progress(&self) -> u64 {
        let received = self.connection.stats().frame_rx;
        received.stream + received.acks
    }

    pub(super) fn is_stalled(&mut self, now_ms: u64) -> bool {
        let (sent, rtt) = (self.connection.stats().frame_tx, self.connection.rtt());
        // quinn probes a silent peer with IMMEDIATE_ACK instead of PING.
        let sent = sent.stream + sent.crypto + sent.ping + sent.immediate_ack;
        self.stall.sample(now_ms, sent, self.progress(), rtt)
    }

    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        frames: &mut Vec<Frame>,
    ) -> Poll<Result<(), TransportError>> {
        let before = frames.len();
        while let Poll::Ready(Some(page)) = self.pages.poll_recv(cx) {
            frames.push(page?);
        }
        while let Poll::Ready(Some(bytes)) = self.poll_datagram(cx) {
            let frame = codec::decode(Encoding::Proto, &bytes, bytes.len()).ok();
            frames.extend(frame.filter(|frame| matches!(frame.body, Some(Body::Voice(_)))));
        }
        loop {
            while let Some(frame) = next_frame(&mut self.incoming)? {
                frames.push(frame);
            }
            if frames.len() > before {
                return Poll::Ready(Ok(()));
            }
            let have = self.incoming.len();
            self.incoming.resize(have + READ_BYTES, 0);
            let mut buffer = ReadBuf::new(&mut self.incoming[have..]);
            let read = AsyncRead::poll_read(Pin::new(&mut self.receive), cx, &mut buffer);
            let filled = buffer.filled().len();
            self.incoming.truncate(have + filled);
            if let Err(error) = ready!(read) {
                return Poll::Ready(Err(self.why(error)));
            }
            if filled == 0 {
                let reason = self.connection.close_reason();
                return Poll::Ready(Err(reason.map_or(TransportError::Ended, connection_error)));
            }
        }
    }

    /// The next datagram, or `None` if the connection has ended, which the stream then reports.
    fn poll_datagram(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = self.datagram.get_or_insert_with(|| {
            let connection = self.connection.clone();
            Box::pin(async move { connection.read_datagram().await.ok() })
        });
        let datagram = ready!(next.as_mut().poll(cx));
        self.datagram = None;
        Poll::Ready(datagram)
    }

    /// An error of a stream hides why the connection ended.
    fn why(&self, error: std::io::Error) -> TransportError {
        self.connection
            .close_reason()
            .map_or(TransportError::Io(error), connection_error)
    }

    pub(super) fn poll_writable(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), TransportError>> {
        if self.outgoing.len() >= BACKLOG_BYTES {
            ready!(self.poll_flush(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn write(&mut self, frame: &Frame) {
        if let (0, Some(Body::Voice(_))) = (frame.req, &frame.body)
            && (self.connection.send_datagram(frame.encode_to_vec().into())).is_ok()
        {
            return;
        }
        let length = frame.encoded_len();
        self.outgoing.reserve(4 + length);
        self.outgoing
            .put_u32(u32::try_from(length).expect("frames are bounded by the limit"));
        frame
            .encode(&mut self.outgoing)
            .expect("the buffer grows as needed");
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        while !self.outgoing.is_empty() {
            let written = ready!(AsyncWrite::poll_write(
                Pin::new(&mut self.send),
                cx,
                &self.outgoing
            ));
            match written {
                Ok(written) => self.outgoing.advance(written),
                Err(error) => return Poll::Ready(Err(self.why(error))),
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(super) async fn close(mut self: Box<Self>) {
        // Everything written is acknowledged before the connection goes, or it would be lost.
        if self.send.finish().is_ok() {
            let stopped = self.send.stopped();
            drop(tokio::time::timeout(Duration::from_secs(2), stopped).await);
        }
        self.connection.close(VarInt::from_u32(0), b"");
        // The close packet is sent when the endpoint's task next runs. If the process exited before
        // that, the user would appear online for another minute.
        drop(tokio::time::timeout(LEAVE, self.endpoint.wait_idle()).await);
    }
}

fn connection_error(error: ConnectionError) -> TransportError {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            let code = u32::try_from(close.error_code.into_inner()).unwrap_or(u32::MAX);
            if code == 0 {
                TransportError::Ended
            } else {
                TransportError::Closed {
                    code,
                    reason: String::from_utf8_lossy(&close.reason).into_owned(),
                }
            }
        }
        error => TransportError::Protocol(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use chat_wire::frame::Pong;

    use super::*;

    #[test]
    fn frames_are_cut_from_any_pieces_and_a_length_beyond_the_limit_is_refused() {
        let frame: Frame = Body::Pong(Pong { server_time_ms: 7 }).into();
        let mut whole = BytesMut::new();
        for _ in 0..3 {
            whole.put_u32(u32::try_from(frame.encoded_len()).unwrap());
            frame.encode(&mut whole).unwrap();
        }
        for piece in 1..whole.len() {
            let mut bytes = BytesMut::new();
            let mut frames = Vec::new();
            for part in whole.chunks(piece) {
                bytes.put_slice(part);
                while let Some(frame) = next_frame(&mut bytes).unwrap() {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, [frame.clone(), frame.clone(), frame.clone()]);
        }
        let mut long = BytesMut::from(&[0xff_u8, 0, 0, 0][..]);
        assert!(next_frame(&mut long).is_err());
    }
}
