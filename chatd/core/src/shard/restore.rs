//! The rows by which a shard from a backup becomes a shard of a new cluster.
//!
//! Every replica writes them before it starts, from the same backup and the same [`Bootstrap`], so the
//! replicas are equal. The outboxes need no new incarnation, because the backup's cut is consistent.

use std::collections::BTreeMap;

use super::changes::Changes;
use super::{backup, settings, topology};
use crate::replication::store::{Range, ReadRows, Unreadable, Write};
use crate::schema::command::backup::Backups;
use crate::schema::rows::settings::current;
use crate::schema::rows::{family, keys};
use crate::schema::settings::{Bootstrap, RETENTION_PAUSED, Settings};

/// The most clusters that a restored one remembers as its ancestors.
const MAX_ANCESTORS: usize = 32;

/// The writes that replace the old cluster's identity, members, placement and generation. A backup
/// is older than its limits expect, so retention is paused unless an older version restores a replica.
pub fn writes(
    store: &impl ReadRows,
    cluster: &Bootstrap,
    pauses_retention: bool,
) -> Result<Vec<Write>, Unreadable> {
    let mut changes = Changes::default();
    let of_old_cluster = Range {
        from: keys::cluster(),
        to: topology::key(topology::REGISTERED, u64::MAX),
        ..keys::all(keys::SHARD, family::SETTINGS, &[], usize::MAX)
    };
    for range in [of_old_cluster, backup::all_progress()] {
        for (key, _) in store.range(&range)? {
            changes.delete(key);
        }
    }
    changes.delete(backup::cut_key());
    let old = current(store)?;
    let old = old.ok_or_else(|| Unreadable("the shard has no settings".to_owned()))?;
    let pause = if pauses_retention {
        RETENTION_PAUSED
    } else {
        0
    };
    let new = Settings {
        retention_age_ms: old.retention_age_ms | pause,
        retention_bytes: old.retention_bytes | pause,
        generation: cluster.generation,
        backup_ended: old.backup_begun,
        seal: None,
        ..old
    };
    changes.put(keys::settings(), &new);
    if settings::cluster(store)?.is_some() {
        settings::put_bootstrap(cluster, &mut changes);
        let old = backup::state(store)?;
        if old.verified.is_some() {
            changes.delete(backup::verified_key());
        }
        let forgotten = (old.ancestors.len() + 1).saturating_sub(MAX_ANCESTORS);
        let ancestors = old.ancestors.into_iter().chain([old.cluster]);
        let jobs = Backups {
            ancestors: ancestors.skip(forgotten).collect(),
            // The old cluster's backups still hold the users whom this one erases.
            oldest_backup_ms: old.oldest_backup_ms,
            destination: old.destination,
            elsewhere_ms: old.elsewhere_ms,
            ..Backups::default()
        };
        changes.put(backup::jobs_key(), &jobs);
    }
    let by_key = changes.writes.into_iter().map(|write| (write.key, write));
    Ok(by_key.collect::<BTreeMap<_, _>>().into_values().collect())
}

/// The only rows of a shard whose loss is accepted. It gets its settings from shard 0, and its new incarnation makes
/// the other shards report how much of its lost outboxes they have applied.
#[must_use]
pub fn writes_of_lost_shard(cluster: &Bootstrap, backup_ms: u64) -> Vec<Write> {
    let mut changes = Changes::default();
    let incarnation = keys::Incarnation {
        incarnation: cluster.generation.into(),
        earlier: 1,
        since_ms: backup_ms + 1,
    };
    changes.put(keys::incarnation(), &incarnation);
    changes.writes.into_iter().collect()
}
