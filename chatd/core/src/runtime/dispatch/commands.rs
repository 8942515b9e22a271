//! The transition function, which passes each command to the function that applies it.

use chat_proto::ids::ConversationId;

use super::{deliver, follow_up};
use crate::features::{
    accounts, app_move, blocks, directory, erasure, groups, import, media, messages, moderation,
    operations, permissions, queues, ranking, receipts, threads,
};
use crate::replication::store::Unreadable;
use crate::schema::command::Command;
use crate::schema::command::compaction::{Flush, Merge};
use crate::schema::command::messages::Send;
use crate::schema::command::split::Split;
use crate::schema::view::{Stepped, Stop, View};
use crate::shard;
use crate::shard::changes::Changes;

/// Collects a command's writes and effects in `changes`. A refused command has only its refusal.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified: nothing may be applied.
pub(crate) fn step(
    shard: &View<'_>,
    command: &Command,
    changes: &mut Changes,
) -> Result<(), Unreadable> {
    changes.clear();
    let applied = app_move::guard::check_not_locked(shard, command)
        .and_then(|()| apply(shard, command, changes))
        .and_then(|()| follow_up::react_to_facts(shard, command, changes))
        .and_then(|()| shard::imported::note(shard, command, changes))
        .and_then(|()| app_move::guard::check_not_paused(shard, command, changes));
    match applied {
        Ok(()) => Ok(()),
        Err(Stop::Refused(refusal)) => {
            changes.refuse(refusal);
            Ok(())
        }
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

macro_rules! appliers {
    (always { $($always:ident => $apply:path,)* } when_ready { $($name:ident => $apply_ready:path,)* }) => {
        fn apply(shard: &View<'_>, command: &Command, changes: &mut Changes) -> Stepped<()> {
            match command {
                $(Command::$always(it) => $apply(shard, it, changes),)*
                $(Command::$name(it) => shard.ready().and_then(|()| $apply_ready(shard, it, changes)),)*
            }
        }
    };
}

appliers! {
    always {
        Bootstrap => shard::settings::bootstrap,
        Settings => shard::settings::settings,
        OutboxConfirm => shard::outbox::confirm,
        MarksConfirm => receipts::apply::confirm,
        Flush => flush,
        LowWaterMark => shard::settings::low_water_mark,
        Incarnation => shard::outbox::incarnation,
        Handshake => shard::outbox::handshake,
        Placement => shard::settings::placement,
        Merge => merge,
        TopologyChange => shard::topology::change,
        Expire => shard::compaction::expire,
        Report => shard::topology::report,
        Cut => shard::backup::cut,
        BackupJob => shard::backup::begin,
        BackupProgress => shard::backup::advance,
        EndBackupJob => shard::backup::end,
        BackupUpdate => shard::backup::update,
        SplitStep => shard::split::step,
        SplitOrder => shard::split::seal,
        Split => split,
        DivideQueues => queues::apply::divide::resume,
    }
    // A shard refuses these before it has the cluster's settings, while it is sealed, and if another map routed them.
    when_ready {
        Attach => accounts::apply::attach::attach,
        Send => send,
        GroupOp => groups::apply::op,
        Deliver => deliver::deliver,
        Acks => receipts::apply::acks,
        Marks => receipts::apply::remote,
        Operation => operations::apply::commit,
        Block => blocks::apply::commit,
        Account => accounts::apply::apply,
        ApiKeyChange => queues::apply::credentials::api_key,
        WebhookChange => queues::apply::credentials::webhook,
        Settle => queues::apply::settle::apply,
        Replay => queues::apply::settle::replay,
        Purge => queues::apply::settle::purge,
        PushChange => queues::apply::push::change,
        MediaChange => media::apply::change,
        SweepFiles => media::apply::sweep::sweep,
        RankingChange => ranking::apply::change,
        Erase => erasure::apply::apply,
        ClaimTokens => queues::apply::tokens::claim_stored,
        PolicyChange => permissions::apply::change,
        MessageReport => moderation::apply::reports::create,
        Resolve => moderation::apply::reports::resolve,
        Backfill => directory::apply::backfill,
        ImportMessage => import::apply::message,
        ImportMark => import::apply::mark,
        ThreadMark => threads::apply::mark,
        AppMove => app_move::apply::apply,
    }
}

fn send(shard: &View<'_>, send: &Send, changes: &mut Changes) -> Stepped<()> {
    match ConversationId(send.to).group() {
        Some(group) => groups::apply::message::send(shard, send, group, changes),
        None => messages::apply::send(shard, send, changes),
    }
}

/// Records a flush. The host has already frozen the memtable before this entry.
fn flush(shard: &View<'_>, _: &Flush, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::flush(shard, changes);
    erasure::apply::flush(shard, changes)?;
    app_move::apply::flush(shard, changes)
}

fn split(shard: &View<'_>, split: &Split, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::flush(shard, changes);
    shard::split::split(shard, *split, changes)?;
    queues::apply::divide::begin(shard, changes)
}

fn merge(shard: &View<'_>, merge: &Merge, changes: &mut Changes) -> Stepped<()> {
    shard::compaction::merge(shard, merge, changes)?;
    erasure::apply::planned(shard, merge, changes)?;
    app_move::apply::after_merge(shard, merge, changes)?;
    shard::backup::after_merge(shard, merge, changes)
}

#[cfg(test)]
mod tests;
