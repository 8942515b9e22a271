//! Stores the app's own id and data of a group. The group's id is a hash of the app's own id, so two creations
//! meet at one home and need no table.

use std::collections::BTreeSet;

use chat_proto::{
    error::Code,
    frame::group_change::Kind,
    ids::{GroupId, MsgId, UserId},
};

use crate::access::{Actor, Home, InGroup, Permit, authorize, masks, relations};
use crate::features::messages::request::first_u64;
use crate::schema::command::groups::GroupOp;
use crate::schema::rows::directory::{self, Data};
use crate::schema::rows::group::{Group, group_key};
use crate::schema::rows::keys::{Avatar, NameOrigin, Values as _};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::listing::list_entry;

/// The creator and the members that a creation names.
fn named_members(op: &GroupOp) -> BTreeSet<u64> {
    op.members
        .iter()
        .map(|it| it.user)
        .chain([op.actor])
        .collect()
}

fn digest_members(members: &BTreeSet<u64>) -> u64 {
    let bytes: Vec<_> = members.iter().flat_map(|it| it.to_be_bytes()).collect();
    first_u64(&blake3::hash(&bytes))
}

/// Stores what an operation sets. `row` is the group afterwards.
pub(crate) fn store_data(
    shard: &View<'_>,
    op: &GroupOp,
    row: &Group,
    changes: &mut Changes,
) -> Stepped<()> {
    let (key, is_new) = (
        directory::data_key(GroupId(op.group)),
        op.change == i32::from(Kind::Created),
    );
    if is_new {
        list_entry(shard, directory::group_entry_key(row), changes);
    } else if op.deletes {
        changes.delete(directory::group_entry_key(row));
        changes.delete(key);
    }
    if let Some(set) = &op.data {
        let mut data: Data = shard.load(&key)?.unwrap_or_default();
        if let Some(id) = set.external_id.clone().filter(|_| is_new) {
            (data.external_id, data.members) = (id, digest_members(&named_members(op)));
        }
        data.custom = set.custom.clone().unwrap_or(data.custom);
        changes.put(key, &data);
    }
    Ok(())
}

/// Gives a group the picture that its change with this id sets.
pub(crate) fn set_avatar(op: &GroupOp, id: MsgId, row: &mut Group) {
    if let Some(url) = op.avatar_url() {
        row.avatar = (!url.is_empty()).then(|| Avatar {
            url: url.to_owned().into(),
            set_by: if op.by_server { 0 } else { op.actor },
            set_id: id.0,
        });
    }
}

/// Records who gives a group its name, if its change with this id does that.
pub(crate) fn set_name_origin(op: &GroupOp, id: MsgId, row: &mut Group) {
    let peer = match (Kind::try_from(op.change), &op.members[..]) {
        (Ok(Kind::Created), [peer]) if op.mls.is_some() && masks::may_name_users(&op.name) => {
            peer.user
        }
        (Ok(Kind::Created | Kind::Renamed), _) => 0,
        _ => return,
    };
    row.name_origin = (!op.by_server).then_some(NameOrigin {
        set_by: op.actor,
        peer,
        set_id: id.0,
    });
}

/// The group that already has the app's id of a creation. It must have been created with the same members, or
/// have exactly those now.
pub(crate) fn find_existing(shard: &View<'_>, op: &GroupOp) -> Stepped<Option<(Permit, Group)>> {
    let (id, Some(external_id)) = (GroupId(op.group), op.external_id()) else {
        return Ok(None);
    };
    match shard.load::<Group>(&group_key(id))? {
        Some(row) if row.is_deleted && row.members > 0 => {
            return refuse(
                Code::Conflict,
                "a group with this id is being deleted: repeat its deletion first",
            );
        }
        Some(row) if !row.is_deleted => {}
        _ => return Ok(None),
    }
    let mut home = Home::load(shard, id)?;
    home.mask(shard)?;
    let (permit, access) = authorize(
        shard,
        Actor::reader(UserId(0), &op.app),
        InGroup::Read,
        home,
    )?;
    let (data, members) = (
        shard
            .load::<Data>(&directory::data_key(id))?
            .unwrap_or_default(),
        named_members(op),
    );
    // A later export of the same group may have other members, whom the import then adds. Another
    // owner means another source, whose messages must not reach these members.
    if op.imported_id != 0
        && access.row.creator == op.actor
        && data.external_id == external_id
        && access.row.channel == op.channel
    {
        return Ok(Some((permit, access.row)));
    }
    let mut has_them = op.imported_id == 0 && members.len() == access.row.members as usize;
    for member in &members {
        has_them = has_them && relations::is_member(shard, id, UserId(*member))?;
    }
    if data.external_id != external_id
        || access.row.channel != op.channel
        || !has_them && data.members != digest_members(&members)
    {
        let other = format!(
            "a group with the id {external_id:?} exists, with other members, another owner or another type: use another id, or change that group"
        );
        return refuse(Code::Conflict, other);
    }
    Ok(Some((permit, access.row)))
}
