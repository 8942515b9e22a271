//! Passes a command that was just applied to the features that follow messages and operations. They can
//! still refuse it.

use chat_proto::body;
use prost::Message as _;

use super::{
    changes::Changes,
    view::{Stepped, View},
};
use crate::{
    command::{Command, outbox::Effect},
    features::{
        mentions,
        messages::command::Posted,
        operations::{command::Verb, rows::changed_targets},
        pins, queues, threads,
    },
};

/// Writes the rows of threads, pins and mentions, and queues webhooks and notifications.
pub(crate) fn after(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
    if shard.context.rules.has_threads() && !changes.writes.is_empty() {
        index(shard, command, changes)?;
    }
    queues::apply::notify::after(shard, command, changes)
}

fn index(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
    let action = match command {
        Command::Send(_) | Command::ImportMessage(_) => None,
        Command::Operation(op) => Some(&op.action),
        Command::Deliver(it) => match it.effect.as_ref().and_then(|it| it.effect.as_ref()) {
            Some(Effect::SentCopy(_) | Effect::GroupMessage(_)) => None,
            Some(Effect::Operation(copy)) => Some(&copy.action),
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    let content =
        || body::open(shard.context.body).map_or_else(|_| bytes::Bytes::new(), |it| it.content);
    let Some(action) = action else {
        let posted = Posted::decode(&content()[..]).unwrap_or_default();
        if posted.thread != 0 {
            threads::apply::replied(shard, command, &posted, changes)?;
        }
        return mentions::apply::record(shard, command, &posted.mentions, None, changes);
    };
    match action.verb() {
        Verb::Edit => {
            let mentions = mentions::apply::of_edit(&content());
            mentions::apply::record(shard, command, &mentions, Some(action), changes)
        }
        Verb::Delete => changed_targets(&changes.writes)
            .iter()
            .try_for_each(|target| threads::apply::deleted(shard, target, changes)),
        Verb::Pin | Verb::Unpin => {
            let may_refuse = matches!(command, Command::Operation(_));
            changed_targets(&changes.writes)
                .iter()
                .try_for_each(|target| {
                    pins::apply::change(shard, target, action, may_refuse, changes)
                })
        }
        Verb::Hide | Verb::React | Verb::Unreact => Ok(()),
    }
}
