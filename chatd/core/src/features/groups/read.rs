//! Reads of a group at its home.

use bytes::Bytes;
use chat_proto::{error::Code, frame, ids::InboxKey};
use prost::Message as _;

use crate::access::{GroupAccess, masks, relations};
use crate::replication::store::{Key, ReadRows, Row, Unreadable};
use crate::schema::rows::directory::{self, Data};
use crate::schema::rows::group::{Member, load_head};
use crate::schema::rows::keys::{self, Avatar, Values as _};
use crate::schema::rows::{erasure, family};
use crate::schema::view::{Stepped, refuse};

/// Answers GROUP_GET.
pub(crate) fn state(
    store: &impl ReadRows,
    group: &GroupAccess,
) -> Result<frame::GroupState, Unreadable> {
    let mut row = group.row.clone();
    masks::of(store).group(&mut row)?;
    let data: Data = store
        .load(&directory::data_key(group.id))?
        .unwrap_or_default();
    Ok(frame::GroupState {
        external_id: data.external_id,
        custom: data.custom,
        avatar_url: Avatar::url_of(row.avatar.as_ref()),
        group: group.id.0,
        name: String::from_utf8_lossy(&row.name).into_owned(),
        members: group.row.members,
        my_role: group.member.role,
        group_seq: load_head(store, group.id)?.seq,
        msg_id: 0,
        duplicate: false,
        epoch: group.row.epoch,
        channel: group.row.channel,
        permissions: group.row.permissions,
    })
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
    let has_erasures = erasure::load_state(store)?.has_erasures;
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
