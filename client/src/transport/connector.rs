//! Opens connections, and chooses between QUIC and WebSocket.

use std::{net::SocketAddr, time::Duration};

use chat_wire::codec::Encoding;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, Either, join, ready, select},
};
use tokio::{net::TcpStream, sync::Notify, time::sleep};

use super::{Transport, addresses, network, proxy::ProxyChoice, quic, tls, websocket};
use crate::{Config, ConnectError, Endpoint, Options, error::TransportError};

/// For how long one connection is tried, over all its addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long QUIC is tried if the WebSocket has failed. A node that is down refuses TCP, but is silent on UDP.
const QUIC_TIMEOUT: Duration = Duration::from_secs(3);

/// The transport that is tried first where an endpoint allows both, with its head start.
#[derive(Clone, Copy)]
pub(crate) enum Preference {
    Quic(Duration),
    WebSocket(Duration),
}

type Attempt<'a> = BoxFuture<'a, Result<Transport, String>>;

/// Opens connections. It keeps the TLS configuration, sockets and addresses between them.
pub(crate) struct Connector {
    encoding: Encoding,
    sockets: network::Sockets,
    tls: tls::Tls,
    addresses: addresses::Addresses,
    proxy: Option<ProxyChoice>,
}

impl Connector {
    pub(crate) fn new(config: &Config, options: &Options) -> Result<Self, ConnectError> {
        Ok(Self {
            encoding: config.encoding,
            sockets: network::Sockets::new(config.network.clone()),
            tls: tls::Tls::with_options(&config.trust, options)?,
            addresses: addresses::Addresses::default(),
            proxy: options.proxy.clone(),
        })
    }

    /// One attempt at `endpoint`, with its fall-backs. Its certificate must be for `name`.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        name: &str,
        preference: Preference,
    ) -> Result<Transport, TransportError> {
        if let Some(proxy) = &self.proxy
            && let Some(transport) =
                within(CONNECT_TIMEOUT, self.through(proxy, endpoint, name)).await?
        {
            return Ok(transport);
        }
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
            Endpoint::Any { .. } => {
                let websocket_failed = Notify::new();
                let quic = within(CONNECT_TIMEOUT, async {
                    let late = join(sleep(QUIC_TIMEOUT), websocket_failed.notified());
                    tokio::select! {
                        opened = self.quic(addresses, name) => opened,
                        _ = late => Err(no_answer(QUIC_TIMEOUT)),
                    }
                });
                let quic = quic.map_err(|error| format!("QUIC: {error}")).boxed();
                let websocket = self.any_websocket(endpoint, addresses, name);
                let websocket = websocket.inspect_err(|_| websocket_failed.notify_one());
                let websocket = websocket.map_err(|error| error.to_string()).boxed();
                let raced = match preference {
                    Preference::Quic(head_start) => race(quic, head_start, websocket),
                    Preference::WebSocket(head_start) => race(websocket, head_start, quic),
                };
                raced.await.map_err(TransportError::Protocol)
            }
        }
    }

    /// An HTTP proxy carries only WebSocket, and looks the name up itself. Returns nothing if the connection is to be direct.
    async fn through(
        &self,
        proxy: &ProxyChoice,
        endpoint: &Endpoint,
        name: &str,
    ) -> Result<Option<Transport>, TransportError> {
        let tls = match endpoint {
            Endpoint::Quic { .. } if matches!(proxy, ProxyChoice::System(_)) => return Ok(None),
            Endpoint::Quic { .. } => {
                return Err(TransportError::Protocol(
                    "an HTTP proxy cannot carry QUIC: use a wss:// address".into(),
                ));
            }
            Endpoint::WebSocket { tls: false, .. } => None,
            _ => Some(self.tls.tcp()?),
        };
        let Some(tcp) = proxy.tunnel(endpoint.host(), endpoint.port()).await? else {
            return Ok(None);
        };
        let websocket = websocket::connect(
            tcp,
            (name, endpoint.port()),
            endpoint.path(),
            tls,
            self.encoding,
        );
        Ok(Some(Transport::WebSocket(Box::new(websocket.await?))))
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
        let tls = &if tls { Some(self.tls.tcp()?) } else { None };
        let dial = |address: SocketAddr| async move {
            let tcp = TcpStream::connect(address).await?;
            websocket::connect(
                tcp,
                (name, address.port()),
                endpoint.path(),
                tls.clone(),
                self.encoding,
            )
            .await
        };
        let websocket = self.addresses.connect(addresses, dial).await?;
        Ok(Transport::WebSocket(Box::new(websocket)))
    }
}

/// The connection that opens first. The second attempt begins after the head start, or when the first fails.
async fn race(
    mut first: Attempt<'_>,
    head_start: Duration,
    second: Attempt<'_>,
) -> Result<Transport, String> {
    if let Ok(result) = tokio::time::timeout(head_start, &mut first).await {
        first = ready(result).boxed();
    }
    match select(first, second).await {
        Either::Left((Ok(transport), _)) | Either::Right((Ok(transport), _)) => Ok(transport),
        Either::Left((Err(first), second)) => second.await.map_err(|it| format!("{first}; {it}")),
        Either::Right((Err(second), first)) => first.await.map_err(|it| format!("{it}; {second}")),
    }
}

async fn within<T>(
    limit: Duration,
    attempt: impl Future<Output = Result<T, TransportError>>,
) -> Result<T, TransportError> {
    tokio::time::timeout(limit, Box::pin(attempt))
        .await
        .unwrap_or_else(|_| Err(no_answer(limit)))
}

fn no_answer(limit: Duration) -> TransportError {
    TransportError::Protocol(format!("no answer within {} s", limit.as_secs()))
}
