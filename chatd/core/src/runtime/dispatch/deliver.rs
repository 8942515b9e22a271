//! Applies outbox entries at their destination, in order and exactly once per source.
//!
//! Invariants:
//! - The applied number of a source never falls, whatever its incarnation.
//! - It skips only numbers that the source has seen confirmed, which this shard has therefore lost.

use super::outbox::apply_entry;
use crate::schema::command::outbox::Deliver;
use crate::schema::rows::keys::{self, Source, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::effects::Notice;
use crate::shard::outbox::shard_id;

/// Applies an outbox entry or a handshake at its destination, unless it is a duplicate or follows a gap.
pub(crate) fn deliver(shard: &View<'_>, deliver: &Deliver, changes: &mut Changes) -> Stepped<()> {
    let from = shard_id(deliver.source)?;
    let key = keys::source(from);
    let known: Option<Source> = shard.load(&key)?;
    let mut source = known.unwrap_or(Source {
        incarnation: deliver.incarnation,
        applied: 0,
        since_ms: deliver.since_ms,
    });
    let applied = |source: &Source, previous| Notice::Applied {
        source: from,
        incarnation: source.incarnation,
        number: source.applied,
        previous,
    };
    let put = |source: &Source, changes: &mut Changes| {
        let before = known.map_or(0, |it| it.applied);
        debug_assert!(
            (before..=before.max(deliver.confirmed) + 1).contains(&source.applied),
            "{source:?} does not follow {known:?}"
        );
        changes.put(key, source);
    };
    if deliver.number == 0 {
        // This is a handshake: a new incarnation asks what is applied, and sends no entry before it knows.
        if source.incarnation != deliver.incarnation {
            if deliver.since_ms <= source.since_ms {
                changes.notice(Notice::Duplicate { id: None });
                return Ok(());
            }
            source.incarnation = deliver.incarnation;
            source.since_ms = deliver.since_ms;
        }
        put(&source, changes);
        changes.notice(applied(&source, Some(source.applied)));
        return Ok(());
    }
    if source.incarnation != deliver.incarnation {
        // The entry is from an old incarnation, or from one that has not done its handshake.
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    if deliver.number <= source.applied {
        changes.notice(Notice::Duplicate { id: None });
        changes.notice(applied(&source, None));
        return Ok(());
    }
    if deliver.confirmed > source.applied && deliver.confirmed < deliver.number {
        changes.notice(Notice::OutboxGap {
            source: from,
            from: source.applied + 1,
            to: deliver.confirmed,
        });
        source.applied = deliver.confirmed;
        put(&source, changes);
    }
    if deliver.number == source.applied + 1 {
        apply_entry(shard, deliver, changes)?;
        source.applied = deliver.number;
        put(&source, changes);
    }
    // An entry after a gap is not applied. The answer tells the source where to resend from.
    changes.notice(applied(&source, None));
    Ok(())
}
