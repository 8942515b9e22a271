//! Explains a delivery with the rules that decide it, and reads a group's log without a member.

use chat_proto::{
    error::Code,
    frame::{self, event::What, push_subscribe::To},
    ids::{DeviceId, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::access::notification::{self, Silence};
use crate::access::{Actor, GroupAccess, Reader, Stored, UseInbox, authorize, relations, visible};
use crate::features::accounts;
use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::rpc::page::{HistoryFrom, Page};
use crate::rpc::service::Reply;
use crate::rpc::service::support::{DeviceState, Stage, Support, SupportQuery};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::marks::{Mark, mark_key};
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::queue::{PushTarget, QueuedEvent, subscription_key};
use crate::schema::rows::{account, channel, group, thread_mark};
use crate::schema::view::{Stepped, answer_of, refuse};
use crate::shard::conversation::{history, locate};
use crate::shard::leader::delivery::Delivery;

/// Answers a query at the time `now_ms`. A user who is being erased has no devices.
pub(crate) fn query(
    rows: &impl ReadRows,
    query: SupportQuery,
    now_ms: u64,
) -> Result<Support, Unreadable> {
    let user = query.user;
    let mut found = Support {
        user: user.0,
        ..Support::default()
    };
    if answer_of(authorize(rows, Actor::owner(user), UseInbox, user))?.is_err() {
        return Ok(found);
    }
    let mut event = QueuedEvent {
        msg_id: query.msg_id.0,
        sender: query.sender.0,
        thread: query.thread.0,
        group: query.conversation.group().map_or(0, |it| it.0),
        recipient: user.0,
        queued_ms: now_ms,
        ..QueuedEvent::default()
    };
    let mut silence = None;
    if query.conversation.0 != 0 {
        silence = explain_message(rows, query, &mut event, &mut found)?;
    }
    let head = history::read_head(rows, user.key())?;
    let owner = rows.load(&keys::profile(user.key()))?.unwrap_or_default();
    for device in accounts::read::devices(rows, user, DeviceId(0))?.devices {
        let id = DeviceId(device.device);
        let cursor = history::load_cursor(rows, user, id)?.unwrap_or(0);
        let target: Option<PushTarget> = rows.load(&subscription_key(user, id))?;
        let of_device = match &target {
            Some(target) => notification::check_target(rows, &owner, target, &event)?.err(),
            None => Some(Silence::NotSubscribed),
        };
        found.devices.push(DeviceState {
            device,
            is_online: false,
            unacknowledged: head.seq.saturating_sub(cursor),
            subscribed_ms: target.as_ref().map_or(0, |it| it.since_ms),
            provider: match target.and_then(|it| it.subscription.to) {
                Some(To::Native(native)) => native.provider,
                Some(To::Web(_)) => "web".into(),
                None => String::new(),
            },
            failure: rows.load(&account::push_failure_key(user, id))?,
            has_message: (1..=cursor).contains(&event.inbox_seq),
            silence: silence.or(of_device).map(Into::into),
        });
    }
    Ok(found)
}

/// Completes a reply with what only the leader knows.
pub(crate) fn with_sessions(delivery: &Delivery, mut reply: Reply) -> Reply {
    if let Reply::Support(found) = &mut reply {
        for it in &mut found.devices {
            it.is_online = delivery
                .of_device(UserId(found.user), DeviceId(it.device.device))
                .next()
                .is_some();
        }
    }
    reply
}

/// Sets the stage and completes the event of a notification. Returns why no device is notified.
fn explain_message(
    rows: &impl ReadRows,
    query: SupportQuery,
    event: &mut QueuedEvent,
    found: &mut Support,
) -> Result<Option<Silence>, Unreadable> {
    let (user, conversation) = (query.user, query.conversation);
    let target = Target::new(Log::Inbox(user.key()), conversation, query.msg_id);
    let overlay: Overlay = rows.load(&target.key())?.unwrap_or_default();
    if let Some(group) = conversation.group() {
        found.is_channel = rows.has(&channel::membership_key(user, group))?;
    }
    let mut is_deleted = false;
    if let Some(seq) = locate::find_seq(rows, &target)? {
        let stored = Stored::read(rows, &target.log.event(seq))?;
        let shown = visible(rows, &Reader::owner(rows, user, u64::MAX)?, stored)?.to_frame()?;
        let Some(What::Message(message)) = shown.what else {
            return Ok(Some(Silence::Missing));
        };
        (event.inbox_seq, event.sender, event.thread) = (seq, shown.sender, message.thread);
        is_deleted = shown.deleted;
    } else if overlay.blocked {
        found.set_stage(Stage::Blocked);
        return Ok(Some(Silence::Blocked));
    } else if !found.is_channel || query.sender.0 == 0 {
        return Ok(Some(Silence::Missing));
    }
    let mark: Mark = rows
        .load(&mark_key(user.key(), conversation, user))?
        .unwrap_or_default();
    let in_thread = thread_mark::mark(&target.with_id(MsgId(event.thread)), user);
    let seen_in_thread = rows
        .load::<thread_mark::Mark>(&in_thread)?
        .map_or(0, |it| it.seen);
    found.set_stage(match event.msg_id {
        _ if is_deleted => Stage::Deleted,
        _ if overlay.hidden => Stage::Hidden,
        _ if relations::has_blocked(rows, user, UserId(event.sender))? && event.group != 0 => {
            Stage::Blocked
        }
        id if id <= mark.seen.max(seen_in_thread) => Stage::Seen,
        id if id <= mark.delivered => Stage::Delivered,
        _ => Stage::Stored,
    });
    Ok(if event.sender == user.0 {
        Some(Silence::Own)
    } else if found.is_channel && !query.is_mention {
        Some(Silence::Channel)
    } else {
        notification::shown(rows, event)?.err()
    })
}

/// A page of the messages and changes in a group's log, for the server API.
pub(crate) fn log(
    rows: &impl ReadRows,
    actor: Actor<'_>,
    access: &GroupAccess,
    from: HistoryFrom,
    mut page: Page<'_>,
) -> Stepped<frame::HistoryPage> {
    if !actor.is_server {
        return refuse(
            Code::NotAllowed,
            "only the app's backend may read a group's whole log",
        );
    }
    let group = access.id;
    let head: group::GroupHead = rows.load(&group::head_key(group))?.unwrap_or_default();
    let end = head.seq + 1;
    let first_from = |id: i64| locate::first_seq_from(rows, group, end, MsgId(id));
    let oldest = first_from(access.row.deleted_through + 1)?;
    let (seqs, direction) = match from {
        HistoryFrom::Before(MsgId(0)) => (oldest..end, Direction::Falling),
        HistoryFrom::Before(id) => (oldest..first_from(id.0)?, Direction::Falling),
        HistoryFrom::After(id) => (
            first_from(id.0.saturating_add(1))?.max(oldest)..end,
            Direction::Rising,
        ),
    };
    if seqs.is_empty() {
        return Ok(page.out);
    }
    let last = if direction == Direction::Rising {
        seqs.end - 1
    } else {
        seqs.start
    };
    // The reactions in a channel's log take no place in the page.
    let found = rows.range(&Range {
        from: group::log_key(group, seqs.start),
        to: group::log_key(group, seqs.end - 1),
        direction,
        limit: if access.row.channel {
            page.limit().max(256)
        } else {
            page.limit()
        },
        body_bytes: EVENT_BATCH_BYTES,
    })?;
    for (key, row) in &found {
        let stored = Stored::new(key, row)?;
        let header = stored.header().clone();
        if !header.is_operation() && (access.row.channel || locate::has_text(rows, group, &header)?)
        {
            let shown = visible(
                rows,
                &Reader::Log {
                    group,
                    user: UserId(0),
                },
                stored,
            )?;
            if !shown.is_hidden() && !page.push(shown.to_frame()?) {
                break;
            }
        }
        (page.out.next, page.out.more) = (header.msg_id.0, key.number(0) != last);
    }
    Ok(page.out)
}
