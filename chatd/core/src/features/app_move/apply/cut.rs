//! A shard's steps towards the cut of an export.

use chat_proto::{error::Code, ids::InboxKey};

use super::Subject;
use crate::features::app_move::read::no_such_export;
use crate::replication::placement::map::ShardMap;
use crate::schema::command::file_references::FileScan;
use crate::schema::rows::app_move::{ExportCut, Moves, OpenExport};
use crate::schema::rows::directory;
use crate::schema::rows::keys::Values as _;
use crate::schema::view::{Stepped, View, refuse};

/// The most cuts that are open at a time, and the most of one app.
const MAX_EXPORTS: usize = 16;
const MAX_EXPORTS_OF_APP: usize = 2;
/// No cut is renewed for longer, because it holds up the purges of all apps.
const MAX_AGE_MS: u64 = 24 * 60 * 60_000;

/// Opens an export, if need be in place of the app's one that was idle longest.
pub(super) fn pause(
    shard: &View<'_>,
    of: Subject<'_>,
    base: &ExportCut,
    moves: &mut Moves,
) -> Stepped<()> {
    let now_ms = shard.context.ts_ms;
    moves.exports.retain(|it| it.is_live(now_ms));
    if (moves.exports.iter()).any(|it| (it.app, it.id) == (of.app, of.export)) {
        return Ok(());
    }
    let own = moves.exports.iter().filter(|it| it.app == of.app);
    if own.clone().count() >= MAX_EXPORTS_OF_APP
        && let Some(idle) = own.min_by_key(|it| it.renewed_ms).copied()
    {
        moves.exports.retain(|it| *it != idle);
    }
    if moves.exports.len() >= MAX_EXPORTS {
        let many =
            format!("a cluster runs at most {MAX_EXPORTS} exports at a time: wait for one of them");
        return refuse(Code::LimitExceeded, many);
    }
    if shard.has(&FileScan::key())? || shard.has(&directory::scan_key())? {
        let early = "the cluster is still indexing the data from before its upgrade: try again in a few minutes";
        return refuse(Code::Conflict, early);
    }
    let generation = shard.settings().map_or(0, |it| it.generation);
    let (since, expired_through) = find_base(shard, base, generation)?;
    moves.exports.push(OpenExport {
        app: of.app,
        id: of.export,
        generation,
        renewed_ms: now_ms,
        is_paused: true,
        since,
        expired_through,
        ..OpenExport::default()
    });
    Ok(())
}

/// This shard's log index and retention low-water mark in an earlier cut, or zeros without one. A child continues the log
/// indexes of its parent.
fn find_base(shard: &View<'_>, base: &ExportCut, generation: u32) -> Stepped<(u64, u64)> {
    if base.id == 0 {
        return Ok((0, 0));
    }
    let map = shard.map();
    let count = (base.doublings <= map.doublings()).then(|| map.initial_count() << base.doublings);
    let Some(count) = count
        .filter(|it| base.generation == generation && usize::from(*it) == base.positions.len())
    else {
        let other = "the earlier export is of another cluster, or from before a restore or a loss of data: export the whole app";
        return refuse(Code::Conflict, other);
    };
    let first = InboxKey(*map.keys_of(shard.context.shard).start());
    let ancestor = ShardMap::new(count, base.doublings).shard_of(first);
    let at = usize::from(ancestor.0) - 1;
    let expired_through = base.expired_through.get(at).copied().unwrap_or(0);
    Ok((base.positions[at], expired_through))
}

fn find<'a>(
    shard: &View<'_>,
    of: Subject<'_>,
    moves: &'a mut Moves,
) -> Stepped<&'a mut OpenExport> {
    let is_asked = |it: &&mut OpenExport| (it.app, it.id) == (of.app, of.export);
    let found = moves.exports.iter_mut().find(is_asked);
    // A cut that has run out is still whole, because a merge would have ended it. A pause is not.
    let found = found.filter(|it| !it.is_paused || it.is_live(shard.context.ts_ms));
    Ok(found.ok_or_else(no_such_export)?)
}

pub(super) fn ask_for_flush(shard: &View<'_>, of: Subject<'_>, moves: &mut Moves) -> Stepped<()> {
    let export = find(shard, of, moves)?;
    export.wants_flush = export.position == 0;
    Ok(())
}

/// Keeps a cut for longer. Only the node that has seen every shard's cut `resumes` the app.
pub(super) fn renew(
    shard: &View<'_>,
    of: Subject<'_>,
    resumes: bool,
    moves: &mut Moves,
) -> Stepped<()> {
    let export = find(shard, of, moves)?;
    if export.position == 0 || export.is_paused && !resumes {
        return Err(no_such_export().into());
    }
    if !resumes && shard.context.ts_ms.saturating_sub(export.id >> 10) > MAX_AGE_MS {
        return Err(no_such_export().into());
    }
    (export.is_paused, export.renewed_ms) = (false, shard.context.ts_ms);
    Ok(())
}
