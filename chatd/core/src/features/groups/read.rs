//! Reads of a group at its home, and of its roster at the shards of its members.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame,
    ids::{GroupId, InboxKey, ShardId, UserId},
};
use prost::Message as _;

use super::rows::{self, Group, GroupHead, Member};
use crate::{
    access::{GroupAccess, masks, relations},
    features::{directory, erasure},
    rows::family,
    shard::{
        keys::{self, Values as _},
        view::{Stepped, refuse},
    },
    store::{Key, Range, ReadRows, Row, ShardStore, Unreadable},
};

/// Answers GROUP_GET.
pub(crate) fn state(
    store: &impl ReadRows,
    group: &GroupAccess,
) -> Result<frame::GroupState, Unreadable> {
    let mut row = group.row.clone();
    masks::of(store).group(&mut row)?;
    let data: directory::rows::Data = store
        .load(&directory::rows::data(group.id))?
        .unwrap_or_default();
    Ok(frame::GroupState {
        external_id: data.external_id,
        custom: data.custom,
        group: group.id.0,
        name: String::from_utf8_lossy(&row.name).into_owned(),
        members: group.row.members,
        my_role: group.member.role,
        group_seq: head(store, group.id)?.seq,
        msg_id: 0,
        duplicate: false,
        epoch: group.row.epoch,
        channel: group.row.channel,
        permissions: group.row.permissions,
    })
}

/// The newest entry of a group's log.
pub(crate) fn head(store: &impl ReadRows, group: GroupId) -> Result<GroupHead, Unreadable> {
    Ok(store.load(&rows::group_head(group))?.unwrap_or_default())
}

/// MEMBERS: at most `limit` behind `cursor`, and `byte_budget` encoded bytes.
pub(crate) fn members(
    store: &impl ReadRows,
    group: &GroupAccess,
    cursor: &Bytes,
    limit: usize,
    byte_budget: usize,
) -> Stepped<frame::MembersPage> {
    let page = page(store, group, cursor, limit)?;
    let mut out = frame::MembersPage {
        group: group.id.0,
        more: page.len() > limit,
        ..Default::default()
    };
    let mut bytes = 0;
    let has_erasures = erasure::rows::state(store)?.has_erasures;
    for (inbox, member) in page.into_iter().take(limit) {
        if has_erasures && relations::is_closed(store, inbox)? {
            out.next = Bytes::copy_from_slice(&inbox.0.to_be_bytes());
            continue;
        }
        let entry = frame::Member {
            user: member.user,
            name: String::from_utf8_lossy(&member.name).into_owned(),
            role: member.role,
        };
        bytes += entry.encoded_len() + 4;
        if bytes > byte_budget && !out.members.is_empty() {
            out.more = true;
            break;
        }
        out.members.push(entry);
        out.next = Bytes::copy_from_slice(&inbox.0.to_be_bytes());
    }
    Ok(out)
}

/// The members after a cursor. One more than `limit` is read, which says whether there are more.
pub(crate) fn page(
    store: &impl ReadRows,
    group: &GroupAccess,
    cursor: &Bytes,
    limit: usize,
) -> Stepped<Vec<(InboxKey, Member)>> {
    let home = group.id.key();
    let mut range = keys::all(home, family::MEMBER, &[], limit + 1);
    match cursor.len() {
        0 => {}
        8 => range.from = keys::behind(&Key::new(home.0, family::MEMBER, cursor)),
        _ => {
            return refuse(
                Code::InvalidArgument,
                "that is not a cursor of this list: begin without one",
            );
        }
    }
    let member = |(key, row): &(Key, Row)| Ok((InboxKey(key.number(0)), keys::decode(key, row)?));
    store.range(&range)?.iter().map(member).collect()
}

/// The shards where a group's members live: for signals that go to all.
pub(crate) fn member_shards(
    store: &impl ReadRows,
    group: GroupId,
) -> Result<Vec<ShardId>, Unreadable> {
    let row: Group = store.load(&rows::group(group))?.unwrap_or_default();
    Ok(shards(&row).collect())
}

/// The shards where a group's members live, rising.
pub(crate) fn shards(row: &Group) -> impl Iterator<Item = ShardId> {
    let mut shard = 0_u32;
    row.shards.chunks_exact(2).filter_map(move |pair| {
        shard = shard.saturating_add(pair[0]);
        u16::try_from(shard).ok().map(ShardId)
    })
}

/// Whether a group whose home is here is a channel.
pub(crate) fn is_channel(store: &impl ReadRows, group: GroupId) -> Result<bool, Unreadable> {
    Ok(store
        .load::<Group>(&rows::group(group))?
        .is_some_and(|row| row.channel))
}

/// Roster rows read at once.
pub(crate) const ROSTER_PAGE: usize = 4096;

pub(crate) fn roster_page(group: GroupId, after: Option<&Key>) -> Range {
    let mut page = keys::all(
        keys::SHARD,
        family::ROSTER,
        &group.0.to_be_bytes(),
        ROSTER_PAGE,
    );
    if let Some(after) = after {
        page.from = keys::behind(after);
    }
    page
}

/// Only the user of a roster row: names are not needed for a fan-out.
pub(crate) fn roster_user(key: &Key, row: &Row) -> Result<UserId, Unreadable> {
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
pub(crate) fn roster(
    store: &impl ShardStore,
    group: GroupId,
    after: Option<UserId>,
    limit: usize,
) -> Result<Vec<UserId>, Unreadable> {
    let after = after.map(|user| rows::roster(group, user.key()));
    store
        .range(&Range {
            limit,
            ..roster_page(group, after.as_ref())
        })?
        .iter()
        .map(|(key, row)| roster_user(key, row))
        .collect()
}
