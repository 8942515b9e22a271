//! Answers requests for the web chat, whose files are embedded in the binary. It does no I/O.
//!
//! `cargo xtask generate` builds the files in `chatd/page` from `web/page`. Their names are fixed, so
//! browsers revalidate them by `ETag` and never mix two versions after an upgrade.

use std::{io::Write as _, sync::OnceLock};

use flate2::{Compression, write::GzEncoder};

use super::websocket::upgrade::{has_token, header_slots, tokens};

/// Scripts, styles and images come only from this origin, and no string can become markup.
/// Files also travel to and from `media_origins`.
fn security_headers(media_origins: &[String]) -> String {
    let media: String = media_origins.iter().flat_map(|it| [" ", it]).collect();
    format!(
        "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; \
         connect-src 'self'{media}; worker-src 'self'; img-src 'self' blob:{media}; \
         media-src 'self' blob:{media}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types service-worker\r\n\
         X-Content-Type-Options: nosniff\r\n\
         Referrer-Policy: no-referrer\r\n\
         Cross-Origin-Opener-Policy: same-origin\r\n"
    )
}

/// The path and the contents of each file, as `build.rs` lists them.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/page.rs"));

/// The web chat of one node.
pub(crate) struct Page {
    files: Vec<File>,
    security_headers: String,
}

struct File {
    path: &'static str,
    media_type: &'static str,
    body: &'static [u8],
    etag: String,
    /// The compressed body, which the first request for it computes.
    gzipped: OnceLock<Vec<u8>>,
}

impl Page {
    /// With `dev`, the page asks for a name instead of a token.
    pub(crate) fn new(dev: bool, media_origins: &[String]) -> Self {
        let config: &[u8] = if dev {
            br#"{"dev":true}"#
        } else {
            br#"{"dev":false}"#
        };
        let files = FILES.iter().copied().chain([("/config.json", config)]);
        Self {
            security_headers: security_headers(media_origins),
            files: files.map(|(path, body)| File::new(path, body)).collect(),
        }
    }

    /// The whole response to a complete request head, or `None` if it does not name a file of the page.
    pub(crate) fn respond(&self, head: &[u8]) -> Option<Vec<u8>> {
        let mut headers = header_slots(head);
        let mut request = httparse::Request::new(&mut headers);
        request.parse(head).ok()?;
        let path = request.path?.split('?').next()?;
        let file = self.files.iter().find(|file| file.path == path)?;
        // A WebSocket client with a wrong path needs the error that names the right one.
        if has_token(request.headers, "upgrade", "websocket") {
            return None;
        }
        let method = request.method?;
        if !matches!(method, "GET" | "HEAD") {
            let refusal = "HTTP/1.1 405 Method Not Allowed\r\nConnection: close\r\n\
                Allow: GET, HEAD\r\nContent-Length: 0\r\n\r\n";
            return Some(refusal.into());
        }
        // The pages of apps load the custom element as a module, which needs CORS. No file is private.
        let shared = format!(
            "Connection: close\r\nCache-Control: no-cache\r\nVary: Accept-Encoding\r\n\
             Access-Control-Allow-Origin: *\r\nETag: {}\r\n{}",
            file.etag, self.security_headers
        );
        if has_token(request.headers, "if-none-match", &file.etag) {
            return Some(format!("HTTP/1.1 304 Not Modified\r\n{shared}\r\n").into());
        }
        let (encoding, body) = if tokens(request.headers, "accept-encoding").any(accepts_gzip) {
            ("Content-Encoding: gzip\r\n", file.gzipped())
        } else {
            ("", file.body)
        };
        let mut response = format!(
            "HTTP/1.1 200 OK\r\n{shared}{encoding}Content-Type: {}\r\nContent-Length: {}\r\n\r\n",
            file.media_type,
            body.len()
        )
        .into_bytes();
        if method == "GET" {
            response.extend_from_slice(body);
        }
        Some(response)
    }
}

impl File {
    fn new(path: &'static str, body: &'static [u8]) -> Self {
        Self {
            path: if path == "/index.html" { "/" } else { path },
            media_type: media_type(path),
            body,
            // The tag is weak, because the plain and the compressed body share it.
            etag: format!("W/\"{}\"", &blake3::hash(body).to_hex()[..16]),
            gzipped: OnceLock::new(),
        }
    }

    fn gzipped(&self) -> &[u8] {
        self.gzipped.get_or_init(|| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(self.body).expect("a Vec takes all bytes");
            encoder.finish().expect("a Vec takes all bytes")
        })
    }
}

pub(crate) fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("json") => "application/json",
        _ => "application/octet-stream",
    }
}

/// Whether an entry of `Accept-Encoding` names gzip with a weight above 0.
fn accepts_gzip(entry: &[u8]) -> bool {
    let entry = String::from_utf8_lossy(entry).to_ascii_lowercase();
    let (coding, weight) = entry.split_once(';').unwrap_or((&entry, "q=1"));
    let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
    coding.trim() == "gzip" && weight.is_ok_and(|weight| weight > 0.0)
}
