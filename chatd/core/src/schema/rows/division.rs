//! Decides which of a shard's own rows it keeps after a doubling.

use std::ops::RangeInclusive;

use chat_proto::ids::{ShardId, mix64};

use super::moderation::ReportId;
use super::{Division, family};
use crate::replication::placement::map::ShardMap;
use crate::replication::store::Key;

/// Whether a row of inbox 0 belongs to the shard with these inbox keys. Reads hide the other rows and merges drop
/// them, so the answer for a key must never change.
#[must_use]
pub fn keeps_shard_row(key: &Key, own: &RangeInclusive<u64>) -> bool {
    family::of(key.family).is_none_or(|family| match family.division {
        Division::ByKey(offset) => own.contains(&key.number(offset)),
        Division::ById(offset) => own.contains(&mix64(key.number(offset))),
        Division::WithMessage => {
            let id = ReportId {
                msg_id: key.number(8).cast_signed(),
                reporter: key.number(16),
                conversation: key.number(24),
            };
            own.contains(&id.home().0)
        }
        Division::WithOwner
        | Division::WithEvent
        | Division::Copied
        | Division::Emptied
        | Division::ParentOnly
        | Division::SystemOnly => true,
    })
}

/// The shard that had the keys of `shard` after so many doublings.
pub(crate) fn ancestor(map: &ShardMap, shard: ShardId, doublings: u32) -> ShardId {
    let count = map.initial_count() << doublings.min(map.doublings());
    map.lineage(shard).find(|it| it.0 <= count).unwrap_or(shard)
}

/// The shards that now have the keys which `shard` had after so many doublings.
pub(crate) fn descendants(
    map: &ShardMap,
    shard: ShardId,
    doublings: u32,
) -> impl Iterator<Item = ShardId> + use<> {
    let count = map.initial_count() << doublings.min(map.doublings());
    (shard.0..=map.count()).step_by(count.into()).map(ShardId)
}
