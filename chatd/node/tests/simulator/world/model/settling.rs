//! Waits until the cluster has applied a change everywhere. It looks into the nodes, because no
//! request can ask all shards at one instant.

use chatd_core::base::level::Level;
use chatd_core::replication::store::ReadRows as _;
use chatd_core::schema::rows::keys::{self, OutboxState, Source, Values as _};
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::rows::{family, progress};
use chatd_core::schema::settings::Settings;

use super::*;

impl World {
    fn all_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..=self.map.count()).map(ShardId)
    }

    /// A leader of the shard, if every node that believes it leads has applied all committed entries.
    fn current_leader(&self, shard: ShardId) -> Option<&Process> {
        let mut leaders = self.nodes.iter().filter(|it| it.leads(shard));
        let is_current = |node: &Process| {
            let mut shards = node.worker(shard).unwrap().host().brief_status();
            shards.any(|it| it.shard == shard && it.applied >= self.ledger.applied(shard))
        };
        leaders.clone().all(is_current).then(|| leaders.next())?
    }

    /// Returns `None` unless the leaders have applied every entry of every outbox.
    fn outboxes_are_applied(&self) -> Option<()> {
        let store = |shard| {
            self.current_leader(shard)?
                .worker(shard)?
                .host()
                .store(shard)
        };
        let stores: Vec<_> = self.all_shards().map(store).collect::<Option<_>>()?;
        let outboxes = keys::all(keys::SHARD, family::OUTBOX_STATE, &[], stores.len());
        for (source, store) in self.all_shards().zip(&stores) {
            for (key, row) in store.range(&outboxes).ok()? {
                let outbox: OutboxState = keys::decode(&key, &row).unwrap();
                let destination = stores[(key.number(0) >> 48) as usize];
                let applied = destination.load::<Source>(&keys::source(source)).ok()?;
                if applied.unwrap_or_default().applied < outbox.last + outbox.shift {
                    return None;
                }
            }
        }
        Some(())
    }

    fn settings_of(&self, shard: ShardId) -> Option<Settings> {
        let store = self
            .current_leader(shard)?
            .worker(shard)?
            .host()
            .store(shard)?;
        current(store).ok()?
    }

    /// The lowest feature level of the shards. A shard without a current leader counts as the lowest.
    pub(super) fn level_of_shards(&self) -> Level {
        let levels = self
            .all_shards()
            .map(|it| Some(self.settings_of(it)?.level()));
        levels.min().flatten().unwrap_or_default()
    }

    /// The last applied log index of each data shard.
    pub(super) fn positions(&self) -> BTreeMap<ShardId, u64> {
        let shards = self.all_shards().skip(1);
        shards.map(|it| (it, self.ledger.applied(it))).collect()
    }

    /// The index up to which retention has expired a shard's log.
    pub(in crate::world) fn floor_of(&self, shard: ShardId) -> Option<u64> {
        let store = self
            .current_leader(shard)
            .and_then(|it| it.worker(shard)?.host().store(shard));
        let progress = store.and_then(|it| progress::progress(it).ok());
        progress.map(|it| it.expired_through)
    }
}

impl Driven<'_> {
    /// Waits until every shard has applied the effects of all committed commands.
    pub(super) async fn settle(&self) {
        let is_settled = async || {
            let applied = self.world().outboxes_are_applied();
            applied.ok_or_else(|| "rest: an outbox is never applied".to_owned())
        };
        self.until(10, is_settled).await;
    }

    /// Waits until every shard has settings that pass a test. `propose` asks for them meanwhile.
    pub(super) async fn await_settings(
        &self,
        is_wanted: impl Fn(&Settings) -> bool,
        propose: impl Fn(&mut World),
    ) {
        let are_applied = async || {
            let mut world = self.world();
            let lacks = |it: &ShardId| !world.settings_of(*it).is_some_and(|it| is_wanted(&it));
            let Some(shard) = world.all_shards().find(lacks) else {
                return Ok(());
            };
            propose(&mut world);
            Err(format!(
                "rule 10: shard {shard} never gets the new settings"
            ))
        };
        self.until(50, are_applied).await;
    }
}
