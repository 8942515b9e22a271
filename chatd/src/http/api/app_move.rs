//! The routes with which `chatctl export` and `chatctl import` move an app. No other program is meant to call them, so the
//! OpenAPI document lacks them.

mod export;
mod import;
mod records;

use std::sync::Arc;

use axum::routing::{get, post};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use chat_proto::error::Refusal;
use chatd_core::base::level::Feature;
use chatd_core::runtime::app_move::Move;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use utoipa_axum::router::OpenApiRouter;

use super::error::Error;
use super::input::Context;
use super::state::Api;
use crate::shards::{caller::unexpected, priority, removals::UNRECORDED};
use crate::workers::erasure::Eraser;

pub(super) fn routes() -> OpenApiRouter<Arc<Api>> {
    OpenApiRouter::new()
        .route("/move/exports", post(export::begin))
        .route(
            "/move/exports/{export}",
            get(export::page).put(export::renew).delete(export::end),
        )
        .route("/move/files/{file}", get(export::file))
        .route("/move/import", post(import::step))
        .route("/move/import/{export}/rows", post(import::rows))
        .route("/move/import/files", post(import::file))
}

/// A protobuf message as a JSON string that only nodes read.
#[derive(Clone, Default)]
struct Token<M>(M);

impl<M: prost::Message> Serialize for Token<M> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_URL_SAFE_NO_PAD.encode(self.0.encode_to_vec()))
    }
}

impl<'de, M: prost::Message + Default> Deserialize<'de> for Token<M> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = BASE64_URL_SAFE_NO_PAD
            .decode(String::deserialize(from)?)
            .map_err(D::Error::custom)?;
        M::decode(&bytes[..]).map(Self).map_err(D::Error::custom)
    }
}

/// Runs a procedure, and again if the shards double meanwhile.
async fn run<T, F>(
    context: &Context,
    export: u64,
    procedure: impl Fn(Mover) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Refusal>>,
{
    let api = &context.api;
    api.caller.check_feature(Feature::AppMoves)?;
    let attempt = |caller| {
        procedure(Move {
            cluster: api.eraser.with_caller(caller),
            app: context.app.clone(),
            export,
        })
    };
    // No user has asked for what an import deletes or suspends, so a restore must not repeat it.
    let attempts = Box::pin(api.caller.under_one_map(attempt));
    Ok(UNRECORDED.scope((), attempts).await?)
}

type Mover = Move<Eraser>;

/// Runs work on a page that would hold up other requests. It gets a new thread, because none can regain its priority.
async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let (finish, done) = tokio::sync::oneshot::channel();
    let run = move || {
        priority::lower(priority::SEARCH);
        drop(finish.send(work()));
    };
    let thread = std::thread::Builder::new().name("move".into());
    thread.spawn(run).map_err(|_| unexpected())?;
    Ok(done.await.map_err(|_| unexpected())?)
}
