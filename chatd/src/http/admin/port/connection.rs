//! Answers the requests of one connection, and bounds the time of each stage.
//!
//! With a certificate, the first byte distinguishes TLS from plain HTTP, and the TLS handshake has the same timeout as
//! the headers.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, Response, StatusCode, header},
    response::IntoResponse as _,
};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsAcceptor;

use super::activity::{Activity, Phase, Watched};
use super::body::{linger, read_whole, too_long};
use super::profile::{Authenticated, Caller, HEAD_TIMEOUT, Profile};
use crate::telemetry::metrics::memory::Charge;

/// The time within which a response must begin.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time within which the response to a POST must begin. Such a request may have to wait for other nodes.
const POST_TIMEOUT: Duration = Duration::from_secs(30);
/// The first response after this time announces the close, so that a busy client reaches new nodes too.
const LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of headers in a request. Proxies and browsers together send a few dozen.
const MAX_HEADERS: usize = 256;
/// The first byte of a TLS handshake. No HTTP method begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// What the connections of one listener share.
pub(super) struct Port {
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) router: Router,
    pub(super) profile: Profile,
    pub(super) head_bytes: usize,
    /// The places of the connections that stay open between requests.
    pub(super) pool: Arc<Semaphore>,
    pub(super) bodies: Gauge,
}

impl Port {
    pub(super) async fn serve(
        &self,
        stream: TcpStream,
        activity: &Arc<Activity>,
    ) -> io::Result<()> {
        let address = stream.peer_addr()?;
        let caller = |is_private| Caller {
            is_private,
            address,
        };
        if let Some(tls) = &self.tls {
            let mut first = [0];
            let by = Instant::now() + HEAD_TIMEOUT;
            timeout_at(by, stream.peek(&mut first)).await??;
            if first == [TLS_HANDSHAKE] {
                let stream = timeout_at(by, tls.accept(stream)).await??;
                activity.enter(Phase::New);
                return self.serve_http(stream, caller(true), activity).await;
            }
        }
        let is_private = address.ip().to_canonical().is_loopback();
        self.serve_http(stream, caller(is_private), activity).await
    }

    async fn serve_http(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        caller: Caller,
        activity: &Arc<Activity>,
    ) -> io::Result<()> {
        let opened = Instant::now();
        let service = service_fn(|mut request: Request<Incoming>| async move {
            request.extensions_mut().insert(caller);
            activity.enter(Phase::Transferring);
            let mut response = (self.profile.finish)(self.answer(request, activity).await);
            activity.enter(Phase::Transferring);
            let is_known = self.profile.pools_anybody
                || response.extensions().get::<Authenticated>().is_some();
            if opened.elapsed() >= LIFETIME || !activity.join(&self.pool, is_known) {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            Ok::<_, Infallible>(response)
        });
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.profile.idle_timeout)
            .max_buf_size(self.head_bytes)
            .max_headers(MAX_HEADERS)
            .serve_connection(TokioIo::new(Watched(stream, Arc::clone(activity))), service);
        tokio::select! {
            biased;
            ended = served => ended.map_err(io::Error::other),
            () = activity.stalled(self.profile.write_timeout) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn answer(&self, request: Request<Incoming>, activity: &Activity) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        if body.size_hint().lower() > self.profile.body_bytes as u64 {
            // A client that waits for 100 Continue sends nothing.
            if !head.headers.contains_key(header::EXPECT) {
                linger(Body::new(body));
            }
            return too_long();
        }
        let is_chunked = head.headers.remove(header::TRANSFER_ENCODING).is_some();
        activity.limit_reads(is_chunked.then_some(2 * self.profile.body_bytes));
        let mut charge = Charge::new(self.bodies.clone(), 0);
        let body = read_whole(Body::new(body), self.profile, &mut charge, activity);
        let body = match timeout(HEAD_TIMEOUT, body).await {
            Ok(Ok(body)) => body,
            Ok(Err(refusal)) => return refusal(),
            Err(_) => return late_body(),
        };
        // The routes treat a chunked body like any other.
        if is_chunked {
            activity.limit_reads(None);
            head.headers
                .insert(header::CONTENT_LENGTH, body.len().into());
        }
        activity.enter(Phase::Busy);
        let within = if head.method == Method::POST {
            POST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let routes = TowerToHyperService::new(self.router.clone());
        let answer = routes.call(Request::from_parts(head, Body::from(body)));
        let Ok(response) = timeout(within, answer)
            .await
            .unwrap_or_else(|_| Ok(late_handler()));
        response
    }
}

fn late_body() -> Response<Body> {
    (StatusCode::REQUEST_TIMEOUT, "the request took too long\n").into_response()
}

/// The request may have taken effect, so it gets no 408, which HTTP clients repeat by themselves.
fn late_handler() -> Response<Body> {
    let late = "the request took too long, and may have taken effect\n";
    (StatusCode::GATEWAY_TIMEOUT, late).into_response()
}
