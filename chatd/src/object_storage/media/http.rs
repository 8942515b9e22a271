//! Answers the HTTP requests under `/v1/media/` on the client port.
//!
//! | request | answer |
//! | --- | --- |
//! | `GET <address>` | a redirect to a signed URL, or that URL as the body for `Accept: text/uri-list` |
//! | `GET files/<address>?…` | a file of the folder, or a range of it |
//! | `PUT uploads/<address>/<part>/<bytes>?…` | stores a part in the folder, or passes it on to the bucket |
//! | `PUT uploads/<address>/<part>/<bytes>/<start>?…` | the same for the rest of a part, whose start is kept |
//!
//! URLs are the only credentials, so every origin may call them. A connection carries one request,
//! because a proxy could otherwise reuse it for a WebSocket.

use std::{
    convert::Infallible,
    io::Cursor,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::body::Body;
use chat_proto::{
    error::{Code, Refusal},
    media::{Address, PATH},
};
use chatd_core::schema::command::media::{MediaFile, MediaState};
use futures_util::TryStreamExt as _;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
    http::response::Builder,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use super::backend::StoreError;
use super::folder::Folder;
use super::headers::{self, FileHeaders};
use super::receiving::Progress;
use super::signature::check_signature;
use super::store::Store;
use super::{Media, not_found};

/// A request ends if it moves fewer than [`MIN_PROGRESS_BYTES`] in this time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const MIN_PROGRESS_BYTES: usize = 16 * 1024;
/// The most that one request buffers in each direction.
const BUFFER_BYTES: usize = 64 * 1024;
/// How long unread input is discarded after the response, which a connection reset could otherwise destroy.
const LINGER: Duration = Duration::from_secs(2);
/// How long a browser may reuse a redirect, and with it the file in its cache.
const MAX_REDIRECT_AGE_S: u64 = 300;

/// A browser sends `Origin: null` after a redirect between two other origins, which a bucket's CORS
/// rules refuse. A script therefore asks for the signed URL in this type, and fetches it by itself.
const URI_LIST: &str = "text/uri-list";

const ALWAYS: [(&str, &str); 6] = [
    ("access-control-allow-origin", "*"),
    ("access-control-expose-headers", "Content-Range"),
    // A browser shows a picture or a recording in a document of its own making, which needs these sources.
    (
        "content-security-policy",
        "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src 'self'; media-src 'self'",
    ),
    ("cross-origin-resource-policy", "cross-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

type Answer = Result<Response<Body>, Refusal>;

/// Whether the start of a request names a path of this module.
pub(crate) fn is_for_media(head: &[u8]) -> bool {
    let target = head.split(|byte| *byte == b' ').nth(1);
    target.is_some_and(|target| target.starts_with(PATH.as_bytes()))
}

fn build(builder: Builder, body: Body) -> Answer {
    let invalid = |_| Refusal::new(Code::Internal, "a header of the response is invalid");
    builder.body(body).map_err(invalid)
}

fn error_response(refusal: &Refusal) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{refusal}\n")));
    *response.status_mut() = match refusal.code {
        Code::NotFound | Code::Unsupported => StatusCode::NOT_FOUND,
        Code::NotAllowed => StatusCode::FORBIDDEN,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl Media {
    /// Serves the request of which `head` has already been read.
    pub(crate) async fn serve_http(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        head: Vec<u8>,
    ) {
        let permit = self.transfers.try_acquire();
        let (reader, writer) = tokio::io::split(stream);
        let mut stream = tokio::io::join(Cursor::new(head).chain(reader), writer);
        let progress = &Progress::default();
        let is_admitted = permit.is_ok();
        let service = service_fn(|request| async move {
            let answer = match is_admitted {
                true => Box::pin(self.route(request, progress)).await,
                false => Err(Refusal::new(
                    Code::Overloaded,
                    "too many transfers are open: try again",
                )),
            };
            let mut response = answer.unwrap_or_else(|refusal| error_response(&refusal));
            for (name, value) in ALWAYS {
                response
                    .headers_mut()
                    .insert(name, HeaderValue::from_static(value));
            }
            Ok::<_, Infallible>(response)
        });
        let stalled = async {
            loop {
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                if progress.swap(0, Ordering::Relaxed) < MIN_PROGRESS_BYTES {
                    return;
                }
            }
        };
        let connection = http1::Builder::new()
            .keep_alive(false)
            // The request must outlive its sender, so that it can keep the bytes that have arrived.
            .half_close(true)
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(&mut stream), service);
        self.metrics.media.transfers.inc();
        let is_answered = tokio::select! {
            served = connection => served.is_ok(),
            () = stalled => false,
        };
        self.metrics.media.transfers.dec();
        if is_answered {
            drop(
                tokio::time::timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink()))
                    .await,
            );
        }
    }

    async fn route(&self, request: Request<Incoming>, progress: &Progress) -> Answer {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let resource = uri.path().strip_prefix(PATH).ok_or_else(not_found)?;
        let is_read = method == Method::GET || method == Method::HEAD;
        if method == Method::OPTIONS {
            let allowed = Response::builder()
                .status(StatusCode::NO_CONTENT)
                .header(header::ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT")
                .header(header::ACCESS_CONTROL_ALLOW_HEADERS, "*");
            return build(allowed, Body::empty());
        }
        if method == Method::PUT {
            self.check_writable().await?;
        }
        let (folder, (kind, rest)) = match (self.store()?, resource.split_once('/')) {
            (store, None) if is_read => {
                let accept = request.headers().get(header::ACCEPT);
                let in_body = accept.is_some_and(|it| it == URI_LIST);
                return self.redirect(store, resource, in_body).await;
            }
            (Store::Folder(folder), Some(path)) => (folder, path),
            (Store::Bucket(bucket), Some(("uploads", rest))) if method == Method::PUT => {
                self.relay(bucket, rest, request, progress).await?;
                return Ok(Response::default());
            }
            _ => return Err(not_found()),
        };
        check_signature(
            folder.key().await.map_err(|error| self.failed(error))?,
            &uri,
        )?;
        match kind {
            "files" if is_read => {
                let range = request.headers().get(header::RANGE).cloned();
                self.download(folder, rest, range, progress).await
            }
            "uploads" if method == Method::PUT => {
                self.upload(folder, rest, request, progress).await?;
                Ok(Response::default())
            }
            _ => Err(Refusal::new(
                Code::NotAllowed,
                "the URL is signed for another method",
            )),
        }
    }

    /// The finished file that has this address.
    async fn stored(&self, address: &str) -> Result<MediaFile, Refusal> {
        let address: Address = address.parse().map_err(|_| not_found())?;
        let file = self.file_in(MediaState::Stored, address).await?;
        if !self.is_gone(&file) {
            self.check_present(&file).await?;
        }
        Ok(file)
    }

    /// A signed URL of a file that only reports keep, or `None` for any other file.
    pub(crate) async fn sign_withdrawn(&self, address: &str) -> Result<Option<String>, Refusal> {
        let file = match self.stored(address).await {
            Ok(file) if self.is_gone(&file) => file,
            Err(refusal) if refusal.code != Code::NotFound => return Err(refusal),
            _ => return Ok(None),
        };
        let url = self
            .store()?
            .download_url(&file)
            .await
            .map_err(|error| self.failed(error))?;
        // A folder's signed URL is relative to the stable one.
        Ok(Some(if url.contains("://") {
            url
        } else {
            format!("{}{PATH}{url}", self.public_url)
        }))
    }

    async fn redirect(&self, store: &Store, address: &str, in_body: bool) -> Answer {
        let file = self.stored(address).await?;
        if self.is_gone(&file) {
            return Err(not_found());
        }
        let url = store.download_url(&file).await;
        let url = url.map_err(|error| self.failed(error))?;
        let max_age_s = (self.url_lifetime_s / 2).min(MAX_REDIRECT_AGE_S);
        let response = Response::builder().header(header::VARY, "Accept").header(
            header::CACHE_CONTROL,
            format!("private, max-age={max_age_s}"),
        );
        self.metrics.media.redirects.inc();
        if in_body {
            let response = response.header(header::CONTENT_TYPE, URI_LIST);
            return build(response, Body::from(format!("{url}\r\n")));
        }
        let response = response.status(StatusCode::FOUND);
        build(response.header(header::LOCATION, url), Body::empty())
    }

    async fn download(
        &self,
        folder: &Folder,
        address: &str,
        range: Option<HeaderValue>,
        progress: &Progress,
    ) -> Answer {
        let file = self.stored(address).await?;
        let size_bytes = file.size_bytes;
        let mut response = Response::builder().header(header::ACCEPT_RANGES, "bytes");
        let range = match range.and_then(|it| headers::range(it.to_str().ok()?, size_bytes)) {
            None => 0..size_bytes,
            Some(range) if range.is_empty() => {
                let response = response
                    .status(StatusCode::RANGE_NOT_SATISFIABLE)
                    .header(header::CONTENT_RANGE, format!("bytes */{size_bytes}"));
                return build(response, Body::empty());
            }
            Some(range) => {
                let selected = format!("bytes {}-{}/{size_bytes}", range.start, range.end - 1);
                response = response
                    .status(StatusCode::PARTIAL_CONTENT)
                    .header(header::CONTENT_RANGE, selected);
                range
            }
        };
        let headers = FileHeaders::of(&file, self.url_lifetime_s);
        let response = response
            .header(header::CONTENT_LENGTH, range.end - range.start)
            .header(header::CONTENT_TYPE, headers.content_type)
            .header(header::CONTENT_DISPOSITION, headers.content_disposition)
            .header(header::CACHE_CONTROL, headers.cache_control)
            .header(header::ETAG, format!("\"{:x}\"", file.id));
        let chunks = match folder.read(file.address(), range).await {
            // A deletion changes the row first.
            Err(StoreError::Gone) if self.stored(address).await.is_ok() => {
                self.metrics.media.store_errors.inc();
                let lost =
                    "the file was not deleted, but it is missing from the server's media storage";
                return Err(Refusal::new(Code::NotFound, lost));
            }
            read => read.map_err(|error| self.failed(error))?,
        };
        let progress = Arc::clone(progress);
        let counted = chunks.inspect_ok(move |chunk| {
            progress.fetch_add(chunk.len(), Ordering::Relaxed);
        });
        self.metrics.media.folder_reads.inc();
        build(response, Body::from_stream(counted))
    }
}
