//! Completes the names in commands before the leader proposes them, and takes erased ones out, because the WAL also
//! keeps a command that is refused. The ids stay, so the state machine still deduplicates, authorizes and answers the command.
//!
//! A command that is proposed while an erasure is under way precedes the purge round of that erasure.

use bytes::Bytes;
use chat_proto::ids::{ConversationId, UserId};

use crate::access::relations::{self, is_vacant};
use crate::features::groups;
use crate::replication::store::{InboxFloors, ShardStore, Unreadable};
use crate::schema::command::Command;
use crate::schema::command::accounts::AccountChange;
use crate::schema::command::groups::GroupOp;
use crate::schema::command::import::ImportMessage;
use crate::schema::command::messages::Send;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::keys::{self, Values};
use crate::schema::view::Stepped;

/// Adds the stored names of its members to a change of a group, unless its session has refused it.
pub(crate) fn add_member_names(
    store: &impl ShardStore,
    op: GroupOp,
    body: Bytes,
) -> Result<(GroupOp, Bytes), Unreadable> {
    if op.veto.is_some() {
        return Ok((op, body));
    }
    groups::naming::named(store, op, body)
}

/// Removes the erased names from a command and its body, unless the command gives the name to a new account.
pub(crate) fn omit_erased_names(
    rows: &impl Values,
    deleted_inboxes: &InboxFloors,
    command: &mut Command,
    body: &mut Bytes,
) -> Stepped<()> {
    match command {
        Command::Send(send) => screen_send(rows, deleted_inboxes, send),
        Command::ImportMessage(message) => screen_import(rows, message, body),
        Command::GroupOp(op) => Ok(groups::naming::omit_erased_names(rows, op, body)?),
        Command::Block(block) => clear_if_vacant(rows, block.other, &mut block.other_name),
        Command::Operation(op) if op.by_server || op.is_imported => {
            clear_if_vacant(rows, op.action.actor, &mut op.action.actor_name)
        }
        Command::Account(account) => {
            if !account.name.is_empty()
                && !matches!(account.change, Some(AccountChange::Profile(_)))
                && load_erased(rows, UserId(account.user))?.is_some()
            {
                account.name.clear();
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn clear_if_vacant(rows: &impl Values, user: u64, name: &mut String) -> Stepped<()> {
    if is_vacant(rows, UserId(user))? {
        name.clear();
    }
    Ok(())
}

/// Removes erased names from a Send. A client's send reads no row here, unless its receiver was erased.
fn screen_send(rows: &impl Values, deleted_inboxes: &InboxFloors, send: &mut Send) -> Stepped<()> {
    let receiver = UserId(send.to);
    if let Some(group) = ConversationId(send.to).group() {
        if send.by_server && !relations::is_member(rows, group, UserId(send.sender))? {
            clear_if_vacant(rows, send.sender, &mut send.sender_name)?;
        }
    } else if send.to_name.is_some()
        && deleted_inboxes.of(receiver.key().0).is_some()
        && !rows.has(&keys::profile(receiver.key()))?
        // An import deletes inboxes too.
        && load_erased(rows, receiver)?.is_some()
    {
        send.to_name = None;
        if send.sender == send.to {
            send.sender_name.clear();
        }
    }
    // A message to an unnamed receiver without an inbox is refused, so it gives its sender no account.
    if send.by_server
        && send.to_name.is_none()
        && ConversationId(send.to).user().is_some()
        && !rows.has(&keys::profile(receiver.key()))?
    {
        clear_if_vacant(rows, send.sender, &mut send.sender_name)?;
    }
    Ok(())
}

/// A message that an erasure covers loses its names and its text. A later one is refused while a name is vacant.
fn screen_import(rows: &impl Values, message: &mut ImportMessage, body: &mut Bytes) -> Stepped<()> {
    let mut is_covered = false;
    let mut admitted = Ok(());
    for name in [&message.sender_name, &message.to_name] {
        if !name.is_empty()
            && let Some(erased) = load_erased(rows, UserId::of(&message.app, name))?
        {
            is_covered |= erased.covers(message.msg_id);
            if erased.is_vacant {
                admitted = relations::refuse_vacant_name(name);
            }
        }
    }
    if !is_covered {
        return admitted;
    }
    message.sender_name.clear();
    message.to_name.clear();
    body.clear();
    Ok(())
}
