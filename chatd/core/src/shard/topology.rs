//! Stores the topology in shard 0. It takes a row for each member, removed node and shard, because
//! a value holds at most 4 KiB.

use chat_proto::error::Code;
use prost::Message;

use super::changes::Changes;
use super::effects::Notice;
use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};
use crate::replication::topology::change::{Report, TopologyChange};
use crate::replication::topology::split::Stage;
use crate::replication::topology::{ShardPlacement, Topology};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};

/// The row of the fields that are not lists.
const HEAD: u8 = 5;
const MEMBER: u8 = 6;
const REMOVED: u8 = 7;
const SHARD: u8 = 8;
/// The members at bootstrap, if they do not fit into the row of the member list.
pub(super) const REGISTERED: u8 = 9;

pub(super) fn key(kind: u8, id: u64) -> Key {
    let mut sub = [kind; 9];
    sub[1..].copy_from_slice(&id.to_be_bytes());
    Key::new(keys::SHARD.0, family::SETTINGS, &sub)
}

/// All rows of one kind, in the order of their ids.
pub(super) fn list<M: Message + Default, E: From<Unreadable>>(
    kind: u8,
    range: impl Fn(&Range) -> Result<Vec<(Key, Row)>, E>,
) -> Result<Vec<M>, E> {
    let rows = range(&Range {
        from: key(kind, 0),
        to: key(kind, u64::MAX),
        direction: Direction::Rising,
        limit: usize::MAX,
        body_bytes: usize::MAX,
    })?;
    let values = rows.iter().map(|(key, row)| keys::decode(key, row));
    Ok(values.collect::<Result<_, _>>()?)
}

pub(super) fn load<E: From<Unreadable>>(
    range: impl Fn(&Range) -> Result<Vec<(Key, Row)>, E>,
) -> Result<Option<Topology>, E> {
    let Some(head) = list(HEAD, &range)?.pop() else {
        return Ok(None);
    };
    Ok(Some(Topology {
        members: list(MEMBER, &range)?,
        removed: list(REMOVED, &range)?,
        shards: list(SHARD, &range)?,
        ..head
    }))
}

/// The topology, if shard 0 has stored one.
pub fn read(store: &impl ReadRows) -> Result<Option<Topology>, Unreadable> {
    load(|range| store.range(range))
}

/// The revision of the stored topology, or 0 without one. It reads one row.
pub fn revision(store: &impl ReadRows) -> Result<u64, Unreadable> {
    let head: Option<Topology> = list(HEAD, |range| store.range(range))?.pop();
    Ok(head.map_or(0, |head| head.revision))
}

pub(crate) fn change(
    shard: &View<'_>,
    change: &TopologyChange,
    changes: &mut Changes,
) -> Stepped<()> {
    let old = load(|range| shard.range(range))?.unwrap_or_default();
    match old.apply(change) {
        Ok(new) if new == old => {}
        Ok(new) => put(&old, new, changes),
        Err(refusal) => return refuse(Code::InvalidArgument, refusal.to_string()),
    }
    Ok(())
}

/// The stage of the split in the stored topology. It reads one row.
pub(crate) fn split_stage(rows: &impl keys::Values) -> Result<Stage, Unreadable> {
    Ok(rows
        .load::<Topology>(&key(HEAD, 0))?
        .unwrap_or_default()
        .split_stage())
}

/// Writes the rows that differ.
pub(super) fn put(old: &Topology, mut new: Topology, changes: &mut Changes) {
    // A forced recovery takes back a doubling that no shard has begun.
    for number in new.shards.len()..old.shards.len() {
        changes.delete(key(SHARD, number as u64));
    }
    for member in std::mem::take(&mut new.members) {
        if old.member(member.id()) != Some(&member) {
            changes.put(key(MEMBER, member.id()), &member);
        }
    }
    for node in std::mem::take(&mut new.removed) {
        if !old.is_removed(node) {
            changes.delete(key(MEMBER, node));
            changes.put(key(REMOVED, node), &node);
        }
    }
    for (number, placement) in (0..=u16::MAX).zip(std::mem::take(&mut new.shards)) {
        if old.shard(number) != Some(&placement) {
            changes.put(key(SHARD, number.into()), &placement);
        }
    }
    changes.put(key(HEAD, 0), &new);
    changes.notice(Notice::Topology);
}

pub(crate) fn report(shard: &View<'_>, report: &Report, changes: &mut Changes) -> Stepped<()> {
    let row = key(SHARD, report.shard.into());
    let head: Option<Topology> = shard.load(&key(HEAD, 0))?;
    let placement: Option<ShardPlacement> = shard.load(&row)?;
    if let Some((mut head, mut placement)) = head.zip(placement)
        && report.placement.revision > placement.reported.revision
    {
        placement.reported = report.placement.clone();
        head.revision += 1;
        changes.put(row, &placement);
        changes.put(key(HEAD, 0), &head);
        changes.notice(Notice::Topology);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chat_proto::ids::ShardId;

    use super::*;
    use crate::replication::topology::placement::Placement;
    use crate::replication::topology::registry::{RegisteredNode, Registry};
    use crate::replication::topology::tests::{bootstrapped, node};
    use crate::runtime::fixtures::world::World;
    use crate::schema::settings::Bootstrap;

    #[test]
    fn the_rows_hold_what_changes_and_newer_reports_produce() {
        let (mut world, shard) = (World::new(1), ShardId(1));
        let mut expected = Topology::default();
        for change in [
            TopologyChange::initialize(bootstrapped(&[""; 100], 1025, 3)),
            TopologyChange::replace(7, node(200, "")),
            TopologyChange::remove(1),
        ] {
            world.apply(shard, change.clone(), &Bytes::new());
            expected = expected.apply(&change).unwrap_or(expected);
        }
        for revision in [5, 4] {
            let placement = Placement {
                revision,
                ..Placement::default()
            };
            world.apply(
                shard,
                Report {
                    shard: 9,
                    placement,
                },
                &Bytes::new(),
            );
        }
        expected.shards[9].reported.voters.clear();
        expected.shards[9].reported.revision = 5;
        expected.revision = 3;
        assert_eq!(read(&world.stores[&shard]), Ok(Some(expected)));
    }

    #[test]
    fn thirty_nodes_with_long_names_bootstrap() {
        let (mut world, shard) = (World::new(1), ShardId(1));
        let long = |id| RegisteredNode {
            name: format!("chat-{id}.{}.svc.cluster.local", "n".repeat(150)),
            ..node(id, "")
        };
        let registry = Registry {
            name: "chat".into(),
            nodes: (1..=30).map(long).collect(),
        };
        let bootstrap = Bootstrap {
            registry: Some(registry.clone()),
            ..Bootstrap::default()
        };
        world.apply(shard, bootstrap, &Bytes::new());
        let store = &world.stores[&shard];
        let row = store.get(&keys::registry()).unwrap().unwrap();
        assert!(row.header.len() <= keys::MAX_VALUE_BYTES);
        let stored = crate::shard::settings::registry(store).unwrap();
        assert_eq!(stored, Some((registry, Vec::new())));
    }
}
