//! Queues the webhooks and notifications of a command that was just applied.

use super::{tokens, webhooks};
use crate::base::rules::Rules;
use crate::schema::command::Command;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::References;

/// Queues the webhooks and notifications that follow from a command which was just applied.
pub(crate) fn queue_events(
    shard: &View<'_>,
    command: &Command,
    references: &References,
    changes: &mut Changes,
) -> Stepped<()> {
    if shard.context.rules < Rules::Three {
        return Ok(());
    }
    if webhooks::exist(shard) {
        webhooks::queue_command(shard, command, changes)?;
    }
    if !changes.pushed.is_empty() {
        super::push::enqueue(shard, &references.mentions, changes)?;
    }
    if shard.context.rules.push_tokens_have_owners() {
        tokens::update_owners(shard, command, changes)?;
    }
    Ok(())
}
