//! Lets the replicas of a shard agree that a restore has lost it, and gives it the apps' permissions again.

use std::collections::BTreeSet;

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::command::permissions::{PolicyChange, home_of};

use super::retry::POLL;
use crate::peer::Membership;
use crate::settings::Loss;
use crate::shards::caller::Caller;

/// Waits until every replica of the `lost` shards is downloaded, and returns the first node that has some of them
/// intact, with those. An object can be damaged or repaired between two downloads.
pub(super) async fn find_intact(
    lost: &BTreeSet<u16>,
    membership: &Membership,
) -> Option<(String, BTreeSet<u16>)> {
    let voters = membership.record()?.initial_voters();
    for (node, member) in membership.members() {
        let mut shared = lost.clone();
        shared.retain(|shard| {
            voters[usize::from(*shard)]
                .iter()
                .any(|it| it.node == node.0)
        });
        if shared.is_empty() || node == membership.node() {
            continue;
        }
        tracing::warn!(
            peer = member.address,
            "the restore waits for a peer to accept the same loss; if that node is gone for good, restore into a new cluster"
        );
        let theirs = loop {
            let answers = membership.discovery().probe(&member.address).await;
            if let Some(theirs) = answers
                .into_iter()
                .find_map(|it| it.lost_shards.filter(|_| it.node == member.node))
            {
                break theirs;
            }
            tokio::time::sleep(POLL).await;
        };
        if !shared.is_subset(&theirs) {
            return Some((member.address, &shared - &theirs));
        }
    }
    None
}

/// Denies again what the intact shards deny. Returns whether the named shards had all of that already.
pub(super) async fn copy_permissions(accepted: &[Loss], caller: &Caller) -> Result<bool, Refusal> {
    let (named, intact): (Vec<ShardId>, Vec<_>) = caller
        .map()
        .shards()
        .partition(|it| accepted.contains(&Loss::Shard(it.0)));
    let mut is_complete = true;
    // A named shard may be intact too.
    for source in intact
        .get(..1)
        .filter(|_| !named.is_empty())
        .unwrap_or(&named)
    {
        let mut next = Some(0);
        while let Some(from) = next
            && let Reply::Policy(policy) = caller
                .call(*source, Call::Read(Query::NextPolicy { from }))
                .await?
        {
            let (app, deny) = (policy.app, policy.denied);
            for shard in &named {
                let own = caller
                    .call(*shard, Call::Read(Query::Policy { app }))
                    .await?;
                if matches!(own, Reply::Policy(own) if own.version == 0) {
                    caller
                        .call_home(
                            home_of(app),
                            Call::Policy(PolicyChange {
                                explicit: None,
                                app,
                                allow: 0,
                                deny,
                                limits: policy.limits,
                                webhooks: policy.webhooks,
                            }),
                        )
                        .await?;
                    is_complete = false;
                    break;
                }
            }
            next = app.checked_add(1);
        }
    }
    Ok(is_complete)
}
