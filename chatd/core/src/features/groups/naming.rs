//! Corrects the members that a group change's event names, just before the change is proposed. The session
//! seals the body without knowing the members, and the log keeps the body as it was proposed.
//!
//! - A removal or role change names members by id, but readers need names, and a removed member is in no
//!   member list. The home shard adds the names. They cannot become stale, because an id is a hash of the
//!   name.
//! - An addition may name existing members, but its event names only those who join. Earlier changes in
//!   flight can make that list stale. The operation therefore records who was left out, and is refused with
//!   the retryable UNAVAILABLE if that set differs when it is applied.
//! - The event says whether the group is a channel, which only a creation knows by itself.
//!
//! The cost is one row read per named member, which applying repeats, so the group size limit bounds it.
//!
//! Known limit: a member whose own addition is still in flight has no row yet, and stays unnamed in a
//! removal or role change.

use std::collections::BTreeSet;

use bytes::Bytes;
use chat_proto::{
    body,
    frame::{GroupChange, group_change::Kind as Change},
    ids::{GroupId, UserId},
};
use prost::Message as _;

use crate::access::{masks, relations};
use crate::replication::store::{ShardStore, Unreadable};
use crate::schema::command::groups::GroupOp;
use crate::schema::rows::group::{self, Member};
use crate::schema::rows::keys::{self, Values};

/// An operation and its sealed body, as they are proposed.
pub(crate) fn named(
    store: &impl ShardStore,
    mut op: GroupOp,
    sealed: Bytes,
) -> Result<(GroupOp, Bytes), Unreadable> {
    let adds = op.change == i32::from(Change::Added);
    let is_new = op.change == i32::from(Change::Created);
    let is_channel = !is_new && group::is_channel(store, GroupId(op.group))?;
    if !adds && !is_channel && op.members.iter().all(|member| !member.name.is_empty()) {
        return Ok((op, sealed));
    }
    let Some((opened, mut change)) = open(&sealed) else {
        return Ok((op, sealed));
    };
    let mut named = Vec::with_capacity(change.members.len());
    for mut member in change.members {
        let key = group::member_key(GroupId(op.group), UserId(member.user).key());
        match store.get(&key)? {
            Some(_) if adds => {
                op.left_out.push(member.user);
                continue;
            }
            // Members get the event live, before any read could mask it.
            Some(_)
                if masks::of(store)
                    .erased(UserId(member.user))?
                    .closes_messages => {}
            Some(row) if member.name.is_empty() => {
                let row: Member = keys::decode(&key, &row)?;
                member.name = String::from_utf8_lossy(&row.name).into_owned();
            }
            _ => {}
        }
        named.push(member);
    }
    change.members = named;
    change.channel |= is_channel;
    let body = body::seal(opened.scheme, opened.salt, &change.encode_to_vec());
    Ok((op, body))
}

/// Takes the names that are vacant since an erasure out of an operation and its sealed body.
pub(crate) fn omit_erased_names(
    rows: &impl Values,
    op: &mut GroupOp,
    sealed: &mut Bytes,
) -> Result<(), Unreadable> {
    let members = op.members.iter_mut().map(|it| (it.user, &mut it.name));
    let mut omitted = BTreeSet::new();
    for (user, name) in members.chain([(op.actor, &mut op.actor_name)]) {
        if relations::is_vacant(rows, UserId(user))? {
            name.clear();
            omitted.insert(user);
        }
    }
    if !omitted.is_empty()
        && let Some((opened, mut change)) = open(sealed)
    {
        for member in &mut change.members {
            if omitted.contains(&member.user) {
                member.name.clear();
            }
        }
        *sealed = body::seal(opened.scheme, opened.salt, &change.encode_to_vec());
    }
    Ok(())
}

fn open(sealed: &Bytes) -> Option<(body::Body, GroupChange)> {
    let opened = body::open(sealed).ok()?;
    if opened.scheme != body::SCHEME_GROUP_CHANGE {
        return None;
    }
    let change = GroupChange::decode(opened.content.clone()).ok()?;
    Some((opened, change))
}
