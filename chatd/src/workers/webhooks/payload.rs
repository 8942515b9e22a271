//! The ids and JSON bodies of webhooks and push notifications. `docs/apps/webhooks.md` is the reference.

use std::time::{Duration, UNIX_EPOCH};

use chat_proto::{
    event::{Event, Header, Kind},
    frame::push_subscribe::To,
    ids::{ConversationId, MsgId, ShardId, UserId},
};
use chatd_core::access::queued::Item;
use chatd_core::schema::rows::moderation::ReportId;
use chatd_core::schema::rows::queue::QueuedEvent;
use chatd_core::schema::settings::subscription::EventKind;
use chatd_core::session::question::Question;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::workers::app_json::{self, Content, Id};

/// The type of a webhook event.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, ToSchema)]
pub(crate) enum EventType {
    #[serde(rename = "message.created")]
    MessageCreated,
    #[serde(rename = "message.edited")]
    MessageEdited,
    #[serde(rename = "message.deleted")]
    MessageDeleted,
    #[serde(rename = "message.reacted")]
    MessageReacted,
    #[serde(rename = "group.changed")]
    GroupChanged,
    #[serde(rename = "push.needed")]
    PushNeeded,
    #[serde(rename = "report.created")]
    ReportCreated,
    #[serde(rename = "message.before_send")]
    BeforeSend,
    #[serde(rename = "text.before_publish")]
    BeforePublish,
}

impl EventType {
    pub(crate) const ALL: [Self; 9] = [
        Self::MessageCreated,
        Self::MessageEdited,
        Self::MessageDeleted,
        Self::MessageReacted,
        Self::GroupChanged,
        Self::PushNeeded,
        Self::ReportCreated,
        Self::BeforeSend,
        Self::BeforePublish,
    ];

    pub(crate) const fn kind(self) -> EventKind {
        match self {
            Self::MessageCreated => EventKind::MessageCreated,
            Self::MessageEdited => EventKind::MessageEdited,
            Self::MessageDeleted => EventKind::MessageDeleted,
            Self::MessageReacted => EventKind::MessageReacted,
            Self::GroupChanged => EventKind::GroupChanged,
            Self::PushNeeded => EventKind::PushNeeded,
            Self::ReportCreated => EventKind::ReportCreated,
            Self::BeforeSend => EventKind::BeforeSend,
            Self::BeforePublish => EventKind::BeforePublish,
        }
    }
}

/// The `webhook-id` of an event, which is the same in every attempt. It names the shard that queued the event, which is
/// `shard` or one of its ancestors.
pub(crate) fn id(queue: u64, shard: ShardId, item: &Item) -> String {
    let shard = if item.origin == 0 {
        shard.0.into()
    } else {
        item.origin
    };
    format!(
        "evt_{queue:016x}_{:x}_{shard}_{}",
        item.event.generation, item.number
    )
}

/// The shard and number in an [`id`] of this queue.
pub(crate) fn place_of(queue: u64, id: &str) -> Option<(ShardId, u64)> {
    let (_generation, place) = id
        .strip_prefix(&format!("evt_{queue:016x}_"))?
        .split_once('_')?;
    let (shard, number) = place.split_once('_')?;
    Some((ShardId(shard.parse().ok()?), number.parse().ok()?))
}

/// The body of a webhook.
pub(crate) fn body(app: &str, item: &Item) -> Value {
    let event = &item.event;
    let mut data = match &event.target {
        Some(target) => {
            let mut data = notification(item);
            data["device"] = json!(Id(target.device));
            if let Some(To::Native(native)) = &target.subscription.to {
                data["provider"] = json!(native.provider);
                data["token"] = json!(native.token);
            }
            data
        }
        None if event.kind() == EventKind::ReportCreated => reported(event),
        None => committed(item),
    };
    if event.recipient != 0 && event.kind() != EventKind::ReportCreated {
        data["recipient"] = json!({"id": Id(event.recipient)});
        // An operation may commit in a shard that does not know the other user's name.
        if !event.recipient_name.is_empty() {
            data["recipient"]["name"] = json!(event.recipient_name);
        }
    }
    if event.group != 0 {
        data["group"] = json!(Id(event.group));
    }
    if event.blocked {
        data["blocked"] = true.into();
    }
    envelope(event.kind(), event.queued_ms, app, &data)
}

fn envelope(kind: EventKind, unix_ms: u64, app: &str, data: &Value) -> Value {
    let time = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms));
    let kind = EventType::ALL.into_iter().find(|it| it.kind() == kind);
    json!({"type": kind, "timestamp": time.to_string(), "app": app, "data": data})
}

/// The body of a call of the hook before sending.
pub(super) fn before_send(question: &Question) -> Value {
    let Question {
        sender,
        message,
        to,
        ..
    } = question;
    let mut data = json!({"sender": {"id": Id(sender.user.0), "name": sender.name}});
    let kind = if question.texts.is_empty() {
        data["conversation"] = json!(Id(to.0));
        data["mentions"] = message.mentions.iter().map(|it| json!(Id(*it))).collect();
        match Content::of(message.content.clone()) {
            Some(content) => data["content"] = json!(content),
            None => data["encrypted"] = true.into(),
        }
        EventKind::BeforeSend
    } else {
        let texts = question.texts.iter();
        data["texts"] = texts
            .map(|(field, text)| json!({"field": field, "text": text}))
            .collect();
        EventKind::BeforePublish
    };
    match (to.group(), &question.to_name) {
        _ if to.0 == 0 => {}
        (Some(group), _) => data["group"] = json!(Id(group.0)),
        (None, Some(name)) => data["recipient"] = json!({"id": Id(to.0), "name": name}),
        (None, None) => data["recipient"] = json!({"id": Id(to.0)}),
    }
    for (field, id) in [
        ("target", question.target),
        ("reply_to", message.reply_to),
        ("thread", message.thread),
    ] {
        if id != 0 {
            data[field] = json!(Id::of_message(id));
        }
    }
    envelope(kind, crate::base::clock::now().unix_ms, &sender.app, &data)
}

/// The id by which the server API names a report.
pub(crate) fn report_id(id: ReportId) -> String {
    format!("{}-{}-{}", id.msg_id, id.reporter, id.conversation)
}

/// The ids of a report. Its event has the reporter as the sender, and the author as the recipient.
fn reported(event: &QueuedEvent) -> Value {
    let id = ReportId {
        msg_id: event.msg_id,
        reporter: event.sender,
        conversation: event.group.max(event.recipient),
    };
    json!({
        "id": report_id(id),
        "message": Id::of_message(event.msg_id),
        "reporter": {"id": Id(event.sender)},
        "author": {"id": Id(event.recipient)},
    })
}

/// A message, operation or group change, in the form that history has.
fn committed(item: &Item) -> Value {
    let event = &item.event;
    let sealed = item.body();
    let header = Header {
        kind: Kind::Message,
        flags: 0,
        msg_id: MsgId(event.msg_id),
        conversation: ConversationId(event.group.max(event.recipient)),
        sender: UserId(event.sender),
        group_seq: event.group_seq,
        sender_name: event.sender_name.clone().into(),
    };
    let stored = Event::from_row(0, &header.encode(), sealed).ok();
    match stored.and_then(|stored| stored.to_frame().ok()) {
        Some(frame) => json!(app_json::Event::from(frame)),
        None => json!({"id": Id::of_message(event.msg_id)}),
    }
}

/// The conversation as the recipient sees it.
pub(super) fn conversation(Item { event, .. }: &Item) -> u64 {
    if event.group == 0 {
        event.sender
    } else {
        event.group
    }
}

/// The plaintext of a Web Push message, which is also the core of `push.needed`.
pub(super) fn notification(item: &Item) -> Value {
    json!({
        "conversation": Id(conversation(item)),
        "msg_id": Id::of_message(item.event.msg_id),
        "sender": {"id": Id(item.event.sender), "name": item.event.sender_name},
        "preview": item.event.preview,
    })
}

/// The name under which a notification replaces an earlier one: its conversation, or else a name of its own.
pub(super) fn tag(item: &Item, replaces: bool) -> String {
    if replaces {
        conversation(item).to_string()
    } else {
        format!("{}.{}", conversation(item), item.event.msg_id)
    }
}

/// The Web Push topic, under which a conversation's newer message replaces one that still waits. The
/// subscription's secret hides the conversation from the push service. RFC 8030 allows 32 characters of base64url.
pub(super) fn topic(secret: &[u8], tag: &str) -> String {
    let hash = blake3::Hasher::new()
        .update(secret)
        .update(tag.as_bytes())
        .finalize();
    format!("{:.32}", hash.to_hex())
}
