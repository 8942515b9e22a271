//! Applies outbox entries at their destination, in order and exactly once per source.
//!
//! The roster lists which users of this shard are in which group, so that one entry reaches them all. For
//! each receiver, the fan-out reads only the roster row and the inbox head.

pub(crate) mod channel;

use bytes::Bytes;
use chat_wire::{
    event::{Header, Kind},
    frame::Member,
    ids::{GroupId, InboxKey, MsgId, UserId},
};
use std::collections::BTreeMap;

use crate::{
    command::{Deliver, Effect, GroupChanged, GroupMessage, Verb},
    shard::{
        block,
        changes::Changes,
        effects::Notice,
        group, inbox,
        keys::{self, Conversation, Head, Roster, Source},
        mls, operation,
        outbox::shard_id,
        profile::{names, open_inbox},
        view::{Stepped, Stop, View},
    },
    store::{Key, Range, Row, ShardStore, Unreadable},
};

/// Roster rows read at once.
pub(crate) const ROSTER_PAGE: usize = 4096;

/// An entry of an outbox arrives.
pub(crate) fn deliver(shard: &View<'_>, deliver: &Deliver, changes: &mut Changes) -> Stepped<()> {
    let from = shard_id(deliver.source)?;
    let key = keys::source(from);
    let known: Option<Source> = shard.read(&key)?;
    let mut source = known.unwrap_or(Source {
        incarnation: deliver.incarnation,
        applied: 0,
        since_ms: deliver.since_ms,
    });
    let applied = |source: &Source, previous| Notice::Applied {
        source: from,
        incarnation: source.incarnation,
        number: source.applied,
        previous,
    };
    if deliver.number == 0 {
        // A new incarnation asks what is applied; it sends nothing before it knows.
        if source.incarnation != deliver.incarnation {
            if deliver.since_ms <= source.since_ms {
                changes.notice(Notice::Duplicate { id: None });
                return Ok(());
            }
            source.incarnation = deliver.incarnation;
            source.since_ms = deliver.since_ms;
        }
        changes.put(key, &source);
        changes.notice(applied(&source, Some(source.applied)));
        return Ok(());
    }
    if source.incarnation != deliver.incarnation {
        // The entry is from an old incarnation, or from one that has not done its handshake.
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    if deliver.number <= source.applied {
        changes.notice(Notice::Duplicate { id: None });
        changes.notice(applied(&source, None));
        return Ok(());
    }
    if deliver.confirmed > source.applied && deliver.confirmed < deliver.number {
        changes.notice(Notice::OutboxGap {
            source: from,
            from: source.applied + 1,
            to: deliver.confirmed,
        });
        source.applied = deliver.confirmed;
        changes.put(key, &source);
    }
    assert!(
        deliver.number > source.applied,
        "what was applied is applied once"
    );
    if deliver.number == source.applied + 1 {
        apply(shard, deliver, changes)?;
        source.applied = deliver.number;
        changes.put(key, &source);
    }
    // An entry after a gap is not applied. The answer tells the source where to resend from.
    changes.notice(applied(&source, None));
    Ok(())
}

fn apply(shard: &View<'_>, deliver: &Deliver, changes: &mut Changes) -> Stepped<()> {
    let effect = deliver.effect.as_ref().and_then(|e| e.effect.as_ref());
    match effect {
        Some(Effect::SentCopy(copy)) => inbox::sent_copy(shard, copy, changes),
        Some(Effect::GroupMessage(message)) => {
            let members = members_here(shard, GroupId(message.group))?;
            fan_out(shard, message, Kind::Message, &members, changes)
        }
        Some(Effect::GroupChange(change)) if change.channel => {
            channel::change(shard, change, changes)
        }
        Some(Effect::GroupChange(change)) => group_change(shard, change, changes),
        Some(Effect::Operation(copy)) if copy.group().is_none() => {
            operation::to_author(shard, copy, changes)
        }
        Some(Effect::Operation(copy)) if copy.action.verb() == Verb::Hide => {
            let (user, msg_id) = (UserId(copy.action.actor), MsgId(copy.action.target));
            group::channel::hidden(GroupId(copy.conversation), user, msg_id, changes);
            Ok(())
        }
        Some(Effect::Operation(copy)) => {
            let members = match &copy.former[..] {
                [] => members_here(shard, GroupId(copy.conversation))?,
                former => former.iter().copied().map(UserId).collect(),
            };
            operation::to_members(shard, copy, &members, changes)
        }
        Some(Effect::Mention(mention)) => super::mention::arrive(shard, mention, changes),
        Some(Effect::DeviceList(list)) => mls::members::list_arrives(shard, list, changes),
        Some(Effect::Block(block)) => {
            block::mirror(block, changes);
            Ok(())
        }
        None => Err(Stop::Unreadable(Unreadable(format!(
            "entry {} of the outbox of shard {} is of a kind that this chatd does not know: \
             start the newer version that wrote it",
            deliver.number, deliver.source
        )))),
    }
}

/// Adds who joins, tells all, removes who goes: in this order.
fn group_change(shard: &View<'_>, change: &GroupChanged, changes: &mut Changes) -> Stepped<()> {
    let group = GroupId(change.group);
    let here = members_here(shard, group)?.into_iter();
    let mut members: BTreeMap<_, _> = here.map(|user| (user.key(), user)).collect();
    for member in &change.joined {
        join(shard, change, member, &mut members, changes)?;
    }
    if change.encrypted {
        let is_member = |user: UserId| members.contains_key(&user.key());
        mls::directory::roster_changed(shard, change, is_member, changes)?;
    }
    let name = Bytes::copy_from_slice(change.name.as_bytes());
    let named = if change.joined.is_empty() && change.left.is_empty() {
        // A new name, or a role.
        members.keys().copied().collect()
    } else {
        joined_inboxes(&change.joined, &members)
    };
    if !named.is_empty() {
        let value = changes.encode(&Conversation {
            name,
            encrypted: change.encrypted,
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
        changes.delete(keys::roster(group, UserId(*user).key()));
    }
    Ok(())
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
        keys::roster(GroupId(change.group), user.key()),
        &Roster {
            user: user.0,
            app: Bytes::copy_from_slice(change.app.as_bytes()),
            name: Bytes::copy_from_slice(member.name.as_bytes()),
        },
    );
    Ok(())
}

/// Writes a group's event into the inbox of each member.
fn fan_out(
    shard: &View<'_>,
    message: &GroupMessage,
    kind: Kind,
    members: &[UserId],
    changes: &mut Changes,
) -> Stepped<()> {
    changes.writes.reserve(members.len() * 3 + 1);
    changes.effects.events.reserve(members.len());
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
        let mut head: Head = shard.read(&keys::head(inbox))?.unwrap_or_default();
        if inbox::next(&mut head).is_none() {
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
        inbox::post(shard, changes, *user, head, header, stored, body);
    }
    Ok(())
}

fn roster_page(group: GroupId, after: Option<&Key>) -> Range {
    let mut page = keys::all(
        keys::SHARD,
        keys::ROSTER,
        &group.0.to_be_bytes(),
        ROSTER_PAGE,
    );
    if let Some(after) = after {
        page.from = keys::behind(after);
    }
    page
}

/// Members of a group who live here, by inbox key.
fn members_here(shard: &View<'_>, group: GroupId) -> Stepped<Vec<UserId>> {
    let mut page = roster_page(group, None);
    let mut members = Vec::new();
    loop {
        let rows = shard.range(&page)?;
        members.reserve(rows.len());
        for (key, row) in &rows {
            members.push(roster_user(key, row)?);
        }
        match rows.last() {
            Some((last, _)) if rows.len() == page.limit => page = roster_page(group, Some(last)),
            _ => return Ok(members),
        }
    }
}

/// Only the user of a roster row: names are not needed for a fan-out.
fn roster_user(key: &Key, row: &Row) -> Result<UserId, Unreadable> {
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    struct User {
        #[prost(fixed64, tag = "1")]
        user: u64,
    }
    let row: User =
        prost::Message::decode(&row.header[..]).map_err(|error| keys::no_value(key, &error))?;
    Ok(UserId(row.user))
}

/// Members of a group who live here, at most `limit`, behind `after`: for typing,
/// which is only shown to members.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn roster(
    store: &impl ShardStore,
    group: GroupId,
    after: Option<UserId>,
    limit: usize,
) -> Result<Vec<UserId>, Unreadable> {
    let after = after.map(|user| keys::roster(group, user.key()));
    store
        .range(&Range {
            limit,
            ..roster_page(group, after.as_ref())
        })?
        .iter()
        .map(|(key, row)| roster_user(key, row))
        .collect()
}

#[cfg(test)]
mod tests;
