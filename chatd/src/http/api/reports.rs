//! The routes that list and resolve the reports of users.

use axum::{Json, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame::content::Kind,
    ids::{ConversationId, ShardId},
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::moderation::{Reports, ShownReport};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::media::{find_address, find_last_address};
use chatd_core::schema::command::moderation::Resolve;
use chatd_core::schema::rows::moderation::ReportId;
use chatd_core::schema::settings::subscription::Subscription;
use futures_util::{TryStreamExt as _, future::try_join_all};
use serde::Serialize;
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ, MESSAGES_WRITE};
use super::error::Error;
use super::input::{Context, Page, PageQuery};
use crate::shards::caller::{Caller, unexpected};
use crate::workers::app_json::{Content, Id, UserRef};
use crate::workers::webhooks::payload::report_id;

/// An unresolved report. Names, the reason and the content are missing or empty once their user is erased.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Report {
    id: String,
    /// When it was reported, in ms since 1970.
    created_ms: u64,
    reporter: UserRef,
    reason: String,
    /// The user who sent the message.
    author: UserRef,
    /// The group, or the author of a direct message.
    conversation: Id,
    /// Whether `conversation` is a group.
    in_group: bool,
    message: Id,
    /// The message as the reporter saw it. A file that its author has deleted since has a URL that expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    content: Option<Content>,
    /// When the message was last edited, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    edited_ms: Option<u64>,
    /// The message as it is now, if an edit has replaced what the reporter saw.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    current_content: Option<Content>,
    /// The edited versions that the same user has reported too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    later_contents: Vec<Content>,
    /// It is false in an encrypted group, where the content is what the reporter has supplied.
    verified: bool,
}

impl From<ShownReport> for Report {
    fn from(
        ShownReport {
            report,
            content,
            current,
            later,
        }: ShownReport,
    ) -> Self {
        Self {
            id: report_id(report.id),
            created_ms: report.created_ms,
            reporter: UserRef {
                id: Id(report.id.reporter),
                name: report.reporter_name,
            },
            reason: report.reason,
            author: UserRef {
                id: Id(report.author),
                name: report.author_name,
            },
            conversation: Id(report.id.conversation),
            in_group: ConversationId(report.id.conversation).group().is_some(),
            message: Id::of_message(report.id.msg_id),
            content: Content::of(content),
            edited_ms: Some(report.edited_ms).filter(|ms| *ms != 0),
            current_content: Content::of(current),
            later_contents: later
                .into_iter()
                .filter_map(|it| Content::of(Some(it)))
                .collect(),
            verified: report.is_verified,
        }
    }
}

/// Lists the unresolved reports, those about the oldest message first. A page with long messages may be short.
#[utoipa::path(get, path = "/reports", tag = "moderation", security(("key" = ["messages:read"])),
    params(PageQuery), responses((status = OK, description = "The reports.", body = Page<Report>)))]
pub(super) async fn list_reports(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Report>>, Error> {
    context
        .api
        .caller
        .under_one_map(|_| read_page(&context))
        .await
}

async fn read_page(context: &Context) -> Result<Json<Page<Report>>, Error> {
    let (limit, from) = context.page(parse)?;
    let mut pages =
        context.at_every_shard(|shard| read(context, shard, from.unwrap_or_default(), limit + 1));
    let mut all = Vec::new();
    let mut known = None;
    while let Some(page) = pages.try_next().await? {
        // Nothing is known of a shard beyond the last report of a page that is not its last.
        let end = page.items.last().filter(|_| page.more);
        known = end.map(|it| it.report.id).into_iter().chain(known).min();
        all.extend(page.items);
        all.retain(|it| known.is_none_or(|known| it.report.id <= known));
        all.sort_unstable_by_key(|it| it.report.id);
        all.truncate(limit as usize + 1);
    }
    let after = |id: ReportId| ReportId {
        conversation: id.conversation.saturating_add(1),
        ..id
    };
    let next = all
        .get(limit as usize)
        .map(|it| it.report.id)
        .or(known.map(after));
    Ok(Json(Page {
        items: try_join_all(
            all.into_iter()
                .take(limit as usize)
                .map(|it| show_report(context, it)),
        )
        .await?,
        next_cursor: next.map(report_id),
    }))
}

/// Returns an unresolved report.
#[utoipa::path(get, path = "/reports/{report}", tag = "moderation", security(("key" = ["messages:read"])),
    responses((status = OK, description = "The report.", body = Report)))]
pub(super) async fn get_report(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Report>, Error> {
    show_report(&context, find(&context).await?).await.map(Json)
}

/// The unresolved report in the path.
pub(super) async fn find(context: &Context) -> Result<ShownReport, Error> {
    let found = find_by_id(context, named(context)?).await?;
    let missing = || {
        Refusal::new(
            Code::NotFound,
            "this app has no such report, or it is resolved",
        )
    };
    Ok(found.ok_or_else(missing)?)
}

/// The report with this id, unless it is resolved.
pub(super) async fn find_by_id(
    context: &Context,
    id: ReportId,
) -> Result<Option<ShownReport>, Error> {
    let at_home = |pinned: Caller| read(context, pinned.map().shard_of(id.home()), id, 1);
    let found = context.api.caller.under_one_map(at_home).await?.items.pop();
    Ok(found.filter(|it| it.report.id == id))
}

/// Resolves a report, which deletes it with its copy of the message.
#[utoipa::path(delete, path = "/reports/{report}", tag = "moderation", security(("key" = ["messages:write"])),
    responses((status = NO_CONTENT, description = "The report no longer exists.")))]
pub(super) async fn resolve_report(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    let id = named(&context)?;
    let app = Subscription::hash_of(&context.app);
    context.api.caller.check_feature(Feature::Moderation)?;
    context
        .api
        .caller
        .call_home(id.home(), Call::Resolve(Resolve { app, id }))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Gives each file that only the report keeps a URL that works.
async fn show_report(context: &Context, mut shown: ShownReport) -> Result<Report, Error> {
    for content in shown.content.iter_mut().chain(&mut shown.later) {
        let Some(Kind::Media(file)) = &mut content.kind else {
            continue;
        };
        let more = content.extras.iter_mut().flat_map(|it| &mut it.more_files);
        for url in more
            .chain([file])
            .flat_map(|it| [&mut it.url, &mut it.thumbnail_url])
        {
            let addresses = [find_last_address(url), find_address(url)];
            let mut addresses = addresses.iter().flatten().map(ToString::to_string);
            if let Some(address) = addresses.find(|it| shown.report.files.contains(it))
                && let Some(signed) =
                    Box::pin(context.api.eraser.media()?.sign_withdrawn(&address)).await?
            {
                // The fragment has the key of an encrypted file.
                url.replace_range(..url.rfind("#chatd-key=").unwrap_or(url.len()), &signed);
            }
        }
    }
    Ok(shown.into())
}

fn parse(text: &str) -> Option<ReportId> {
    let ids: Vec<_> = text.split('-').map(Id::parse).collect::<Option<_>>()?;
    let [Id(msg_id), Id(reporter), Id(conversation)] = ids[..] else {
        return None;
    };
    Some(ReportId {
        msg_id: msg_id.try_into().ok()?,
        reporter,
        conversation,
    })
}

/// The report in the path.
pub(super) fn named(context: &Context) -> Result<ReportId, Error> {
    parse(context.param("report"))
        .ok_or_else(|| Error::invalid("`report` must be the `id` of a report"))
}

pub(super) async fn read(
    context: &Context,
    shard: ShardId,
    from: ReportId,
    limit: u32,
) -> Result<Reports, Error> {
    let caller = &context.api.caller;
    let app = Subscription::hash_of(&context.app);
    caller.check_feature(Feature::Moderation)?;
    match caller
        .call(shard, Call::Read(Query::Reports { app, from, limit }))
        .await?
    {
        Reply::Reports(reports) => Ok(reports),
        _ => Err(unexpected().into()),
    }
}
