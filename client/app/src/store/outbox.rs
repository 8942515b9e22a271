//! The table of the user's messages and operations, from when they are queued until their events arrive.

use chat_wire::frame::{self, event::What, operation::Kind};

use super::{
    Db,
    records::{Item, Row, Stored},
    with_checksum,
};
use crate::{error::Result, runtime::now_ms};

/// Selects the queued items that wait for no upload. A new message waits for the files of the messages before it.
/// Operations and items that may be in flight wait only for a message whose files a restore has lost.
const READY: &str = "state = 'queued' AND number NOT IN (SELECT number FROM uploading) AND NOT EXISTS (SELECT 1 FROM uploading
    WHERE uploading.conversation = outbox.conversation AND uploading.number < outbox.number AND (has_id OR target = 0 AND client_id IS NULL))";

impl Db<'_> {
    /// Returns the item's number. The caller is changing its conversation.
    pub(crate) fn enqueue(&self, mut item: Item) -> Result<i64> {
        let sql = "SELECT seq FROM sqlite_sequence WHERE name = 'outbox'";
        item.stored.outbox_number = self.number(sql, ())?.unwrap_or(0) + 1;
        self.save_item(&item).map(|()| item.number())
    }

    /// Queues a change of the user's own message. The caller is changing its conversation.
    pub(super) fn enqueue_own_change(
        &self,
        message: &Stored,
        target: i64,
        kind: Kind,
    ) -> Result<()> {
        let (mut item, own) = (Item::default(), &message.entry.event);
        if matches!(kind, Kind::Edited(_)) {
            item.stored.extras = message.extras.clone();
        }
        item.stored.entry.event = frame::Event {
            conversation: own.conversation,
            sender: own.sender,
            sender_name: own.sender_name.clone(),
            ts_ms: now_ms().cast_unsigned(),
            what: Some(What::Operation(frame::Operation {
                target,
                kind: Some(kind),
                ..Default::default()
            })),
            ..Default::default()
        };
        self.enqueue(item).map(drop)
    }

    pub(super) fn list_uploads(&self, item: &Item) -> Result<()> {
        if item.uploads.is_empty() || item.failure.is_some() {
            return self.execute("DELETE FROM uploading WHERE number = ?", [item.number()]);
        }
        self.execute(
            "REPLACE INTO uploading VALUES (?, ?, ?)",
            (
                item.number(),
                item.conversation().cast_signed(),
                item.stored.client_id().is_some(),
            ),
        )
    }

    pub(crate) fn uploading_conversations(&self) -> Result<Vec<u64>> {
        self.ids("SELECT DISTINCT conversation FROM uploading")
    }

    pub(crate) fn next_upload(&self, conversation: u64) -> Result<Option<Item>> {
        let sql = "SELECT min(number) FROM uploading WHERE conversation = ?";
        let number = self.number(sql, [conversation.cast_signed()])?;
        number.map_or(Ok(None), |it| self.outbox_item(it))
    }

    pub(crate) fn save_item(&self, item: &Item) -> Result<()> {
        let state = match (item.is_sent, &item.failure) {
            (true, _) => "sent",
            (_, Some(_)) => "failed",
            _ => "queued",
        };
        let (id, target) = (
            item.stored.client_id().map(|it| &it[..]),
            item.stored.operation().map_or(0, |it| it.target),
        );
        let values = (
            item.number(),
            item.conversation().cast_signed(),
            state,
            id,
            target,
            with_checksum(item),
        );
        self.list_uploads(item)?;
        self.execute("REPLACE INTO outbox VALUES (?, ?, ?, ?, ?, ?)", values)
    }

    pub(crate) fn outbox_item(&self, number: i64) -> Result<Option<Item>> {
        Ok(self
            .bodies("SELECT body FROM outbox WHERE number = ?", [number])?
            .pop())
    }

    /// Changes an item, unless it has left the outbox.
    pub(crate) fn change_item(&self, number: i64, change: impl FnOnce(&mut Item)) -> Result<()> {
        self.outbox_item(number)?.map_or(Ok(()), |mut item| {
            change(&mut item);
            self.save_item(&item)
        })
    }

    pub(super) fn item_with_id(&self, row: &Row, client_id: &[u8]) -> Result<Option<Item>> {
        let sql = "SELECT body FROM outbox INDEXED BY outbox_ids WHERE client_id = ? AND conversation = ?";
        Ok(self.bodies(sql, (client_id, row.key()))?.pop())
    }

    /// The operations on a message, or with 0 the messages.
    pub(crate) fn items_on(&self, row: &Row, target: i64) -> Result<Vec<Item>> {
        self.bodies(
            "SELECT body FROM outbox WHERE conversation = ? AND target = ? ORDER BY number",
            [row.key(), target],
        )
    }

    /// The newest messages, newest first.
    pub(crate) fn newest_items(&self, row: &Row, limit: u32) -> Result<Vec<Item>> {
        self.bodies("SELECT body FROM outbox WHERE conversation = ? AND target = 0 ORDER BY number DESC LIMIT ?", (row.key(), limit))
    }

    pub(crate) fn has_failure(&self, row: &Row) -> Result<bool> {
        Ok(self
            .number(
                "SELECT number FROM outbox WHERE state = 'failed' AND conversation = ? LIMIT 1",
                [row.key()],
            )?
            .is_some())
    }

    pub(crate) fn unsent(&self) -> Result<Vec<Item>> {
        self.bodies(
            "SELECT body FROM outbox WHERE state != 'sent' ORDER BY number",
            (),
        )
    }

    pub(super) fn unsent_in(&self, row: &Row) -> Result<Vec<Item>> {
        self.bodies(
            "SELECT body FROM outbox WHERE conversation = ? AND state != 'sent'",
            [row.key()],
        )
    }

    pub(crate) fn accepted_items(&self) -> Result<Vec<Item>> {
        self.bodies("SELECT body FROM outbox WHERE state = 'sent'", ())
    }

    /// The messages that the server has accepted, and whose events have not arrived.
    pub(crate) fn accepted_in(&self, row: &Row) -> Result<Vec<Item>> {
        self.bodies(
            "SELECT body FROM outbox WHERE conversation = ? AND target = 0 AND state = 'sent'",
            [row.key()],
        )
    }

    pub(crate) fn queued_count(&self) -> Result<u32> {
        Ok(self
            .column("SELECT count(*) FROM outbox WHERE state = 'queued'", ())?
            .pop()
            .unwrap_or(0))
    }

    pub(crate) fn queued_conversations(&self) -> Result<Vec<u64>> {
        self.ids(&format!("SELECT conversation FROM outbox WHERE {READY} UNION SELECT conversation FROM unverified"))
    }

    /// The next items to send. Those with an unknown outcome come before an older one that the user has retried.
    pub(crate) fn queued(&self, conversation: u64, limit: u32) -> Result<Vec<Item>> {
        let sql = format!(
            "SELECT body FROM outbox WHERE {READY} AND conversation = ? ORDER BY client_id IS NULL, number LIMIT ?"
        );
        self.bodies(&sql, (conversation.cast_signed(), limit))
    }

    pub(crate) fn remove_item(&self, item: &Item) -> Result<()> {
        self.change(item.conversation(), |_| self.delete_item(item))
    }

    pub(super) fn delete_item(&self, item: &Item) -> Result<()> {
        self.execute("DELETE FROM outbox WHERE number = ?", [item.number()])
    }
}
