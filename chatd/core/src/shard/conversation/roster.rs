//! Reads which members of a group have their inboxes in this shard.

use chat_proto::ids::{GroupId, UserId};

use crate::replication::store::{Key, Range, Row, ShardStore, Unreadable};
use crate::schema::rows::{family, group, keys};
use crate::schema::view::{Members, Stepped, View};

/// Reads the members of a group who are in this shard, ordered by inbox key.
pub(crate) fn read_members(shard: &View<'_>, group: GroupId) -> Stepped<Members> {
    shard.roster(group, || read_pages(shard, group).map(Members::from))
}

fn read_pages(shard: &View<'_>, group: GroupId) -> Stepped<Vec<UserId>> {
    let mut page = page_range(group, None);
    let mut members = Vec::new();
    loop {
        let rows = shard.range(&page)?;
        members.reserve(rows.len());
        for (key, row) in &rows {
            members.push(decode_user(key, row)?);
        }
        match rows.last() {
            Some((last, _)) if rows.len() == page.limit => page = page_range(group, Some(last)),
            _ => return Ok(members),
        }
    }
}

/// The most roster rows that are read at once.
pub(crate) const ROSTER_PAGE: usize = 4096;

pub(crate) fn page_range(group: GroupId, after: Option<&Key>) -> Range {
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

/// Decodes only the user of a roster row, because a fan-out needs no names.
pub(crate) fn decode_user(key: &Key, row: &Row) -> Result<UserId, Unreadable> {
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    struct User {
        #[prost(fixed64, tag = "1")]
        user: u64,
    }
    let row: User =
        prost::Message::decode(&row.header[..]).map_err(|error| keys::no_value(key, &error))?;
    Ok(UserId(row.user))
}

/// Reads at most `limit` members of a group who are in this shard, starting after `after`. Typing needs them, because
/// it is shown only to members.
pub(crate) fn read_page(
    store: &impl ShardStore,
    group: GroupId,
    after: Option<UserId>,
    limit: usize,
) -> Result<Vec<UserId>, Unreadable> {
    let after = after.map(|user| group::roster_key(group, user.key()));
    store
        .range(&Range {
            limit,
            ..page_range(group, after.as_ref())
        })?
        .iter()
        .map(|(key, row)| decode_user(key, row))
        .collect()
}
