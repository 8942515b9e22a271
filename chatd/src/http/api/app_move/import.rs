//! The routes that import an export's rows and files.

use std::time::Duration;

use axum::{Json, body::Bytes, http::StatusCode};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use chat_proto::{
    error::{Code, Refusal},
    ids::UserId,
};
use chatd_core::rpc::service::app_move::{Cursor, RowPage};
use chatd_core::runtime::app_move::export::{new_id, parts};
use chatd_core::runtime::app_move::import::Written;
use chatd_core::schema::command::permissions::PolicyChange;
use chatd_core::schema::rows::app_move::{ExportCut, Lock};
use chatd_core::schema::rows::policy::AppLimits;
use chatd_core::schema::settings::subscription::Subscription;
use prost::Message as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::export::{Rights, own_file};
use super::{Mover, Token, in_background, run};
use crate::base::clock;
use crate::http::api::access::{Access, CLUSTER_IMPORT};
use crate::http::api::error::Error;
use crate::http::api::input;
use crate::object_storage::media::moving::Arrival;
use crate::workers::app_json::Id;
use crate::workers::apps;
use crate::workers::erasure::SERVER_NAME;

/// The time in which every node closes the sessions of a suspended app.
const SUSPENSION_SPREADS: Duration = Duration::from_secs(2);
/// A page waits this long for its turn. One that takes longer is deleting inboxes, and mostly waits itself.
const LONGEST_TURN: Duration = Duration::from_secs(1);
/// No page of an export is longer.
const MAX_PAGE_BYTES: usize = 4 << 20;

#[derive(Deserialize)]
struct Request {
    /// Without the cut of an export, the steps remove what an unfinished import has stored.
    cut: Option<Token<ExportCut>>,
    #[serde(flatten)]
    step: Step,
}

/// The steps of an import, in their order. The rows and files precede `Finish`.
#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
enum Step {
    /// Refuses an export that cannot follow the earlier ones.
    Check,
    /// Stops the app, and returns the id of the export.
    Lock {
        #[serde(default)]
        restores_erased: bool,
    },
    /// Takes a cut of this cluster, to find what was written here.
    Survey,
    /// Counts what was written in one page of that cut, and discards it if it `replaces`.
    Review {
        survey: Id,
        cursor: Token<Cursor>,
        replaces: bool,
    },
    /// Ends that cut.
    EndSurvey {
        survey: Id,
    },
    DeleteReports,
    /// Lets the app run again. The import is complete if it has the rights, and otherwise must have changed nothing.
    /// Without a cut, the app stays suspended.
    Finish {
        rights: Option<Rights>,
    },
    /// Deletes all that the name `@server` has. It is the last step of an app's deletion, and no part of an import.
    DeleteServer,
}

pub(super) async fn step(
    Access(context): Access<CLUSTER_IMPORT>,
    body: Bytes,
) -> Result<Json<Value>, Error> {
    let Request { cut, step } = &input::json(&body)?;
    let cut = cut.as_ref().map(|it| &it.0);
    let mut fields: Value = input::json(&body)?;
    for name in ["step", "replaces", "restores_erased"] {
        context.audit.add(name, fields[name].take());
    }
    let answer = run(&context, 0, |mut mover| async move {
        mover.export = match cut {
            Some(cut) => cut.id,
            None => mover.import_state().await?.locked_for().unwrap_or(0),
        };
        take(mover, cut, step).await
    });
    answer.await.map(Json)
}

async fn take(mover: Mover, cut: Option<&ExportCut>, step: &Step) -> Result<Value, Refusal> {
    let with_id = |export| Mover {
        export,
        ..mover.clone()
    };
    match (step, cut) {
        (Step::Check, _) => {
            let earlier = match cut {
                Some(cut) => mover.check(cut).await?,
                None => mover.import_state().await?,
            };
            let stores_files = mover.cluster.media()?.is_on();
            let apps = apps::names(&mover.cluster.caller).await?;
            let is_stored = mover.is_partly_unlocked().await?;
            return Ok(json!({
                "is_unfinished": earlier.lock.is_some(), "is_stored": is_stored, "stores_files": stores_files,
                "has_other_apps": apps.iter().any(|it| *it != mover.app),
            }));
        }
        (Step::Lock { restores_erased }, Some(cut)) => {
            lock(&mover, cut, *restores_erased).await?;
            return Ok(json!(Id(cut.id)));
        }
        (Step::Lock { .. }, None) => {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "the request names no export",
            ));
        }
        (Step::Survey, _) => {
            let survey = with_id(new_id(clock::now().unix_ms, rand::random()));
            survey.cut_for_review().await?;
            return Ok(
                json!({"survey": Id(survey.export), "parts": Vec::from_iter(parts().map(Token))}),
            );
        }
        (
            Step::Review {
                survey,
                cursor,
                replaces,
            },
            _,
        ) => {
            let source = cut.map_or(0, |it| it.generation);
            let page = with_id(survey.0)
                .page(cursor.0.clone(), Some(source))
                .await?;
            let written = if *replaces {
                Written::Discard
            } else {
                Written::Count
            };
            let replaced = mover.review(cut, &page.changed, written).await?;
            if *replaces && !page.changed.is_empty() {
                with_id(survey.0).renew().await?;
            }
            let erased = page.changed.iter().filter(|it| it.erasure != 0);
            let erased = Vec::from_iter(erased.map(|it| {
                let needs_new_export = cut.is_some_and(|cut| it.erasure > cut.id || cut.base_order != 0);
                json!({"inbox": it.inbox, "messages_through": it.messages_through, "needs_new_export": needs_new_export})
            }));
            return Ok(
                json!({"users": replaced.users, "groups": replaced.groups, "erased": erased, "next": page.next.map(Token)}),
            );
        }
        (Step::EndSurvey { survey }, _) => with_id(survey.0).end().await?,
        (Step::DeleteReports, _) => mover.delete_reports().await?,
        (Step::DeleteServer, _) => {
            let server = UserId::of(&mover.app, SERVER_NAME);
            with_id(new_id(clock::now().unix_ms, rand::random()))
                .delete_user(server)
                .await?;
        }
        (Step::Finish { rights }, _) => return finish(&mover, cut.is_some(), *rights).await,
    }
    Ok(Value::Null)
}

fn suspension(app: &str, suspended: bool) -> PolicyChange {
    PolicyChange {
        app: Subscription::hash_of(app),
        limits: Some(AppLimits {
            name: app.to_owned(),
            sends_per_second: None,
            suspended: Some(suspended),
        }),
        ..PolicyChange::default()
    }
}

async fn is_suspended(mover: &Mover) -> Result<bool, Refusal> {
    let policy = apps::policy(&mover.cluster.caller, Subscription::hash_of(&mover.app)).await?;
    Ok(policy.limits.is_some_and(|it| it.suspended()))
}

/// The lock refuses new sessions. A suspension closes those that exist, and tells the backend why it is refused.
async fn lock(mover: &Mover, cut: &ExportCut, restores_erased: bool) -> Result<(), Refusal> {
    mover.check(cut).await?;
    let lock = Lock {
        cut: cut.clone(),
        was_active: !is_suspended(mover).await?,
        restores_erased: restores_erased && cut.base_order == 0,
    };
    let has_users = mover.lock(lock).await?;
    apps::change(&mover.cluster.caller, suspension(&mover.app, true)).await?;
    if has_users {
        tokio::time::sleep(SUSPENSION_SPREADS).await;
    }
    Ok(())
}

async fn finish(mover: &Mover, has_cut: bool, rights: Option<Rights>) -> Result<Value, Refusal> {
    let (caller, state) = (&mover.cluster.caller, mover.import_state().await?);
    let may_run = has_cut && (rights.is_some() || !state.has_changed);
    // An app whose import has lost rows or removals must stay suspended.
    if has_cut {
        mover.check_nothing_lost().await?;
    }
    // The lock still keeps the users out, and a repetition after it must not undo an operator's change.
    if let Some(lock) = state.lock.filter(|it| may_run && it.cut.id == mover.export) {
        if let Some(Rights { denied, explicit }) = rights {
            let change = PolicyChange {
                app: Subscription::hash_of(&mover.app),
                deny: denied,
                explicit: Some(explicit),
                ..PolicyChange::default()
            };
            apps::change(caller, change).await?;
        }
        if lock.was_active {
            apps::change(caller, suspension(&mover.app, false)).await?;
            tokio::time::sleep(apps::REFRESH + apps::REFRESH / 4).await;
        }
    }
    match (has_cut, rights) {
        (true, None) => mover.abort().await?,
        _ => mover.unlock(has_cut).await?,
    }
    Ok(json!({"is_suspended": is_suspended(mover).await?}))
}

/// A line of an export with rows, or with a piece of a file.
#[derive(Deserialize)]
struct Line<'a> {
    data: &'a str,
    #[serde(default)]
    address: &'a str,
    #[serde(default)]
    offset: u64,
}

fn damaged() -> Error {
    Error::invalid("a line of the export is damaged: export the app again")
}

pub(super) async fn rows(
    Access(context): Access<CLUSTER_IMPORT>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let decode = move || {
        let packed = BASE64_STANDARD
            .decode(serde_json::from_slice::<Line<'_>>(&body).ok()?.data)
            .ok()?;
        RowPage::decode(Bytes::from(
            zstd::bulk::decompress(&packed, MAX_PAGE_BYTES).ok()?,
        ))
        .ok()
    };
    let page = &in_background(decode).await?.ok_or_else(damaged)?;
    let _turn = tokio::time::timeout(LONGEST_TURN, context.api.imported_pages.acquire()).await;
    run(&context, context.id("export")?, |it| async move {
        it.store(page.clone()).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct FileQuery {
    #[serde(default)]
    upload: String,
}

/// Returns the upload that the next piece must name, or null once the storage has the whole file.
pub(super) async fn file(
    Access(context): Access<CLUSTER_IMPORT>,
    body: Bytes,
) -> Result<Json<Value>, Error> {
    let line: Line<'_> = serde_json::from_slice(&body).map_err(|_| damaged())?;
    let bytes = BASE64_STANDARD.decode(line.data).map_err(|_| damaged())?;
    let (address, upload) = (
        own_file(&context, line.address)
            .await?
            .ok_or_else(damaged)?,
        context.query::<FileQuery>()?.upload,
    );
    let media = context.api.eraser.media()?;
    Ok(Json(
        match Box::pin(media.write_piece(address, line.offset, upload, bytes.into())).await? {
            Arrival::Partial(upload) => upload.into(),
            Arrival::Whole => Value::Null,
        },
    ))
}
