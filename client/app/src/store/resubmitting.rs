//! Keeps the user's messages through a restore of the cluster. A recent one that was lost is sent again, and an older
//! one shows as failed.
//!
//! The server recognizes a plain message by its id, so a recent one is sent without asking. Every other one waits in
//! `unverified` until the history has been read. So does each removal of a reader: if one is lost, what the user wrote
//! after it would reach that reader.

use chat_wire::frame::{Deleted, Edited, operation::Kind};

use super::{
    Db,
    records::{Item, Row, Stored, id_at},
    with_checksum,
};
use crate::error::{ChatError, Result};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// A lost message of this age is sent again.
const RESUBMITTED_MS: u64 = DAY_MS;
/// A lost message of this age shows as failed.
const VERIFIED_MS: u64 = 30 * DAY_MS;
/// The setting with the lowest id that is sent again without the user.
const RESUBMIT_FROM: &str = "resubmit_from";

impl Db<'_> {
    /// `is_own_cluster` is false if the device cannot tell whether this is another cluster. Nothing is then sent to it
    /// before the user retries.
    pub(super) fn doubt_all(&self, server_ms: u64, is_own_cluster: bool) -> Result<()> {
        let recent = id_at(server_ms.saturating_sub(RESUBMITTED_MS));
        let resubmit_from = if is_own_cluster { recent } else { i64::MAX };
        self.set(RESUBMIT_FROM, &resubmit_from)?;
        // An edit or a deletion whose event has not come is in no stored message yet.
        for mut item in self.accepted_items()? {
            if item.stored.is_deletion()
                || item.stored.operation().is_some() && item.stored.content().is_some()
            {
                (item.is_sent, item.is_resubmission) = (false, true);
                item.stored.entry.event.msg_id = 0;
                self.save_item(&item)?;
            }
        }
        for mut item in self.unsent()? {
            item.predates_restore = true;
            self.save_item(&item)?;
            if !is_own_cluster && item.failure.is_none() {
                let unknown = "the server was restored or replaced since this was written";
                self.store_answer(item.number(), Err(ChatError::invalid(unknown)))?;
            }
        }
        let oldest = id_at(server_ms.saturating_sub(VERIFIED_MS));
        self.execute("DELETE FROM former_ids WHERE id < ?", [oldest])?;
        self.change_all(|row| {
            (row.inbox_seq, row.group_seq, row.left_seq) = (0, 0, 0);
            (row.confirmed_seen, row.written_seen) = (0, 0);
            let queued = self.ciphertexts(row.id, u32::MAX)?;
            row.restored_to = queued
                .iter()
                .map(|(_, it)| it.id())
                .fold(row.decrypted_to, i64::max);
            row.is_listed &= !row.is_encrypted;
            for item in self.items_on(row, 0)?.into_iter().filter(|it| it.is_sent) {
                self.delete_item(&item)?;
                self.doubt(row, item.stored, resubmit_from)?;
            }
            let mut removals = Vec::new();
            for id in self.all_ids(row, 0, &(oldest..=i64::MAX))? {
                match self.stored(row, id)? {
                    Some(own) if own.outbox_number != 0 => self.doubt(row, own, resubmit_from)?,
                    Some(notice) if notice.removes_reader() => removals.push(notice),
                    // The sender may have noticed the restore long before this device.
                    Some(other) if id >= recent || row.is_encrypted => {
                        self.keep_former_id(row, &other)?
                    }
                    _ => {}
                }
            }
            // An encrypted conversation keeps its entries, and must not show a removal that has been undone.
            if !row.is_encrypted
                && self.unsent_in(row)?.is_empty()
                && self.unverified_ids(row.id)?.is_empty()
            {
                return Ok(());
            }
            removals
                .iter()
                .try_for_each(|it| self.add_unverified(row, it))
        })
    }

    /// Takes an accepted message of this device, which the cluster may have lost, or have lost a change of.
    fn doubt(&self, row: &Row, own: Stored, resubmit_from: i64) -> Result<()> {
        let (id, event) = (own.id(), &own.entry.event);
        if event.deleted && id >= resubmit_from {
            return self.enqueue_own_change(
                &own,
                id,
                Kind::Deleted(Deleted { for_everyone: true }),
            );
        }
        let Some(message) = own.message().filter(|_| !event.deleted) else {
            return Ok(());
        };
        self.keep_former_id(row, &own)?;
        if event.edited_ms != 0
            && id_at(event.edited_ms) >= resubmit_from
            && self.items_on(row, id)?.is_empty()
        {
            let edited = Edited {
                content: message.content.clone(),
                mentions: message.mentions.clone(),
            };
            self.enqueue_own_change(&own, id, Kind::Edited(edited))?;
        }
        if !row.is_encrypted && id >= resubmit_from {
            return self.resubmit(row, own, None);
        }
        self.add_unverified(row, &own)
    }

    /// Takes a message that came before a restore and was decrypted after it, so the cluster may have lost it.
    pub(super) fn doubt_decrypted(&self, row: &Row, message: Stored) -> Result<()> {
        if message.outbox_number == 0 {
            return self.keep_former_id(row, &message);
        }
        self.doubt(
            row,
            message,
            self.setting(RESUBMIT_FROM)?.unwrap_or(i64::MAX),
        )
    }

    /// Returns whether an event of that kind leaves its item in the outbox. An operation is sent again, and an item
    /// that the restored cluster has accepted waits for its new event.
    pub(super) fn keeps_item(&self, row: &Row, event: &mut Stored) -> Result<bool> {
        let sql = "SELECT body FROM unverified WHERE conversation = ? AND id = ?";
        if let Some(own) = self.bodies::<Stored>(sql, [row.key(), event.id()])?.pop() {
            event.outbox_number = own.outbox_number;
        }
        let id = event
            .client_id()
            .filter(|_| event.entry.event.sender == self.me);
        let item = id.map_or(Ok(None), |it| self.item_with_id(row, it))?;
        let Some(mut item) = item.filter(|it| it.predates_restore) else {
            return Ok(false);
        };
        let is_accepted_again = item.is_sent && item.stored.id() > row.restored_to;
        if is_accepted_again || event.operation().is_none() {
            return Ok(is_accepted_again);
        }
        (item.is_sent, item.is_resubmission, item.former_id) = (false, true, event.id());
        item.stored.entry.event.msg_id = 0;
        self.save_item(&item).map(|()| true)
    }

    /// Removes an accepted item whose event has not come. The answer to an encrypted one may be from before a restore.
    pub(crate) fn expire_item(&self, item: Item) -> Result<()> {
        self.change(item.conversation(), |row| {
            self.delete_item(&item)?;
            if row.is_encrypted && item.predates_restore && item.stored.message().is_some() {
                self.doubt_decrypted(row, item.stored)?;
            }
            Ok(())
        })
    }

    fn add_unverified(&self, row: &Row, event: &Stored) -> Result<()> {
        self.execute(
            "REPLACE INTO unverified VALUES (?, ?, ?)",
            (row.key(), event.id(), with_checksum(event)),
        )
    }

    /// Puts a message back into the outbox. It has its former number, which keeps its order and its key.
    fn resubmit(&self, row: &Row, mut stored: Stored, failure: Option<String>) -> Result<()> {
        let former_id = std::mem::take(&mut stored.entry.event.msg_id);
        if self
            .items_on(row, former_id)?
            .iter()
            .any(|it| it.stored.is_deletion())
        {
            return Ok(());
        }
        self.move_cached(row.id, former_id, -stored.outbox_number)?;
        self.save_item(&Item {
            stored,
            failure,
            former_id,
            is_resubmission: true,
            predates_restore: true,
            ..Item::default()
        })
    }

    /// The ids that wait for the server's history, in ascending order.
    pub(crate) fn unverified_ids(&self, conversation: u64) -> Result<Vec<i64>> {
        self.column(
            "SELECT id FROM unverified WHERE conversation = ? ORDER BY id",
            [conversation.cast_signed()],
        )
    }

    pub(crate) fn has_unverified(&self) -> Result<bool> {
        Ok(self
            .number("SELECT 1 FROM unverified LIMIT 1", ())?
            .is_some())
    }

    /// Records that the cluster has lost the unverified messages above `kept_to`, and has the others.
    pub(crate) fn store_verified(&self, conversation: u64, kept_to: i64) -> Result<()> {
        let resubmit_from = self.setting(RESUBMIT_FROM)?.unwrap_or(i64::MAX);
        self.change(conversation, |row| {
            let sql = "SELECT body FROM unverified WHERE conversation = ? AND id > ? ORDER BY id";
            let lost = self.bodies::<Stored>(sql, [row.key(), kept_to])?;
            let (removals, messages): (Vec<_>, _) =
                lost.into_iter().partition(Stored::removes_reader);
            for lost in messages {
                let failure = (lost.id() < resubmit_from)
                    .then(|| "a restore of the server has lost the message".to_owned());
                match self.stored(row, lost.id())? {
                    Some(current) if current.entry.event.deleted => continue,
                    Some(current) => self.discard(row, &current)?,
                    None => {}
                }
                self.resubmit(row, lost, failure)?;
            }
            if let Some(removal) = removals.first() {
                self.hold_back(row, removal.id())?;
            }
            for removal in removals {
                self.stored(row, removal.id())?
                    .map_or(Ok(()), |it| self.discard(row, &it))?;
            }
            self.keep_survivors(row, kept_to)?;
            self.execute("DELETE FROM unverified WHERE conversation = ?", [row.key()])
        })
    }

    /// Stores the user's plain messages again, which the restore has dropped here, because another restore may lose
    /// them. The next comparison with the server replaces these copies.
    fn keep_survivors(&self, row: &mut Row, kept_to: i64) -> Result<()> {
        let sql = "SELECT body FROM unverified WHERE conversation = ? AND id <= ?";
        for mut own in self.bodies::<Stored>(sql, [row.key(), kept_to])? {
            let old = self.stored(row, own.id())?;
            let is_gone = old.is_none() && row.complete_from.is_some_and(|it| it <= own.id());
            if row.is_encrypted || own.outbox_number == 0 || is_gone {
                continue;
            }
            own.entry.event.as_of_seq = 0;
            let new = Stored {
                outbox_number: own.outbox_number,
                ..old.clone().unwrap_or(own)
            };
            self.put(row, old.as_ref(), &new)?;
            (row.revalidated_ms, row.revalidated_to) = (0, 0);
        }
        Ok(())
    }

    /// Lets the user decide about the items that were written after a lost removal.
    fn hold_back(&self, row: &Row, removal: i64) -> Result<()> {
        for mut item in self.unsent_in(row)? {
            let edited_ms = item.stored.entry.event.edited_ms;
            let is_edited = item.edit.is_some() || edited_ms != 0 && id_at(edited_ms + 1) > removal;
            if (item.former_id == 0 || item.former_id > removal || is_edited)
                && !item.stored.is_deletion()
            {
                let undone = "a restore of the server has undone the removal of a member or a device, which would read this";
                (item.failure, item.code) = (Some(undone.to_owned()), None);
                self.save_item(&item)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use chat_client::DetailedEvent;
    use chat_wire::ids::ClientId;

    use super::*;
    use crate::{ChatOptions, store::directory::Directory};

    /// An event of user 1 in an encrypted group, as it is after its decryption.
    fn own(id: i64, what: &str) -> Stored {
        let json = format!(r#"{{"conversation": 7, "sender": 1, "msgId": "{id}", {what}}}"#);
        Stored::of(DetailedEvent::new(
            serde_json::from_str(&json).unwrap(),
            Default::default(),
        ))
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_is_decrypted_after_a_restore_does_not_count_as_delivered() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let directory = Directory(folder.path().into());
        let options = ChatOptions::new("", String::new());
        let (store, _) = directory.open(&directory.lock().await?, 1, &options)?;
        let sent_ms = 1_800_000_000_000;
        let id = id_at(sent_ms);
        let edit = format!(
            r#""operation": {{"opId": "Ag==", "target": "{id}", "edited": {{"content": {{"text": "new"}}}}}}"#
        );
        let events = [
            own(
                id,
                r#""message": {"clientMsgId": "AQ==", "content": {"text": "old"}}"#,
            ),
            own(id + 1, &edit),
            own(
                id + 3,
                r#""message": {"clientMsgId": "BAQEBAQEBAQEBAQEBAQEBA==", "content": {"text": "repeated"}}"#,
            ),
            own(
                id + 2,
                r#""message": {"clientMsgId": "AwMDAwMDAwMDAwMDAwMDAw==", "content": {"text": "unanswered"}}"#,
            ),
        ];
        store.write(|db| {
            db.change(7, |row| {
                db.set_encrypted(row)?;
                events.iter().try_for_each(|it| {
                    let is_sent = it.id() < id + 2;
                    db.enqueue(Item {
                        stored: it.clone(),
                        is_sent,
                        ..Item::default()
                    })?;
                    db.queue_ciphertext(row, it)
                })
            })?;
            db.store_restore(sent_ms, true)?;
            db.store_mls(chat_e2ee::internal::Change {
                group: Some(chat_wire::ids::GroupId(7)),
                entries: events
                    .iter()
                    .map(|it| (it.entry.clone(), Default::default()))
                    .collect(),
                accepted: vec![(ClientId([3; 16]), id + 2), (ClientId([4; 16]), id + 9)],
                state: Vec::new(),
            })?;
            db.store_verified(7, 0)?;
            let queued = db.queued(7, 10)?;
            assert_eq!(
                Vec::from_iter(queued.iter().map(|it| it.stored.content())),
                [0, 1, 3].map(|at| events[at].content())
            );
            Ok(())
        })
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_second_restore_shows_the_loss_of_a_message_that_survived_the_first() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let (directory, options) = (
            Directory(folder.path().into()),
            ChatOptions::new("", String::new()),
        );
        let (store, _) = directory.open(&directory.lock().await?, 1, &options)?;
        let (sent_ms, restored_ms) = (1_800_000_000_000, 1_800_000_000_000 + 2 * DAY_MS);
        let id = id_at(sent_ms);
        let json = format!(
            r#"{{"conversation": 7, "sender": 1, "inboxSeq": 1, "msgId": "{id}", "message": {{"content": {{"text": "old"}}}}}}"#
        );
        let event = DetailedEvent::new(serde_json::from_str(&json).unwrap(), Default::default());
        let mut own = Stored::of(event);
        own.outbox_number = 1;
        store.write(|db| {
            db.change(7, |row| db.put(row, None, &own))?;
            db.store_restore(restored_ms, true)?;
            db.store_verified(7, id)?;
            assert_eq!(db.unsent()?.len(), 0);
            db.store_restore(restored_ms, true)?;
            db.store_verified(7, 0)?;
            assert!(matches!(&db.unsent()?[..], [lost] if lost.failure.is_some()));
            Ok(())
        })
    }
}
