//! Sends HTTP requests to peers. Each request uses its own mutual-TLS connection.

use std::{io, net::SocketAddr, time::Duration};

use bytes::Bytes;
use chat_net::{
    http::{self, Method, Request, StatusCode, header},
    trust::explain,
};
use rustls::{AlertDescription, Error};
use rustls_pki_types::ServerName;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::certificate::{Shown, Tls};

/// The timeout, including connection set-up, of a request that the peer answers from local state.
pub(in crate::peer) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a bootstrap reservation, for which the peer queries one other node and writes a
/// file.
pub(in crate::peer) const RESERVATION_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout of a forwarded bootstrap, for which the peer contacts all chosen nodes.
pub(in crate::peer) const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a request body or a response body. It holds the largest file CLUSTER.
pub(in crate::peer) const BODY_BYTES: usize = 16 * 1024 * 1024;

/// A peer's HTTP response, with the certificate that the peer presented.
pub(in crate::peer) struct Answered {
    pub(in crate::peer) by: Shown,
    pub(in crate::peer) status: StatusCode,
    pub(in crate::peer) body: Bytes,
}

/// Opens a TLS connection to an address. The caller must check which node has answered.
pub(in crate::peer) async fn dial(
    address: SocketAddr,
    config: std::sync::Arc<rustls::ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    // The verifier ignores this name, because nodes are identified after the handshake.
    let name = ServerName::from(address.ip());
    let connected = TlsConnector::from(config).connect(name, stream).await;
    connected.map_err(explain_tls_error)
}

/// Adds the likely cause and the fix to a TLS error. Other errors are returned unchanged.
pub(in crate::peer) fn explain_tls_error(error: io::Error) -> io::Error {
    let words = match tls_error(&error) {
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            "it speaks another version of the peer protocol: run the same chatd version on all nodes"
        }
        Some(Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            "it finds this node's certificate expired: renew peer.certificate here, or compare the clocks"
        }
        Some(Error::AlertReceived(AlertDescription::UnsupportedCertificate)) => {
            "it refuses this node's certificate: peer.certificate here needs clientAuth in its extendedKeyUsage"
        }
        Some(Error::AlertReceived(_)) => {
            "it refuses this node's certificate: compare peer.certificate here with peer.ca there"
        }
        Some(Error::InvalidCertificate(_)) => {
            "its certificate is refused: compare peer.certificate there with peer.ca here"
        }
        _ => return error,
    };
    let cause = tls_error(&error).map(explain).unwrap_or_default();
    io::Error::new(error.kind(), format!("{words}; {cause}"))
}

/// The TLS error behind an error. In TLS 1.3 a rejected client certificate shows only at the
/// first read, where hyper wraps the error.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    http::causes(error).find_map(|cause| cause.downcast_ref())
}

/// One request to another node, on a connection of its own.
pub(in crate::peer) async fn call_peer(
    tls: &Tls,
    address: SocketAddr,
    method: Method,
    path: &str,
    body: Vec<u8>,
    within: Duration,
) -> io::Result<Answered> {
    let asked = async {
        let stream = dial(address, std::sync::Arc::clone(&tls.once)).await?;
        let by = Shown::by(stream.get_ref().1);
        let by = by.ok_or_else(|| io::Error::other("the peer presented no certificate"))?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "chatd")
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.into())
            .map_err(io::Error::other)?;
        let response = http::send_on(stream, request).await;
        let response = response.map_err(|error| explain_tls_error(io::Error::other(error)))?;
        let status = response.status();
        let body = http::read(response.into_body(), BODY_BYTES)
            .await
            .map_err(explain_tls_error)?;
        let body = body.ok_or_else(|| io::Error::other("length limit exceeded"))?;
        Ok(Answered { by, status, body })
    };
    timeout(crate::base::grace::extend(within), asked).await?
}
