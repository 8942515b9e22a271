//! The assertions that hold for every command, whichever feature applies it. `shard::split` and `shard::dedup` state the
//! invariants.
//!
//! A failed assertion would stop every replica at the same entry, so only builds with debug assertions run these.

use std::borrow::Cow;

use chat_proto::ids::{InboxKey, ShardId};
use prost::Message as _;

use crate::replication::placement::map::SYSTEM;
use crate::replication::store::Key;
use crate::schema::command::Command;
use crate::schema::rows::division::keeps_shard_row;
use crate::schema::rows::{Division, Owner, family, keys};
use crate::schema::settings::Settings;
use crate::schema::settings::seal::SplitOrder;
use crate::schema::view::View;
use crate::shard::changes::Changes;
use crate::shard::effects::{Answer, Notice};

/// Checks the changes of a command against the settings from before it. It reads no row, so it changes no cache.
pub(super) fn check(shard: &View<'_>, command: &Command, changes: &Changes) {
    check_deduplication(command, changes);
    let here = shard.context.shard;
    for key in changes.writes.iter().map(|it| &it.key) {
        assert!(
            family::of(key.family).is_some_and(|it| (it.owner == Owner::Shard) == (key.inbox == 0)),
            "the table of families does not declare {key:?}"
        );
    }
    let Some(old) = shard.settings() else { return };
    // A command that replaces the settings writes by the new ones from then on.
    let mut settings = Cow::Borrowed(old);
    for write in &changes.writes {
        assert!(
            may_write(&settings, here, &write.key),
            "{:?} does not belong to shard {here}",
            write.key
        );
        if let Some(value) = write
            .value
            .as_ref()
            .filter(|_| write.key == keys::settings())
        {
            let new = Settings::decode(&value.header[..]).expect("the command has encoded it");
            check_settings(&settings, &new, command);
            settings = Cow::Owned(new);
        }
    }
    let effects = &changes.effects;
    let is_idle =
        effects.events.is_empty() && effects.outbox.is_empty() && effects.pending.is_empty();
    assert!(
        is_idle || !old.is_sealed(),
        "the sealed shard {here} has applied {command:?}"
    );
}

fn check_settings(old: &Settings, new: &Settings, command: &Command) {
    assert!(new.level >= old.level, "the feature level has fallen");
    if let Command::Split(_) = command {
        assert_eq!(new.map(), old.map().doubled());
        return assert!(new.seal.is_none(), "a Split has left its seal");
    }
    assert_eq!(new.map(), old.map(), "{command:?} has changed the map");
    let is_later = |order: &SplitOrder| old.seal.as_ref().is_none_or(|last| order.is_after(last));
    assert!(
        new.seal == old.seal
            || matches!(command, Command::SplitOrder(order) if is_later(order) && order.epoch == old.epoch),
        "{command:?} has replaced {:?}",
        old.seal
    );
}

fn check_deduplication(command: &Command, changes: &Changes) {
    let effects = &changes.effects;
    let rows = changes
        .writes
        .iter()
        .filter(|it| it.key.family == family::DEDUP)
        .count();
    if effects
        .notices
        .iter()
        .any(|it| matches!(it, Notice::Duplicate { id: Some(_) }))
    {
        assert!(
            rows == 0 && effects.events.is_empty() && effects.outbox.is_empty(),
            "the repeated {command:?} has had an effect"
        );
    } else if matches!(
        (command, &effects.answer),
        (
            Command::Send(_) | Command::Operation(_),
            Some(Answer::Sent(_))
        )
    ) || matches!(&effects.answer, Some(Answer::Group(state)) if !state.duplicate)
    {
        assert_eq!(rows, 1, "{command:?} has not recorded its id once");
    }
}

/// Whether a shard may write a key: only its own after a split, and in shard 0 none that a seal would have to drain.
fn may_write(settings: &Settings, shard: ShardId, key: &Key) -> bool {
    if shard == SYSTEM {
        return family::of(key.family).is_some_and(|it| it.division != Division::Emptied);
    }
    match key.inbox {
        _ if settings.epoch <= 1 => true,
        0 => keeps_shard_row(key, &settings.map().keys_of(shard)),
        inbox => settings.map().shard_of(InboxKey(inbox)) == shard,
    }
}
