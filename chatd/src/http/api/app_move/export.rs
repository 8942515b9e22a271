//! The routes of an export.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, body::Bytes, http::StatusCode};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use chat_proto::{error::Code, ids::UserId, media::Address};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::app_move::{Cursor, CutPage};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::runtime::app_move::export::{new_id, parts};
use chatd_core::schema::rows::app_move::ExportCut;
use chatd_core::schema::settings::subscription::Subscription;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Token, in_background, records, run};
use crate::base::clock;
use crate::http::api::access::{APP_EXPORT, Access};
use crate::http::api::error::Error;
use crate::http::api::input::{self, Context};
use crate::object_storage::media::not_found;
use crate::shards::caller::unexpected;
use crate::workers::app_json::Id;
use crate::workers::{apps, webhooks::subscriptions};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Begin {
    /// The cut of the export that this one continues.
    since: Option<Token<ExportCut>>,
}

/// The rights of an app's users, as its policy has them.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Rights {
    pub(super) denied: u32,
    pub(super) explicit: u32,
}

/// Takes a cut, and returns the first line of its export with the cursor of each part.
pub(super) async fn begin(
    Access(context): Access<APP_EXPORT>,
    body: Bytes,
) -> Result<Json<Value>, Error> {
    let base = &input::json::<Begin>(&body)?.since.unwrap_or_default().0;
    // The cut would first wait for the erasures, which wait for the import.
    apps::check_not_importing(&context.api.caller, &context.app, Code::Conflict).await?;
    let time = clock::now().unix_ms;
    let cut = run(&context, 0, |mut it| async move {
        it.export = new_id(time, rand::random());
        it.cut(base).await
    });
    let cut = cut.await?;
    let policy = apps::policy(&context.api.caller, Subscription::hash_of(&context.app)).await?;
    let rights = Rights {
        denied: policy.denied,
        explicit: policy.explicit.unwrap_or(policy.denied),
    };
    let mut not_moved = list_settings(&context).await?;
    let limit = policy.limits.map_or(0, |it| it.sends_per_second());
    not_moved.extend((limit > 0).then(|| format!("the limit of {limit} sends per second")));
    Ok(Json(json!({
        "id": Id(cut.id), "time": time, "cut": Token(cut), "rights": rights, "not_moved": not_moved,
        "parts": Vec::from_iter(parts().map(Token)),
    })))
}

/// Names what the operator of the other cluster has to create again.
async fn list_settings(context: &Context) -> Result<Vec<String>, Error> {
    let (caller, app) = (&context.api.caller, &context.app);
    let webhooks = subscriptions::of_app(caller, Subscription::hash_of(app))
        .await?
        .1;
    let mut all = Vec::from_iter(
        webhooks
            .iter()
            .map(|it| format!("the webhook {:?} to {}", it.name, it.url)),
    );
    for query in [Query::ApiKeys(None), Query::Models] {
        match caller.call(SYSTEM, Call::Read(query)).await? {
            Reply::ApiKeys(keys) => {
                let own = keys.iter().filter(|it| it.app == *app);
                all.extend(
                    own.map(|it| format!("the API key {:?} with {}", it.name, it.scopes.join(","))),
                );
            }
            Reply::Models(models) => {
                all.extend(
                    models
                        .iter()
                        .filter(|it| it.app == *app)
                        .map(|_| "the ranking model".to_owned()),
                );
            }
            _ => return Err(unexpected().into()),
        }
    }
    Ok(all)
}

pub(super) async fn renew(Access(context): Access<APP_EXPORT>) -> Result<StatusCode, Error> {
    run(&context, context.id("export")?, |it| async move {
        it.renew().await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn end(Access(context): Access<APP_EXPORT>) -> Result<StatusCode, Error> {
    run(&context, context.id("export")?, |it| async move {
        it.end().await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct PageQuery {
    cursor: Token<Cursor>,
}

/// Returns a line with the page's rows, files and counts, and then a line for each of its records.
pub(super) async fn page(Access(context): Access<APP_EXPORT>) -> Result<Vec<u8>, Error> {
    let cursor = &context.query::<PageQuery>()?.cursor.0;
    let read = run(&context, context.id("export")?, |it| async move {
        let page = it.page(cursor.clone(), None).await?;
        Ok((it.names(records::named_ids(&page.records)).await?, page))
    });
    let ((names, page), app) = (read.await?, context.app.clone());
    Ok(in_background(move || write_page(&app, page, &names))
        .await?
        .map_err(|_| unexpected())?)
}

/// Lists the users who have rows but no account, so that an import can compare their erasures with those of its cluster.
fn without_account(app: &str, page: &CutPage) -> Vec<Value> {
    let users = page.records.users.iter();
    let accounts = BTreeSet::from_iter(users.map(|it| UserId::of(app, &it.name).key().0));
    let openings = page.rows.sections.iter().flat_map(|it| &it.opening);
    openings
        .map(|it| it.mask)
        .filter(|it| it.group == 0 && !accounts.contains(&it.inbox))
        .map(|it| json!({"inbox": it.inbox, "messages_through": it.erased.map(|it| it.covers_messages_through())}))
        .collect()
}

fn write_page(app: &str, page: CutPage, names: &BTreeMap<u64, String>) -> std::io::Result<Vec<u8>> {
    let (mut lines, without_account) = (Vec::new(), without_account(app, &page));
    let (written, mut only_in_rows) = (
        records::write(page.records, names, &mut lines)?,
        page.only_in_rows,
    );
    only_in_rows.insert(
        "messages of users without an account".into(),
        written.omitted,
    );
    let rows = match page.rows.sections.is_empty() {
        true => None,
        false => Some(BASE64_STANDARD.encode(zstd::bulk::compress(&page.rows.encode_to_vec(), 1)?)),
    };
    let files = page.files.iter().map(|it| {
        json!({"address": it.address().to_string(), "name": it.name, "mime_type": it.mime_type, "size_bytes": it.size_bytes})
    });
    let mut answer = serde_json::to_vec(&json!({
        "next": page.next.map(Token), "rows": rows, "files": Vec::from_iter(files), "only_in_rows": only_in_rows,
        "counts": {"users": written.users, "groups": written.groups, "messages": written.messages},
        "left_out": {"unfinished uploads": page.uploads}, "without_account": without_account,
    }))?;
    answer.push(b'\n');
    answer.append(&mut lines);
    Ok(answer)
}

#[derive(Deserialize)]
struct FileQuery {
    offset: u64,
}

/// Returns a piece of a file as base64, or says that the file was deleted after the cut, or that the storage has lost it.
pub(super) async fn file(Access(context): Access<APP_EXPORT>) -> Result<Json<Value>, Error> {
    let (media, offset) = (
        context.api.eraser.media()?,
        context.query::<FileQuery>()?.offset,
    );
    let piece = match own_file(&context, context.param("file")).await? {
        Some(address) => Box::pin(media.read_piece(address, offset)).await,
        None => Err(not_found()),
    };
    Ok(Json(match piece {
        Ok(Some(bytes)) => {
            json!({"piece": {"bytes": bytes.len(), "data": BASE64_STANDARD.encode(bytes)}})
        }
        Ok(None) => "lost".into(),
        Err(refusal) if refusal.code == Code::NotFound => {
            apps::check_not_importing(&context.api.caller, &context.app, Code::Conflict).await?;
            "deleted".into()
        }
        Err(refusal) => return Err(refusal.into()),
    }))
}

/// The address of a file, if its user has an account in the request's app.
pub(super) async fn own_file(context: &Context, address: &str) -> Result<Option<Address>, Error> {
    let address: Address = address.parse().map_err(|_| not_found())?;
    let owner = run(context, 0, |it| async move {
        it.names([address.user].into()).await
    });
    Ok((!owner.await?.is_empty()).then_some(address))
}
