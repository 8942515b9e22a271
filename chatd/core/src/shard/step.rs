//! The transition function, which applies one command and what follows from it in other features.

use super::{
    changes::Changes,
    view::{Stop, View},
};
use crate::{command::Command, features::follow_up, store::Unreadable};

/// Collects a command's writes and effects in `changes`. A refused command has only its refusal.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified: nothing may be applied.
pub(super) fn step(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Result<(), Unreadable> {
    changes.clear();
    let applied = command.apply(shard, changes);
    match applied.and_then(|()| follow_up::react_to_facts(shard, command, changes)) {
        Ok(()) => Ok(()),
        Err(Stop::Refused(refusal)) => {
            changes.refuse(refusal);
            Ok(())
        }
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

#[cfg(test)]
mod tests;
