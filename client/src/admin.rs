//! A client for the admin API of a node, over HTTP with or without TLS.
//!
//! Each request uses a connection of its own. A response may have 16 MiB, and most requests time out
//! after 10 s.

mod api_keys;
mod apps;
mod backups;
mod placement;
mod ranking;
mod typed;

use std::{error::Error, fmt::Display, time::Duration};

use chat_admin::{ERROR_CODE_HEADER, ErrorCode};
use chat_net::http::{self, Request, header};
use rustls_pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

pub use self::typed::Readiness;
use crate::{Endpoint, Trust, endpoint::split_path, transport::tls::Tls};

/// The port of the admin API when an address names none.
pub const DEFAULT_PORT: u16 = 7444;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a bootstrap, which waits for other nodes.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTER: &str = "/v1/cluster";
const MAX_ANSWER_BYTES: usize = 16 * 1024 * 1024;

/// Why a request to the admin port failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The connection failed or timed out.
    #[error("no admin port at {address}: {reason}")]
    Unreachable {
        /// The address of the admin port.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The port does not speak TLS, or its certificate is not trusted. The token was not sent.
    #[error("no TLS with the admin port at {address}: {reason}")]
    Tls {
        /// The address of the admin port.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The response is not HTTP, or not the expected JSON.
    #[error("{address} is not the admin port of chatd: {reason}")]
    NotAdmin {
        /// The address of the admin port.
        address: String,
        /// What is wrong with the response.
        reason: String,
    },
    /// The node answered with an error status.
    #[error("the admin port answered {path} with HTTP {status}: {text}")]
    Refused {
        /// The requested path.
        path: String,
        /// The HTTP status code.
        status: u16,
        /// The body of the response.
        text: String,
    },
}

/// A client for the admin port of one node.
#[derive(Clone, Debug)]
pub struct Admin {
    address: String,
    /// The path under which a proxy publishes the admin port, without a trailing slash.
    prefix: String,
    credential: Option<String>,
    uses_tls: bool,
    trust: Trust,
    /// CA certificates as PEM. They take the place of `trust`.
    authorities: Option<String>,
    server_name: Option<String>,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The body of the response, not parsed.
    pub text: String,
}

/// The method, the path and the JSON body of a request.
type Call<'a> = (&'a str, &'a str, &'a str);
/// A response with the error code of its header.
type Coded = (Answer, Option<ErrorCode>);

impl Admin {
    /// `address` is `host` or `host:port`; `credential` goes as a bearer token. TLS is used after
    /// `https://`, not after `http://`, and otherwise if a credential goes to another machine.
    /// A URL with a path addresses a proxy: the path precedes every request, and the default port
    /// is 443 or 80.
    #[must_use]
    pub fn new(address: &str, credential: Option<String>) -> Self {
        let address = address.trim();
        let (tls, address) = match address.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            _ => (None, address),
        };
        let address = address.trim_end_matches('/');
        let (address, prefix) = tls.map_or((address, ""), |_| split_path(address));
        let port = match tls.filter(|_| !prefix.is_empty()) {
            Some(true) => 443,
            Some(false) => 80,
            None => DEFAULT_PORT,
        };
        let has_port = address
            .rsplit_once(':')
            .is_some_and(|(host, _)| !host.contains(':') || host.ends_with(']'));
        let address = if has_port {
            address.to_owned()
        } else if address.contains(':') && !address.starts_with('[') {
            format!("[{address}]:{port}")
        } else {
            format!("{address}:{port}")
        };
        let is_local = address.parse::<Endpoint>().is_ok_and(|it| it.is_loopback());
        Self {
            uses_tls: tls.unwrap_or(credential.is_some() && !is_local),
            trust: Trust::System,
            authorities: None,
            server_name: None,
            address,
            prefix: prefix.to_owned(),
            credential: credential.map(|credential| credential.trim().to_owned()),
        }
    }

    /// Sets the CAs to trust instead of the system's.
    #[must_use]
    pub fn trusting(self, trust: Trust) -> Self {
        Self {
            trust,
            authorities: None,
            ..self
        }
    }

    /// Trusts only the CA certificates in this PEM text.
    #[must_use]
    pub fn trusting_pem(self, authorities: impl Into<String>) -> Self {
        Self {
            authorities: Some(authorities.into()),
            ..self
        }
    }

    /// Verifies the node's certificate against this DNS name instead of the host of the address,
    /// and sends it as `Host`. The node must list the name in `admin.hosts`.
    #[must_use]
    pub fn with_server_name(self, name: impl Into<String>) -> Self {
        Self {
            server_name: Some(name.into()),
            ..self
        }
    }

    /// The address of the admin port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Requests `/healthz`, the liveness probe.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn healthy(&self) -> Result<Answer, AdminError> {
        self.answer("/healthz").await
    }

    /// Requests `/readyz`. If the node is not ready, the body says why.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn ready(&self) -> Result<Answer, AdminError> {
        self.answer("/readyz").await
    }

    /// The whole cluster, and this node with its replicas.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn cluster(&self) -> Result<Value, AdminError> {
        self.call("GET", CLUSTER, "").await
    }

    /// Returns the segment digests of every replica of a shard. Shard 0 is the system shard.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn segments(&self, shard: u16) -> Result<Value, AdminError> {
        let path = format!("/v1/shards/{shard}/segments");
        self.call("GET", &path, "").await
    }

    /// Bootstraps a cluster from these nodes. Repeating the call with the same nodes succeeds.
    ///
    /// # Errors
    /// [`AdminError`].
    #[deprecated(note = "use `Admin::bootstrap`")]
    pub async fn found(&self, nodes: &[String]) -> Result<Value, AdminError> {
        let body = serde_json::json!({ "nodes": nodes }).to_string();
        let (answer, _) = self
            .within(BOOTSTRAP_TIMEOUT, ("POST", CLUSTER, &body))
            .await?;
        self.value(CLUSTER, answer)
    }

    fn value<T: DeserializeOwned>(&self, path: &str, answer: Answer) -> Result<T, AdminError> {
        if answer.status != 200 {
            return Err(AdminError::Refused {
                path: path.to_owned(),
                status: answer.status,
                text: answer.text.trim_end().to_owned(),
            });
        }
        serde_json::from_str(&answer.text).map_err(|error| self.not_admin(error))
    }

    /// The metrics, in Prometheus' text format.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn metrics(&self) -> Result<Answer, AdminError> {
        self.answer("/metrics").await
    }

    /// Sends a GET request for any path, and returns the response whatever its status.
    ///
    /// # Errors
    /// [`AdminError`] if there was no answer.
    pub async fn answer(&self, path: &str) -> Result<Answer, AdminError> {
        self.request("GET", path, "").await
    }

    /// Sends any request, and returns the response whatever its status. With the address of the server
    /// API and an API key as the credential, it calls that API. `path` must be percent-encoded.
    ///
    /// # Errors
    /// [`AdminError`] if there was no answer.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        json: &str,
    ) -> Result<Answer, AdminError> {
        let (answer, _) = self.within(TIMEOUT, (method, path, json)).await?;
        Ok(answer)
    }

    /// Like [`Self::request`], for one that may take up to a minute.
    ///
    /// # Errors
    /// As [`Self::request`].
    pub async fn request_patiently(
        &self,
        method: &str,
        path: &str,
        json: &str,
    ) -> Result<Answer, AdminError> {
        let (answer, _) = self.within(BOOTSTRAP_TIMEOUT, (method, path, json)).await?;
        Ok(answer)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<T, AdminError> {
        self.value(path, self.request(method, path, body).await?)
    }

    async fn within(&self, at_most: Duration, request: Call<'_>) -> Result<Coded, AdminError> {
        let late = |_| self.unreachable(format!("no answer within {} s", at_most.as_secs()));
        let asked = Box::pin(self.exchange(request));
        tokio::time::timeout(at_most, asked).await.map_err(late)?
    }

    async fn exchange(&self, (method, path, body): Call<'_>) -> Result<Coded, AdminError> {
        let host = match (&self.server_name, self.address.rsplit_once(':')) {
            (Some(name), Some((_, port))) => format!("{name}:{port}"),
            _ => self.address.clone(),
        };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.prefix))
            .header(header::HOST, host)
            .header(header::CONNECTION, "close");
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(credential) = &self.credential {
            request = request.header(header::AUTHORIZATION, format!("Bearer {credential}"));
        }
        let request = request.body(body.to_owned().into());
        let request = request.map_err(|error| self.not_admin(format!("{path}: {error}")))?;
        let stream = TcpStream::connect(&self.address).await;
        let stream = stream.map_err(|error| self.unreachable(error))?;
        let response = if self.uses_tls {
            let stream = Box::pin(self.secure(stream))
                .await
                .map_err(|error| AdminError::Tls {
                    address: self.address.clone(),
                    reason: chat_net::trust::explain(&error),
                })?;
            http::send_on(stream, request).await
        } else {
            http::send_on(stream, request).await
        };
        let response = response.map_err(|error| {
            match http::causes(&error).find(|cause| cause.is::<std::io::Error>()) {
                Some(cause) => self.unreachable(cause),
                None => self.not_admin("its answer is not HTTP"),
            }
        })?;
        let (head, body) = response.into_parts();
        let body = http::read(body, MAX_ANSWER_BYTES).await;
        let body = body.map_err(|error| {
            let mut causes = http::causes(&error).filter_map(<dyn Error>::downcast_ref);
            match causes.find(|cause: &&std::io::Error| cause.raw_os_error().is_some()) {
                Some(cause) => self.unreachable(cause),
                None => self.not_admin(format!("its HTTP {} is truncated", head.status)),
            }
        })?;
        let body = body.ok_or_else(|| self.not_admin("its answer exceeds 16 MiB"))?;
        let answer = Answer {
            status: head.status.as_u16(),
            text: String::from_utf8_lossy(&body).into_owned(),
        };
        let code = head.headers.get(ERROR_CODE_HEADER);
        Ok((
            answer,
            code.map(|it| ErrorCode::from_header(it.to_str().unwrap_or_default())),
        ))
    }

    async fn secure(
        &self,
        stream: TcpStream,
    ) -> Result<Box<TlsStream<TcpStream>>, Box<dyn Error + Send + Sync>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => self.address.parse::<Endpoint>()?.host().to_owned(),
        };
        let name = ServerName::try_from(name)?;
        let tls = match &self.authorities {
            Some(pem) => Tls::from_pem(pem)?,
            None => Tls::new(&self.trust)?,
        };
        let tls = TlsConnector::from(tls.tcp()?);
        Ok(Box::new(tls.connect(name, stream).await?))
    }

    fn unreachable(&self, reason: impl Display) -> AdminError {
        AdminError::Unreachable {
            address: self.address.clone(),
            reason: reason.to_string(),
        }
    }

    fn not_admin(&self, reason: impl Display) -> AdminError {
        AdminError::NotAdmin {
            address: self.address.clone(),
            reason: reason.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_response_that_is_not_http_is_not_from_an_admin_port() {
        let truncated = "HTTP/1.1 503 x\r\nContent-Length: 9\r\n\r\nnot";
        for wrong in ["", "SSH-2.0\r\n\r\n", "HTTP/1.1 x\r\n\r\n", truncated] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let admin = Admin::new(&listener.local_addr().unwrap().to_string(), None);
            let (answer, ()) = tokio::join!(admin.healthy(), async {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
                stream.write_all(wrong.as_bytes()).await.unwrap();
            });
            assert!(
                matches!(answer, Err(AdminError::NotAdmin { .. })),
                "{answer:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_node_that_resets_the_connection_in_its_answer_is_unreachable() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let admin = Admin::new(&listener.local_addr().unwrap().to_string(), None);
        let (answer, ()) = tokio::join!(admin.healthy(), async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
            let start = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\no";
            stream.write_all(start).await.unwrap();
            stream.set_zero_linger().unwrap();
        });
        assert!(
            matches!(answer, Err(AdminError::Unreachable { .. })),
            "{answer:?}"
        );
    }

    #[test]
    fn a_credential_is_not_sent_to_other_machines_in_the_clear() {
        let uses_tls = |address| Admin::new(address, Some("secret".into())).uses_tls;
        for address in ["chatd-0", "10.0.0.1:9", "https://localhost"] {
            assert!(uses_tls(address), "{address}");
        }
        for address in ["localhost", "127.0.0.1:9", "::1", "http://chatd-0"] {
            assert!(!uses_tls(address), "{address}");
        }
    }

    #[test]
    fn an_address_without_a_port_gets_the_default_one() {
        for (address, whole) in [
            ("127.0.0.1", "127.0.0.1:7444"),
            ("host:1", "host:1"),
            ("::1", "[::1]:7444"),
            ("http://[::1]:9/", "[::1]:9"),
        ] {
            assert_eq!(Admin::new(address, None).address(), whole);
        }
    }
}
