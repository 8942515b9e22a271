//! Refuses the commands of an app that is paused for a cut, or is being imported.

use chat_proto::{error::Code, ids::UserId};

use crate::schema::command::Command;
use crate::schema::command::erasure::EraseStep;
use crate::schema::rows::app_move::Moves;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;

/// Refuses a command before it reads the rows of an unfinished import. An erasure hides its user all the same, because a
/// restore serves nobody until it has.
pub(crate) fn check_not_locked(shard: &View<'_>, command: &Command) -> Stepped<()> {
    if matches!(command, Command::Erase(_)) {
        return Ok(());
    }
    match moves_of(shard, command)? {
        Some((app, moves)) if moves.locked.contains(&app) => refuse(
            Code::Unavailable,
            "this app is being imported: try again when `chatctl import` has finished",
        ),
        _ => Ok(()),
    }
}

/// Refuses an applied command that would leave other shards something to do at the cut.
pub(crate) fn check_not_paused(
    shard: &View<'_>,
    command: &Command,
    changes: &Changes,
) -> Stepped<()> {
    if changes.effects.outbox.is_empty() && !matches!(command, Command::Erase(_)) {
        return Ok(());
    }
    let Some((app, moves)) = moves_of(shard, command)? else {
        return Ok(());
    };
    let mut exports = moves.exports.iter();
    if exports.any(|it| it.app == app && it.is_paused && it.is_live(shard.context.ts_ms)) {
        return refuse(
            Code::Unavailable,
            "an export of this app is beginning: try again",
        );
    }
    Ok(())
}

/// The hash of the app for which a command acts, and the shard's moves. It reads no row unless some app is stopped.
fn moves_of(shard: &View<'_>, command: &Command) -> Stepped<Option<(u64, Moves)>> {
    if !shard.settings().is_some_and(|it| it.stops_apps) {
        return Ok(None);
    }
    let of_user = |user| -> Stepped<_> {
        let profile: Option<Profile> = shard.load(&keys::profile(UserId(user).key()))?;
        Ok(profile.map(|it| Subscription::hash_of(&String::from_utf8_lossy(&it.app))))
    };
    let named = |app: &str| Some(Subscription::hash_of(app));
    let app = match command {
        Command::Attach(it) => named(&it.app),
        Command::Send(it) => named(&it.app),
        Command::GroupOp(it) => named(&it.app),
        Command::Operation(it) => named(&it.app),
        Command::Account(it) => named(&it.app),
        Command::MessageReport(it) => named(&it.app),
        Command::ImportMessage(it) => named(&it.app),
        Command::ThreadMark(it) => named(&it.app),
        Command::Resolve(it) => Some(it.app),
        Command::Block(it) => of_user(it.user)?,
        Command::PushChange(it) => of_user(it.user)?,
        Command::ImportMark(it) => of_user(it.user)?,
        Command::Erase(it) => match &it.step {
            Some(EraseStep::Close(erasure)) => named(&erasure.app),
            _ => None,
        },
        _ => None,
    };
    Ok(match app {
        Some(app) => Some((app, Moves::load(shard)?)),
        None => None,
    })
}
