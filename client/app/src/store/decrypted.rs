//! The events of encrypted groups: the MLS state, and the entries that come out of it.

use chat_client::Extras;
use chat_e2ee::{
    Entry,
    internal::{self, Change},
};
use chat_wire::{
    frame::{Operation, Reacted, event::What, group_change, operation::Kind},
    ids::UserId,
};

use super::{
    Db,
    records::{Reactor, Row, Stored, id_at},
    with_checksum,
};
use crate::{error::Result, runtime::now_ms};

/// The operations that a message remembers for the recovery archive.
const MAX_OPERATIONS: usize = 500;

impl Db<'_> {
    /// Removes processed events from the queue. The deletions among them now find their targets.
    pub(crate) fn finish_ciphertexts(&self, row: &mut Row, batch: &[(i64, Stored)]) -> Result<()> {
        batch.iter().try_for_each(|(number, event)| {
            self.redact(row, event)?;
            self.execute("DELETE FROM ciphertexts WHERE number = ?", [number])
        })
    }

    /// Takes an event from the server. It can only remove text and names from what is already decrypted.
    pub(super) fn store_encrypted(&self, row: &mut Row, event: &Stored) -> Result<()> {
        if event.operation().map_or(event.id(), |it| it.target) > row.decrypted_to {
            return self.queue_ciphertext(row, event);
        }
        self.redact(row, event)
    }

    fn redact(&self, row: &mut Row, server: &Stored) -> Result<()> {
        let copy = &server.entry.event;
        let (id, is_deleted, is_hidden) = match server.operation().map(|it| (it.target, &it.kind)) {
            Some((target, Some(Kind::Deleted(it)))) => (target, it.for_everyone, !it.for_everyone),
            Some(_) => return Ok(()),
            None => (copy.msg_id, copy.deleted, copy.hidden),
        };
        // An erasure also deletes the messages that were reactions.
        if copy.deleted
            && copy.sender_name.is_empty()
            && row.erased_users.get(&copy.sender) < Some(&id)
        {
            self.erase_reactions(row, copy.sender)?;
        }
        let Some(old) = self.stored(row, id)? else {
            return Ok(());
        };
        let mut new = old.clone();
        if server.operation().is_none() && copy.sender_name.is_empty() {
            new.entry.event.sender_name.clear();
        }
        // The server must not be able to hide a change of devices.
        if let Some(What::GroupChange(change)) = &mut new.entry.event.what {
            if let Some(current) = server.notice() {
                let is_erased = |user| {
                    current
                        .members
                        .iter()
                        .any(|it| it.user == user && it.name.is_empty())
                };
                change
                    .members
                    .iter_mut()
                    .filter(|it| is_erased(it.user))
                    .for_each(|it| it.name.clear());
                if server.extras.avatar_url.is_none() {
                    new.extras.avatar_url = None;
                }
                if current.name.is_empty() {
                    change.name.clear();
                }
            }
        } else if is_hidden || is_deleted && !old.is_shown() {
            return self.discard(row, &old);
        } else if is_deleted {
            let mut event = new.entry.event;
            (event.what, event.deleted, event.edited_ms, event.reactions) =
                (None, true, 0, Vec::new());
            new = Stored {
                entry: Entry {
                    event,
                    ..Entry::default()
                },
                thread: old.thread,
                outbox_number: old.outbox_number,
                ..Stored::default()
            };
        }
        self.put(row, Some(&old), &new)
    }

    fn erase_reactions(&self, row: &mut Row, user: u64) -> Result<()> {
        row.erased_users
            .insert(user, row.decrypted_to.max(id_at(now_ms().cast_unsigned())));
        for id in self.all_ids(row, 0, &(0..=i64::MAX))? {
            let Some(old) = self.stored(row, id)? else {
                continue;
            };
            let mut new = old.clone();
            new.waiting.retain(|it| it.event.sender != user);
            if new.entry.event.what.is_none() && new.entry.event.sender == user {
                new.extras = Extras::default();
            }
            for it in old.reactors.iter().filter(|it| it.user == user) {
                react(&mut new, it, true, self.me);
            }
            self.put(row, Some(&old), &new)?;
        }
        Ok(())
    }

    pub(crate) fn mls_state(&self, conversation: u64) -> Result<Option<Vec<u8>>> {
        Ok(self
            .bodies(
                "SELECT body FROM mls WHERE conversation = ?",
                [conversation.cast_signed()],
            )?
            .pop())
    }

    /// Stores an MLS state together with all that it has decrypted or sent.
    pub(crate) fn store_mls(&self, change: Change) -> Result<()> {
        let save = |key: i64| {
            let sql = "INSERT INTO mls VALUES (?1, ?2) ON CONFLICT DO UPDATE SET body = ?2 WHERE body != ?2";
            self.execute(sql, (key, with_checksum(&change.state)))
        };
        let Some(group) = change.group else {
            return save(0);
        };
        self.change(group.0, |row| {
            if row.is_deleted {
                return Ok(());
            }
            self.set_encrypted(row)?;
            for (client_id, id) in change.accepted {
                if let Some(item) = self.item_with_id(row, &client_id.0)? {
                    self.store_acceptance(row, item, id)?;
                }
            }
            for (entry, envelope) in change.entries {
                self.store_decrypted(
                    row,
                    Stored {
                        entry,
                        thread: envelope.thread,
                        is_silent: envelope.is_silent,
                        extras: envelope.extras,
                        ..Stored::default()
                    },
                )?;
            }
            save(row.key())
        })
    }

    fn store_decrypted(&self, row: &mut Row, mut new: Stored) -> Result<()> {
        row.decrypted_to = new.id();
        // This precedes any look at the content, so that no request for a profile tells a reaction from a message.
        self.keep_names_of(&new)?;
        if new.entry.event.sender != self.me && new.notice().is_none() {
            // The server counts an edit or a reaction as unread, and the app has no entry to mark it with.
            if new.operation().is_some() && row.seen >= row.last_incoming {
                self.raise_seen(row, new.id())?;
            }
            row.last_incoming = new.id();
        }
        if let Some(change) = new.notice() {
            let others = change.members.iter().map(|it| it.user);
            match (
                change.kind(),
                &Vec::from_iter(others.filter(|it| *it != self.me))[..],
            ) {
                (group_change::Kind::Created, [other]) => row.sole_other = *other,
                (group_change::Kind::Added, added) if added != [row.sole_other] => {
                    row.sole_other = 0
                }
                _ => {}
            }
            match change.kind() {
                group_change::Kind::Left | group_change::Kind::Removed => {
                    row.has_lost_member = true
                }
                group_change::Kind::Created | group_change::Kind::Added => {
                    row.has_lost_member = false
                }
                _ => {}
            }
        }
        self.announce(row, &new);
        let predates_restore = new.id() <= row.restored_to;
        if !(predates_restore && self.keeps_item(row, &mut new)?) {
            self.settle(row, &mut new)?;
        }
        let old = self.stored(row, new.operation().map_or(new.id(), |it| it.target))?;
        match (old, new.operation()) {
            (None, None) if predates_restore => {
                self.put(row, None, &new)?;
                self.doubt_decrypted(row, new)
            }
            (None, None) => self.put(row, None, &new),
            (Some(old), Some(_)) => {
                let mut changed = old.clone();
                apply(&mut changed, new.entry, new.extras, self.me);
                self.put(row, Some(&old), &changed)
            }
            // A copy of the directory reads the history again as a new device, and keeps what it could decrypt.
            (Some(_), None) => self.redact(row, &new),
            (None, Some(_)) => Ok(()),
        }
    }
}

/// Applies a decrypted edit or reaction.
pub(super) fn apply(target: &mut Stored, operation: Entry, extras: Extras, me: u64) {
    let is_edit = |it: &Entry| {
        matches!(
            &it.event.what,
            Some(What::Operation(Operation {
                kind: Some(Kind::Edited(_)),
                ..
            }))
        )
    };
    if target.message().is_some() {
        target.operations.push(operation.event.msg_id);
        target
            .operations
            .drain(..target.operations.len().saturating_sub(MAX_OPERATIONS));
        if fold(target, operation, me) {
            target.extras = extras;
        }
    } else if target.entry.problem.is_some() {
        if is_edit(&operation) && operation.event.sender == target.entry.event.sender {
            target.waiting.retain(|it| !is_edit(it));
            target.extras = extras;
            target.waiting.push(operation);
        } else if !is_edit(&operation) && target.waiting.len() < MAX_OPERATIONS {
            target.waiting.push(operation);
        }
    }
}

/// Adds or removes a reaction that has no event.
pub(super) fn react(target: &mut Stored, reactor: &Reactor, removed: bool, me: u64) {
    let (kind, mut entry) = (
        Some(Kind::Reacted(Reacted {
            emoji: reactor.emoji.clone(),
            removed,
        })),
        Entry::default(),
    );
    (entry.event.sender, entry.event.what) = (
        reactor.user,
        Some(What::Operation(Operation {
            kind,
            ..Operation::default()
        })),
    );
    fold(target, entry, me);
}

/// Returns whether the content was replaced.
fn fold(target: &mut Stored, operation: Entry, me: u64) -> bool {
    let mut reactors = target
        .reactors
        .drain(..)
        .map(|it| (it.emoji, it.user))
        .collect();
    let is_edited = internal::apply(&mut target.entry, &mut reactors, operation, UserId(me));
    target.reactors.extend(
        reactors
            .into_iter()
            .map(|(emoji, user)| Reactor { emoji, user }),
    );
    is_edited
}
