//! Serves REPORT and SANCTIONS in a session.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame,
    ids::ConversationId,
};
use prost::Message as _;

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::request::{GroupRead, Read, Request, ToShard};
use crate::schema::command::report::Report;
use crate::schema::command::sanction::check_reason;
use crate::schema::rows::moderation::ReportId;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};

/// Serves REPORT.
pub(crate) fn report(ex: &mut Exchange<'_>, frame: frame::Report) -> Served {
    ex.begin(Feature::Moderation)?;
    check_reason(&frame.reason)?;
    let id = ReportId {
        msg_id: check::msg_id("msgId", frame.msg_id)?,
        reporter: ex.user().0,
        conversation: check::conversation(frame.conversation)?.0,
    };
    let mut body = Bytes::new();
    if let Some(mut content) = frame.content {
        // The author has chosen the extras, and must not be able to prevent the report with them.
        let extras = content.extras.take();
        check::content(Some(&content))?;
        content.extras = extras.filter(|_| ex.session.has(Feature::Extras));
        if content.encoded_len() > ex.limits().content_bytes as usize {
            return Err(Refusal::new(
                Code::ContentTooLarge,
                "the content is longer than limits.content_bytes",
            ));
        }
        body = body::seal_short(
            body::SCHEME_MESSAGE,
            &frame::Message {
                content: Some(content),
                ..Default::default()
            }
            .encode_to_vec(),
        );
    }
    let (identity, origin) = (ex.identity(), ex.origin());
    let report = Box::new(Report {
        app: identity.app.clone(),
        id,
        reporter_name: identity.name.clone(),
        reason: frame.reason,
        ..Report::default()
    });
    // The report copies a message whose size is not known here.
    let units = cost::send(ex.limits().content_bytes as usize);
    if ConversationId(id.conversation).group().is_some() && ex.session.has(Feature::OwnCopies) {
        return ex.ask_for(units, ex.to_inbox(Read::Evidence { report, body }));
    }
    let (shard, request) = (
        ex.session.map.shard_of(id.home()),
        Request::Report {
            origin,
            report,
            body,
        },
    );
    ex.ask_for(units, ToShard::new(&ex.session.map, shard, request))
}

/// Serves SANCTIONS.
pub(crate) fn sanctions(ex: &mut Exchange<'_>, get: &frame::SanctionsGet) -> Served {
    ex.begin(Feature::Moderation)?;
    let read = GroupRead::Sanctions {
        cursor: check::cursor(&get.cursor)?,
        limit: ex.page_limit(get.limit),
        now_ms: ex.now.unix_ms,
    };
    ex.ask_page(ex.to_home(check::group("group", get.group)?, read))
}
