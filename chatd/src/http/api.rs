//! The server API, with which an app's backend manages users, groups, messages, tokens and webhooks. It
//! has a listener of its own, and any node serves it. `docs/apps/server-api.md` is the reference.

mod access;
mod app_move;
mod audit;
mod console;
mod conversations;
mod delivery;
mod directory;
mod erasures;
mod error;
mod export;
mod files;
mod groups;
mod import;
mod input;
pub(crate) mod keys;
mod memory;
mod messages;
mod moderation;
mod openapi;
mod permissions;
mod pins;
mod reactions;
mod reports;
mod sanctions;
mod search;
mod signals;
mod state;
mod threads;
mod users;
mod webhooks;

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
    routing::get,
};
use utoipa_axum::{router::OpenApiRouter, routes};

use super::admin::port::{Authenticated, Profile};
use crate::shards::caller::payer::Payer;
use crate::telemetry::metrics::Reason;
pub(crate) use console::Console;
pub(crate) use state::{Api, MIN_POOL_BYTES, MemoryPools};

/// The bounds of the listener.
pub(crate) const PROFILE: Profile = Profile {
    name: "api",
    connections: 1_024,
    // Google Cloud's load balancer keeps an idle connection for 600 s, and the others for less by default.
    idle_timeout: Duration::from_secs(620),
    pools_anybody: false,
    write_timeout: Duration::from_secs(60),
    patience: Duration::from_secs(2),
    body_bytes: 2 << 20,
    all_bodies_bytes: usize::MAX,
    finish: error::as_json,
};

/// Everything that the listener answers.
pub(crate) fn router(api: Arc<Api>) -> Router {
    let of_app = OpenApiRouter::new()
        .routes(routes!(users::get_user, users::put_user))
        .routes(routes!(users::put_users, directory::list_users))
        .routes(routes!(directory::get_user_by_id))
        .routes(routes!(directory::list_sanctions))
        .routes(routes!(conversations::list_conversations))
        .routes(routes!(conversations::count_unread))
        .routes(routes!(users::issue_token, users::revoke_tokens))
        .routes(routes!(delivery::list_devices))
        .routes(routes!(delivery::explain_delivery))
        .routes(routes!(moderation::list_group_messages))
        .routes(routes!(moderation::list_context))
        .routes(routes!(moderation::resolve_all))
        .routes(routes!(moderation::delete_recent_messages))
        .routes(routes!(signals::send_signal))
        .routes(routes!(users::revoke_device))
        .routes(routes!(export::export_user))
        .routes(routes!(erasures::erase_user))
        .routes(routes!(erasures::list_erasures))
        .routes(routes!(erasures::get_erasure))
        .routes(routes!(groups::create_group, directory::list_groups))
        .routes(routes!(
            groups::get_group,
            groups::rename_group,
            groups::delete_group
        ))
        .routes(routes!(groups::list_members, groups::add_members))
        .routes(routes!(groups::set_role, groups::remove_member))
        .routes(routes!(
            permissions::get_permissions,
            permissions::set_permissions
        ))
        .routes(routes!(permissions::set_group_permissions))
        .routes(routes!(messages::send_message))
        .routes(routes!(messages::send_messages))
        .routes(routes!(messages::list_messages))
        .routes(routes!(messages::edit_message, messages::delete_message))
        .routes(routes!(search::search_messages))
        .routes(routes!(threads::list_threads))
        .routes(routes!(threads::list_replies))
        .routes(routes!(threads::mark_thread))
        .routes(routes!(pins::list_pins))
        .routes(routes!(pins::list_group_pins))
        .routes(routes!(reactions::delete_reaction))
        .routes(routes!(reactions::list_reactors))
        .routes(routes!(pins::pin_message, pins::unpin_message))
        .routes(routes!(sanctions::list_user_sanctions))
        .routes(routes!(
            sanctions::sanction_user,
            sanctions::lift_user_sanction
        ))
        .routes(routes!(sanctions::list_group_sanctions))
        .routes(routes!(
            sanctions::sanction_member,
            sanctions::lift_member_sanction
        ))
        .routes(routes!(reports::list_reports))
        .routes(routes!(reports::get_report, reports::resolve_report))
        .routes(routes!(files::delete_file))
        .routes(routes!(import::get_import_terms))
        .routes(routes!(import::check_import))
        .routes(routes!(import::import_group))
        .routes(routes!(import::import_messages))
        .routes(routes!(import::import_reads))
        .routes(routes!(webhooks::list_webhooks))
        .routes(routes!(
            webhooks::get_webhook,
            webhooks::put_webhook,
            webhooks::delete_webhook
        ))
        .routes(routes!(webhooks::list_dead_letters))
        .routes(routes!(webhooks::replay_dead_letters))
        .routes(routes!(webhooks::discard_dead_letters))
        .merge(app_move::routes());
    let (router, document) = OpenApiRouter::with_openapi(openapi::base())
        .nest("/server/v1/apps/{app}", of_app)
        .split_for_parts();
    let document = Arc::new(std::sync::LazyLock::new(move || {
        openapi::complete(&document)
    }));
    let console = console::routes(Arc::clone(&api.console));
    let audited = router
        .layer(middleware::from_fn_with_state(
            Arc::clone(&api),
            memory::reserve,
        ))
        .layer(middleware::from_fn(audit::record));
    // The fallback of the merged router wins, so a request for an unknown path is audited.
    console
        .merge(audited)
        .route("/healthz", get(async || "ok\n"))
        .route(
            "/server/v1/openapi.json",
            get(move || std::future::ready(Json((**document).clone()))),
        )
        .layer(middleware::from_fn_with_state(Arc::clone(&api), count))
        .with_state(api)
}

async fn count(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    let (mut response, has_key) = Payer::scope(Arc::clone(&api.backends), next.run(request)).await;
    if has_key {
        response.extensions_mut().insert(Authenticated);
    }
    let reason = match response.status().as_u16() {
        200..=399 => "ok",
        401 | 403 => "denied",
        429 => "limited",
        400..=499 => "invalid",
        _ => "failed",
    };
    api.metrics
        .apps
        .requests
        .get_or_create(&Reason { reason })
        .inc();
    response
}
