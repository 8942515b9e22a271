//! Tests the bounds of a port, and that it answers every request.

use std::{io, net::SocketAddr};

use axum::body::Body;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::Barrier,
};

use super::body::read_whole;
use super::profile::{BODY_BYTES, HEAD_TIMEOUT};
use super::*;
use crate::telemetry::metrics::memory::Charge;

const HEAD_BYTES: usize = 16 * 1024;

async fn open(router: Router, profile: Profile) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, metrics) = (listener.local_addr().unwrap(), Arc::new(Metrics::new()));
    tokio::spawn(serve(listener, None, router, profile, HEAD_BYTES, metrics));
    address
}

/// Sends a request, and returns the head of its empty response.
async fn get(stream: &mut TcpStream) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

/// Opens a port, and sends it a request with a body of so many bytes.
async fn ask(router: Router, bytes: usize) -> TcpStream {
    let body = "x".repeat(bytes);
    post(router, &format!("Content-Length: {bytes}\r\n\r\n{body}")).await
}

async fn post(router: Router, rest: &str) -> TcpStream {
    let mut stream = TcpStream::connect(open(router, ADMIN).await).await.unwrap();
    let request = format!("POST / HTTP/1.1\r\n{rest}");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn status(mut stream: TcpStream) -> String {
    let mut line = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line).into_owned()
}

#[tokio::test]
async fn a_body_is_bounded_before_anybody_has_shown_a_token() {
    for (bytes, line) in [
        (BODY_BYTES, "HTTP/1.1 404"),
        (BODY_BYTES + 1, "HTTP/1.1 413"),
    ] {
        assert_eq!(status(ask(Router::new(), bytes).await).await, line);
    }
}

#[tokio::test]
async fn an_announced_oversized_body_is_refused_whether_or_not_it_follows() {
    for expect in ["", "Expect: 100-continue\r\n"] {
        let head = format!("{expect}Content-Length: 100000000\r\n\r\n");
        let stream = post(Router::new(), &head).await;
        assert_eq!(status(stream).await, "HTTP/1.1 413");
    }
    let stream = ask(Router::new(), 16 << 20).await;
    assert_eq!(status(stream).await, "HTTP/1.1 413");
}

#[tokio::test]
async fn a_chunked_body_has_the_limit_and_the_length_of_any_other() {
    let check = async |headers: axum::http::HeaderMap, body: String| {
        assert_eq!(headers["content-length"], body.len().to_string())
    };
    for (bytes, line) in [
        (BODY_BYTES - 1, "HTTP/1.1 200"),
        (BODY_BYTES, "HTTP/1.1 413"),
        (16 << 20, "HTTP/1.1 413"),
    ] {
        let long = "x".repeat(bytes);
        let chunks = format!(
            "Transfer-Encoding: chunked\r\n\r\n1  \r\nx\r\n{bytes:x}\r\n{long}\r\n0\r\n\r\n"
        );
        assert_eq!(
            status(post(Router::new().fallback(check), &chunks).await).await,
            line
        );
    }
}

#[tokio::test]
async fn padded_chunks_without_a_token_are_bounded() {
    let mut stream = post(Router::new(), "Transfer-Encoding: chunked\r\n\r\n1").await;
    let padding = vec![b' '; 1 << 20];
    let mut mebibytes = 0;
    while stream.write_all(&padding).await.is_ok() {
        mebibytes += 1;
        // The buffers of both sockets hold less.
        assert!(mebibytes < 24);
    }
}

#[tokio::test]
async fn a_connection_to_the_server_api_is_pooled_only_with_a_key() {
    let address = open(
        Router::new().fallback(async || ()),
        crate::http::api::PROFILE,
    )
    .await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    assert!(get(&mut stream).await.contains("connection: close"));
}

#[tokio::test]
async fn a_full_port_answers_every_connection_and_closes_no_pooled_one() {
    let profile = Profile {
        connections: 8,
        patience: Duration::from_secs(600),
        ..crate::http::api::PROFILE
    };
    let known = async || axum::Extension(Authenticated);
    let address = open(Router::new().fallback(known), profile).await;
    let (mut all, mut pooled) = (Vec::new(), Vec::new());
    for _ in 0..40 {
        all.push(TcpStream::connect(address).await.unwrap());
    }
    for mut stream in all {
        let head = get(&mut stream).await;
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        pooled.extend((!head.contains("connection: close")).then_some(stream));
    }
    assert_eq!(pooled.len(), 6);
    tokio::time::sleep(HEAD_TIMEOUT + Duration::from_millis(200)).await;
    for stream in &mut pooled {
        assert!(get(stream).await.starts_with("HTTP/1.1 200"));
    }
}

#[tokio::test]
async fn a_silent_client_and_one_that_takes_no_response_are_closed() {
    const BYTES: usize = 64 << 20;
    let profile = Profile {
        write_timeout: Duration::ZERO,
        ..crate::http::api::PROFILE
    };
    let address = open(Router::new().fallback(async || vec![0_u8; BYTES]), profile).await;
    let mut slow = TcpStream::connect(address).await.unwrap();
    get(&mut slow).await;
    let mut silent = TcpStream::connect(address).await.unwrap();
    for stream in [&mut silent, &mut slow] {
        let mut rest = Vec::new();
        let read = timeout(Duration::from_secs(60), stream.read_to_end(&mut rest));
        assert!(read.await.is_ok() && rest.len() < BYTES);
    }
}

#[tokio::test]
async fn a_connection_that_is_being_answered_is_not_evicted() {
    let ours = Arc::new(Barrier::new(2));
    let theirs = Arc::clone(&ours);
    let slow = move || async move {
        theirs.wait().await;
        theirs.wait().await;
    };
    let oldest = ask(Router::new().fallback(slow), 0).await;
    let address = oldest.peer_addr().unwrap();
    ours.wait().await;
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    idle[0].read_to_end(&mut Vec::new()).await.unwrap();
    ours.wait().await;
    assert_eq!(status(oldest).await, "HTTP/1.1 200");
}

#[tokio::test]
async fn chunks_of_one_byte_kept_a_read_buffer_each() {
    let body = |bytes: usize| {
        let buffer = bytes::Bytes::from(vec![b'x'; HEAD_BYTES]);
        let chunks = (0..bytes).map(move |_| {
            assert!(buffer.is_unique(), "an earlier chunk is kept");
            Ok::<_, io::Error>(buffer.slice(..1))
        });
        Body::from_stream(futures_util::stream::iter(chunks))
    };
    assert_eq!(
        read_whole(
            body(BODY_BYTES),
            ADMIN,
            &mut Charge::default(),
            &Activity::new()
        )
        .await
        .ok(),
        Some(vec![b'x'; BODY_BYTES])
    );
    assert_eq!(
        read_whole(
            body(BODY_BYTES + 1),
            ADMIN,
            &mut Charge::default(),
            &Activity::new()
        )
        .await
        .ok(),
        None
    );
}

#[tokio::test]
async fn a_pooled_connection_stays_open_after_a_refusal() {
    let known = async || axum::Extension(Authenticated);
    let router = Router::new().route("/", axum::routing::get(known));
    let address = open(router, crate::http::api::PROFILE).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    assert!(!get(&mut stream).await.contains("connection: close"));
    let request = b"GET /missing HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).await.unwrap();
    assert!(answers.starts_with("HTTP/1.1 404"), "{answers}");
    assert!(answers.contains("HTTP/1.1 200"), "{answers}");
}
