//! Describes the requests of the server API for the audit log.

use axum::{
    Extension, RequestExt as _,
    extract::{RawPathParams, Request},
    middleware::Next,
    response::Response,
};
use chat_proto::ids::{GroupId, UserId};
use chatd_core::schema::command::media::find_address;

use super::access::{DEV_KEY, bearer_token};
use crate::http::admin::port::Caller;
use crate::http::api_key;
use crate::telemetry::logging::audit::Entry;

/// Runs a request, and records it.
pub(super) async fn record(
    Extension(caller): Extension<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(mut entry) = Entry::begin("server_api", caller.address.ip(), &request) else {
        return next.run(request).await;
    };
    let route = entry.route.as_deref().unwrap_or_default();
    entry.is_routine = ["{app}/messages", "{app}/messages/batch", "{app}/signals"]
        .iter()
        .any(|it| route.ends_with(it));
    entry.credential = match bearer_token(request.headers()) {
        DEV_KEY => Some("dev".into()),
        key => api_key::id_of(key).map(|id| format!("{id:016x}")),
    };
    let params = request.extract_parts::<RawPathParams>().await;
    let params: Vec<_> = params
        .iter()
        .flatten()
        .filter(|it| it.0 != "reaction")
        .collect();
    let app = params.iter().find(|it| it.0 == "app").map_or("", |it| it.1);
    let mut unchecked = Vec::new();
    for (name, value) in params {
        match (name, value.split_once(':')) {
            // The second half of an address is its secret, and the rest of a URL can have the file's name.
            ("file", _) => {
                if let Some(address) = find_address(value) {
                    entry.add(name, &address.to_string()[..32]);
                }
            }
            ("user", _) => entry.add(name, &UserId::of(app, value).0.to_string()),
            (_, Some(("user", user))) => entry.add(name, &UserId::of(app, user).0.to_string()),
            (_, Some(("external", id))) => {
                entry.add(name, &GroupId::of_external(app, id).0.to_string())
            }
            _ => unchecked.push((name, value)),
        }
    }
    request.extensions_mut().insert(entry.notes.clone());
    let response = next.run(request).await;
    // The path of a failed request can have a name or a key in any place.
    if response.status().is_success() {
        for (name, value) in unchecked {
            entry.add(name, value);
        }
    }
    entry.finish(response)
}
