//! Gives the shards that a restore has lost the apps' permissions, of which every shard has a copy.

use chat_proto::{error::Refusal, ids::ShardId};
use chatd_core::{
    features::permissions::command::{PolicyChange, home_of},
    service::{Call, Query, Reply},
};

use crate::{caller::Caller, settings::Loss};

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
                                app,
                                allow: 0,
                                deny,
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
