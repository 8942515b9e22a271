//! Makes the HTTP requests of uploads and downloads, each on a connection of its own.

use std::{
    fmt::Display,
    ops::Range,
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
use tokio::{
    net::TcpStream,
    sync::{Notify, Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::{MediaError, Upload, pacing::Pacer};
use crate::{
    Config, Endpoint, Options, Trust,
    transport::{Stream, tls::Tls},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A transfer fails after this long without a chunk. It allows for the kernel's send buffer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of a file is read at once, and the most that is written at once.
const READ_BYTES: u32 = 256 << 10;
const WRITE_BYTES: usize = 32 << 10;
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
    /// It wakes the transfers, whose connections a network change has made useless.
    pub(crate) network_changes: Notify,
    /// The turns of small and of large uploads on a slow link.
    pub(crate) small_uploads: Semaphore,
    pub(crate) large_uploads: Semaphore,
    pub(crate) pacer: Pacer,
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

fn request_for(url: &Url) -> ::http::request::Builder {
    Request::builder()
        .uri(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, host(url))
}

/// Linux would take megabytes at once, which hides the progress of an upload and goes on after it is cancelled.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn limit_unsent(tcp: &TcpStream) {
    drop(socket2::SockRef::from(tcp).set_tcp_notsent_lowat(32 << 10));
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
const fn limit_unsent(_: &TcpStream) {}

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
            network_changes: Notify::new(),
            small_uploads: Semaphore::new(4),
            large_uploads: Semaphore::new(2),
            pacer: Pacer::default(),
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

    /// Sends a range of a file. `on_sent` gets the size of each step, with the time since the connection opened, and
    /// can end the request.
    pub(crate) async fn put(
        &self,
        url: Url,
        upload: &Upload,
        range: Range<u64>,
        mut on_sent: impl FnMut(u64, Duration) -> Result<(), MediaError>,
    ) -> Result<(), MediaError> {
        let (chunks, body) = mpsc::channel(1);
        let request = request_for(&url)
            .method(Method::PUT)
            .header(header::CONTENT_LENGTH, range.end - range.start);
        let request = request.body(body).map_err(|error| failed(&url, error))?;
        let stream = self.connect_in_time(&url).await?;
        let stalled = || failed(&url, "the request timed out");
        let feed = async {
            let began = Instant::now();
            for offset in range.clone().step_by(READ_BYTES as usize) {
                let size = u32::try_from(range.end - offset)
                    .map_or(READ_BYTES, |rest| rest.min(READ_BYTES));
                let mut read = upload.source.read(offset, size).await?;
                while !read.is_empty() {
                    let mut bytes = read.len().min(WRITE_BYTES);
                    if upload.expects_slow_link {
                        bytes = self.pacer.admit(bytes).await;
                    }
                    let sent = timeout(IDLE_TIMEOUT, chunks.send(read.split_to(bytes))).await;
                    if sent.map_err(|_| stalled())?.is_err() {
                        // The response or the connection's error says why the body is not wanted.
                        sleep(IDLE_TIMEOUT).await;
                        return Err(stalled());
                    }
                    on_sent(bytes as u64, began.elapsed())?;
                }
            }
            drop(chunks);
            sleep(IDLE_TIMEOUT).await;
            Err(stalled())
        };
        let response = tokio::select! {
            response = http::stream_on(stream, request) => response.map_err(|error| failed(&url, explain(&error))),
            failure = feed => failure,
        }?;
        Download { url, response }.successful().await.map(drop)
    }

    /// Fetches a URL from an offset on, and follows redirects.
    pub(crate) async fn get(&self, mut url: Url, offset: u64) -> Result<Download, MediaError> {
        for _ in 0..=MAX_REDIRECTS {
            let response = self.request(&url, offset).await?;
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

    async fn request(&self, url: &Url, offset: u64) -> Result<Response<Incoming>, MediaError> {
        let mut request = request_for(url);
        if offset > 0 {
            request = request.header(header::RANGE, format!("bytes={offset}-"));
        }
        let request = request
            .body(http::Body::default())
            .map_err(|error| failed(url, error))?;
        let stream = self.connect_in_time(url).await?;
        let response = timeout(IDLE_TIMEOUT, http::send_on(stream, request)).await;
        let response = response.map_err(|_| failed(url, "the request timed out"))?;
        response.map_err(|error| failed(url, explain(&error)))
    }

    async fn connect_in_time(&self, url: &Url) -> Result<Box<dyn Stream>, MediaError> {
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(self.connect(url))).await;
        connected.map_err(|_| failed(url, "the connection timed out"))?
    }

    /// A bucket or a CDN usually has a public certificate even where the chat server has a private one,
    /// so the system's CAs are tried second for other hosts.
    async fn connect(&self, url: &Url) -> Result<Box<dyn Stream>, MediaError> {
        let name = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or(0);
        let tcp = || async {
            let tunnel = match &self.options.proxy {
                Some(proxy) => proxy.tunnel(name, port).await.transpose(),
                None => None,
            };
            let tcp = match tunnel {
                Some(opened) => opened,
                None => TcpStream::connect((name, port)).await,
            };
            // The steps of a paced upload must not wait for each other's acknowledgements.
            let tcp = tcp.and_then(|it| it.set_nodelay(true).map(|()| it));
            tcp.inspect(limit_unsent)
                .map_err(|error| failed(url, error))
        };
        if url.scheme() == "http" {
            return Ok(Box::new(tcp().await?));
        }
        let secure = async |config: &TlsConfig, trust: &Trust, options: &Options| {
            let config = config.get_or_init(|| {
                let tls = Tls::with_options(trust, options).map_err(|error| error.to_string())?;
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
        Ok(Box::new(
            match secure(&self.own_tls, &self.trust, &self.options).await {
                Err(_) if !is_own && matches!(self.trust, Trust::CaFile(_)) => {
                    let mut options = self.options.clone();
                    options.verify_chain =
                        options.verify_chain.or(options.verify_other_hosts.take());
                    secure(&self.system_tls, &Trust::System, &options).await?
                }
                other => other?,
            },
        ))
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
