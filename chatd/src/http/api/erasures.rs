//! The routes that erase a user and return the receipts.

use std::collections::BTreeSet;

use axum::{Extension, Json, body::Bytes};
use chat_proto::{
    error::{Code, Refusal},
    limits::PAGE,
};
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::schema::command::backup::Provenance;
use chatd_core::schema::command::erasure::Erasure;
use chatd_core::schema::command::places::Places;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::{Access, USERS_ERASE};
use super::error::Error;
use super::input::{self, Context, Page, PageQuery};
use crate::base::clock;
use crate::object_storage::backup::soft_delete::Restorable;
use crate::telemetry::logging::audit::Detail;
use crate::workers::app_json::Id;
use crate::workers::{apps, erasure::SERVER_NAME};

/// What to erase beside the user's own data.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewErasure {
    /// Also removes the user's messages and name from the conversations of others.
    #[serde(default)]
    messages: bool,
}

/// The last stage that an erasure has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The request is durable.
    Requested,
    /// No read returns the data, and the user's connections are closed.
    Hidden,
    /// The user has left all groups, the media files are deleted, and the name is free.
    Removed,
    /// Every node has reported that its disk no longer holds the data. A backup still does.
    Purged,
    /// Neither a node nor a backup holds the data.
    Complete,
}

/// The receipt of an erasure. Times are in ms since 1970, and null until their stage is reached.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Receipt {
    id: Id,
    /// The user's id. The server does not keep the name.
    user: Id,
    messages: bool,
    /// It is present if the name had no account, so that only imported messages can have been erased. Check its spelling.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    no_account_found: bool,
    stage: Stage,
    requested_ms: u64,
    /// When the data must have left the disks of the nodes.
    deadline_ms: u64,
    hidden_ms: Option<u64>,
    removed_ms: Option<u64>,
    purged_ms: Option<u64>,
    /// The disks were not purged by the deadline.
    overdue: bool,
    /// What the next stage waits for, one sentence each.
    waiting_for: Vec<String>,
}

/// Erases a user. The data is hidden when the response arrives, and the receipt reports the later stages.
#[utoipa::path(post, path = "/users/{user}/erasures", tag = "erasures", security(("key" = ["users:erase"])),
    request_body = Option<NewErasure>, responses((status = OK, description = "The receipt.", body = Receipt)))]
pub(super) async fn erase_user(
    Access(context): Access<USERS_ERASE>,
    body: Bytes,
) -> Result<(Extension<Detail>, Result<Json<Receipt>, Error>), Error> {
    let NewErasure { messages } = input::json(&body)?;
    if context.name("user")? == SERVER_NAME {
        return Err(Error::invalid(format!(
            "{SERVER_NAME} is the author of the server's own changes and cannot be erased: name a user"
        )));
    }
    let eraser = &context.api.eraser;
    let requested_ms = clock::now().unix_ms;
    let new = Erasure {
        app: context.app.clone(),
        user: context.user("user", context.name("user")?)?.0,
        messages,
        requested_ms,
        deadline_ms: requested_ms + eraser.deadline_ms(),
        key: context.key_digest(),
        ..Erasure::default()
    };
    let requested = eraser.request(&new).await;
    // An import may still bring the user.
    if (requested.as_ref()).is_err_and(|it| it.code == Code::NotFound) {
        apps::check_not_importing(&context.api.caller, &context.app, Code::Unavailable).await?;
    }
    let id = requested?.id;
    let detail = Detail("messages", messages.into());
    Ok((Extension(detail), receipt(&context, id).await))
}

/// Returns the receipt of an erasure.
#[utoipa::path(get, path = "/erasures/{erasure}", tag = "erasures", security(("key" = ["users:erase"])),
    responses((status = OK, description = "The receipt.", body = Receipt)))]
pub(super) async fn get_erasure(
    Access(context): Access<USERS_ERASE>,
) -> Result<Json<Receipt>, Error> {
    receipt(&context, context.id("erasure")?).await
}

/// Lists the receipts of the app's erasures, oldest first.
#[utoipa::path(get, path = "/erasures", tag = "erasures", security(("key" = ["users:erase"])),
    params(PageQuery), responses((status = OK, description = "The receipts.", body = Page<Receipt>)))]
pub(super) async fn list_erasures(
    Access(context): Access<USERS_ERASE>,
) -> Result<Json<Page<Receipt>>, Error> {
    let (limit, after) = context.page(|text| Id::parse(text)?.0.checked_add(1))?;
    // All apps share one list. Neither the cursor nor the length of a page may show the others' entries.
    let mut next = Some(after.unwrap_or(0));
    let mut items = Vec::new();
    while let Some(first) = next.filter(|_| items.len() <= limit as usize) {
        let query = Query::Erasures { first, limit: PAGE };
        let found = context.api.eraser.ask(query).await?;
        next = found.erasures.get(PAGE as usize - 1).map(|it| it.id + 1);
        items.extend(receipts(&context, &found).await?);
    }
    let more = items.len() > limit as usize;
    items.truncate(limit as usize);
    let next_cursor = items.last().filter(|_| more).map(|it| it.id.0.to_string());
    Ok(Json(Page { items, next_cursor }))
}

async fn receipt(context: &Context, id: u64) -> Result<Json<Receipt>, Error> {
    let query = Query::Erasures {
        first: id,
        limit: 1,
    };
    let found = context.api.eraser.ask(query).await?;
    let receipt = receipts(context, &found).await?.pop();
    let unknown = || Refusal::new(Code::NotFound, "no such erasure in this app").into();
    receipt
        .filter(|it| it.id.0 == id)
        .map(Json)
        .ok_or_else(unknown)
}

/// The receipts of those erasures that belong to the request's app.
async fn receipts(context: &Context, found: &Found) -> Result<Vec<Receipt>, Error> {
    let backups = crate::object_storage::backup_jobs::read(&context.api.caller).await?;
    let media = context.api.eraser.media();
    let lacks_storage = media.is_ok_and(|it| it.misplacement().is_some());
    let all = found.erasures.iter().zip(&found.purged_ms);
    let own = all.filter(|(erasure, _)| erasure.app == context.app);
    let receipt = |(erasure, &purged_ms): (&Erasure, &u64)| {
        let waits = |sentence: &str| vec![sentence.to_owned()];
        let (stage, waiting_for) = if erasure.hidden_ms == 0 {
            (Stage::Requested, waits("a leader for every shard"))
        } else if erasure.round == 0 {
            let mut causes = waits("the removal of groups and media");
            let storage = "the storage that holds the media files, which `media.url` does not name: \
                           `chatctl doctor` says what to do";
            causes.extend(lacks_storage.then(|| storage.to_owned()));
            (Stage::Hidden, causes)
        } else if erasure.round > found.ledger.round {
            (Stage::Removed, waits("the next purge round"))
        } else if purged_ms == 0 {
            (Stage::Removed, found.ledger.waiting.clone())
        } else if (1..=purged_ms).contains(&backups.oldest_backup_ms) {
            let expiry = "the expiry of the backups that began before the purge";
            (Stage::Purged, waits(expiry))
        } else if (1..=purged_ms).contains(&backups.elsewhere_ms) {
            let deletion = "the deletion of the backups in an earlier destination: if no other \
                            cluster needs them and this one has a verified backup, delete them, \
                            and then run `chatctl backup forget-earlier`";
            (Stage::Purged, waits(deletion))
        } else {
            (Stage::Complete, Vec::new())
        };
        let reached = |ms: u64| (ms != 0).then_some(ms);
        let ended_ms = reached(purged_ms).unwrap_or_else(|| clock::now().unix_ms);
        Receipt {
            id: Id(erasure.id),
            user: Id(erasure.user),
            messages: erasure.messages,
            no_account_found: erasure.is_unknown,
            stage,
            requested_ms: erasure.requested_ms,
            deadline_ms: erasure.deadline_ms,
            hidden_ms: reached(erasure.hidden_ms),
            removed_ms: reached(erasure.removed_ms),
            purged_ms: reached(purged_ms),
            overdue: ended_ms > erasure.deadline_ms,
            waiting_for,
        }
    };
    let mut receipts: Vec<_> = own.map(receipt).collect();
    if let Some(places) = &backups.places {
        receipts.iter_mut().for_each(|it| check_places(places, it));
    }
    if let Some(provenance) = &backups.provenance {
        check_kept_files(context, provenance, &mut receipts).await;
    }
    if receipts.iter().any(|it| it.stage == Stage::Complete) {
        let restorable = context.api.soft_delete.survey(&backups).await;
        if let Err(error) = &restorable {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "soft-deleted objects cannot be listed, so no erasure is reported as complete"
            );
        }
        for receipt in receipts.iter_mut().filter(|it| it.stage == Stage::Complete) {
            if let Some(cause) = soft_delete_wait(receipt, restorable.as_ref().ok()) {
                receipt.stage = Stage::Purged;
                receipt.waiting_for.push(cause.into());
            }
        }
        let complete = receipts.iter_mut().filter(|it| it.stage == Stage::Complete);
        let checks = Vec::from_iter(complete.map(|it| check_file_versions(context, it)));
        futures_util::future::join_all(checks).await;
    }
    Ok(receipts)
}

/// Keeps a receipt at `purged` while a removed disk or an earlier media storage may hold its data.
fn check_places(places: &Places, receipt: &mut Receipt) {
    let Some(purged_ms) = receipt.purged_ms else {
        return;
    };
    if places.needs_search && places.media_left_ms == 0 {
        receipt.stage = Stage::Purged;
        receipt
            .waiting_for
            .push("the search of `media.url` for every file".into());
    }
    let has_files = places.earlier_media_may_hold(receipt.removed_ms.unwrap_or(purged_ms));
    for (holds, place) in [
        (places.disk_count != 0, "the disks of removed nodes"),
        (has_files, "the media files in an earlier storage"),
    ] {
        if holds {
            receipt.stage = Stage::Purged;
            let cause = format!("the deletion of {place}: `chatctl doctor` says how");
            receipt.waiting_for.push(cause);
        }
    }
}

/// Keeps receipts below `complete` while a restored cluster's storage has files of their users that no row names.
async fn check_kept_files(context: &Context, restore: &Provenance, receipts: &mut [Receipt]) {
    let may_have_kept = |it: &Receipt| {
        it.removed_ms.is_some()
            && (restore.has_erased_files || it.requested_ms <= restore.kept_files_ms)
    };
    let doubtful = receipts.iter().filter(|it| may_have_kept(it));
    let users: BTreeSet<_> = doubtful.map(|it| it.user.0).collect();
    let (Ok(media), false) = (context.api.eraser.media(), users.is_empty()) else {
        return;
    };
    let owners = media.with_orphans(users).await;
    for receipt in receipts.iter_mut().filter(|it| may_have_kept(it)) {
        let cause = match &owners {
            Ok(owners) if !owners.contains(&receipt.user.0) => continue,
            Ok(_) => {
                "the removal of the user's files that another cluster may need: `chatctl doctor` says how"
            }
            Err(_) => "a listing of the media storage: the node's log says why it fails",
        };
        if receipt.stage == Stage::Complete {
            receipt.stage = Stage::Purged;
        }
        receipt.waiting_for.push(cause.into());
    }
}

/// Keeps a receipt at `purged` while the media bucket may hold a version of one of the user's files.
async fn check_file_versions(context: &Context, receipt: &mut Receipt) {
    let removed_ms = receipt.removed_ms.or(receipt.purged_ms).unwrap_or(0);
    let soft_delete = &context.api.soft_delete;
    let cause = match soft_delete.keeps_files(receipt.user.0, removed_ms).await {
        Ok(false) => return,
        Ok(true) => "the expiry of the bucket's old versions of the deleted media files",
        Err(error) => {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "the versions of deleted media files cannot be listed"
            );
            "a listing of the bucket's old versions: the node's log says why it fails"
        }
    };
    receipt.stage = Stage::Purged;
    receipt.waiting_for.push(cause.into());
}

/// Why a bucket may still restore the data of an erasure that is otherwise complete.
fn soft_delete_wait(receipt: &Receipt, restorable: Option<&Restorable>) -> Option<&'static str> {
    let Some(restorable) = restorable else {
        return Some(
            "a listing of the bucket's soft-deleted objects: the node's log says why it fails",
        );
    };
    let purged_ms = receipt.purged_ms?;
    let files_deleted_ms = receipt.removed_ms.unwrap_or(purged_ms);
    if restorable
        .oldest_backup_ms
        .is_some_and(|it| it <= purged_ms)
    {
        Some("the end of the bucket's versions or soft delete period for the deleted backups")
    } else if clock::now().unix_ms < files_deleted_ms + restorable.media_retention_ms? {
        Some("the end of the bucket's soft delete period for the deleted media files")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_waits_for_the_first_search_of_the_media_storage() {
        let is_complete = |needs_search| {
            let mut receipt = Receipt {
                id: Id(1),
                user: Id(2),
                messages: true,
                no_account_found: false,
                stage: Stage::Complete,
                requested_ms: 1,
                deadline_ms: 9,
                hidden_ms: Some(2),
                removed_ms: Some(3),
                purged_ms: Some(4),
                overdue: false,
                waiting_for: Vec::new(),
            };
            check_places(
                &Places {
                    needs_search,
                    ..Places::default()
                },
                &mut receipt,
            );
            receipt.stage == Stage::Complete
        };
        assert_eq!([false, true].map(is_complete), [true, false]);
    }
}
