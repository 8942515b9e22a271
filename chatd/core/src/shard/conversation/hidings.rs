//! Records at a group's home who has deleted a message for themselves.
//!
//! The user's inbox records that too, but it may expire the record while the home still has the message. The home
//! therefore names these users in each operation on the message.

use chat_proto::event::Header;
use chat_proto::ids::{GroupId, MsgId, UserId, mix64};

use crate::replication::store::Key;
use crate::schema::rows::channel::hiding_key;
use crate::schema::rows::family::CHANNEL_INDEX;
use crate::schema::rows::group::{Group, group_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::{action::Verb, family, group::Member};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// The most users that one copy of an operation names, with 8 bytes each.
pub(crate) const MAX_HIDERS: usize = 128;

/// A posting in the list of those who have hidden a message.
fn hider_key(group: GroupId, msg_id: MsgId, user: u64) -> Key {
    let list = mix64(!msg_id.0.cast_unsigned());
    Key::posting(group.key().0, CHANNEL_INDEX, list, user)
}

/// Records that a user has hidden a message. The log gets no entry, because every member would read it.
pub(crate) fn record(
    shard: &View<'_>,
    group: GroupId,
    user: UserId,
    msg_id: MsgId,
    changes: &mut Changes,
) -> Stepped<()> {
    let own = hiding_key(shard, group, user, msg_id)?;
    let names_hiders = shard.context.rules.names_hiders();
    let is_named = names_hiders
        && shard
            .load(&group_key(group))?
            .is_some_and(|it: Group| !it.channel);
    let named = is_named.then(|| hider_key(group, msg_id, user.0));
    for key in [own].into_iter().chain(named) {
        // Each device may hide the message, and the engine counts a posting once for each run that has it.
        if !names_hiders || !shard.has(&key)? {
            changes.put_number(key, 0);
        }
    }
    Ok(())
}

/// The users whom an operation names. An edit names all who have joined after the message and have hidden it. An inbox
/// that has the message keeps its record for longer than the message, and none loses a record without retention.
pub(crate) fn read_for(
    shard: &View<'_>,
    verb: Verb,
    row: &Group,
    message: &Header,
    newest_seq: u64,
) -> Stepped<Vec<u64>> {
    let group = GroupId(row.group);
    let mut users = read_hiders(shard, group, message.msg_id)?;
    let has_retention = shard
        .settings()
        .is_some_and(|it| it.retention_age_ms | it.retention_bytes != 0);
    let names_all = verb == Verb::Edit && shard.context.rules.names_all_hiders();
    if !names_all || newest_seq == message.group_seq || !has_retention {
        return Ok(users);
    }
    let members = keys::all(group.key(), family::MEMBER, &[], row.members as usize);
    for (key, row) in shard.range(&members)? {
        let member: Member = keys::decode(&key, &row)?;
        if member.sees_earlier
            && member.joined_seq > message.group_seq
            && !users.contains(&member.user)
            && shard.has(&hiding_key(
                shard,
                group,
                UserId(member.user),
                message.msg_id,
            )?)?
        {
            users.push(member.user);
        }
    }
    Ok(users)
}

/// The first users whose current accounts have hidden a message since feature level 5.
fn read_hiders(shard: &View<'_>, group: GroupId, msg_id: MsgId) -> Stepped<Vec<u64>> {
    if !shard.context.rules.names_hiders() {
        return Ok(Vec::new());
    }
    let [from, to] = [0, u64::MAX].map(|user| hider_key(group, msg_id, user));
    let mut users = Vec::new();
    for (key, _) in shard.range(&keys::headers(from, to, MAX_HIDERS))? {
        let user = UserId(key.number(8));
        if shard.has(&hiding_key(shard, group, user, msg_id)?)? {
            users.push(user.0);
        }
    }
    Ok(users)
}
