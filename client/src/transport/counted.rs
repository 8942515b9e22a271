//! Counts the bytes that arrive on a TCP stream, because a TLS record or a message can take many seconds.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, tcp::OwnedReadHalf},
};

struct Counted(OwnedReadHalf, Arc<AtomicU64>);

/// The same stream, which adds the bytes that it reads to `received`.
pub(super) fn counted(tcp: TcpStream, received: Arc<AtomicU64>) -> impl AsyncRead + AsyncWrite {
    let (reader, writer) = tcp.into_split();
    tokio::io::join(Counted(reader, received), writer)
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.0).poll_read(cx, buffer);
        let bytes = buffer.filled().len() - before;
        self.1.fetch_add(bytes as u64, Ordering::Relaxed);
        read
    }
}
