//! Applies a group's events at the shards of its members.
//!
//! The roster lists which users of this shard are in which group, so that one outbox entry reaches them
//! all. For each receiver, the fan-out reads only the roster row and the inbox head.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    body,
    event::{Header, Kind},
    frame::{self, Member},
    ids::{GroupId, InboxKey, MsgId, UserId},
    limits::CREATED_GROUPS,
};
use prost::Message as _;

use crate::access::relations;
use crate::features::mls;
use crate::schema::command::groups::{GroupChanged, GroupMessage};
use crate::schema::rows::group::{self, Roster};
use crate::schema::rows::keys::{self, Conversation, Head, Values as _};
use crate::schema::rows::moderation::{DeletedGroup, deleted_key};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::inbox;
use crate::shard::conversation::roster::read_members;
use crate::shard::effects::Notice;
use crate::shard::profile::{names, open_inbox};

/// Adds who joins, tells all, removes who goes: in this order.
pub(crate) fn group_change(
    shard: &View<'_>,
    change: &GroupChanged,
    changes: &mut Changes,
) -> Stepped<()> {
    let group = GroupId(change.group);
    let here = read_members(shard, group)?;
    let mut members: BTreeMap<_, _> = here.iter().map(|user| (user.key(), *user)).collect();
    for member in &change.joined {
        join(shard, change, member, &mut members, changes)?;
    }
    if change.encrypted {
        let is_member = |user: UserId| members.contains_key(&user.key());
        mls::apply::directory::roster_changed(
            shard,
            group,
            &change.joined,
            &change.left,
            is_member,
            changes,
        )?;
    }
    let name = Bytes::copy_from_slice(change.name.as_bytes());
    let named = if change.joined.is_empty() && change.left.is_empty() {
        // A new name or picture, a role or a commit.
        let blockers = blockers_of_actor(shard, change, &members)?;
        let named = members
            .keys()
            .copied()
            .filter(|it| !blockers.contains(it))
            .collect();
        if !blockers.is_empty() && sets_name_or_picture(shard.context.body) {
            members.retain(|inbox, _| !blockers.contains(inbox));
        }
        named
    } else {
        joined_inboxes(&change.joined, &members)
    };
    if !named.is_empty() {
        let since_id = match &change.event {
            _ if !shard.context.rules.has_privacy() => 0,
            Some(event) => event.msg_id,
            // These members join a group that was created again, if it was ever deleted.
            None => shard
                .load::<DeletedGroup>(&deleted_key(group))?
                .map_or(0, |it| it.through.max(it.names_through) + 1),
        };
        let value = changes.encode(&Conversation {
            name,
            encrypted: change.encrypted,
            avatar: change.avatar.as_deref().cloned(),
            since_id,
            name_origin: change.name_origin,
        });
        for inbox in named {
            changes.put_bytes(keys::conversation(inbox, group.into()), value.clone(), None);
        }
    }
    if let Some(event) = &change.event {
        let members: Vec<_> = members.into_values().collect();
        fan_out(shard, event, Kind::GroupChange, &members, changes)?;
    }
    for user in &change.left {
        changes.delete(group::roster_key(group, UserId(*user).key()));
    }
    Ok(())
}

/// The members who block the author of a change of an encrypted group. They keep the name that they know,
/// because a name is a text that the author could choose.
fn blockers_of_actor(
    shard: &View<'_>,
    change: &GroupChanged,
    members: &BTreeMap<InboxKey, UserId>,
) -> Stepped<Vec<InboxKey>> {
    let mut blockers = Vec::new();
    let applies = change.encrypted && shard.context.rules.has_privacy();
    if let Some(event) = change.event.as_ref().filter(|_| applies) {
        for (inbox, user) in members {
            blockers.extend(
                relations::has_blocked(shard, *user, UserId(event.sender))?.then_some(*inbox),
            );
        }
    }
    Ok(blockers)
}

fn sets_name_or_picture(sealed: &Bytes) -> bool {
    let change = body::open(sealed)
        .ok()
        .and_then(|it| frame::GroupChange::decode(it.content).ok());
    change.is_some_and(|it| {
        it.kind() == frame::group_change::Kind::Renamed || it.avatar_url.is_some()
    })
}

fn joined_inboxes(joined: &[Member], members: &BTreeMap<InboxKey, UserId>) -> Vec<InboxKey> {
    joined
        .iter()
        .map(|member| UserId(member.user).key())
        .filter(|inbox| members.contains_key(inbox))
        .collect()
}

fn join(
    shard: &View<'_>,
    change: &GroupChanged,
    member: &Member,
    members: &mut BTreeMap<InboxKey, UserId>,
    changes: &mut Changes,
) -> Stepped<()> {
    let user = UserId(member.user);
    if shard.known_users_only() && !shard.has(&keys::profile(user.key()))? {
        // The group's events reach them from when they have connected.
        changes.notice(Notice::Undeliverable { user });
        if !names(&change.app, &member.name, user) {
            return Ok(());
        }
    } else if !open_inbox(shard, user, &change.app, &member.name, changes)? {
        changes.notice(Notice::NameCollision { user });
        return Ok(());
    }
    members.insert(user.key(), user);
    changes.put(
        group::roster_key(GroupId(change.group), user.key()),
        &Roster {
            user: user.0,
            app: Bytes::copy_from_slice(change.app.as_bytes()),
            name: Bytes::copy_from_slice(member.name.as_bytes()),
            earlier_before_id: change.earlier_before_id,
        },
    );
    Ok(())
}

/// Writes a group's event into the inbox of each member.
pub(crate) fn fan_out(
    shard: &View<'_>,
    message: &GroupMessage,
    kind: Kind,
    members: &[UserId],
    changes: &mut Changes,
) -> Stepped<()> {
    changes.writes.reserve(members.len() * 3 + 1);
    changes.effects.events.reserve(members.len());
    if kind == Kind::Message {
        changes.facts.reserve(members.len());
    }
    let theirs = Header {
        kind,
        flags: 0,
        msg_id: MsgId(message.msg_id),
        conversation: GroupId(message.group).into(),
        sender: UserId(message.sender),
        group_seq: message.group_seq,
        sender_name: Bytes::copy_from_slice(message.sender_name.as_bytes()),
    };
    let theirs_stored = changes.encode_header(&theirs);
    let body = shard.body(message.group, theirs.msg_id);
    for user in members {
        let inbox = user.key();
        if shard.known_users_only() && !shard.has(&keys::profile(inbox))? {
            continue;
        }
        let mut head: Head = shard.load(&keys::head(inbox))?.unwrap_or_default();
        if shard.context.rules.has_privacy() {
            if kind == Kind::Message && is_blocked(shard, *user, &head, &theirs)? {
                continue;
            }
            if theirs.group_seq == 1 && *user == theirs.sender {
                head.created_groups = head.created_groups.saturating_add(1);
                if head.created_groups == CREATED_GROUPS {
                    changes.notice(Notice::GroupLimit(*user));
                }
            }
        }
        if inbox::take_seq(&mut head).is_none() {
            changes.notice(Notice::Undeliverable { user: *user });
            continue;
        }
        let mut header = theirs.clone();
        let stored = if *user == header.sender && kind == Kind::Message {
            header.kind = Kind::Own;
            changes.encode_header(&header)
        } else {
            theirs_stored.clone()
        };
        inbox::append_event(shard, changes, *user, head, header, stored, body);
    }
    Ok(())
}

/// Whether a block keeps a message out of an inbox. An encrypted group may be a direct conversation, which
/// the server cannot tell from others, so a block applies to all of them.
fn is_blocked(shard: &View<'_>, owner: UserId, head: &Head, message: &Header) -> Stepped<bool> {
    let group = GroupId(message.conversation.0);
    Ok(relations::blocks(shard, owner, head, message.sender)?
        && shard.has(&mls::rows::encrypted_group(owner, group))?)
}

#[cfg(test)]
mod tests;
