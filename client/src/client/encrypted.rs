//! What the crate `chat-e2ee` needs from the client: its device, and a way to send ciphertext.

use chat_wire::{
    frame,
    ids::{ClientId, DeviceId, GroupId},
};

use crate::{Client, Pending, SendError};

impl Client {
    /// The number of the session's device.
    #[must_use]
    pub fn device(&self) -> DeviceId {
        DeviceId(self.handle.device)
    }

    /// Queues a message that is already encrypted. A retry must repeat both the id and the ciphertext.
    ///
    /// # Errors
    /// [`SendError`] if it could not be queued.
    pub async fn send_encrypted(
        &self,
        id: ClientId,
        group: GroupId,
        encrypted: frame::Encrypted,
        silent: bool,
    ) -> Result<Pending, SendError> {
        self.send_encrypted_in_thread(0, id, group, encrypted, silent)
            .await
    }

    /// Like [`Client::send_encrypted`], as a reply in the thread of the message `root`, which the server sees.
    ///
    /// # Errors
    /// [`SendError`] if it could not be queued.
    pub async fn send_encrypted_in_thread(
        &self,
        root: i64,
        id: ClientId,
        group: GroupId,
        encrypted: frame::Encrypted,
        silent: bool,
    ) -> Result<Pending, SendError> {
        let send = super::internal::encrypted_send(root, id, group, encrypted, silent);
        super::internal::send(self, id, send).await
    }
}
