//! Applies and reads a shard's configuration: the cluster's identity and settings, the shard's voters, and
//! the retention low-water marks of inboxes. All of it arrives through the shard's own log, so that
//! replicas agree.

use std::collections::BTreeSet;

use chat_proto::{error::Code, ids::InboxKey};
use prost::Message;

use super::changes::Changes;
use super::effects::Notice;
use super::{listing, purge, topology};
use crate::access::masks;
use crate::base::level::{Feature, Level};
use crate::base::rules::Rules;
use crate::replication::store::{Key, ReadRows, ShardStore, Unreadable};
use crate::replication::topology::placement::Placement;
use crate::replication::topology::registry::Registry;
use crate::schema::command::compaction::LowWaterMark;
use crate::schema::command::file_references::FileScan;
use crate::schema::command::{self, Command};
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::{self, Head, Incarnation, Values as _};
use crate::schema::rows::removed::ALL_IDS;
use crate::schema::rows::settings::current;
use crate::schema::rows::{erasure, family};
use crate::schema::settings::{Bootstrap, Settings};
use crate::schema::view::{Stepped, View, refuse};

/// Creates the cluster. A repeated command changes nothing.
pub(crate) fn bootstrap(
    shard: &View<'_>,
    bootstrap: &Bootstrap,
    changes: &mut Changes,
) -> Stepped<()> {
    if shard.has(&keys::cluster())? {
        changes.notice(Notice::Duplicate { id: None });
    } else {
        put_bootstrap(bootstrap, changes);
    }
    Ok(())
}

/// Writes the cluster's identity, members and desired placement.
pub(super) fn put_bootstrap(bootstrap: &Bootstrap, changes: &mut Changes) {
    let mut identity = bootstrap.clone();
    let (registry, plan) = (identity.registry.take(), std::mem::take(&mut identity.plan));
    changes.put(keys::cluster(), &identity);
    if let Some(mut registry) = registry {
        if registry.encoded_len() > keys::MAX_VALUE_BYTES {
            for node in registry.nodes.drain(..) {
                changes.put(topology::key(topology::REGISTERED, node.node), &node);
            }
        }
        changes.put(keys::registry(), &registry);
    }
    for (shard, planned) in (0..=chat_proto::ids::MAX_SHARD).zip(&plan) {
        changes.put(keys::plan(shard), planned);
    }
}

/// Merges settings, of which the newer ones win. The first ones also give the shard its first incarnation.
pub(crate) fn settings(shard: &View<'_>, new: &Settings, changes: &mut Changes) -> Stepped<()> {
    if !(1..=u32::from(chat_proto::ids::MAX_SHARD)).contains(&new.shards) {
        return refuse(Code::InvalidArgument, "a map has 1 to 4,095 shards");
    }
    if new.incarnation != 0 && !shard.has(&keys::incarnation())? {
        changes.put(
            keys::incarnation(),
            &Incarnation {
                incarnation: new.incarnation,
                earlier: 0,
                since_ms: shard.context.ts_ms,
            },
        );
    }
    let merged = match shard.settings() {
        Some(old) => old.merged(new),
        None => Some(new.clone()),
    };
    match merged {
        Some(merged) => {
            let had_edits = shard
                .settings()
                .map(Settings::level)
                .filter(|it| it.has(Feature::Edits));
            let purges_names = |level| Rules::written_at(level).purges_group_names();
            if had_edits.is_some_and(|it| !it.has(Feature::Privacy))
                && merged.level().has(Feature::Privacy)
            {
                // The runs may hold texts that only the new level purges.
                purge::schedule_texts(shard, [ALL_IDS], changes)?;
                changes.notice(Notice::PrivacyBegins);
            } else if had_edits.is_some_and(|it| !purges_names(it))
                && purges_names(merged.level())
                && erasure::load_state(shard).map(|it| it.has_erasures || it.deletions > 0)?
            {
                // The runs may hold the reactions of deleted messages and the names of deleted groups, and the WAL
                // the names of erased users.
                purge::schedule_texts(shard, [ALL_IDS], changes)?;
            }
            if had_edits.is_some_and(|it| it.has(Feature::Privacy) && !it.has(Feature::Convergence))
                && merged.level().has(Feature::Convergence)
            {
                purge::schedule_full_round(shard, changes)?;
            }
            if merged.level().has(Feature::PublicTexts)
                && shard
                    .settings()
                    .is_some_and(|it| it.level() < merged.level())
            {
                changes.notice(Notice::LevelRises(merged.level().0));
            }
            listing::start_backfill(shard, merged.level(), changes);
            start_file_scan(shard, merged.level(), changes);
            changes.put(keys::settings(), &merged);
            changes.notice(Notice::Settings(merged));
        }
        None => changes.notice(Notice::Duplicate { id: None }),
    }
    Ok(())
}

/// Starts the search for the earlier uses of files when a shard begins to count them.
fn start_file_scan(shard: &View<'_>, new: Level, changes: &mut Changes) {
    let counts = |level: Level| level.has(Feature::FileReferences);
    let begins = counts(new) && shard.settings().is_some_and(|it| !counts(it.level()));
    if begins && shard.context.shard.0 != 0 {
        let (since_ms, next) = (shard.context.ts_ms, Vec::new());
        changes.put(FileScan::key(), &FileScan { since_ms, next });
    }
}

/// The reason why a node without a cluster configuration keeps a replicated shard down.
pub const MISSING_CLUSTER_CONFIGURATION: &str = "other nodes vote in it, but this node has no cluster configuration: put the \
                                   file CLUSTER of its data directory back";

/// Stores the shard's placement. It is refused unless its revision is the next one.
pub(crate) fn placement(shard: &View<'_>, new: &Placement, changes: &mut Changes) -> Stepped<()> {
    let old: Placement = shard.load(&keys::placement())?.unwrap_or_default();
    if new.revision != old.revision + 1 {
        return refuse(
            Code::InvalidArgument,
            "the placement has changed meanwhile: read it again and retry",
        );
    }
    changes.put(keys::placement(), new);
    Ok(())
}

/// Raises the retention low-water mark of an inbox or the deduplication limit of a group. Neither can fall.
pub(crate) fn low_water_mark(
    shard: &View<'_>,
    low_water_mark: &LowWaterMark,
    changes: &mut Changes,
) -> Stepped<()> {
    let inbox = InboxKey(low_water_mark.inbox);
    let (head_key, profile_key) = (keys::head(inbox), keys::profile(inbox));
    let group_key = Key::new(inbox.0, family::GROUP, &[]);
    if shard.has(&profile_key)? {
        let mut head: Head = shard.load(&head_key)?.unwrap_or_default();
        // The low-water mark cannot pass events that do not exist yet.
        let oldest = low_water_mark.oldest_seq.min(head.seq.saturating_add(1));
        head.oldest_seq = head.oldest_seq.max(oldest);
        head.dedup_before_ms = head.dedup_before_ms.max(low_water_mark.dedup_before_ms);
        changes.put(head_key, &head);
    }
    if let Some(mut row) = shard.load::<Group>(&group_key)? {
        row.dedup_before_ms = row.dedup_before_ms.max(low_water_mark.dedup_before_ms);
        if shard.context.rules.has_privacy() {
            masks::of(shard).group(&mut row)?;
        }
        changes.put(group_key, &row);
    }
    Ok(())
}

/// All generations in a shard's state and log, applied or not. A new generation must differ from all of
/// them.
pub fn generations(store: &impl ShardStore) -> Result<BTreeSet<u32>, Unreadable> {
    let known = current(store)?.map(|settings| settings.generation);
    let mut all: BTreeSet<_> = known.into_iter().collect();
    let entries = (store.first_position()..=store.last_position()).filter_map(|at| store.entry(at));
    for entry in entries.filter(|entry| entry.kind == 0 && !entry.payload.is_empty()) {
        // An entry that cannot be decoded is skipped here. It stops the shard when it is applied.
        let batch = command::decode(&entry.payload).ok();
        let commands = batch.iter().flat_map(|batch| batch.items.iter().flatten());
        all.extend(commands.filter_map(|item| match &item.command {
            Command::Settings(settings) => Some(settings.generation),
            _ => None,
        }));
    }
    Ok(all)
}

/// The cluster's identity; only in shard 0.
pub fn cluster(store: &impl ReadRows) -> Result<Option<Bootstrap>, Unreadable> {
    stored(store, &keys::cluster())
}

/// The member list and the desired placement. Only shard 0 has them, and a standalone node has `None`.
pub fn registry(store: &impl ReadRows) -> Result<Option<(Registry, Vec<Placement>)>, Unreadable> {
    let Some(mut registry) = stored::<Registry>(store, &keys::registry())? else {
        return Ok(None);
    };
    if registry.nodes.is_empty() {
        registry.nodes = topology::list(topology::REGISTERED, |range| store.range(range))?;
    }
    let shards = 0..=chat_proto::ids::MAX_SHARD;
    let plan = shards.map_while(|shard| stored(store, &keys::plan(shard)).transpose());
    Ok(Some((registry, plan.collect::<Result<_, _>>()?)))
}

/// The shard's replicas and their nodes, or `None` if its log has no placement yet and the initial voters hold.
pub fn placed(store: &impl ReadRows) -> Result<Option<Placement>, Unreadable> {
    stored(store, &keys::placement())
}

/// The shard's incarnation; 0 before it has one.
pub fn incarnation(store: &impl ReadRows) -> Result<u64, Unreadable> {
    let row: Option<Incarnation> = stored(store, &keys::incarnation())?;
    Ok(row.map_or(0, |row| row.incarnation))
}

fn stored<M: Message + Default>(store: &impl ReadRows, key: &Key) -> Result<Option<M>, Unreadable> {
    let row = store.get(key)?;
    row.map(|row| keys::decode(key, &row)).transpose()
}

#[cfg(test)]
mod tests;
