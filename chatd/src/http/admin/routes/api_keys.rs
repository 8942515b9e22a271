//! `/v1/api-keys`: creates, lists and revokes the keys of the server API, at any node.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use chat_admin::{API_SCOPES, ApiKey, ApiKeyRequest, ApiKeys, ErrorCode, MOVE_SCOPES};
use chat_proto::error::Code;
use chat_proto::error::Refusal;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command;
use chatd_core::schema::command::queues::ApiKeyChange;
use chatd_core::session::check_name;

use super::body::invalid;
use crate::http::admin::error::ApiError;
use crate::http::admin::state::Admin;
use crate::http::api_key;
use crate::shards::caller::Caller;
use crate::telemetry::logging::audit::Notes;

/// Lists the keys of the server API, without their secrets.
#[utoipa::path(get, path = "/v1/api-keys", responses(
    (status = OK, description = "The keys.", body = ApiKeys),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn list_api_keys(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<ApiKeys>, ApiError> {
    let mut keys = call(&admin, Call::Read(Query::ApiKeys(None))).await?;
    keys.sort_by_key(|key| key.created_ms);
    Ok(Json(ApiKeys { keys }))
}

/// Creates a key of the server API. The response is the only place where the key is shown.
#[utoipa::path(post, path = "/v1/api-keys", request_body = ApiKeyRequest, responses(
    (status = OK, description = "The key.", body = ApiKey),
    (status = BAD_REQUEST, description = "The body or a value is not valid.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized, or has too many keys.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn create_api_key(
    State(admin): State<Arc<Admin>>,
    body: Bytes,
) -> Result<(Extension<Notes>, Json<ApiKey>), ApiError> {
    let ApiKeyRequest { app, name, scopes } = parse(&body).map_err(invalid)?;
    let (id, text) = api_key::generate();
    let key = command::queues::ApiKey {
        id,
        app,
        name,
        scopes,
        hash: api_key::hash(&text).as_bytes().to_vec().into(),
        created_ms: 0,
    };
    let stored = call(&admin, Call::ApiKey(ApiKeyChange { key, delete: false })).await?;
    let mut key = stored.into_iter().next().unwrap_or_default();
    tracing::info!(id = key.id, app = key.app, scopes = ?key.scopes, "an API key was created");
    key.key = Some(text);
    let notes = Notes::default();
    notes.add("id", &key.id);
    notes.add("app", &key.app);
    notes.add("scopes", &key.scopes);
    Ok((Extension(notes), Json(key)))
}

/// Revokes a key. Every node that reaches shard 0 refuses it within a second.
#[utoipa::path(delete, path = "/v1/api-keys/{id}", params(("id" = String, Path, description = "The key's ID.")), responses(
    (status = OK, description = "The key that was revoked.", body = ApiKey),
    (status = NOT_FOUND, description = "No key has this ID.", body = String),
    (status = CONFLICT, description = "The cluster is not finalized.", body = String),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, or shard 0 has no leader.", body = String),
))]
pub(super) async fn revoke_api_key(
    State(admin): State<Arc<Admin>>,
    Path(id): Path<String>,
) -> Result<Json<ApiKey>, ApiError> {
    let unknown = || {
        let text = "no API key has this ID: `chatctl api-key list` shows the IDs";
        ApiError::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, text)
    };
    let id = u64::from_str_radix(&id, 16).map_err(|_| unknown())?;
    let mut found = call(&admin, Call::Read(Query::ApiKeys(Some(id)))).await?;
    let found = found.pop().ok_or_else(unknown)?;
    let key = command::queues::ApiKey {
        id,
        ..command::queues::ApiKey::default()
    };
    call(&admin, Call::ApiKey(ApiKeyChange { key, delete: true })).await?;
    tracing::info!(id = found.id, app = found.app, "an API key was revoked");
    Ok(Json(found))
}

fn parse(body: &[u8]) -> Result<ApiKeyRequest, String> {
    const FORM: &str =
        r#"the body must be like {"app": "shop", "name": "backend", "scopes": ["all"]}"#;
    let text = chat_input::text::decode(body).map_err(|error| format!("{FORM}: {error}"))?;
    let mut request: ApiKeyRequest =
        serde_json::from_str(&text).map_err(|error| format!("{FORM}: {error}"))?;
    check_name("app", &request.app).map_err(|refusal| refusal.message)?;
    check_name("name", &request.name).map_err(|refusal| refusal.message)?;
    let asked = request.scopes;
    let all = [
        &API_SCOPES[..],
        &[chat_admin::MODERATION_SCOPE],
        &MOVE_SCOPES,
    ]
    .concat();
    let is_known = |scope: &String| scope == "all" || all.contains(&scope.as_str());
    if asked.is_empty() || !asked.iter().all(is_known) {
        let known = all.join(", ");
        return Err(format!("`scopes` must name `all`, or some of {known}"));
    }
    let is_asked = |scope: &&str| {
        asked
            .iter()
            .any(|it| it == scope || it == "all" && !MOVE_SCOPES.contains(scope))
    };
    request.scopes = all.into_iter().filter(is_asked).map(String::from).collect();
    Ok(request)
}

async fn call(admin: &Admin, call: Call) -> Result<Vec<ApiKey>, ApiError> {
    let reply = caller(admin)?.call(SYSTEM, call).await.map_err(refused)?;
    let Reply::ApiKeys(keys) = reply else {
        return Ok(Vec::new());
    };
    let shown = |key: command::queues::ApiKey| ApiKey {
        id: format!("{:016x}", key.id),
        app: key.app,
        name: key.name,
        scopes: key.scopes,
        created_ms: key.created_ms,
        key: None,
    };
    Ok(keys.into_iter().map(shown).collect())
}

pub(super) fn caller(admin: &Admin) -> Result<Caller, ApiError> {
    Ok(Caller::new(
        Arc::clone(&admin.parts.sessions),
        admin.shards()?.clone(),
    ))
}

pub(super) fn refused(refusal: Refusal) -> ApiError {
    match refusal.code {
        Code::InvalidArgument => invalid(refusal.message),
        code if code.retryable() => ApiError::unavailable(ErrorCode::Unavailable, refusal.message),
        _ => ApiError::new(StatusCode::CONFLICT, ErrorCode::Conflict, refusal.message),
    }
}
