//! A shard's steps around the rows of an import.

use chat_proto::{
    error::Code,
    ids::{GroupId, InboxKey, MsgId},
};

use super::{Subject, derived};
use crate::features::app_move::read::{MAX_DISCARDED, no_such_import};
use crate::features::app_move::stages;
use crate::rpc::service::app_move::MoveReply;
use crate::schema::command::app_move::{Ending, Inboxes, MaskList, Stage};
use crate::schema::rows::app_move::{AppImport, ExportCut, Lock, Moves, Origin};
use crate::schema::rows::channel::members_applied_key;
use crate::schema::rows::directory::{self, Entry, List};
use crate::schema::rows::erasure::{self, Erased, State};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::moderation::deleted_key;
use crate::schema::rows::removed::ALL_IDS;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::{compaction, message_id, purge};

/// The most apps that are imported at a time.
const MAX_IMPORTS: usize = 64;
/// The most reports that one command deletes.
const REPORTS_PER_COMMAND: usize = 1_024;

fn load(shard: &View<'_>, of: Subject<'_>) -> Stepped<AppImport> {
    Ok(shard.load(&AppImport::key(of.app))?.unwrap_or_default())
}

fn locked(shard: &View<'_>, of: Subject<'_>) -> Stepped<(AppImport, ExportCut)> {
    let import = load(shard, of)?;
    match import.lock.as_ref().map(|it| it.cut.clone()) {
        Some(cut) if cut.id == of.export => Ok((import, cut)),
        _ => Err(no_such_import().into()),
    }
}

fn generation(shard: &View<'_>) -> u32 {
    shard.settings().map_or(0, |it| it.generation)
}

/// Refuses to go on with an import whose confirmed steps a restore or a loss of data may have taken.
pub(super) fn check_nothing_lost(shard: &View<'_>, of: Subject<'_>) -> Stepped<()> {
    Ok(load(shard, of)?.check_nothing_lost(generation(shard))?)
}

/// Refuses to import a user whom this cluster has erased after the export, and after this `erasure` in the source.
pub(super) fn check_erasure_stays(
    shard: &View<'_>,
    of: Subject<'_>,
    inbox: InboxKey,
    erasure: u64,
) -> Stepped<()> {
    let here = shard.load::<Erased>(&erasure::erased_key(inbox))?;
    if here.is_some_and(|it| it.erasure > erasure.max(of.export)) {
        let undone = "a user was erased in this cluster after the export: export the whole app again, and import it with --replace";
        return refuse(Code::Conflict, undone);
    }
    Ok(())
}

/// Refuses to replace the erasures of a user with weaker ones of the source, unless the operator has asked for that.
pub(super) fn check_erasure_covered(
    import: &AppImport,
    here: Option<Erased>,
    source: Option<Erased>,
) -> Stepped<()> {
    let is_weaker =
        source.map(|it| it.covers_messages_through()) < here.map(|it| it.promised_through());
    let has_account_again = (here.zip(source))
        .is_some_and(|(here, it)| here.erasure > it.erasure && it.taken_after == it.erasure);
    if (is_weaker || has_account_again)
        && !import.lock.as_ref().is_some_and(|it| it.restores_erased)
    {
        let undone = "the export has data that this cluster has erased: erase that user in the source too and export again, or add --restore-erased";
        return refuse(Code::Conflict, undone);
    }
    Ok(())
}

/// Records that the import of this export changes rows, and returns the generation of its source.
pub(super) fn begin_change(
    shard: &View<'_>,
    of: Subject<'_>,
    changes: &mut Changes,
) -> Stepped<u32> {
    let (old, cut) = locked(shard, of)?;
    let new = AppImport {
        source: cut.generation,
        begun: cut.id,
        begun_order: cut.order(),
        // An import of the whole history may discard any inbox, which no later export could then complete.
        // Any other import discards only inboxes that each later export has whole.
        finished_order: if cut.base_order == 0 {
            0
        } else {
            old.finished_order
        },
        has_changed: true,
        ..old.clone()
    };
    if new != old {
        changes.put(AppImport::key(of.app), &new);
    }
    Ok(new.source)
}

pub(super) fn lock(
    shard: &View<'_>,
    of: Subject<'_>,
    lock: &Lock,
    moves: &mut Moves,
    changes: &mut Changes,
) -> Stepped<MoveReply> {
    if !moves.locked.contains(&of.app) {
        if moves.locked.len() >= MAX_IMPORTS {
            let many = format!(
                "a cluster imports at most {MAX_IMPORTS} apps at a time: finish or delete one of them"
            );
            return refuse(Code::LimitExceeded, many);
        }
        moves.locked.push(of.app);
    }
    let (mut import, cut) = (load(shard, of)?, &lock.cut);
    import.lock = Some(Lock {
        cut: ExportCut {
            id: of.export,
            ..cut.clone()
        },
        was_active: import.lock.map_or(lock.was_active, |it| it.was_active),
        restores_erased: lock.restores_erased,
    });
    import.locked_in = generation(shard);
    changes.put(AppImport::key(of.app), &import);
    message_id::adopt(shard, MsgId(cut.highest_id), changes)?;
    if cut.has_expired {
        compaction::count_as_expiring(shard, changes)?;
    }
    let [from, to] = [0, u64::MAX].map(|it| {
        directory::key(
            of.app,
            List::Users,
            Entry {
                created_ms: it,
                id: it,
            },
        )
    });
    Ok(MoveReply {
        has_users: !shard.range(&keys::headers(from, to, 1))?.is_empty(),
        ..MoveReply::default()
    })
}

/// Removes what the shard keeps beside some inboxes, and lists them for the next flush.
pub(super) fn discard(
    shard: &View<'_>,
    of: Subject<'_>,
    inboxes: &Inboxes,
    moves: &mut Moves,
    changes: &mut Changes,
) -> Stepped<()> {
    begin_change(shard, of, changes)?;
    for key in inboxes
        .groups
        .iter()
        .map(|it| members_applied_key(GroupId(*it)))
    {
        if shard.has(&key)? {
            changes.delete(key);
        }
    }
    for inbox in inboxes.keys.iter().copied().map(InboxKey) {
        shard.owns(inbox)?;
        let origin = shard.load::<Origin>(&Origin::key(inbox))?;
        if moves.discarding.contains(&inbox.0)
            || origin.is_some_and(|it| it.position > inboxes.found_at)
        {
            continue;
        }
        if moves.discarding.len() >= MAX_DISCARDED {
            let busy = "the shard is deleting other inboxes: try again";
            return refuse(Code::Unavailable, busy);
        }
        moves.discarding.push(inbox.0);
        for family in [
            family::PROFILE,
            family::CONVERSATION,
            family::PUSH,
            family::GROUP,
        ] {
            for (key, row) in shard.range(&keys::all(inbox, family, &[], usize::MAX))? {
                derived::unlist(shard, &key, &row, changes)?;
                // The deletion of a subscription releases its token.
                if family == family::PUSH {
                    changes.delete(key);
                }
            }
        }
        let (from, to) = stages::bounds(Stage::Referrers, of.app, inbox, false);
        for (key, row) in shard.range(&keys::headers(from, to, usize::MAX))? {
            derived::remove(shard, &key, &row, changes)?;
        }
    }
    Ok(())
}

/// Returns whether reports may be left.
pub(super) fn delete_reports(
    shard: &View<'_>,
    of: Subject<'_>,
    changes: &mut Changes,
) -> Stepped<bool> {
    begin_change(shard, of, changes)?;
    let (from, to) = stages::bounds(Stage::Reports, of.app, keys::SHARD, false);
    let reports = shard.range(&keys::headers(from, to, REPORTS_PER_COMMAND))?;
    reports.iter().for_each(|(key, _)| changes.delete(*key));
    Ok(reports.len() == REPORTS_PER_COMMAND)
}

pub(super) fn mask(
    shard: &View<'_>,
    of: Subject<'_>,
    list: &MaskList,
    changes: &mut Changes,
) -> Stepped<()> {
    begin_change(shard, of, changes)?;
    let mut state: State = erasure::load_state(shard)?;
    for mask in &list.masks {
        if mask.group == 0 {
            let inbox = InboxKey(mask.inbox);
            check_erasure_stays(shard, of, inbox, mask.erased.map_or(0, |it| it.erasure))?;
            let key = erasure::erased_key(inbox);
            match mask.erased {
                Some(erased) => changes.put(key, &erased),
                None => changes.delete(key),
            }
            derived::list_erased(shard, of.app, mask, changes);
            state.closings += 1;
        } else {
            let key = deleted_key(GroupId(mask.group));
            match mask.deleted {
                Some(deleted) => changes.put(key, &deleted),
                None => changes.delete(key),
            }
            state.has_deleted_groups = true;
        }
    }
    state.has_erasures = true;
    changes.put(erasure::state_key(), &state);
    Ok(())
}

pub(super) fn unlock(
    shard: &View<'_>,
    of: Subject<'_>,
    ending: Ending,
    moves: &mut Moves,
    changes: &mut Changes,
) -> Stepped<()> {
    let old = load(shard, of)?;
    if old.lock.is_none() && (ending != Ending::Complete || old.begun == of.export) {
        return Ok(());
    }
    let (old, cut) = locked(shard, of)?;
    let new = match ending {
        Ending::Aborted if old.has_changed => return Err(no_such_import().into()),
        Ending::Aborted => AppImport { lock: None, ..old },
        Ending::Deleted => AppImport::default(),
        Ending::Complete => {
            check_nothing_lost(shard, of)?;
            AppImport {
                source: cut.generation,
                begun: cut.id,
                begun_order: cut.order(),
                finished_order: cut.order(),
                group_deleted_at: old.group_deleted_at,
                ..AppImport::default()
            }
        }
    };
    changes.put(AppImport::key(of.app), &new);
    moves.locked.retain(|it| *it != of.app);
    // The disks may have texts that the source has deleted since an earlier import.
    purge::schedule_texts(shard, [ALL_IDS], changes)
}
