//! Estimates what retention limits would delete, and finds a size limit that cannot protect a volume.

use std::time::Duration;

use chat_admin::{Cause, ErrorCode, Finding, Retention};
use chat_proto::ids::ShardId;
use chatd_core::base::level::Feature;
use chatd_core::rpc::between_shards::size::ShardSize;
use chatd_core::runtime::compaction::Sizes;
use chatd_core::schema::settings::{RETENTION_PAUSED, SettingsChange};
use tokio::time::timeout;

use super::error::ApiError;
use super::state::Admin;
use crate::peer::{Expiries, ExpiryQuery, PeerStatuses};

/// A diagnosis must not wait long for shard 0, which may have lost its quorum.
const SETTINGS_TIMEOUT: Duration = Duration::from_millis(500);

/// The sizes for one replica of all shards.
pub(super) struct Estimate {
    pub stored_bytes: u64,
    pub deleted_bytes: u64,
    /// Why the limits may delete more.
    pub warning: Option<String>,
}

/// What the cluster stores, and what `limits` delete now.
pub(super) async fn estimate(admin: &Admin, limits: Retention) -> Result<Estimate, ApiError> {
    let map = admin.shards()?.map();
    let mut query = ExpiryQuery {
        limits,
        share_bytes: vec![0; map.len()],
    };
    let (mut answers, mut silent) = ask(admin, &query, map.count()).await?;
    let has_size = limits.size_bytes > 0;
    // With a silent shard the even shares stay, which are the lowest possible ones.
    if has_size && silent == 0 && admin.parts.level.get().has(Feature::TotalRetention) {
        let known = answers.iter().map(|(shard, it)| {
            (
                ShardId(*shard),
                ShardSize {
                    bytes: it.counted_bytes,
                    is_untrimmed: it.is_untrimmed,
                },
            )
        });
        let sizes = Sizes::new(map.count(), known);
        query.share_bytes = map
            .shards()
            .map(|it| sizes.share_bytes(it, limits.size_bytes))
            .collect();
        (answers, silent) = ask(admin, &query, map.count()).await?;
    }
    let warning = if silent > 0 && limits != Retention::default() {
        Some(format!(
            "the limits may delete much more, because no replica answers for {silent} of {} shards",
            map.count()
        ))
    } else {
        let text = "the limits may delete more once the split has trimmed the shards, because the copies of shared messages count from then on";
        (has_size && answers.values().any(|it| it.is_untrimmed)).then(|| text.to_owned())
    };
    Ok(Estimate {
        stored_bytes: answers.values().map(|it| it.stored_bytes).sum(),
        deleted_bytes: answers.values().map(|it| it.deleted_bytes).sum(),
        warning,
    })
}

/// The answer of each shard's most current replica, and the number of silent shards. Those count as the largest other one.
async fn ask(
    admin: &Admin,
    query: &ExpiryQuery,
    count: u16,
) -> Result<(Expiries, usize), ApiError> {
    let shards = admin.shards()?;
    let mut answers = query.here(shards).await.ok_or_else(|| {
        let text = "a shard thread did not report its segments in time: try again";
        ApiError::unavailable(ErrorCode::Unavailable, text)
    })?;
    // A local replica may be behind, which matters only if something can be deleted.
    let needs_peers = answers.len() < count.into() || query.limits != Retention::default();
    if let Some(membership) = admin.membership().filter(|_| needs_peers) {
        for (shard, answer) in query
            .elsewhere(membership, shards)
            .await
            .into_iter()
            .flatten()
        {
            let known = answers.entry(shard).or_default();
            *known = answer.max(*known);
        }
    }
    let silent = usize::from(count).saturating_sub(answers.len());
    let largest = answers.values().max_by_key(|it| it.counted_bytes);
    let largest = largest.copied().unwrap_or_default();
    for shard in 1..=count {
        answers.entry(shard).or_insert(largest);
    }
    Ok((answers, silent))
}

/// Reports the smallest volume, if it can fill up before the size limit deletes anything.
pub(super) async fn finding(admin: &Admin, statuses: &PeerStatuses) -> Option<Finding> {
    let settings = timeout(
        SETTINGS_TIMEOUT,
        admin.change_settings(SettingsChange::default()),
    );
    let size_bytes = settings.await.ok()?.ok()?.retention_bytes & !RETENTION_PAUSED;
    let volumes = statuses
        .iter()
        .filter_map(|(node, it)| Some((it.as_ref().ok()?.disk_total_bytes, node)));
    let (volume_bytes, node) = volumes.filter(|(bytes, _)| *bytes > 0).min()?;
    // The WAL, running merges and the reserve need the other half.
    if size_bytes <= volume_bytes / 2 {
        return None;
    }
    let found = format!(
        "the retention size of {} MiB is more than half of the {} MiB volume of node {node}, so busy shards \
         can fill that volume before retention frees anything",
        size_bytes >> 20,
        volume_bytes >> 20
    );
    let advice = "enlarge the volume, or alert on its free space. `chatctl cluster retention --size SIZE --dry-run` \
                  shows what a lower size would delete";
    Some(Finding::new(
        Cause::RetentionExceedsVolume,
        Some(node.clone()),
        found,
        advice.into(),
    ))
}
