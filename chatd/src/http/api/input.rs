//! Parses the path, query, idempotency key and body of an authorized request, and defines pages and
//! batches.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Query, RawPathParams},
    http::{HeaderValue, Uri, request::Parts},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{ClientId, GroupId, MsgId, ShardId, UserId},
    limits::PAGE,
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::session::check_name;
use futures_util::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::error::Error;
use super::state::Api;
use crate::workers::app_json::{Content, Id};

/// The most items in a batch.
const MAX_BATCH: usize = 1_000;
/// How many items of a batch are in flight at once.
pub(super) const BATCH_CONCURRENCY: usize = 64;
const DEFAULT_PAGE: u32 = 50;

/// An authorized request.
pub(super) struct Context {
    pub api: Arc<Api>,
    pub app: String,
    /// Further parameters for the request's line in the audit log.
    pub audit: crate::telemetry::logging::audit::Notes,
    params: BTreeMap<String, String>,
    uri: Uri,
    idempotency_key: Option<HeaderValue>,
}

/// Which page of a list is wanted.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    /// Items at most. The default is 50.
    #[param(minimum = 1, maximum = 200, nullable = false)]
    limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[param(nullable = false)]
    cursor: Option<String>,
}

/// One page of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Page<T> {
    pub items: Vec<T>,
    /// The `cursor` of the next page, or null on the last one.
    pub next_cursor: Option<String>,
}

impl<T> Page<T> {
    /// A page that a shard has read. [`Context::shard_page`] reads its cursor.
    pub(super) fn of_shard(items: Vec<impl Into<T>>, more: bool, next: &[u8]) -> Self {
        Self {
            items: items.into_iter().map(Into::into).collect(),
            next_cursor: more.then(|| URL_SAFE_NO_PAD.encode(next)),
        }
    }

    /// A page that continues below the id of a message. [`Context::message_page`] reads its cursor.
    pub(super) fn of_messages(items: Vec<impl Into<T>>, more: bool, next: i64) -> Self {
        Self {
            items: items.into_iter().map(Into::into).collect(),
            next_cursor: more.then(|| next.to_string()),
        }
    }
}

/// The result of one item of a batch. It has either `result` or `error`.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ItemResult<T> {
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Error>,
}

impl<T> From<Result<T, Error>> for ItemResult<T> {
    fn from(outcome: Result<T, Error>) -> Self {
        let (result, error) = match outcome {
            Ok(result) => (Some(result), None),
            Err(error) => (None, Some(error)),
        };
        Self { result, error }
    }
}

impl Context {
    /// Converts a content, unless it needs a higher feature level.
    pub(super) fn content(&self, content: Content) -> Result<frame::Content, Refusal> {
        let content = content.into_frame()?;
        if content.extras.is_some() {
            self.api.caller.check_feature(Feature::Extras)?;
        }
        Ok(content)
    }

    pub(super) fn new(api: Arc<Api>, params: &RawPathParams, parts: &Parts) -> Self {
        let params = params
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut params: BTreeMap<_, _> = params.collect();
        Self {
            api,
            app: params.remove("app").unwrap_or_default(),
            params,
            audit: parts.extensions.get().cloned().unwrap_or_default(),
            uri: parts.uri.clone(),
            idempotency_key: parts.headers.get("idempotency-key").cloned(),
        }
    }

    /// A name in the path.
    pub(super) fn name(&self, param: &str) -> Result<&str, Error> {
        check_name(param, &self.params[param])?;
        Ok(&self.params[param])
    }

    /// A part of the path as it was sent.
    pub(super) fn param(&self, param: &str) -> &str {
        &self.params[param]
    }

    /// An id in the path. A group can be named by the app's own id, and a direct conversation by the other user.
    pub(super) fn id(&self, param: &str) -> Result<u64, Error> {
        match (param, self.params[param].split_once(':')) {
            ("group" | "conversation", Some(("external", id))) => {
                return Ok(GroupId::of_external(&self.app, id).0);
            }
            ("conversation", Some(("user", name))) => return Ok(self.user(param, name)?.0),
            _ => {}
        }
        let id = Id::parse(&self.params[param]).filter(|id| id.0 != 0);
        let invalid =
            || Error::invalid(format!("`{param}` must be an id: a decimal number above 0"));
        Ok(id.ok_or_else(invalid)?.0)
    }

    /// The id of a user of this app.
    pub(super) fn user(&self, field: &str, name: &str) -> Result<UserId, Error> {
        check_name(field, name)?;
        Ok(UserId::of(&self.app, name))
    }

    /// Names the users who are given access in the audit log.
    pub(super) fn audit_users<'a>(&self, name: &str, users: impl IntoIterator<Item = &'a String>) {
        let ids = users.into_iter().map(|it| Id(UserId::of(&self.app, it).0));
        self.audit.add(name, Vec::from_iter(ids));
    }

    /// The ids of the users whom a message mentions.
    pub(super) fn mentions(&self, names: &[String]) -> Result<Vec<u64>, Error> {
        let ids = names.iter().map(|name| Ok(self.user("mentions", name)?.0));
        ids.collect()
    }

    /// The user in whose name a request is made.
    pub(super) fn actor<'a>(&'a self, name: &str, map: &'a ShardMap) -> Actor<'a> {
        let level = self.api.caller.shards.peers().level();
        Actor::new(&self.app, name, &self.api.limits, map, level)
    }

    /// Asks every shard that has inboxes, and yields the results in the order of the shards.
    pub(super) fn at_every_shard<F: Future>(
        &self,
        ask: impl Fn(ShardId) -> F,
    ) -> impl Stream<Item = F::Output> {
        let pending: Vec<_> = self.api.caller.shards.map().shards().map(ask).collect();
        stream::iter(pending).buffered(BATCH_CONCURRENCY)
    }

    /// The size of the page, and its cursor as `parse` reads it.
    pub(super) fn page<T>(
        &self,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<(u32, Option<T>), Error> {
        let query: PageQuery = self.query()?;
        let limit = page_size(query.limit)?;
        let cursor = query.cursor.filter(|cursor| !cursor.is_empty());
        Ok((
            limit,
            cursor
                .map(|cursor| parse(&cursor).ok_or_else(unknown_cursor))
                .transpose()?,
        ))
    }

    /// The parameters of the query.
    pub(super) fn query<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let query = Query::try_from_uri(&self.uri);
        Ok(query.map_err(|error| Error::invalid(error.body_text()))?.0)
    }

    /// The size of the page, and a cursor that only a shard understands.
    pub(super) fn shard_page(&self) -> Result<(u32, Bytes), Error> {
        let (limit, cursor) = self.page(|text| URL_SAFE_NO_PAD.decode(text).ok())?;
        Ok((limit, cursor.unwrap_or_default().into()))
    }

    /// The size of the page, and the id of the message below which it begins. That is 0 for the first page.
    pub(super) fn message_page(&self) -> Result<(u32, MsgId), Error> {
        let (limit, before) = self.page(|text| i64::try_from(Id::parse(text)?.0).ok())?;
        Ok((limit, MsgId(before.unwrap_or(0))))
    }

    /// A hash of the request's idempotency key, or 0 without one.
    pub(super) fn key_digest(&self) -> u64 {
        self.idempotency_key.as_ref().map_or(0, |key| {
            let hash = blake3::hash(key.as_bytes());
            u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
        })
    }

    /// The request's idempotency key, or a new one.
    pub(super) fn operation_id(&self) -> Result<ClientId, Error> {
        let Some(key) = &self.idempotency_key else {
            return Ok(ClientId(Uuid::now_v7().into_bytes()));
        };
        let uuid = key
            .to_str()
            .ok()
            .and_then(|text| Uuid::try_parse(text.trim_matches('"')).ok());
        let uuid = uuid.ok_or_else(|| Error::invalid("`Idempotency-Key` must be a UUID"))?;
        if let Some(id) = ClientId::from_slice(uuid.as_bytes()) {
            return Ok(id);
        }
        self.api
            .caller
            .check_feature(Feature::Backend)
            .map_err(|_| {
                Error::invalid(
                    "`Idempotency-Key` must be a UUID of version 7 until the upgrade is finalized",
                )
            })?;
        // Another UUID becomes an id with the time 0.
        let mut hash = [0; 10];
        blake3::Hasher::new()
            .update(uuid.as_bytes())
            .finalize_xof()
            .fill(&mut hash);
        Ok(ClientId(
            uuid::Builder::from_unix_timestamp_millis(0, &hash)
                .into_uuid()
                .into_bytes(),
        ))
    }
}

pub(super) fn page_size(limit: Option<u32>) -> Result<u32, Error> {
    let limit = Some(limit.unwrap_or(DEFAULT_PAGE)).filter(|it| (1..=PAGE).contains(it));
    limit.ok_or_else(|| Error::invalid(format!("`limit` must be from 1 to {PAGE}")))
}

pub(super) fn unknown_cursor() -> Error {
    Error::invalid("`cursor` is not a `next_cursor` of this list: begin without one")
}

/// The id of a message in a field, or 0 if the field is missing.
pub(super) fn message_id(field: &str, id: Option<Id>) -> Result<MsgId, Error> {
    let id = i64::try_from(id.unwrap_or_default().0).map(MsgId);
    id.map_err(|_| Error::invalid(format!("`{field}` is not the id of a message")))
}

pub(super) fn id_bytes(id: ClientId) -> Bytes {
    Bytes::copy_from_slice(&id.0)
}

/// The id of one of several operations of a request, which cannot share its idempotency key.
pub(super) fn new_op_id() -> Bytes {
    Bytes::copy_from_slice(Uuid::now_v7().as_bytes())
}

/// Parses a JSON object. An empty body counts as `{}`.
pub(super) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    let invalid = |cause: &dyn std::fmt::Display| {
        // The parser has two wordings for a surrogate without its pair, and neither says what to do.
        let cause = cause.to_string();
        let fix = match cause.contains("hex escape") {
            true => {
                "; it holds half of a UTF-16 surrogate pair: cut text between characters, not inside an emoji"
            }
            false => "",
        };
        Error::invalid(format!("the body is not valid: {cause:.300}{fix}"))
    };
    let text = chat_input::text::decode(body).map_err(|error| invalid(&error))?;
    let text = Some(text.trim())
        .filter(|text| !matches!(*text, "" | "null"))
        .unwrap_or("{}");
    if !text.starts_with('{') {
        return Err(invalid(&"it must be a JSON object"));
    }
    let mut reader = serde_json::Deserializer::from_str(text);
    let value =
        serde_path_to_error::deserialize(&mut reader).map_err(|it| invalid(&it.to_string()))?;
    reader.end().map_err(|error| invalid(&error))?;
    Ok(value)
}

/// Refuses a batch that is empty or too large, before any item is applied.
pub(super) fn check_batch(field: &str, items: usize) -> Result<(), Error> {
    if (1..=MAX_BATCH).contains(&items) {
        return Ok(());
    }
    let code = if items == 0 {
        Code::InvalidArgument
    } else {
        Code::LimitExceeded
    };
    let size = format!("`{field}` has {items} items, and a request takes 1 to {MAX_BATCH}");
    Err(Refusal::new(code, size).into())
}
