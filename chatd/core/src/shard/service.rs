//! Dispatches the commands and reads of the server API, webhooks and push notifications.

use super::{
    changes::Changes,
    credentials, mention, push,
    queue::{read, settle},
    ranking,
    view::{Stepped, View},
    webhooks,
};
use crate::{
    command::{Command, Rules},
    service::{PUSH_QUEUE, Query, Reply},
    store::{ReadRows, Unreadable},
};

/// Applies one of the commands that a [`crate::service::Call`] proposes.
pub(super) fn apply(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
    shard.ready()?;
    match command {
        Command::ApiKeyChange(change) => credentials::api_key(shard, change, changes),
        Command::WebhookChange(change) => credentials::webhook(shard, change, changes),
        Command::RankingChange(change) => ranking::change(shard, change, changes),
        Command::PushChange(change) => push::change(shard, change, changes),
        Command::Replay(replay) => settle::replay(shard, replay, changes),
        Command::Purge(purge) => settle::purge(shard, *purge, changes),
        Command::Settle(outcomes) => {
            let applied = settle::settle(shard, outcomes, changes)?;
            if outcomes.queue == PUSH_QUEUE {
                push::settled(shard, &applied, changes)?;
            }
            Ok(())
        }
        other => unreachable!("command {} is dispatched elsewhere", other.kind()),
    }
}

/// Queues the webhooks and notifications that follow from a command which was just applied.
pub(super) fn notify(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
    if shard.context.rules < Rules::Three {
        return Ok(());
    }
    if webhooks::exist(shard) {
        webhooks::after(shard, command, changes)?;
    }
    if let Command::Send(send) = command {
        mention::send(shard, send, changes)?;
    }
    if !changes.pushed.is_empty() {
        push::enqueue(shard, changes)?;
    }
    Ok(())
}

/// Answers a query at the time `now_ms`.
pub(crate) fn query(store: &impl ReadRows, query: Query, now_ms: u64) -> Result<Reply, Unreadable> {
    match query {
        Query::ApiKeys(id) => credentials::api_keys(store, id),
        Query::Backups { with_progress } => super::backup::query(store, with_progress),
        Query::Endpoints => credentials::endpoints(store),
        Query::Media(query) => super::media::query(store, query, now_ms).map(Reply::Media),
        Query::Erasure(query) => {
            super::user_data::query(store, query).map(|found| Reply::Erasure(Box::new(found)))
        }
        Query::Models => ranking::models(store),
        Query::Queues => read::queues(store),
        Query::DeadLetters {
            queue,
            after,
            limit,
        } => read::dead_letters(store, queue, after, limit).map(Reply::Batch),
        Query::Due { queue, limit } => {
            let mut batch = read::due(store, queue, limit, now_ms)?;
            if queue == PUSH_QUEUE {
                for item in &mut batch.items {
                    push::resolve(store, item)?;
                }
            }
            Ok(Reply::Batch(batch))
        }
    }
}
