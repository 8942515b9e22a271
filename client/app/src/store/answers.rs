//! Records what becomes of an outbox item: the server's answer, and the arrival of its event.

use chat_client::Code;

use super::{
    Db,
    records::{Item, Row, Stored},
};
use crate::error::{ChatError, Result};

impl Db<'_> {
    /// Records the message id that the server has assigned, or its final refusal.
    pub(crate) fn store_answer(&self, number: i64, answer: Result<i64>) -> Result<()> {
        let Some(mut item) = self.outbox_item(number)? else {
            return Ok(());
        };
        match answer {
            // The message has expired, or a restore has lost it.
            Err(error) if item.stored.is_deletion() && error.has_code(Code::NotFound) => self
                .change(item.conversation(), |row| {
                    if let Some(old) =
                        self.stored(row, item.stored.operation().map_or(0, |it| it.target))?
                    {
                        self.discard(row, &old)?;
                    }
                    self.delete_item(&item)
                }),
            // The backup has another version of the message, or it has expired.
            Err(error)
                if item.is_resubmission
                    && (error.has_code(Code::Conflict) || error.has_code(Code::TooOld)) =>
            {
                self.remove_item(&item)
            }
            Ok(id) => self.change(item.conversation(), |row| {
                self.store_acceptance(row, item, id)
            }),
            Err(error) => {
                item.code = if let ChatError::Refused { code, .. } = error {
                    Some(code)
                } else {
                    None
                };
                item.failure = Some(error.to_string());
                self.change(item.conversation(), |_| self.save_item(&item))
            }
        }
    }

    pub(super) fn store_acceptance(&self, row: &mut Row, mut item: Item, id: i64) -> Result<()> {
        (item.is_sent, item.stored.entry.event.msg_id) = (true, id);
        self.release_edit(&mut item, id)?;
        self.save_item(&item)?;
        self.renumber(row, &item.stored)
    }

    /// Removes the item whose event this is, and gives the event its number.
    pub(super) fn settle(&self, row: &mut Row, event: &mut Stored) -> Result<()> {
        self.renumber(row, event)?;
        let item = match event.client_id() {
            _ if event.entry.event.sender != self.me => None,
            Some(id) => {
                self.delete_if_withdrawn(event, id)?;
                self.item_with_id(row, id)?
            }
            // An encrypted message that was deleted has no plaintext.
            None => self
                .accepted_items()?
                .into_iter()
                .find(|it| it.stored.id() == event.id()),
        };
        let Some(mut item) = item else { return Ok(()) };
        event.outbox_number = item.number();
        self.release_edit(&mut item, event.id())?;
        self.move_cached(row.id, -item.number(), event.id())?;
        self.delete_item(&item)
    }

    /// Records the answer to an item that was sent in this thread. A refusal is outdated if the root has returned since.
    pub(crate) fn store_answer_in(
        &self,
        number: i64,
        thread: i64,
        answer: Result<i64>,
    ) -> Result<()> {
        if answer.is_err()
            && self
                .outbox_item(number)?
                .is_some_and(|it| it.stored.thread != thread)
        {
            return Ok(());
        }
        self.store_answer(number, answer)
    }
}
