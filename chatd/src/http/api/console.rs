//! Serves the files of the console, which `cargo xtask generate` builds from `web/console`. They hold nothing private,
//! and the page calls the server API with the key that its user enters.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri, header, uri::Authority},
    response::{IntoResponse as _, Response},
    routing::get,
};
use serde_json::json;

use crate::{edge::page::media_type, settings::Settings};

const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// Where the console finds the files of messages.
pub(crate) struct Console {
    dev: bool,
    /// `media.public_url`. Without it, files are at this scheme and port of the console's host.
    public_url: Option<String>,
    client_port: (&'static str, u16),
    media_origins: Vec<String>,
}

impl Console {
    pub(crate) fn new(
        settings: &Settings,
        clients: &[std::net::SocketAddr],
        media_origins: Vec<String>,
    ) -> Self {
        let scheme = if settings.mode().plain {
            "http"
        } else {
            "https"
        };
        Self {
            dev: settings.dev,
            public_url: settings
                .media
                .public_url
                .as_ref()
                .map(|it| it.trim_end_matches('/').to_owned()),
            client_port: (
                scheme,
                clients.first().map_or(0, std::net::SocketAddr::port),
            ),
            media_origins,
        }
    }

    fn files_url(&self, headers: &HeaderMap) -> String {
        let host = headers
            .get(header::HOST)
            .and_then(|it| Authority::try_from(it.as_bytes()).ok());
        let is_plain = |it: &&str| {
            it.bytes()
                .all(|it| it.is_ascii_alphanumeric() || b".-:[]".contains(&it))
        };
        let host = host
            .as_ref()
            .map(Authority::host)
            .filter(is_plain)
            .unwrap_or("localhost");
        let (scheme, port) = self.client_port;
        self.public_url
            .clone()
            .unwrap_or_else(|| format!("{scheme}://{host}:{port}"))
    }
}

pub(super) fn routes<S>(console: Arc<Console>) -> Router<S> {
    // The page's links are relative, so that a proxy can serve it below a prefix.
    let redirect = async || (StatusCode::OK, [(header::REFRESH, "0; url=console/")]);
    Router::new()
        .route("/console", get(redirect))
        .route("/console/", get(serve))
        .route("/console/{file}", get(serve))
        .with_state(console)
}

async fn serve(State(console): State<Arc<Console>>, uri: Uri, headers: HeaderMap) -> Response {
    let path = match uri.path().strip_prefix("/console").unwrap_or_default() {
        "/" => "/index.html",
        path => path,
    };
    let files_url = console.files_url(&headers);
    let body = match FILES.iter().find(|it| it.0 == path) {
        Some((_, body)) => body.to_vec(),
        None if path == "/config.json" => json!({"dev": console.dev, "files_url": files_url})
            .to_string()
            .into(),
        None => return StatusCode::NOT_FOUND.into_response(),
    };
    let files = format!("{files_url}/ {}", console.media_origins.join(" "));
    // Reported text is hostile, so no string can become markup, and nothing loads from another host.
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self' {files}; \
         img-src 'self' blob: {files}; media-src blob: {files}; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    );
    let headers = [
        (header::CONTENT_TYPE, media_type(path)),
        (header::CONTENT_SECURITY_POLICY, &policy),
        (header::CACHE_CONTROL, "no-cache"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, body).into_response()
}
