//! Carries frames over QUIC or WebSocket. The client's background task polls the transport.
//!
//! Reading and writing never wait for each other, so a full send buffer cannot block the answers that
//! would drain it. Frames are buffered and written in batches.

use std::{
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};

use chat_proto::frame::Frame;
use chat_wire::codec::Encoding;

use crate::{ConnectError, Endpoint, TransportKind, Trust, error::TransportError};

mod addresses;
mod network;
mod quic;
pub(crate) mod tls;
mod websocket;

pub use network::Network;

/// For how long one connection is tried, over all its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long QUIC is tried before a WebSocket is: UDP is dropped silently in many networks.
const QUIC_TIMEOUT: Duration = Duration::from_secs(3);
/// After this a WebSocket is tried beside it.
const QUIC_HEAD_START: Duration = Duration::from_millis(700);
/// Frames are no longer taken while so many bytes wait to be written.
const BACKLOG_BYTES: usize = 64 * 1024;

/// An open connection to a server.
pub(crate) enum Transport {
    Quic(Box<quic::Quic>),
    WebSocket(Box<websocket::WebSocket>),
}

impl Transport {
    pub(crate) const fn kind(&self) -> TransportKind {
        match self {
            Self::Quic(_) => TransportKind::Quic,
            Self::WebSocket(websocket) => websocket.kind(),
        }
    }

    /// Appends frames that have come. Ready only with at least one, or an error.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        frames: &mut Vec<Frame>,
    ) -> Poll<Result<(), TransportError>> {
        match self {
            Self::Quic(quic) => quic.poll_read(cx, frames),
            Self::WebSocket(websocket) => websocket.poll_read(cx, frames),
        }
    }

    /// Whether a frame may be written now.
    pub(crate) fn poll_writable(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), TransportError>> {
        match self {
            Self::Quic(quic) => quic.poll_writable(cx),
            Self::WebSocket(websocket) => websocket.poll_writable(cx),
        }
    }

    /// Queues a frame; only after [`Transport::poll_writable`].
    pub(crate) fn write(&mut self, frame: &Frame) -> Result<(), TransportError> {
        match self {
            Self::Quic(quic) => {
                quic.write(frame);
                Ok(())
            }
            Self::WebSocket(websocket) => websocket.write(frame),
        }
    }

    /// Writes what is queued. Ready when all is with the system.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        match self {
            Self::Quic(quic) => quic.poll_flush(cx),
            Self::WebSocket(websocket) => websocket.poll_flush(cx),
        }
    }

    /// Closes the connection gracefully, after the flushed frames.
    pub(crate) async fn close(self) {
        match self {
            Self::Quic(quic) => quic.close().await,
            Self::WebSocket(websocket) => websocket.close().await,
        }
    }
}

/// Opens connections. It keeps the TLS configuration, sockets and addresses between them.
pub(crate) struct Connector {
    pub(crate) encoding: Encoding,
    sockets: network::Sockets,
    tls: tls::Tls,
    addresses: addresses::Addresses,
}

impl Connector {
    pub(crate) fn new(
        encoding: Encoding,
        trust: &Trust,
        network: Network,
    ) -> Result<Self, ConnectError> {
        Ok(Self {
            encoding,
            sockets: network::Sockets::new(network),
            tls: tls::Tls::new(trust)?,
            addresses: addresses::Addresses::default(),
        })
    }

    /// One attempt at `endpoint`, with its fall-backs. Its certificate must be for `name`.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        name: &str,
    ) -> Result<Transport, TransportError> {
        // The lookup comes first, so that slow DNS does not use up the time of a transport.
        let addresses = &self.addresses.resolve(endpoint).await?;
        match endpoint {
            Endpoint::Quic { .. } => within(CONNECT_TIMEOUT, self.quic(addresses, name)).await,
            Endpoint::WebSocket { tls, .. } => {
                within(
                    CONNECT_TIMEOUT,
                    self.websocket(endpoint, addresses, name, *tls),
                )
                .await
            }
            Endpoint::Any { .. } => self.any(endpoint, addresses, name).await,
        }
    }

    /// QUIC, and a WebSocket if that takes longer than a good network needs: whichever is
    /// there first.
    async fn any(
        &self,
        endpoint: &Endpoint,
        addresses: &[SocketAddr],
        name: &str,
    ) -> Result<Transport, TransportError> {
        let mut quic = Box::pin(within(QUIC_TIMEOUT, self.quic(addresses, name)));
        let mut quic_failed = None;
        tokio::select! {
            result = &mut quic => match result {
                Ok(transport) => return Ok(transport),
                Err(error) => quic_failed = Some(error),
            },
            () = tokio::time::sleep(QUIC_HEAD_START) => {}
        }
        let mut websocket = Box::pin(self.any_websocket(endpoint, addresses, name));
        let websocket_failed = loop {
            tokio::select! {
                result = &mut websocket => match result {
                    Ok(transport) => return Ok(transport),
                    Err(error) => break error,
                },
                result = &mut quic, if quic_failed.is_none() => match result {
                    Ok(transport) => return Ok(transport),
                    Err(error) => quic_failed = Some(error),
                },
            }
        };
        let quic_failed = match quic_failed {
            Some(error) => error,
            None => match quic.await {
                Ok(transport) => return Ok(transport),
                Err(error) => error,
            },
        };
        Err(TransportError::Protocol(format!(
            "QUIC: {quic_failed}; {websocket_failed}"
        )))
    }

    async fn any_websocket(
        &self,
        endpoint: &Endpoint,
        addresses: &[SocketAddr],
        name: &str,
    ) -> Result<Transport, TransportError> {
        let tls = match within(
            CONNECT_TIMEOUT,
            self.websocket(endpoint, addresses, name, true),
        )
        .await
        {
            Ok(transport) => return Ok(transport),
            Err(error) => error,
        };
        if !endpoint.is_loopback() {
            return Err(TransportError::Protocol(format!(
                "WebSocket with TLS: {tls}"
            )));
        }
        within(
            CONNECT_TIMEOUT,
            self.websocket(endpoint, addresses, name, false),
        )
        .await
        .map_err(|plain| {
            TransportError::Protocol(format!("WebSocket with TLS: {tls}; WebSocket: {plain}"))
        })
    }

    async fn quic(
        &self,
        addresses: &[SocketAddr],
        name: &str,
    ) -> Result<Transport, TransportError> {
        let config = self.tls.quic()?;
        let dial = |address| quic::connect(&self.sockets, config.clone(), address, name);
        let quic = self.addresses.connect(addresses, dial).await?;
        Ok(Transport::Quic(Box::new(quic)))
    }

    async fn websocket(
        &self,
        endpoint: &Endpoint,
        addresses: &[SocketAddr],
        name: &str,
        tls: bool,
    ) -> Result<Transport, TransportError> {
        let tls = if tls { Some(self.tls.tcp()?) } else { None };
        let dial = |address| {
            websocket::connect(address, name, endpoint.path(), tls.clone(), self.encoding)
        };
        let websocket = self.addresses.connect(addresses, dial).await?;
        Ok(Transport::WebSocket(Box::new(websocket)))
    }
}

async fn within(
    limit: Duration,
    attempt: impl Future<Output = Result<Transport, TransportError>>,
) -> Result<Transport, TransportError> {
    tokio::time::timeout(limit, Box::pin(attempt))
        .await
        .unwrap_or_else(|_| {
            Err(TransportError::Protocol(format!(
                "no answer within {} s",
                limit.as_secs()
            )))
        })
}
