//! Makes the HTTP requests of uploads and downloads, each on a connection of its own.

use std::{
    fmt::Display,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use chat_net::{
    http::{self, Incoming, Method, Request, Response, StatusCode, header},
    trust::explain,
};
use http_body_util::BodyExt as _;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::MediaError;
use crate::{
    Config, Endpoint, Options, Trust,
    transport::{Stream, tls::Tls},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A transfer fails after this long without a chunk. It allows for the kernel's send buffer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 3;
/// How much of an error's response is shown.
const MESSAGE_CHARS: usize = 300;

type TlsConfig = OnceLock<Result<Arc<ClientConfig>, String>>;

/// The HTTP side of a client.
pub(crate) struct Http {
    endpoints: Vec<Endpoint>,
    /// Selects the endpoint. It advances when that one fails.
    turn: AtomicUsize,
    trust: Trust,
    options: Options,
    own_tls: TlsConfig,
    system_tls: TlsConfig,
}

/// A response whose body is still to be read.
pub(crate) struct Download {
    url: Url,
    response: Response<Incoming>,
}

fn host(url: &Url) -> String {
    url[Position::BeforeHost..Position::AfterPort].to_owned()
}

/// The error names only the host, because the rest of a URL is a credential.
fn failed(url: &Url, cause: impl Display) -> MediaError {
    MediaError::Transfer {
        host: host(url),
        cause: cause.to_string(),
    }
}

fn invalid_url(error: url::ParseError) -> MediaError {
    MediaError::Transfer {
        host: "the server".into(),
        cause: format!("a URL is invalid: {error}"),
    }
}

impl Http {
    pub(crate) fn new(config: &Config, options: &Options) -> Self {
        Self {
            endpoints: [&config.endpoint]
                .into_iter()
                .chain(&config.others)
                .cloned()
                .collect(),
            turn: AtomicUsize::new(0),
            trust: config.trust.clone(),
            options: options.clone(),
            own_tls: OnceLock::new(),
            system_tls: OnceLock::new(),
        }
    }

    /// Parses a URL from the server. A path is on the client's own endpoint, below its path prefix.
    pub(crate) fn resolve(&self, url: &str, is_plain: bool) -> Result<Url, MediaError> {
        if !url.starts_with('/') {
            return Url::parse(url).map_err(invalid_url);
        }
        let endpoint = &self.endpoints[self.turn.load(Ordering::Relaxed) % self.endpoints.len()];
        let has_tls = match endpoint {
            Endpoint::WebSocket { tls, .. } => *tls,
            _ => !(is_plain && endpoint.is_loopback()),
        };
        let scheme = if has_tls { "https" } else { "http" };
        let (port, prefix) = (
            endpoint.port(),
            endpoint.path().strip_suffix("/v1/ws").unwrap_or_default(),
        );
        let whole = match endpoint.host() {
            host if host.contains(':') => format!("{scheme}://[{host}]:{port}{prefix}{url}"),
            host => format!("{scheme}://{host}:{port}{prefix}{url}"),
        };
        Url::parse(&whole).map_err(invalid_url)
    }

    /// Makes the next attempt use another of the configured endpoints.
    pub(crate) fn next_endpoint(&self) {
        self.turn.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) async fn put(&self, url: Url, body: Bytes) -> Result<(), MediaError> {
        let response = self.request(Method::PUT, &url, 0, body).await?;
        Download { url, response }.successful().await.map(drop)
    }

    /// Fetches a URL from an offset on, and follows redirects.
    pub(crate) async fn get(&self, mut url: Url, offset: u64) -> Result<Download, MediaError> {
        for _ in 0..=MAX_REDIRECTS {
            let response = self
                .request(Method::GET, &url, offset, Bytes::new())
                .await?;
            let location = response
                .headers()
                .get(header::LOCATION)
                .and_then(|it| it.to_str().ok());
            match location.filter(|_| response.status().is_redirection()) {
                Some(location) => url = url.join(location).map_err(invalid_url)?,
                None => return Download { url, response }.successful().await,
            }
        }
        Err(failed(&url, "there are too many redirects"))
    }

    async fn request(
        &self,
        method: Method,
        url: &Url,
        offset: u64,
        body: Bytes,
    ) -> Result<Response<Incoming>, MediaError> {
        let mut request = Request::builder()
            .uri(&url[Position::BeforePath..Position::AfterQuery])
            .header(header::HOST, host(url));
        if method == Method::PUT {
            request = request.header(header::CONTENT_LENGTH, body.len());
        }
        if offset > 0 {
            request = request.header(header::RANGE, format!("bytes={offset}-"));
        }
        let body = http::Body::from(body);
        let stalled = body.stalled(IDLE_TIMEOUT);
        let request = request.method(method).body(body);
        let request = request.map_err(|error| failed(url, error))?;
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(self.connect(url))).await;
        let stream = connected.map_err(|_| failed(url, "the connection timed out"))??;
        tokio::select! {
            response = http::send_on(stream, request) => response.map_err(|error| failed(url, explain(&error))),
            () = stalled => Err(failed(url, "the request timed out")),
        }
    }

    /// A bucket or a CDN usually has a public certificate even where the chat server has a private one,
    /// so the system's CAs are tried second for other hosts.
    async fn connect(&self, url: &Url) -> Result<Box<dyn Stream>, MediaError> {
        let name = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or(0);
        let tcp = || async {
            TcpStream::connect((name, port))
                .await
                .map_err(|error| failed(url, error))
        };
        if url.scheme() == "http" {
            return Ok(Box::new(tcp().await?));
        }
        let secure = async |config: &TlsConfig, trust: &Trust| {
            let config = config.get_or_init(|| {
                let tls =
                    Tls::with_options(trust, &self.options).map_err(|error| error.to_string())?;
                tls.tcp().map_err(|error| error.to_string())
            });
            let connector = TlsConnector::from(config.clone().map_err(|error| failed(url, error))?);
            let name = ServerName::try_from(name.to_owned()).map_err(|error| failed(url, error))?;
            let stream = connector.connect(name, tcp().await?).await;
            stream.map_err(|error| failed(url, explain(&error)))
        };
        let is_own = self
            .endpoints
            .iter()
            .any(|it| (it.host(), it.port()) == (name, port));
        Ok(Box::new(match secure(&self.own_tls, &self.trust).await {
            Err(_) if !is_own && matches!(self.trust, Trust::CaFile(_)) => {
                secure(&self.system_tls, &Trust::System).await?
            }
            other => other?,
        }))
    }
}

impl Download {
    async fn successful(mut self) -> Result<Self, MediaError> {
        let status = self.response.status();
        if status.is_success() {
            return Ok(self);
        }
        let start = self.chunk().await.ok().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&start);
        // S3 answers in XML, whose other elements repeat the signed URL.
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once('<'));
        let shown = code
            .map_or(text.trim(), |(code, _)| code)
            .chars()
            .filter(|it| !it.is_control());
        Err(MediaError::Status {
            host: host(&self.url),
            status: status.as_u16(),
            message: shown.take(MESSAGE_CHARS).collect(),
        })
    }

    /// Whether the body starts at the requested offset, and not at the start of the file.
    pub(crate) fn is_partial(&self) -> bool {
        self.response.status() == StatusCode::PARTIAL_CONTENT
    }

    /// The next bytes of the body, or `None` at its end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, MediaError> {
        let frame = timeout(IDLE_TIMEOUT, self.response.body_mut().frame()).await;
        let frame = frame.map_err(|_| failed(&self.url, "the response timed out"))?;
        let frame = frame
            .transpose()
            .map_err(|error| failed(&self.url, explain(&error)))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}
