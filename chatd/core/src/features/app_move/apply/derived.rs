//! Writes and removes an imported row together with what this cluster derives from it.

use std::collections::BTreeMap;

use chat_proto::{
    error::Code,
    ids::{ConversationId, GroupId, InboxKey},
};
use prost::Message as _;

use crate::access::{Stored, masks};
use crate::features::{groups, media};
use crate::replication::store::{BodyRef, Key, Row};
use crate::schema::command::app_move::InboxMask;
use crate::schema::rows::directory::{self, Entry, List};
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::{self, Answered, MAX_VALUE_BYTES, Profile, Values as _};
use crate::schema::rows::moderation::Reported;
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::queue::PushTarget;
use crate::schema::rows::{family, thread_mark};
use crate::schema::view::{Stepped, Stop, View, refuse};
use crate::shard::changes::Changes;

pub(super) fn damaged() -> Stop {
    let cause = "the export's rows are damaged, or are of another app: export the app again";
    chat_proto::error::Refusal::new(Code::InvalidArgument, cause).into()
}

/// The value of an imported row. A wrong one refuses the command, and must not stop the shard.
pub(super) fn decode<M: prost::Message + Default>(row: &Row) -> Stepped<M> {
    M::decode(row.header.clone()).map_err(|_| damaged())
}

/// Removes the shard's own rows that follow from a stored row.
pub(super) fn unlist(shard: &View<'_>, key: &Key, row: &Row, changes: &mut Changes) -> Stepped<()> {
    let derived = match key.family {
        family::PROFILE => {
            let owner: Profile = keys::decode(key, row)?;
            let lists = [List::Users, List::Sanctioned];
            lists.map(|it| Some(directory::user_key(&owner, it)))
        }
        family::GROUP => [
            Some(directory::group_entry_key(&keys::decode(key, row)?)),
            None,
        ],
        family::CONVERSATION => {
            let group = ConversationId(key.number(0)).group();
            [
                group.map(|it| group::roster_key(it, InboxKey(key.inbox))),
                None,
            ]
        }
        _ => [None, None],
    };
    for key in derived.into_iter().flatten() {
        if shard.has(&key)? {
            changes.delete(key);
        }
    }
    Ok(())
}

/// Lists an erased name among the sanctioned users of the app with this hash, as long as it has a ban or a mute.
pub(super) fn list_erased(shard: &View<'_>, app: u64, mask: &InboxMask, changes: &mut Changes) {
    if shard.owns(InboxKey(mask.inbox)).is_err() {
        return;
    }
    let entry = Entry {
        created_ms: 0,
        id: id_of(InboxKey(mask.inbox)),
    };
    let key = directory::key(app, List::Sanctioned, entry);
    match mask.erased.and_then(|it| it.ban.or(it.mute)) {
        Some(_) => changes.put(key, &()),
        None => changes.delete(key),
    }
}

/// The id of an inbox's owner, which an erased inbox no longer names. This is the inverse of `mix64`.
const fn id_of(InboxKey(mut z): InboxKey) -> u64 {
    z = (z ^ (z >> 31) ^ (z >> 62)).wrapping_mul(0x3196_42b2_d24d_8ec3);
    z = (z ^ (z >> 27) ^ (z >> 54)).wrapping_mul(0x96de_1b17_3f11_9089);
    z ^ (z >> 30) ^ (z >> 60)
}

/// Removes a stored row that the source no longer has.
pub(super) fn remove(shard: &View<'_>, key: &Key, row: &Row, changes: &mut Changes) -> Stepped<()> {
    match key.family {
        family::FILE => media::apply::moved::end_file(shard, &keys::decode(key, row)?, changes),
        family::FILE_REFERRER => media::apply::moved::remove_referrer(key, row, changes),
        _ => {
            changes.delete(*key);
            unlist(shard, key, row, changes)
        }
    }
}

/// Writes a row, without the values that only mean something in its source. `earlier_files` is that of its section.
pub(super) fn put(
    shard: &View<'_>,
    (key, row, body): (Key, Row, Option<BodyRef>),
    earlier_files: &[u64],
    changes: &mut Changes,
) -> Stepped<()> {
    let mut value = row.header.clone();
    match key.family {
        family::PROFILE => {
            let owner: Profile = decode(&row)?;
            changes.put(directory::user_key(&owner, List::Users), &());
            if owner.ban.is_some() || owner.mute.is_some() {
                changes.put(directory::user_key(&owner, List::Sanctioned), &());
            }
        }
        family::GROUP => {
            let group: Group = decode(&row)?;
            if !group.is_deleted {
                changes.put(directory::group_entry_key(&group), &());
            }
        }
        family::FILE => {
            let has_contents = !earlier_files.contains(&key.number(0));
            return media::apply::moved::put_file(shard, decode(&row)?, has_contents, changes);
        }
        family::FILE_REFERRER => {
            return media::apply::moved::put_referrer(shard, &key, decode(&row)?, changes);
        }
        family::OVERLAY => {
            let overlay = Overlay {
                counted_at: 0,
                ..decode(&row)?
            };
            let edit = Key::new(key.inbox, family::GROUP_EDIT, key.sub());
            if overlay.deleted && shard.has(&edit)? {
                changes.delete(edit);
            }
            value = changes.encode(&overlay);
        }
        family::PUSH => drop(decode::<PushTarget>(&row)?),
        family::EVENT | family::GROUP_LOG | family::GROUP_EDIT => {
            drop(Stored::new(&key, &row).map_err(|_| damaged())?)
        }
        family::THREAD_MARK => {
            let [conversation, root, user] = [0, 8, 16].map(|at| key.number(at));
            let is_at_home = ConversationId(conversation)
                .group()
                .is_some_and(|it| it.key().0 == key.inbox);
            if is_at_home && decode::<thread_mark::Mark>(&row)?.takes_part {
                changes.put(
                    keys::of_shard(family::FOLLOWED_THREAD, &[user, root, conversation]),
                    &(),
                );
            }
        }
        family::DEDUP => {
            // The row counts even if its id is below this shard's low-water mark, but only if it did in its source.
            let answered: Answered = decode(&row)?;
            if answered.position != 0 {
                let position = shard.context.position;
                value = changes.encode(&Answered {
                    position,
                    ..answered
                });
            }
        }
        family::REPORT => {
            // No shard has doubled so often, so resolving the report lowers no reporter's count.
            value = changes.encode(&Reported {
                doublings: u32::MAX,
                ..decode(&row)?
            });
        }
        _ => {}
    }
    if value.len() > MAX_VALUE_BYTES {
        return Err(damaged());
    }
    changes.put_bytes(key, value, body);
    Ok(())
}

/// Records in which of this cluster's shards a group has members, given the inbox keys of all of them.
pub(super) fn count_members(
    shard: &View<'_>,
    home: InboxKey,
    members: impl Iterator<Item = u64>,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = group::group_key_at(home);
    let mut row: Group = match changes.written(&key)? {
        Some(row) => row,
        None => {
            let mut row = shard.load(&key)?.ok_or_else(damaged)?;
            // A rewrite may have masked the row on some replicas.
            masks::of(shard).group(&mut row)?;
            row
        }
    };
    let (map, mut shards) = (shard.map(), BTreeMap::new());
    for member in members {
        *shards.entry(map.shard_of(InboxKey(member))).or_default() += 1;
    }
    groups::apply::shards::store_shards(&mut row, &shards);
    row.doublings = map.doublings();
    if row.encoded_len() > MAX_VALUE_BYTES {
        let wide = format!(
            "the group {} has members in too many shards of this cluster",
            GroupId(row.group)
        );
        return refuse(Code::LimitExceeded, wide);
    }
    changes.put(key, &row);
    Ok(())
}
