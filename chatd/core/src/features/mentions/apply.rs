//! Records the mentions in a message or an edit.

use bytes::Bytes;
use chat_proto::{
    frame::{self, operation::Kind},
    ids::{MsgId, UserId},
};
use prost::Message as _;

use super::rows::{self, Mention};
use crate::{
    access::relations,
    command::Command,
    features::{
        groups::rows::{GroupHead, group_head},
        operations::{
            command::Action,
            rows::{Log, Target},
        },
    },
    shard::{
        changes::Changes,
        effects::Notice,
        keys::{self, Head},
        view::{Stepped, View},
    },
};

/// The users whom an encoded `Operation` mentions.
pub(crate) fn of_edit(content: &Bytes) -> Vec<u64> {
    match frame::Operation::decode(content.clone()).map(|it| it.kind) {
        Ok(Some(Kind::Edited(edited))) => edited.mentions,
        _ => Vec::new(),
    }
}

/// Follows a command that has stored a message or an edit with these mentions.
pub(crate) fn record(
    shard: &View<'_>,
    command: &Command,
    mentions: &[u64],
    edit: Option<&Action>,
    changes: &mut Changes,
) -> Stepped<()> {
    if mentions.is_empty() {
        return Ok(());
    }
    let row = |sender: UserId, id: MsgId| {
        let (sender, edit_id) = (sender.0, edit.map_or(0, |_| id.0));
        (
            edit.map_or(id, |it| MsgId(it.target)),
            Mention { sender, edit_id },
        )
    };
    for at in 0..changes.effects.events.len() {
        let new = &changes.effects.events[at];
        let (user, header) = (new.user, &new.header);
        if user != header.sender && mentions.contains(&user.0) {
            let (msg_id, mention) = row(header.sender, header.msg_id);
            let message = Target::new(Log::Inbox(user.key()), header.conversation, msg_id);
            changes.put(rows::key(&message, user), &mention);
            let mut head: Head = changes
                .written(&keys::head(user.key()))?
                .unwrap_or_default();
            head.mention_id = head.mention_id.max(msg_id.0);
            changes.put(keys::head(user.key()), &head);
        }
    }
    let channel = changes.effects.notices.iter().find_map(|it| match it {
        Notice::Channel(group, _) => Some(*group),
        _ => None,
    });
    let (group, sender) = match (channel, command) {
        (Some(group), Command::Send(send)) => (group, UserId(send.sender)),
        (Some(group), Command::Operation(op)) => (group, UserId(op.action.actor)),
        (Some(group), Command::ImportMessage(it)) => (group, UserId::of(&it.app, &it.sender_name)),
        _ => return Ok(()),
    };
    let head: GroupHead = changes.written(&group_head(group))?.unwrap_or_default();
    let (msg_id, mention) = row(sender, MsgId(head.msg_id));
    let message = Target::new(Log::Group(group), group.into(), msg_id);
    for user in mentions.iter().copied().map(UserId) {
        if user != sender && relations::is_member(shard, group, user)? {
            changes.put(rows::key(&message, user), &mention);
        }
    }
    Ok(())
}
