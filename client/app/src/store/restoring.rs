//! Fills in the encrypted messages that the history has and this device could not decrypt.

use std::mem::take;

use super::{
    Db,
    decrypted::{apply, react},
    records::{Row, Stored},
};
use crate::error::Result;

impl Db<'_> {
    /// Returns the number of messages that have become readable.
    pub(crate) fn restore_messages(&self, group: u64, archived: Vec<Stored>) -> Result<u64> {
        self.change(group, |row| {
            let mut count = 0;
            for it in archived.into_iter().filter(|it| it.message().is_some()) {
                let is_it = |old: &Stored| {
                    row.is_encrypted
                        && old.notice().is_none()
                        && !old.entry.event.deleted
                        && old.entry.event.sender == it.entry.event.sender
                };
                let Some(old) = self.stored(row, it.id())?.filter(is_it) else {
                    continue;
                };
                let new = self.merge(row, old.clone(), it)?;
                self.put(row, Some(&old), &new)?;
                count += u64::from(old.message().is_none());
            }
            Ok(count)
        })
    }

    fn merge(&self, row: &mut Row, mut new: Stored, mut archived: Stored) -> Result<Stored> {
        // The users with an operation that no erasure has deleted. A new account can have an erased user's id.
        let mut present = Vec::from_iter(new.reactors.iter().map(|it| it.user));
        present.extend(new.waiting.iter().map(|it| it.event.sender));
        for id in &archived.operations {
            // Without its keys, the device has taken an edit or a reaction for a message.
            if let Some(operation) = self
                .stored(row, *id)?
                .filter(|it| it.entry.event.what.is_none())
            {
                let event = &operation.entry.event;
                present.extend((!event.deleted).then_some(event.sender));
                self.discard(row, &operation)?;
            }
        }
        let waiting_extras = new.extras.clone();
        let version = archived.operations.last().copied();
        archived.reactors.retain(|it| {
            present.contains(&it.user)
                || row.erased_users.get(&it.user).copied() < version.or(Some(0))
        });
        if new.message().is_none() || archived.entry.event.edited_ms > new.entry.event.edited_ms {
            (new.entry.event.what, new.entry.event.edited_ms) =
                (archived.entry.event.what, archived.entry.event.edited_ms);
            (new.entry.attachment, new.entry.problem) = (archived.entry.attachment, None);
            new.extras = archived.extras;
        }
        if version > new.operations.last().copied() {
            (new.reactors, new.entry.event.reactions, new.operations) =
                (Vec::new(), Vec::new(), archived.operations);
            archived
                .reactors
                .iter()
                .for_each(|it| react(&mut new, it, false, self.me));
        }
        for operation in take(&mut new.waiting)
            .into_iter()
            .filter(|it| Some(it.event.msg_id) > version)
        {
            apply(&mut new, operation, waiting_extras.clone(), self.me);
        }
        Ok(new)
    }
}
