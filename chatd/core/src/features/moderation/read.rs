//! Reads bans, mutes and reports, and the message that a report is about.

use bytes::Bytes;
use chat_proto::{
    body,
    error::Code,
    frame::{self, event::What},
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
    limits::{MESSAGE_FILES, NAMED_FILES},
    media::Address,
    overlay::{placeholder, replaced_content},
};
use prost::Message as _;

use crate::access::{GroupAccess, Reader, Stored, masks, relations, sanctions, visible};
use crate::base::level::Feature;
use crate::replication::store::{Key, Range, ReadRows, Unreadable};
use crate::rpc::page::HistoryFrom;
use crate::rpc::parts::Part;
use crate::rpc::service::moderation::{Reports, ShownReport};
use crate::schema::command::media::{find_address, find_last_address};
use crate::schema::command::report::{Report, Seen};
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group, load_join_id};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::moderation::{GroupSanction, ReportId, Reported, report_key};
use crate::schema::rows::settings::has_feature;
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, refuse};
use crate::shard::conversation::{history, locate};

/// The most bans and mutes in a page, which keeps it within the size of a frame in any encoding.
const SANCTIONS_PER_PAGE: usize = 100;

/// The most versions of a message that a report keeps beside the first.
const LATER_VERSIONS: usize = 3;

/// The body of a report. Without later versions it is a `Message`.
#[derive(Clone, PartialEq, prost::Message)]
struct Evidence {
    #[prost(message, optional, tag = "1")]
    content: Option<frame::Content>,
    #[prost(message, repeated, tag = "1000")]
    later: Vec<frame::Content>,
}

impl Evidence {
    fn open(sealed: &Bytes) -> Self {
        body::open(sealed)
            .ok()
            .and_then(|it| Self::decode(it.content).ok())
            .unwrap_or_default()
    }

    fn seal(&self) -> Bytes {
        body::seal_short(body::SCHEME_MESSAGE, &self.encode_to_vec())
    }
}

/// A page of the bans and mutes of a group that hold at `now_ms`, by user id.
pub(crate) fn sanctions(
    rows: &impl ReadRows,
    group: &GroupAccess,
    cursor: &Bytes,
    limit: usize,
    now_ms: u64,
) -> Stepped<frame::SanctionsPage> {
    let (home, limit) = (group.id.key(), limit.min(SANCTIONS_PER_PAGE));
    let mut range = keys::all(home, family::SANCTION, &[], limit + 1);
    match cursor.len() {
        0 => {}
        9 => range.from = keys::behind(&Key::new(home.0, family::SANCTION, cursor)),
        _ => {
            return refuse(
                Code::InvalidArgument,
                "that is not a cursor of this list: begin without one",
            );
        }
    }
    let found = rows.range(&range)?;
    let mut page = frame::SanctionsPage {
        more: found.len() > limit,
        ..Default::default()
    };
    for (key, row) in found.iter().take(limit) {
        let mut row: GroupSanction = keys::decode(key, row)?;
        if sanctions::mask(&masks::of(rows), &mut row)? && sanctions::holds(&row.sanction, now_ms) {
            page.sanctions.push(row.sanction);
        }
        page.next = Bytes::copy_from_slice(key.sub());
    }
    Ok(page)
}

/// The reports of an app from an id on.
pub(crate) fn reports(
    rows: &impl ReadRows,
    app: u64,
    from: ReportId,
    limit: usize,
) -> Result<Reports, Unreadable> {
    let found = rows.range(&Range {
        from: report_key(app, from),
        body_bytes: EVENT_BATCH_BYTES,
        ..keys::all(keys::SHARD, family::REPORT, &app.to_be_bytes(), limit)
    })?;
    let bytes: usize = found
        .iter()
        .flat_map(|(_, row)| &row.body)
        .map(Bytes::len)
        .sum();
    let mut reports = Reports {
        items: Vec::new(),
        more: found.len() >= limit || bytes >= EVENT_BATCH_BYTES,
    };
    let (shows_edits, mut edit_bytes) = (has_feature(rows, Feature::OwnCopies)?, 0);
    for (key, row) in found {
        if edit_bytes >= EVENT_BATCH_BYTES {
            reports.more = true;
            break;
        }
        let (mut report, mut sealed) = (
            keys::decode::<Reported>(&key, &row)?,
            row.body.unwrap_or_default(),
        );
        sanctions::mask_report(&masks::of(rows), &mut report, &mut sealed)?;
        let (Evidence { content, later }, mut current) = (Evidence::open(&sealed), None);
        if shows_edits
            && content.is_some()
            && let Some(event) = find_current(rows, report.id)?
            && let Some(What::Message(message)) = event.what
            && event.edited_ms != 0
        {
            report.edited_ms = event.edited_ms;
            edit_bytes += message.encoded_len();
            current = message.content.filter(|it| Some(it) != content.as_ref());
        }
        reports.items.push(ShownReport {
            report,
            content,
            current,
            later,
        });
    }
    Ok(reports)
}

/// Adds the copy of a group's message that the reporter's inbox has. The home may have another version, or none.
pub(crate) fn add_own_copy(
    rows: &impl ReadRows,
    mut report: Box<Report>,
    mut body: Bytes,
) -> Result<Part, Unreadable> {
    let (inbox, group) = (
        UserId(report.id.reporter).key(),
        ConversationId(report.id.conversation),
    );
    // A member with the earlier history reads what precedes the join from the home.
    if report.id.msg_id >= load_join_id(rows, inbox, group)?
        && let Some(event) = find_in_inbox(rows, report.id)?
        && let Some(What::Message(message)) = event.what
    {
        let key = keys::conversation(inbox, group);
        if !rows
            .load::<keys::Conversation>(&key)?
            .is_some_and(|it| it.encrypted)
        {
            body = Evidence {
                content: message.content,
                later: Vec::new(),
            }
            .seal();
        }
        report.seen = Some(Seen {
            author: event.sender,
            author_name: event.sender_name,
            edited_ms: event.edited_ms,
        });
    }
    Ok(Part::Report { report, body })
}

/// Returns the body of a report, and adds its files. The body is `supplied` by the reporter's inbox, or in an
/// encrypted group by the reporter. Otherwise it is this shard's copy, and empty if there is none. The command checks
/// whether the reporter has seen the message.
pub(crate) fn evidence(
    store: &impl ReadRows,
    report: &mut Report,
    supplied: Bytes,
) -> Result<Bytes, Unreadable> {
    let group = ConversationId(report.id.conversation).group();
    let group = group.map_or(Ok(None), |it| store.load::<Group>(&group::group_key(it)))?;
    let mut stored = None;
    if has_feature(store, Feature::OwnCopies)? {
        stored = find_report(store, report)?;
        report.revision = stored.as_ref().map_or(0, |it| it.report.revision());
    }
    let content = if report.seen.is_some() || group.is_some_and(|it| it.is_encrypted()) {
        Evidence::open(&supplied).content
    } else if let Some(What::Message(message)) =
        find_current(store, report.id)?.and_then(|it| it.what)
    {
        message.content
    } else {
        return Ok(Bytes::new());
    };
    if let Some(content) = &content
        && has_feature(store, Feature::OwnCopies)?
    {
        let files = content.files().take(MESSAGE_FILES);
        let urls = Vec::from_iter(files.flat_map(|it| [&it.url, &it.thumbnail_url]));
        // A report keeps a limited number of files, so those that the SDKs show come first.
        let shown = urls.iter().filter_map(|it| find_last_address(it));
        let (others, encoded) = (
            urls.iter().filter_map(|it| find_address(it)),
            prost::Message::encode_to_vec(content),
        );
        let linked = Address::all_in(&encoded).take(NAMED_FILES);
        for address in shown.chain(others).chain(linked) {
            let address = address.to_string();
            if !report.files.contains(&address) {
                report.files.push(address);
            }
        }
    }
    let reporter = masks::of(store).erased(UserId(report.id.reporter))?;
    let own = stored.filter(|it| it.report.reporter_erasure == reporter.erasure);
    let extended = own.and_then(|it| extend_evidence(it, content.as_ref()?));
    report.adds_version = extended.is_some();
    Ok(extended
        .unwrap_or(Evidence {
            content,
            later: Vec::new(),
        })
        .seal())
}

/// The unresolved report that a new one repeats.
fn find_report(rows: &impl ReadRows, new: &Report) -> Result<Option<ShownReport>, Unreadable> {
    let mut page = reports(rows, Subscription::hash_of(&new.app), new.id, 1)?;
    Ok(page.items.pop().filter(|it| it.report.id == new.id))
}

/// The body of a report with one more version, if it has a text and lacks that version.
fn extend_evidence(stored: ShownReport, new: &frame::Content) -> Option<Evidence> {
    let (content, mut later) = (Some(stored.content?), stored.later);
    let deleted = placeholder(&frame::Message::default()).content;
    let placeholders = [deleted, Some(replaced_content())];
    let mut known = (content.iter().chain(&later)).chain(placeholders.iter().flatten());
    if known.any(|it| it == new) {
        return None;
    }
    later.truncate(LATER_VERSIONS - 1);
    later.push(new.clone());
    Some(Evidence { content, later })
}

/// The reported message as the shard of the report has it now.
fn find_current(rows: &impl ReadRows, id: ReportId) -> Result<Option<frame::Event>, Unreadable> {
    match ConversationId(id.conversation).group() {
        Some(group) => {
            Ok(in_log(rows, group, MsgId(id.msg_id))?.filter(|it| it.msg_id == id.msg_id))
        }
        None if relations::is_closed(rows, UserId(id.reporter).key())? => Ok(None),
        None => find_in_inbox(rows, id),
    }
}

fn find_in_inbox(rows: &impl ReadRows, id: ReportId) -> Result<Option<frame::Event>, Unreadable> {
    let (user, from) = (
        UserId(id.reporter),
        HistoryFrom::After(MsgId(id.msg_id - 1)),
    );
    let page = history::read_history(
        rows,
        user,
        ConversationId(id.conversation),
        from,
        1,
        1,
        |_| 1,
    )?;
    let event = page
        .events
        .first()
        .filter(|it| it.header.msg_id.0 == id.msg_id);
    event.map(|it| it.to_frame()).transpose()
}

/// The first event of a group's log whose id is at least this one.
fn in_log(
    store: &impl ReadRows,
    group: GroupId,
    msg_id: MsgId,
) -> Result<Option<frame::Event>, Unreadable> {
    let end = group::load_head(store, group)?.seq + 1;
    let key = group::log_key(group, locate::first_seq_from(store, group, end, msg_id)?);
    let Some(row) = store.get(&key)? else {
        return Ok(None);
    };
    let stored = Stored::new(&key, &row)?;
    let is_channel = group::is_channel(store, group)?;
    if !is_channel && !locate::has_text(store, group, stored.header())? {
        let what = Some(What::Message(frame::Message::default()));
        return Ok(Some(frame::Event {
            msg_id: stored.header().msg_id.0,
            what,
            ..Default::default()
        }));
    }
    let user = UserId(0);
    visible(store, &Reader::Log { group, user }, stored)?
        .to_frame()
        .map(Some)
}
