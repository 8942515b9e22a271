//! Lists, repeats and drops what the server has not accepted.

use bytes::Bytes;

use super::Chat;
use crate::{
    entry::OutboxItem,
    error::{ChatError, Result},
    store::{Db, records::Item},
    views::render::outbox_item,
};

/// Takes an entry's `key` or `id`. Returns the item of a message whose event has not arrived, and the id, if it has one.
pub(super) fn resolve(db: &Db<'_>, conversation: u64, message: i64) -> Result<(Option<Item>, i64)> {
    if message >= 0 {
        return Ok((None, message));
    }
    let item = db.outbox_item(message.wrapping_neg())?;
    match item.filter(|it| it.conversation() == conversation && it.stored.message().is_some()) {
        Some(item) => Ok((Some(item.clone()), item.stored.id())),
        None => match db.id_of_key(&db.row(conversation)?, message)? {
            Some(id) => Ok((None, id)),
            None => Err(ChatError::invalid(format!(
                "the conversation has no message with the key {message}"
            ))),
        },
    }
}

impl Chat {
    /// Removes the copies of an item that has left the outbox.
    pub(super) fn remove_uploads(&self, item: &Item) {
        for id in &item.uploads {
            self.shared.store.directory.remove_upload(*id);
            self.shared.store.end_progress(&id.to_string());
        }
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Everything that is queued or was refused, oldest first.
    pub async fn outbox(&self) -> Result<Vec<OutboxItem>, ChatError> {
        self.read(|db, _| db.unsent()?.into_iter().map(outbox_item).collect())
            .await
    }

    /// Queues a refused item again.
    pub async fn retry(&self, key: i64) -> Result<(), ChatError> {
        self.write(move |db, _| {
            let Some(mut item) = db
                .outbox_item(key.wrapping_neg())?
                .filter(|it| it.failure.is_some())
            else {
                return Ok(());
            };
            // Without a refusal the server may have a plain item, and recognizes it by its id.
            let is_encrypted = db.row(item.conversation())?.is_encrypted;
            // Receivers recognize an encrypted message that they had before a restore by its id.
            let is_resubmission = is_encrypted && item.is_resubmission;
            if !is_resubmission && (item.code.is_some() || is_encrypted) {
                item.stored.set_client_id(Bytes::new());
            }
            db.save_item(&Item {
                failure: None,
                code: None,
                is_resubmission,
                ..item
            })
        })
        .await
    }

    /// Drops an item that is queued or was refused, and cancels its upload. Returns false, and keeps it, if the
    /// server may already have it. `delete` takes such a message back too.
    pub async fn dismiss(&self, key: i64) -> Result<bool, ChatError> {
        let dismissed = self
            .write(move |db, _| {
                let item = db
                    .outbox_item(key.wrapping_neg())?
                    .filter(|it| it.failure.is_some() || it.stored.client_id().is_none());
                let Some(item) = item else { return Ok(None) };
                // Without the server's refusal, another copy of the app may have sent the file.
                let is_unused = item.failure.is_none() || item.code.is_some() && !item.is_too_old();
                db.dismiss(&item, is_unused).map(|()| Some(item))
            })
            .await?;
        Ok(dismissed.inspect(|it| self.remove_uploads(it)).is_some())
    }
}
