//! Decides whether a request may reach its route: by host name, transport and token.

use std::sync::Arc;

use axum::{
    Extension, RequestExt as _,
    body::to_bytes,
    extract::{MatchedPath, RawPathParams, Request, State},
    http::{Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use chat_admin::ErrorCode;

use super::hosts::Hosts;
use crate::http::admin::error::ApiError;
use crate::http::admin::port::Caller;
use crate::http::admin::tokens::{Grant, Tokens};
use crate::telemetry::logging::audit::Entry;

/// The access rules of the admin port.
pub(crate) struct Access {
    tokens: Arc<Tokens>,
    hosts: Hosts,
    /// The port speaks TLS, and other machines must use it.
    has_tls: bool,
}

impl Access {
    pub(crate) fn new(tokens: Arc<Tokens>, hosts: Vec<String>, has_tls: bool) -> Self {
        Self {
            tokens,
            hosts: Hosts::new(hosts),
            has_tls,
        }
    }

    fn check(&self, request: &Request, caller: Caller) -> Result<(), ApiError> {
        let forbidden = |code, text| Err(ApiError::new(StatusCode::FORBIDDEN, code, text));
        if !self.hosts.take(request) {
            let text =
                "this name is not one of admin.hosts: use the address, or add the name there";
            let status = StatusCode::MISDIRECTED_REQUEST;
            return Err(ApiError::new(status, ErrorCode::UnknownHost, text));
        }
        if matches!(request.uri().path(), "/healthz" | "/readyz") {
            return Ok(());
        }
        if self.has_tls && !caller.is_private {
            let text = "this port accepts only TLS from other machines: use https://";
            return forbidden(ErrorCode::TlsRequired, text);
        }
        let grant = self.tokens.grant(bearer_token(request));
        if grant.is_none() && !self.tokens.is_empty() {
            let text = "send the token of admin.token_file as a bearer token";
            let status = StatusCode::UNAUTHORIZED;
            return Err(ApiError::new(status, ErrorCode::Unauthorized, text));
        }
        match grant {
            _ if matches!(*request.method(), Method::GET | Method::HEAD) => Ok(()),
            // Loopback is not enough for a change: any web page can make a browser POST there.
            None => forbidden(
                ErrorCode::TokenNotConfigured,
                "this request needs a credential: set admin.token_file, and send its token",
            ),
            Some(Grant::ReadOnly) => forbidden(
                ErrorCode::ReadOnlyToken,
                "the token of admin.read_token_file is read-only: send the token of admin.token_file",
            ),
            Some(Grant::Full) if !caller.is_private => forbidden(
                ErrorCode::TlsRequired,
                "send this request over TLS (admin.certificate), or from the node's own machine: \
                 the token would otherwise travel unencrypted",
            ),
            Some(Grant::Full) => Ok(()),
        }
    }
}

fn bearer_token(request: &Request) -> &str {
    let value = request.headers().get(header::AUTHORIZATION);
    let value = value.and_then(|value| value.to_str().ok());
    value
        .and_then(|it| it.strip_prefix("Bearer "))
        .unwrap_or_default()
}

/// Runs a request, and logs it with its caller if it can change something.
async fn logged(caller: Caller, request: Request, next: Next) -> Response {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return next.run(request).await;
    }
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let agent = request.headers().get(header::USER_AGENT);
    let agent = agent.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let agent: String = agent.chars().take(128).collect();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let response = next.run(request).await;
    let status = response.status().as_u16();
    // The path of a failed request can have a key in place of its id.
    let path = match response.status().is_success() {
        true => path.as_str(),
        false => route.as_ref().map_or("unknown", MatchedPath::as_str),
    };
    tracing::info!(caller = %caller.address, agent, %method, path, status, "admin request");
    response
}

pub(super) async fn guard(
    State(access): State<Arc<Access>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let Err(error) = access.check(&request, caller) else {
        return logged(caller, request, next).await;
    };
    let response = error.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        return ([(header::WWW_AUTHENTICATE, "Bearer")], response).into_response();
    }
    response
}

/// Runs a request, and records it in the audit log with the numbers and switches of its body.
pub(super) async fn audit(
    State(access): State<Arc<Access>>,
    Extension(caller): Extension<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(mut entry) = Entry::begin("admin_api", caller.address.ip(), &request) else {
        return next.run(request).await;
    };
    entry.is_routine = matches!(request.uri().path(), "/healthz" | "/readyz" | "/metrics");
    let grant = access.tokens.grant(bearer_token(&request));
    entry.credential = grant.map(|it| match it {
        Grant::Full => "admin.token_file".into(),
        Grant::ReadOnly => "admin.read_token_file".into(),
    });
    let params = request.extract_parts::<RawPathParams>().await;
    let (head, body) = request.into_parts();
    let has_input = matches!(head.method, Method::POST | Method::PUT | Method::PATCH)
        || head.method == Method::DELETE && head.uri.path() == "/v1/ranking";
    // The port has read the whole body already.
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let response = next
        .run(Request::from_parts(head, body.clone().into()))
        .await;
    // The input of a failed request can be anything, such as a key in place of its id.
    if response.status().is_success() {
        if has_input {
            entry.params = serde_json::from_slice(&body).unwrap_or_default();
        }
        entry.params.retain(|name, it| {
            matches!(
                &name[..],
                "app" | "scopes" | "mode" | "age" | "size" | "disks"
            ) || it.is_number()
                || it.is_boolean()
        });
        for (name, value) in params.iter().flatten() {
            entry.add(name, value);
        }
    }
    entry.finish(response)
}
