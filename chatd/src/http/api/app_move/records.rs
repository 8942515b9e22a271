//! Writes the records of a page as the JSON Lines that the history import reads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chat_proto::{
    frame::{Role, event::What},
    ids::{ConversationId, MsgId},
};
use chatd_core::rpc::service::app_move::{GroupRecord, MessageRecord, Records};
use serde::Serialize;
use serde_json::{Value, json};

use crate::workers::app_json::permissions::GroupPermissions;
use crate::workers::app_json::{Content, Id};

/// The earliest time of an import. Without a read mark, it would count every message as read.
const NOTHING_READ_MS: u64 = 315_619_200_000;

type Names = BTreeMap<u64, String>;

/// The numbers of records.
#[derive(Default)]
pub(super) struct Written {
    pub(super) users: usize,
    pub(super) groups: usize,
    pub(super) messages: u64,
    /// The direct messages whose sender has no account, which an import of the records would create again.
    pub(super) omitted: u64,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "message")]
struct Message<'a> {
    id: Id,
    from: String,
    #[serde(flatten)]
    to: Recipient,
    time: u64,
    content: Option<Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_to: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<Id>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mentions: Vec<&'a String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reactions: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_by: Option<&'a String>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Recipient {
    To(String),
    Group(String),
}

/// The users and groups whose names the records need.
pub(super) fn named_ids(records: &Records) -> BTreeSet<u64> {
    let mut ids = BTreeSet::from_iter(records.reads.iter().map(|it| it.conversation));
    for message in &records.messages {
        if let Some(What::Message(it)) = &message.event.what {
            ids.extend(&it.mentions);
        }
        ids.extend(message.reactors.iter().flat_map(|it| &it.all));
        ids.insert(message.pinned_by);
        ids.extend(
            ConversationId(message.event.conversation)
                .user()
                .map(|it| it.0),
        );
    }
    ids
}

fn line(record: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
    serde_json::to_writer(&mut *out, record)?;
    out.push(b'\n');
    Ok(())
}

/// Appends a record without its empty fields.
fn short_line(mut record: Value, out: &mut Vec<u8>) -> io::Result<()> {
    if let Value::Object(fields) = &mut record {
        fields.retain(|name, it| name == "name" || *it != "" && *it != json!([]));
    }
    line(&record, out)
}

pub(super) fn write(records: Records, names: &Names, out: &mut Vec<u8>) -> io::Result<Written> {
    let mut written = Written {
        users: records.users.len(),
        groups: records.groups.len(),
        ..Written::default()
    };
    for user in records.users {
        let it = user.fields;
        short_line(
            json!({"type": "user", "name": user.name, "display_name": it.display_name, "avatar_url": it.avatar_url, "custom": it.custom}),
            out,
        )?;
    }
    for record in &records.groups {
        short_line(group(record), out)?;
    }
    for record in records.messages {
        match message(record, names) {
            Some(message) => {
                line(&message, out)?;
                written.messages += 1;
            }
            None => written.omitted += 1,
        }
    }
    for read in records.reads {
        if let Some(name) = names.get(&read.conversation).filter(|it| !it.is_empty()) {
            let place = ConversationId(read.conversation)
                .group()
                .map_or("with", |_| "group");
            let time = if read.seen == 0 {
                NOTHING_READ_MS
            } else {
                MsgId(read.seen).unix_ms()
            };
            line(
                &json!({"type": "read", "user": read.user, place: name, "time": time}),
                out,
            )?;
        }
    }
    Ok(written)
}

/// A record has one owner, so further owners are among its admins.
fn group(
    GroupRecord {
        id,
        row,
        custom,
        members,
    }: &GroupRecord,
) -> Value {
    let with = |role: Option<Role>| {
        let some = members
            .iter()
            .filter(|it| role.is_none_or(|role| it.role == i32::from(role)));
        Vec::from_iter(some.map(|it| String::from_utf8_lossy(&it.name)))
    };
    let (mut owners, mut admins) = (with(Some(Role::Owner)).into_iter(), with(Some(Role::Admin)));
    let owner = owners.next();
    admins.extend(owners);
    json!({
        "type": "group", "id": id, "name": String::from_utf8_lossy(&row.name), "owner": owner, "members": with(None),
        "admins": admins, "channel": row.channel, "time": row.created_ms, "custom": custom,
        "avatar_url": row.avatar.as_ref().map(|it| String::from_utf8_lossy(&it.url)).unwrap_or_default(),
        "permissions": GroupPermissions::from(row.permissions()),
    })
}

fn message(record: MessageRecord, names: &Names) -> Option<Message<'_>> {
    let event = record.event;
    let Some(What::Message(message)) = event.what else {
        return None;
    };
    let named = |ids: &[u64]| Vec::from_iter(ids.iter().filter_map(|it| names.get(it)));
    let reactions = event.reactions.iter().zip(&record.reactors);
    let reactions =
        reactions.map(|(it, users)| json!({"emoji": it.emoji, "users": named(&users.all)}));
    Some(Message {
        id: Id(event.msg_id.cast_unsigned()),
        to: match ConversationId(event.conversation).group() {
            Some(_) => Recipient::Group(record.to),
            None => names.get(&event.sender).map(|_| Recipient::To(record.to))?,
        },
        from: event.sender_name,
        time: event.ts_ms,
        content: Content::of(message.content),
        reply_to: Id::nonzero(message.reply_to.cast_unsigned()),
        thread: Id::nonzero(message.thread.cast_unsigned()),
        mentions: named(&message.mentions),
        reactions: reactions.collect(),
        pinned_by: names.get(&record.pinned_by),
    })
}
