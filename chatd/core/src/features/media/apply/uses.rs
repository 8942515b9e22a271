//! Finds what a command has done to the messages and values that can name files.

use chat_proto::{
    ids::{ConversationId, GroupId, InboxKey, MsgId, UserId},
    media::Address,
};

use super::referrers::{self, Written};
use crate::features::media::rows::{
    CUSTOM, PICTURE, Referred, Release, copy_key, datum_referrer, listings, referrer_key,
    release_key, value_referrer,
};
use crate::schema::command::Command;
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::command::erasure::{Erase, EraseStep};
use crate::schema::command::file_references::{CopyGone, Referrer};
use crate::schema::command::groups::GroupOp;
use crate::schema::command::outbox::Effect;
use crate::schema::rows::account::datum_key;
use crate::schema::rows::action::Verb;
use crate::schema::rows::group::{self, Group, GroupHead};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::moderation::{DeletedGroup, deleted_key};
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::{directory, family};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::received::search_log;
use crate::shard::fact::{Change, Fact, References};
use crate::shard::outbox::Outboxes;

/// Follows a command that was just applied. `references` are those of its body.
pub(crate) fn follow(
    shard: &View<'_>,
    command: &Command,
    references: &References,
    changes: &mut Changes,
) -> Stepped<()> {
    // A repeated command has written nothing.
    if changes.writes.is_empty() {
        return Ok(());
    }
    match (command, changes.facts.first().copied()) {
        (Command::Send(_) | Command::ImportMessage(_) | Command::Operation(_), Some(fact)) => {
            follow_message(shard, &fact, references, changes)
        }
        (Command::Account(account), _) => follow_account(shard, account, changes),
        (Command::GroupOp(op), _) => follow_group(shard, op, changes),
        (
            Command::Erase(Erase {
                step: Some(EraseStep::Reopen(step)),
            }),
            _,
        ) => begin_release(shard, UserId(step.user).key(), changes),
        _ => Ok(()),
    }
}

/// The referrer of a message in the log that has committed it.
fn referrer_of(message: &Target) -> Referrer {
    Referrer {
        home: message.log.key().0,
        id: message.msg_id.0,
        sender: message.conversation.user().map_or(0, |it| it.key().0),
    }
}

fn names_files(shard: &View<'_>) -> bool {
    Address::all_in(shard.context.body).next().is_some()
}

fn follow_message(
    shard: &View<'_>,
    fact: &Fact,
    references: &References,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut message = referrer_of(&fact.message);
    let version = match (fact.change, references.replaces()) {
        (Change::Posted { .. }, 0) if names_files(shard) => message.id,
        (Change::Posted { .. }, target) if target != 0 && may_edit(shard, fact, target)? => {
            std::mem::replace(&mut message.id, target)
        }
        (Change::Edited { id }, _) => id.0,
        (Change::Deleted, _) => return end_message(shard, message, UserId(0), changes),
        (Change::Hidden, _) => return lose_direct_copy(shard, &fact.message, changes),
        _ => return Ok(()),
    };
    let author = fact.message.conversation.user().unwrap_or(fact.actor);
    let written = Written::Message { author, version };
    referrers::set(shard, message, written, shard.context.body, changes)?;
    let reader = if message.sender == 0 { 0 } else { message.home };
    record_copy(shard, message, version, reader, changes);
    Ok(())
}

/// Whether the members apply an encrypted edit of this message, as far as the group's home can tell.
fn may_edit(shard: &View<'_>, edit: &Fact, target: i64) -> Stepped<bool> {
    let (Log::Group(id), target) = (edit.message.log, edit.message.with_id(MsgId(target))) else {
        return Ok(false);
    };
    if let Some(row) = shard.load::<Referred>(&referrer_key(&referrer_of(&target)))? {
        return Ok(row.author == edit.actor.0);
    }
    let row: Group = shard.load(&group::group_key(id))?.unwrap_or_default();
    let head: GroupHead = shard.load(&group::head_key(id))?.unwrap_or_default();
    // A message that has expired here can still be in the members' inboxes.
    let stored = search_log(shard, &row, 1, head.seq, target.msg_id)?;
    Ok((1..=head.msg_id).contains(&target.msg_id.0)
        && stored.is_none_or(|it| it.sender == edit.actor)
        && !shard
            .load(&target.key())?
            .is_some_and(|it: Overlay| it.deleted))
}

/// Ends the references of a group's message that has expired at its home, and that is deleted in the inboxes.
pub(crate) fn delete_expired(
    shard: &View<'_>,
    message: &Target,
    author: UserId,
    changes: &mut Changes,
) -> Stepped<()> {
    end_message(shard, referrer_of(message), author, changes)
}

/// Ends the references of a message if `author` has written it, or is 0.
fn end_message(
    shard: &View<'_>,
    message: Referrer,
    author: UserId,
    changes: &mut Changes,
) -> Stepped<()> {
    match shard.load::<Referred>(&referrer_key(&message))? {
        Some(row) if [0, row.author].contains(&author.0) => {
            referrers::end(shard, message, &row, changes)
        }
        _ => Ok(()),
    }
}

/// Tells the home of a direct message that one of its two inboxes shows it no more.
fn lose_direct_copy(shard: &View<'_>, copy: &Target, changes: &mut Changes) -> Stepped<()> {
    let mut message = referrer_of(copy);
    let (inbox, reader) = (copy.log.key(), message.home);
    if message.sender == 0 {
        return Ok(());
    }
    if shard.has(&keys::posting(
        inbox,
        family::OWN,
        copy.conversation,
        copy.msg_id,
    ))? {
        (message.home, message.sender) = (message.sender, reader);
    }
    let gone = CopyGone {
        message,
        version: 0,
        reader,
    };
    match shard.shard_of(InboxKey(message.home)) {
        home if home == shard.context.shard => referrers::lose_copy(shard, &gone, changes),
        home => {
            Outboxes::push_all_without_limit(shard, vec![(home, Effect::CopyGone(gone))], changes)
        }
    }
}

/// Follows an outbox entry that was just applied.
pub(crate) fn follow_entry(
    shard: &View<'_>,
    effect: &Effect,
    has_counted_files: bool,
    changes: &mut Changes,
) -> Stepped<()> {
    let (conversation, sender, id, version) = match effect {
        Effect::SentCopy(it) => (it.conversation, it.sender, it.msg_id, it.msg_id),
        Effect::GroupMessage(it) => (it.group, it.sender, it.msg_id, it.msg_id),
        Effect::Operation(it) if it.action.verb() == Verb::Edit => {
            (it.conversation, it.author, it.action.target, it.msg_id)
        }
        // The home has not found the message, and so has not ended its references.
        Effect::Operation(it)
            if it.is_unchecked
                && it.action.verb() == Verb::Delete
                && shard.context.rules.counts_file_references() =>
        {
            let deleted = changes.facts.first().map(|it| it.message);
            return deleted.map_or(Ok(()), |it| lose_direct_copy(shard, &it, changes));
        }
        _ => return Ok(()),
    };
    if !has_counted_files {
        return Ok(());
    }
    let edited = References::decode_body(Change::Posted { seq: 0 }, shard.context.body)
        .filter(|it| matches!(effect, Effect::GroupMessage(_)) && it.replaces() != 0);
    let id = edited.map_or(id, |it| it.replaces());
    let (home, sender) = match ConversationId(conversation).group() {
        Some(group) => (group.key().0, 0),
        None => (UserId(conversation).key().0, UserId(sender).key().0),
    };
    record_copy(
        shard,
        Referrer { home, id, sender },
        version,
        sender,
        changes,
    );
    Ok(())
}

/// Records that the command has stored copies of its body, if that names files. The sweep reports their expiry.
fn record_copy(
    shard: &View<'_>,
    message: Referrer,
    version: i64,
    reader: u64,
    changes: &mut Changes,
) {
    if names_files(shard) {
        let copy = CopyGone {
            message,
            version,
            reader,
        };
        changes.put(
            copy_key(shard.context.position, shard.context.body_offset),
            &copy,
        );
    }
}

/// Follows the picture and the `custom` field of a user or a group, where the command sets them.
fn set_fields(
    shard: &View<'_>,
    home: InboxKey,
    (picture, chosen_by): (Option<&str>, UserId),
    custom: Option<&str>,
    changes: &mut Changes,
) -> Stepped<()> {
    let fields = [
        (PICTURE, Written::Picture(chosen_by), picture),
        (CUSTOM, Written::Data, custom),
    ];
    for (id, written, text) in fields {
        if let Some(text) = text {
            referrers::set(
                shard,
                value_referrer(home, id),
                written,
                text.as_bytes(),
                changes,
            )?;
        }
    }
    Ok(())
}

fn follow_account(shard: &View<'_>, account: &Account, changes: &mut Changes) -> Stepped<()> {
    let user = UserId(account.user);
    match &account.change {
        Some(AccountChange::Profile(set) | AccountChange::CheckedProfile(set)) => {
            let picture = (set.avatar_url.as_deref(), user);
            set_fields(shard, user.key(), picture, set.custom.as_deref(), changes)
        }
        Some(AccountChange::Datum(set)) => {
            let key = datum_key(user, ConversationId(set.conversation), &set.key);
            referrers::set(
                shard,
                datum_referrer(&key),
                Written::Data,
                &set.value,
                changes,
            )
        }
        _ => Ok(()),
    }
}

fn follow_group(shard: &View<'_>, op: &GroupOp, changes: &mut Changes) -> Stepped<()> {
    let id = GroupId(op.group);
    if op.deletes {
        return match changes.written::<DeletedGroup>(&deleted_key(id))? {
            Some(_) => begin_release(shard, id.key(), changes),
            None => Ok(()),
        };
    }
    // A creation that finds its group sets nothing, so the written rows decide.
    let row = changes.written::<Group>(&group::group_key(id))?;
    let url = row.map(|it| keys::Avatar::url_of(it.avatar.as_ref()));
    let picture = op.avatar_url().filter(|it| url.as_deref() == Some(it));
    let data_key = directory::data_key(id);
    let data = changes.written::<directory::Data>(&data_key)?;
    let chosen_by = UserId(if op.by_server { 0 } else { op.actor });
    let custom = data.as_ref().map(|it| &it.custom[..]);
    set_fields(shard, id.key(), (picture, chosen_by), custom, changes)
}

/// Has the sweep end the referrers of an erased user or a deleted group.
fn begin_release(shard: &View<'_>, owner: InboxKey, changes: &mut Changes) -> Stepped<()> {
    if !shard.range(&listings(owner.0, 1))?.is_empty() {
        let release = Release {
            position: shard.context.position,
            next: Vec::new(),
        };
        changes.put(release_key(owner.0), &release);
    }
    Ok(())
}
