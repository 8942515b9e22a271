//! Stores reports with the reported message, and deletes them when they are resolved.

use std::iter;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    event::Kind,
    ids::{ConversationId, MsgId, UserId},
    limits::OPEN_REPORTS,
};

use crate::access::{
    Actor, ChangeMessage, Home, InGroup, UseInbox, authorize, masks, no_such_message, sanctions,
};
use crate::features::queues;
use crate::rpc::service::Reply;
use crate::schema::command::media::{FileReport, find_address};
use crate::schema::command::moderation::Resolve;
use crate::schema::command::outbox::Effect;
use crate::schema::command::report::{Report, Seen};
use crate::schema::rows::action::Verb;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::moderation::{ReportCount, Reported, report_count_key, report_key};
use crate::schema::rows::queue::QueuedEvent;
use crate::schema::settings::subscription::{EventKind, Subscription};
use crate::schema::view::{Stepped, View, answer_of, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::conversation::received;
use crate::shard::effects::Answer;
use crate::shard::outbox::Outboxes;
use crate::shard::purge;

/// Applies a Report command. While the report is unresolved, repeating it adds at most a version of the message.
pub(crate) fn create(shard: &View<'_>, report: &Report, changes: &mut Changes) -> Stepped<()> {
    let (id, reporter) = (report.id, user(report.id.reporter)?);
    shard.owns(id.home())?;
    let actor = Actor::new(reporter, &report.app);
    let (permit, ()) = authorize(shard, actor, UseInbox, reporter)?;
    changes.answer(permit, Answer::Done);
    let key = report_key(Subscription::hash_of(&report.app), id);
    let (stored, revises) = (
        shard.load::<Reported>(&key)?,
        shard.context.rules.revises_reports(),
    );
    if revises && stored.as_ref().map_or(0, Reported::revision) != report.revision {
        return refuse(Code::Unavailable, "the report has just changed: try again");
    }
    let account = masks::of(shard).erased(reporter)?;
    let replaced = match stored {
        // A new account's report replaces that of the erased one.
        Some(it) if revises && it.reporter_erasure != account.erasure => Some(it),
        Some(it) if report.adds_version => return add_version(shard, actor, report, it, changes),
        Some(_) => return Ok(()),
        None => None,
    };
    let (message, is_verified) = reported(shard, actor, report)?;
    if message.author == id.reporter && !(revises && account.covers(id.msg_id)) {
        return refuse(
            Code::InvalidArgument,
            "users cannot report their own messages",
        );
    }
    if shard.context.body.is_empty() {
        return no_such_message();
    }
    count_report(shard, reporter, account.erasure, changes)?;
    if replaced.is_some() {
        purge::schedule_texts(shard, iter::once(id.msg_id..=id.msg_id), changes)?;
    }
    let (kept, revision) = replaced.map_or((Vec::new(), 0), |it| (it.files, report.revision));
    let author = masks::of(shard).erased(UserId(message.author))?;
    // An erasure that is under way must still remove the text.
    let records_author = revises && !author.is_closed;
    let row = Reported {
        id,
        reporter_name: report.reporter_name.clone(),
        author: message.author,
        author_name: message.author_name,
        edited_ms: message.edited_ms,
        files: keep_files(shard, report, UserId(message.author), &kept, changes)?,
        reason: report.reason.clone(),
        created_ms: shard.context.ts_ms,
        is_verified,
        reporter_erasure: account.erasure,
        author_erasure: if records_author { author.erasure } else { 0 },
        revisions: revision,
        doublings: shard.map().doublings(),
    };
    store(shard, report, &row, changes);
    // The event has only ids, so that no text outlives the report in a queue.
    let event = QueuedEvent {
        kind: EventKind::ReportCreated.into(),
        msg_id: id.msg_id,
        sender: id.reporter,
        recipient: message.author,
        group: ConversationId(id.conversation).group().map_or(0, |it| it.0),
        ..QueuedEvent::default()
    };
    queues::apply::webhooks::queue(shard, &report.app, &event, changes)
}

/// Counts a new report of the account that follows this erasure, unless it has too many.
fn count_report(
    shard: &View<'_>,
    reporter: UserId,
    mut erasure: u64,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.revises_reports() {
        erasure = 0;
    }
    let key = report_count_key(reporter.0);
    let count = shard.load::<ReportCount>(&key)?;
    let doublings = shard.map().doublings();
    let own = count.filter(|it| it.erasure == erasure && it.doublings == doublings);
    let open = own.map_or(0, |it| it.open) + 1;
    if open > OPEN_REPORTS {
        let many =
            format!("{OPEN_REPORTS} of your reports are unresolved: wait for the app's moderators");
        return refuse(Code::LimitExceeded, many);
    }
    changes.put(
        key,
        &ReportCount {
            open,
            erasure,
            doublings,
        },
    );
    Ok(())
}

/// Replaces the body of a report with one that has a further version, if the reporter has had the message.
fn add_version(
    shard: &View<'_>,
    actor: Actor<'_>,
    report: &Report,
    mut row: Reported,
    changes: &mut Changes,
) -> Stepped<()> {
    let Ok((message, _)) = answer_of(reported(shard, actor, report))? else {
        return Ok(());
    };
    // A rewrite may have masked the row on some replicas.
    sanctions::mask_report(&masks::of(shard), &mut row, &mut Bytes::new())?;
    (row.edited_ms, row.revisions) = (row.edited_ms.max(message.edited_ms), row.revision());
    row.files = keep_files(shard, report, UserId(row.author), &row.files, changes)?;
    store(shard, report, &row, changes);
    Ok(())
}

/// Writes a report's row with the command's body.
fn store(shard: &View<'_>, report: &Report, row: &Reported, changes: &mut Changes) {
    let key = report_key(Subscription::hash_of(&report.app), row.id);
    let (value, body) = (
        changes.encode(row),
        shard.body(row.id.reporter, MsgId(row.id.msg_id)),
    );
    changes.put_bytes(key, value, Some(body));
}

/// Adds a report's files to those that it has `kept`. Nobody can keep the files of a third user from being deleted.
fn keep_files(
    shard: &View<'_>,
    report: &Report,
    author: UserId,
    kept: &[String],
    changes: &mut Changes,
) -> Stepped<Vec<String>> {
    /// The addresses must fit in the report's row.
    const MAX_FILES: usize = 32;
    let mut files = report.files.clone();
    files.retain(|it| !kept.contains(it) && find_address(it).is_some_and(|it| it.user == author.0));
    files.truncate(MAX_FILES - kept.len());
    tell_files(shard, author, &files, false, changes)?;
    Ok([kept, &files].concat())
}

/// Tells the author's shard to keep the files of a report, or to release them.
fn tell_files(
    shard: &View<'_>,
    author: UserId,
    files: &[String],
    is_resolved: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    if files.is_empty() {
        return Ok(());
    }
    let destination = shard.shard_of(author.key());
    let mut outboxes = Outboxes::read(shard, [destination])?;
    for address in files.iter().cloned() {
        let effect = Effect::FileReport(FileReport {
            address,
            is_resolved,
        });
        outboxes.push(shard.context.shard, destination, effect, None, changes)?;
    }
    outboxes.finish(changes);
    Ok(())
}

/// The author of a message that the reporter has had, and whether the server can read that message.
fn reported(shard: &View<'_>, actor: Actor<'_>, report: &Report) -> Stepped<(Seen, bool)> {
    let (conversation, msg_id) = (
        ConversationId(report.id.conversation),
        MsgId(report.id.msg_id),
    );
    let (message, access) = match conversation.group() {
        Some(group) => {
            let (_, access) = authorize(shard, actor, InGroup::Report, Home::load(shard, group)?)?;
            let message = received::find_in_group(shard, &access, actor.user, msg_id)?;
            if message.is_none() && report.seen.is_none() {
                access.check_member()?;
            }
            (message, Some(access))
        }
        None => (
            received::find_in_inbox(shard, actor.user, conversation, msg_id)?,
            None,
        ),
    };
    let message = message
        .filter(|it| it.kind != Kind::GroupChange)
        .map(|it| Seen {
            author: it.sender.0,
            author_name: String::from_utf8_lossy(&it.sender_name).into_owned(),
            edited_ms: 0,
        });
    let is_kept = access
        .as_ref()
        .is_some_and(|it| msg_id.0 > it.row.deleted_through);
    let Some(message) = report.seen.clone().filter(|_| is_kept).or(message) else {
        return no_such_message();
    };
    // Whoever may hide a message may report it.
    let action = ChangeMessage {
        verb: Verb::Hide,
        group: access.as_ref(),
        msg_id,
        was_received: true,
        has_privacy: true,
    };
    authorize(shard, actor, action, UserId(message.author))?;
    Ok((message, access.is_none_or(|it| !it.row.is_encrypted())))
}

/// Applies a Resolve command. Repeating it changes nothing.
pub(crate) fn resolve(
    shard: &View<'_>,
    &Resolve { app, id }: &Resolve,
    changes: &mut Changes,
) -> Stepped<()> {
    changes.reply(Reply::Done);
    let Some(report) = shard.load::<Reported>(&report_key(app, id))? else {
        return Ok(());
    };
    tell_files(shard, UserId(report.author), &report.files, true, changes)?;
    changes.delete(report_key(app, id));
    let key = report_count_key(id.reporter);
    match shard.load::<ReportCount>(&key)?.unwrap_or_default() {
        // The row counts the reports of a newer account, or those since a later doubling.
        count if count.erasure > report.reporter_erasure || count.doublings > report.doublings => {}
        ReportCount { open: 0 | 1, .. } => changes.delete(key),
        mut count => {
            count.open -= 1;
            changes.put(key, &count);
        }
    }
    purge::schedule_texts(shard, iter::once(id.msg_id..=id.msg_id), changes)
}
