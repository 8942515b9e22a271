//! Passes the facts of a command that was just applied to the features that react to them. Those can still
//! refuse the command.

use crate::features::{mentions, pins, queues, threads};
use crate::schema::command::Command;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Change, Fact, Outcome, References};

/// Writes the rows of threads, pins and mentions, and queues webhooks and notifications.
pub(crate) fn react_to_facts(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Stepped<()> {
    // The facts of one command are the same change in different logs.
    let first = changes.facts.first();
    let references = first
        .and_then(|it| References::decode_body(it.change, shard.context.body))
        .unwrap_or_default();
    for at in 0..changes.facts.len() {
        let fact = changes.facts[at];
        index_fact(shard, command, &fact, &references, changes)?;
    }
    queues::apply::notify::queue_events(shard, command, &references, changes)
}

fn index_fact(
    shard: &View<'_>,
    command: &Command,
    fact: &Fact,
    references: &References,
    changes: &mut Changes,
) -> Stepped<()> {
    let is_pin = matches!(fact.change, Change::Pinned | Change::Unpinned);
    // A blocked pin from a finalized shard counts under any rules.
    if !(shard.context.rules.has_threads() || is_pin && fact.outcome == Outcome::Blocked) {
        return Ok(());
    }
    match fact.change {
        _ if fact.message.is_members_copy() => {}
        Change::Posted { seq } if references.thread != 0 => {
            threads::apply::index_reply(shard, command, fact, seq, references, changes)?
        }
        Change::Deleted => threads::apply::index_deletion(shard, &fact.message, changes)?,
        Change::Pinned | Change::Unpinned => {
            let may_refuse = matches!(command, Command::Operation(_));
            pins::apply::update_lists(shard, fact, may_refuse, changes)?;
        }
        Change::Posted { .. } | Change::Edited { .. } | Change::Hidden | Change::Reacted => {}
    }
    mentions::apply::index_mentions(shard, fact, &references.mentions, changes)
}
