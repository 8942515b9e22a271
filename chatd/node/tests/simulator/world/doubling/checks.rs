//! Checks the shards at the decision of a doubling, and at rest after a split.

use chat_proto::ids::InboxKey;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::store::{Key, ReadRows as _};
use chatd_core::schema::rows::division::keeps_shard_row;
use chatd_core::schema::rows::family;
use chatd_core::schema::rows::keys::{self, OutboxState};
use chatd_core::schema::rows::settings::current;
use logstore::inspect;

use super::*;

impl World {
    /// When the map doubles, a shard has committed a seal, and has nothing left to deliver.
    pub(super) fn check_seal(&mut self, shard: ShardId) {
        let order = self.ledger.last_order(shard);
        let seal = order.filter(|(_, it)| it.phase() == Phase::Seal && it.epoch == self.map.epoch);
        let Some((position, _)) = seal else {
            panic!("doubling: the map doubles before shard {shard} commits a seal");
        };
        let has_applied = |it: &&Process| {
            it.status(shard)
                .is_some_and(|it| it.applied >= position && it.stopped.is_none())
        };
        for node in self.nodes.iter().filter(has_applied) {
            let store = node.worker(shard).unwrap().host().store(shard).unwrap();
            let rows = |family| store.range(&keys::all(keys::SHARD, family, &[], usize::MAX));
            // A corrupt segment cannot be read.
            let (Ok(settings), Ok(outboxes), Ok(marks)) = (
                current(store),
                rows(family::OUTBOX_STATE),
                rows(family::PENDING_MARK),
            ) else {
                continue;
            };
            assert!(
                settings.unwrap().is_sealed(),
                "doubling: the map doubles although shard {shard} has refused its seal"
            );
            let mut outboxes = outboxes
                .iter()
                .map(|(key, row)| keys::decode::<OutboxState>(key, row).unwrap());
            assert!(
                outboxes.all(|it| it.confirmed == it.last) && marks.is_empty(),
                "doubling: the map doubles before shard {shard} has drained"
            );
            self.happened.once(Event::CheckedSeal);
        }
    }

    /// At rest, each replica has the newest map and no seal, only its own rows, and the same segments as its peers.
    pub(in crate::world) fn check_division(&self, shard: ShardId) {
        let is_own = |key: &Key| match key.inbox {
            _ if shard == SYSTEM => true,
            0 => keeps_shard_row(key, &self.map.keys_of(shard)),
            inbox => self.map.shard_of(InboxKey(inbox)) == shard,
        };
        let mut digests = BTreeSet::new();
        for node in self.whole_copies(shard) {
            let store = node.worker(shard).unwrap().host().store(shard).unwrap();
            let (settings, store) = (current(store).unwrap().unwrap(), store.shard());
            assert!(
                settings.map() == self.map && !settings.is_sealed(),
                "doubling: shard {shard} keeps a seal or an old map\n{settings:?}"
            );
            let shown = node.rows(shard).into_iter().find(|(key, _)| !is_own(key));
            assert_eq!(shown, None, "doubling: shard {shard} shows a foreign row");
            for path in store.segments().map(|it| it.path_in(store.key())) {
                let read = inspect::rows(&node.config.storage, &path, |key, row| {
                    assert!(
                        row.is_none() || is_own(&key),
                        "doubling: shard {shard} stores a foreign row\n{key:?} in {path}"
                    );
                });
                assert!(
                    read.is_ok() || node.harmed.contains(&path),
                    "doubling: {read:?}"
                );
            }
            digests.insert(Vec::from_iter(
                store.segments().map(|it| (it.id(), it.digest)),
            ));
        }
        assert!(
            digests.len() == 1,
            "doubling: the replicas of shard {shard} have different segments"
        );
    }
}
