//! Passes the facts of a command that was just applied to the features that react to them. Those can still
//! refuse the command.

use crate::features::media::apply::{lifetime, uses};
use crate::features::{mentions, pins, queues, threads};
use crate::schema::command::Command;
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Change, Fact, Outcome, References};
use crate::shard::outbox::Outboxes;

/// Writes the rows of threads, pins, mentions and files, and queues webhooks and notifications.
pub(crate) fn react_to_facts(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Stepped<()> {
    // The facts of one command are the same change in different logs.
    let first = changes.facts.first();
    let mut references = first
        .and_then(|it| References::decode_body(it.change, shard.context.body))
        .unwrap_or_default();
    let blockers = match command {
        Command::Send(send) => &send.blockers[..],
        Command::Operation(op) => &op.blockers,
        _ => &[],
    };
    references.mentions.retain(|it| !blockers.contains(it));
    let counts_references = shard.context.rules.counts_file_references();
    if counts_references {
        uses::follow(shard, command, &references, changes)?;
    }
    let is_counted = match command {
        Command::Deliver(it) => it.has_counted_files(),
        _ => counts_references,
    };
    let mut entries = Vec::new();
    for at in 0..changes.facts.len() {
        let fact = changes.facts[at];
        index_fact(shard, command, &fact, &references, changes)?;
        if !is_counted && references.file_urls().next().is_some() {
            let is_origin = at == 0 && !matches!(command, Command::Deliver(_));
            entries.extend(lifetime::bind_message(
                shard,
                &fact,
                is_origin,
                &references,
                changes,
            )?);
        }
    }
    if let Command::Send(send) = command {
        entries.extend(queues::apply::mention::entries(
            shard,
            send,
            &references,
            changes,
        )?);
    }
    // A repeated command has written nothing.
    let picture = new_picture(command).filter(|_| !counts_references && !changes.writes.is_empty());
    entries.extend(picture.and_then(|(url, by)| lifetime::keep(shard, url, by)));
    if !entries.is_empty() {
        Outboxes::push_all(shard, entries, changes)?;
    }
    queues::apply::notify::queue_events(shard, command, &references, changes)
}

/// The picture of a user or a group that a command sets, and the user who sets it unless the backend does.
fn new_picture(command: &Command) -> Option<(&str, Option<u64>)> {
    match command {
        Command::Account(Account {
            user,
            name,
            change: Some(AccountChange::Profile(it) | AccountChange::CheckedProfile(it)),
            ..
        }) => Some((it.avatar_url.as_deref()?, name.is_empty().then_some(*user))),
        Command::GroupOp(op) => Some((op.avatar_url()?, (!op.by_server).then_some(op.actor))),
        _ => None,
    }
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
