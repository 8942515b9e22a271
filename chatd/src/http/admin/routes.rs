//! The routes of the admin port, and the OpenAPI document that is generated from them.
//! `docs/reference/admin-api.md` is the reference.

mod admission;
mod api_keys;
mod apps;
mod backups;
mod body;
mod bootstrap;
mod cluster;
mod finalize;
mod guard;
mod hosts;
mod maintenance;
mod node;
mod placement;
mod probes;
mod promotion;
mod ranking;
mod removed_disks;
mod retention;
mod settings;
mod split;

use std::sync::Arc;

use axum::{Extension, Json, Router, middleware};
use chat_admin::ErrorCode;
use utoipa::{
    OpenApi,
    openapi::{
        self,
        security::{Http, HttpAuthScheme, SecurityScheme},
    },
};
use utoipa_axum::{router::OpenApiRouter, routes};

use super::state::Admin;
pub(crate) use guard::Access;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "chatd admin API",
        description = "An error response has a plain-text body, and an `ErrorCode` in the header \
                       `chatd-error-code`. The read-only token is accepted for GET requests only."
    ),
    components(schemas(ErrorCode)),
    security(("token" = []))
)]
struct Document;

/// Everything that the admin port answers.
pub(crate) fn router(admin: Arc<Admin>, access: Access) -> Router {
    let (router, mut document) = OpenApiRouter::with_openapi(Document::openapi())
        .routes(routes!(probes::healthz))
        .routes(routes!(probes::readyz))
        .routes(routes!(probes::metrics))
        .routes(routes!(node::status))
        .routes(routes!(node::details))
        .routes(routes!(node::refusals))
        .routes(routes!(cluster::overview))
        .routes(routes!(cluster::diagnosis))
        .routes(routes!(cluster::registry))
        .routes(routes!(cluster::segments))
        .routes(routes!(bootstrap::bootstrap))
        .routes(routes!(admission::add_node))
        .routes(routes!(admission::preview))
        .routes(routes!(finalize::finalize))
        .routes(routes!(maintenance::can_stop))
        .routes(routes!(maintenance::drain_status))
        .routes(routes!(maintenance::drain))
        .routes(routes!(maintenance::undrain))
        .routes(routes!(retention::retention, retention::set_retention))
        .routes(routes!(
            retention::retention_pause,
            retention::resume_retention
        ))
        .routes(routes!(placement::placement, placement::set_placement))
        .routes(routes!(placement::rebalance))
        .routes(routes!(
            placement::decommission,
            placement::cancel_decommission
        ))
        .routes(routes!(placement::remove))
        .routes(routes!(split::split_status, split::split))
        .routes(routes!(placement::moves, placement::cancel_moves))
        .routes(routes!(backups::list_backups, backups::create_backup))
        .routes(routes!(backups::backup_status))
        .routes(routes!(promotion::promote))
        .routes(routes!(backups::verify_backup))
        .routes(routes!(backups::find_backup, backups::delete_backup))
        .routes(routes!(backups::forget_earlier_backups))
        .routes(routes!(removed_disks::set_removed_disks))
        .routes(routes!(settings::settings, settings::set_settings))
        .routes(routes!(
            ranking::ranking,
            ranking::set_ranking,
            ranking::delete_ranking
        ))
        .routes(routes!(api_keys::list_api_keys, api_keys::create_api_key))
        .routes(routes!(api_keys::revoke_api_key))
        .routes(routes!(apps::list_apps, apps::set_app_limits))
        .routes(routes!(openapi_document))
        .split_for_parts();
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", bearer);
    let access = Arc::new(access);
    router
        .layer(Extension(Arc::new(document)))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&access),
            guard::guard,
        ))
        .layer(middleware::from_fn_with_state(access, guard::audit))
        .with_state(admin)
}

/// Returns this document.
#[utoipa::path(get, path = "/v1/openapi.json", responses(
    (status = OK, description = "The OpenAPI document.", content_type = "application/json"),
))]
async fn openapi_document(
    Extension(document): Extension<Arc<openapi::OpenApi>>,
) -> Json<openapi::OpenApi> {
    Json(openapi::OpenApi::clone(&document))
}
