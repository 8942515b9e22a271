//! Authenticates a request's API key, and checks its app, scope and rate limit. A route gets its state only
//! through [`Access`], so none can skip the check.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::{FromRequestParts, MatchedPath, RawPathParams},
    http::{HeaderMap, StatusCode, header, request::Parts, uri::Authority},
};
use chat_admin::{API_SCOPES, MOVE_SCOPES};
use chat_proto::error::Code;
use chatd_core::base::level::Feature;
use chatd_core::session::check_name;

use super::error::Error;
use super::input::Context;
use super::state::Api;
use crate::base::clock;
use crate::http::admin::port::Caller;
use crate::http::api_key;
use crate::shards::caller::payer::Payer;
use crate::workers::apps;

/// The key that `--dev` accepts in every app, with every scope.
pub(super) const DEV_KEY: &str = "chatd_dev";

// Indexes into `API_SCOPES`.
pub(super) const USERS_READ: usize = 0;
pub(super) const USERS_WRITE: usize = 1;
pub(super) const TOKENS_WRITE: usize = 2;
pub(super) const GROUPS_READ: usize = 3;
pub(super) const GROUPS_WRITE: usize = 4;
pub(super) const MESSAGES_READ: usize = 5;
pub(super) const MESSAGES_WRITE: usize = 6;
pub(super) const WEBHOOKS_READ: usize = 7;
pub(super) const WEBHOOKS_WRITE: usize = 8;
pub(super) const USERS_EXPORT: usize = 9;
pub(super) const USERS_ERASE: usize = 10;
// These continue with `MOVE_SCOPES`.
pub(super) const APP_EXPORT: usize = 11;
pub(super) const CLUSTER_IMPORT: usize = 12;

/// Whether the scope `moderation` opens a route. None of them sends as a user, or reads a conversation without a report.
pub(super) fn is_for_moderators(method: &str, path: &str) -> bool {
    let path = path.split_once("{app}").map_or("", |it| it.1);
    let is = |name: &str| method.eq_ignore_ascii_case(name);
    path.starts_with("/reports")
        || path.contains("/sanctions")
        || path == "/users/{user}/message-deletions"
        || is("GET")
            && [
                "/users/{user}",
                "/user-ids/{id}",
                "/users/{user}/devices",
                "/groups/{group}",
            ]
            .contains(&path)
        || is("DELETE")
            && [
                "/messages/{message}",
                "/reactions/{reaction}",
                "/files/{file}",
            ]
            .iter()
            .any(|it| path.ends_with(it))
}

/// A request whose key belongs to the app in its path and has the scope.
pub(super) struct Access<const SCOPE: usize>(pub Context);

impl<const SCOPE: usize> FromRequestParts<Arc<Api>> for Access<SCOPE> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, Error> {
        let scope = API_SCOPES
            .get(SCOPE)
            .unwrap_or_else(|| &MOVE_SCOPES[SCOPE - API_SCOPES.len()]);
        authorize(parts, api, scope).await.map(Self)
    }
}

async fn authorize(parts: &mut Parts, api: &Arc<Api>, scope: &str) -> Result<Context, Error> {
    let forbidden = |code, text: String| Err(Error::new(StatusCode::FORBIDDEN, code, text));
    let is_private = parts
        .extensions
        .get::<Caller>()
        .is_some_and(|it| it.is_private);
    if !is_private && !api.allow_plain {
        return forbidden(
            "TLS_REQUIRED",
            "this port accepts only TLS from other machines: use https://".into(),
        );
    }
    api.caller.check_feature(Feature::ServerApi)?;
    let text = bearer_token(&parts.headers);
    let key = if api.dev && text == DEV_KEY && is_local_host(parts) {
        None
    } else {
        let stored = match api_key::id_of(text) {
            Some(id) => api.keys.get(&api.caller, id).await?,
            None => None,
        };
        let key = stored.filter(|key| api_key::hash(text) == key.hash[..]);
        Some(key.ok_or_else(|| {
            let unknown = "the API key is missing, wrong or revoked: send one from `chatctl api-key \
                create` as `Authorization: Bearer <key>`";
            Error::new(StatusCode::UNAUTHORIZED, "UNAUTHENTICATED", unknown)
        })?)
    };
    let params = RawPathParams::from_request_parts(parts, api).await;
    let params = params.map_err(|_| Error::invalid("the path is not percent-encoded UTF-8"))?;
    let context = Context::new(Arc::clone(api), &params, parts);
    if let Some(key) = key {
        if key.app != context.app {
            return forbidden(
                "WRONG_APP",
                format!("this key is valid only in the app {:?}", key.app),
            );
        }
        let route = route(parts);
        let other =
            is_for_moderators(parts.method.as_str(), route).then_some(chat_admin::MODERATION_SCOPE);
        if !key
            .scopes
            .iter()
            .any(|it| it == scope || Some(&it[..]) == other)
        {
            let other = other.map(|it| format!(" or {it}")).unwrap_or_default();
            return forbidden(
                "MISSING_SCOPE",
                format!("this request needs a key with the scope {scope}{other}"),
            );
        }
    }
    check_name("app", &context.app)?;
    let limiter = &api.backends.limiter;
    let count = |_: &_| limiter.usage.with(&context.app, |it| it.count_refusal());
    let is_move = MOVE_SCOPES.contains(&scope);
    let suspension = limiter
        .check_not_suspended(&context.app)
        .err()
        .filter(|_| !is_move);
    let is_refused = suspension.is_some() && !only_reads_or_removes(parts);
    Payer::begin(&context.app, is_batch(parts));
    // Only a valid key is charged, so nobody else can use up an app's limit or observe it.
    let length = parts.headers.get(header::CONTENT_LENGTH);
    let body_bytes = length.and_then(|it| it.to_str().ok()?.parse::<u32>().ok());
    // An operator has granted a move, so only the memory pools pace its bodies. A refused body is not read.
    let cost = 1 + body_bytes.filter(|_| !is_move && !is_refused).unwrap_or(0) / 1024;
    let admitted = api.rate_limiter.admit(&context.app, clock::mono_ms(), cost);
    admitted
        .inspect_err(count)
        .map_err(|refusal| Error::rate_limited(refusal.retry_after_ms.unwrap_or(0)))?;
    if let Some(refusal) = suspension {
        // An import suspends its app, so only a suspended app costs a read of a shard.
        if is_refused || needs_whole_app(parts) {
            let check = apps::check_not_importing(&api.caller, &context.app, Code::Unavailable);
            Box::pin(check).await?;
        }
        if is_refused {
            count(&refusal);
            let cause = format!("{}: it can only read and remove", refusal.message);
            return forbidden("APP_SUSPENDED", cause);
        }
    }
    Ok(context)
}

fn route(parts: &Parts) -> &str {
    let matched = parts.extensions.get::<MatchedPath>();
    matched.map_or("", MatchedPath::as_str)
}

/// Whether a suspended app may use the route, so that it can be moderated, exported and deleted.
fn only_reads_or_removes(parts: &Parts) -> bool {
    let route = route(parts);
    matches!(parts.method.as_str(), "GET" | "HEAD" | "DELETE")
        || route.contains("/sanctions/")
        || route.ends_with("{app}/permissions")
        || ["/erasures", "/message-deletions", "/discard", "/search"]
            .iter()
            .any(|it| route.ends_with(it))
}

/// Whether the route must wait for the end of an import. An import brings no webhooks, and an erasure hides its user at once.
fn needs_whole_app(parts: &Parts) -> bool {
    let route = route(parts);
    !route.contains("/webhooks") && !route.contains("/erasures")
}

/// Whether the route takes many items, which are paced.
fn is_batch(parts: &Parts) -> bool {
    let route = route(parts);
    route.ends_with("/batch") || route.ends_with("/users") || route.contains("/import/")
}

pub(super) fn bearer_token(headers: &HeaderMap) -> &str {
    let value = headers
        .get(header::AUTHORIZATION)
        .and_then(|it| it.to_str().ok());
    match value.and_then(|value| value.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => "",
    }
}

/// The development key is public, so a web page must not reach it through a DNS name of its own.
fn is_local_host(parts: &Parts) -> bool {
    let host = parts.headers.get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|it| {
        let host = it.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    })
}
