//! Applies the steps of exports and imports.

mod cut;
mod derived;
mod import;
mod rows;

use chat_proto::{error::Code, ids::InboxKey};

use crate::replication::store::Key;
use crate::rpc::service::Reply;
use crate::rpc::service::app_move::MoveReply;
use crate::schema::command::app_move::{AppMove, Ending, MoveStep};
use crate::schema::command::compaction::Merge;
use crate::schema::rows::app_move::Moves;
use crate::schema::rows::keys;
use crate::schema::rows::{erasure, family, progress};
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::Notice;

/// The app and the export that a step is for.
#[derive(Clone, Copy)]
struct Subject<'a> {
    name: &'a str,
    /// The hash of the name.
    app: u64,
    export: u64,
}

/// Applies an AppMove command.
pub(crate) fn apply(shard: &View<'_>, command: &AppMove, changes: &mut Changes) -> Stepped<()> {
    let of = Subject {
        name: &command.app,
        app: Subscription::hash_of(&command.app),
        export: command.export,
    };
    let (old, mut reply) = (Moves::load(shard)?, MoveReply::default());
    let mut moves = old.clone();
    match &command.step {
        Some(MoveStep::Pause(base)) => cut::pause(shard, of, base, &mut moves)?,
        Some(MoveStep::Cut(())) => cut::ask_for_flush(shard, of, &mut moves)?,
        Some(MoveStep::Resume(())) => cut::renew(shard, of, true, &mut moves)?,
        Some(MoveStep::Renew(())) => cut::renew(shard, of, false, &mut moves)?,
        Some(MoveStep::End(())) => {
            (moves.exports).retain(|it| (it.app, it.id) != (of.app, of.export))
        }
        Some(MoveStep::Lock(lock)) => reply = import::lock(shard, of, lock, &mut moves, changes)?,
        Some(MoveStep::Discard(inboxes)) => {
            import::discard(shard, of, inboxes, &mut moves, changes)?
        }
        Some(MoveStep::DeleteReports(())) => {
            reply.is_busy = import::delete_reports(shard, of, changes)?
        }
        Some(MoveStep::Mask(list)) => import::mask(shard, of, list, changes)?,
        Some(MoveStep::Store(sections)) => {
            let source = import::begin_change(shard, of, changes)?;
            import::check_nothing_lost(shard, of)?;
            reply = rows::store(shard, of, source, sections, changes)?;
        }
        Some(MoveStep::Unlock(ending)) => import::unlock(
            shard,
            of,
            Ending::try_from(*ending).unwrap_or_default(),
            &mut moves,
            changes,
        )?,
        None => return refuse(Code::InvalidArgument, "the request names no step"),
    }
    store(shard, &old, &moves, changes);
    changes.reply(Reply::Move(Box::new(reply)));
    Ok(())
}

fn store(shard: &View<'_>, old: &Moves, new: &Moves, changes: &mut Changes) {
    if old == new {
        return;
    }
    changes.put(Moves::key(), new);
    changes.notice(Notice::Moves);
    let stops_apps = !new.locked.is_empty() || new.exports.iter().any(|it| it.is_paused);
    let imports = !new.locked.is_empty();
    let settings = shard.settings();
    if let Some(old) =
        settings.filter(|it| it.stops_apps != stops_apps || imports && !it.has_imports)
    {
        let mut settings = old.clone();
        settings.stops_apps = stops_apps;
        settings.has_imports |= imports;
        changes.put(keys::settings(), &settings);
        changes.notice(Notice::Settings(settings));
    }
}

/// Does what waits for a flush, and forgets the exports that have run out. The caller hides the deleted inboxes before it
/// applies the next entry.
pub(crate) fn flush(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let (old, position) = (Moves::load(shard)?, shard.context.position);
    let mut moves = old.clone();
    moves.exports.retain(|it| it.is_live(shard.context.ts_ms));
    for export in moves.exports.iter_mut().filter(|it| it.wants_flush) {
        let expired_through = progress::progress(shard)?.expired_through;
        // An import cannot remove single events, so it needs the whole of each inbox that may have lost some.
        if export.expired_through != expired_through {
            (export.since, export.expired_through) = (0, expired_through);
        }
        (export.position, export.wants_flush) = (position - 1, false);
    }
    // After a split, both halves have the list.
    moves
        .discarding
        .retain(|it| shard.owns(InboxKey(*it)).is_ok());
    if !moves.discarding.is_empty() {
        for inbox in moves.discarding.drain(..) {
            let floor = Key::posting(keys::SHARD.0, family::INBOX_FLOOR, inbox, position - 1);
            changes.put(floor, &());
        }
        let mut state = match changes.written(&erasure::state_key())? {
            Some(state) => state,
            None => erasure::load_state(shard)?,
        };
        state.emptied_at = position;
        changes.put(erasure::state_key(), &state);
    }
    store(shard, &old, &moves, changes);
    Ok(())
}

/// Ends the exports whose runs an accepted merge takes. A leader plans that on a full disk, or once they have run out.
pub(crate) fn after_merge(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    let old = Moves::load(shard)?;
    let mut moves = old.clone();
    (moves.exports).retain(|it| merge.inputs.iter().all(|run| run.position > it.position));
    store(shard, &old, &moves, changes);
    Ok(())
}
