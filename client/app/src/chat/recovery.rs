//! The recovery key, with which a new device restores encrypted messages.

use super::Chat;
use crate::{
    error::{ChatError, Result},
    recovery::{Archive, RecoveryStatus},
};

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Whether the user has a recovery key, and whether this device knows it. It needs the server.
    pub async fn recovery_status(&self) -> Result<RecoveryStatus, ChatError> {
        self.online(async |link, shared| Ok(Archive::read(&shared, &link).await?.status()))
            .await
    }

    /// Creates the user's recovery key, and returns it for the user to write down. The device then archives its
    /// encrypted messages in the background, which weakens forward secrecy. A device that knows the key returns
    /// it again. It needs the server.
    pub async fn create_recovery_key(&self) -> Result<String, ChatError> {
        self.online(async |link, shared| {
            Ok(Archive::read(&shared, &link)
                .await?
                .create_key()
                .await?
                .to_string())
        })
        .await
    }

    /// Restores the encrypted messages that this device could not decrypt, and returns their number. The device then
    /// archives its own. It needs the server.
    pub async fn restore_history(&self, key: &str) -> Result<u64, ChatError> {
        let key = key.parse()?;
        self.online(async move |link, shared| {
            Archive::read(&shared, &link).await?.restore(key).await
        })
        .await
    }

    /// Brings this device's part of the archive up to date now. It needs the server.
    pub async fn back_up_history(&self) -> Result<(), ChatError> {
        self.online(async |link, shared| {
            let archive = Archive::read(&shared, &link).await?;
            // New messages are uploaded even while downloads fail.
            let verified = archive.verify_files().await;
            archive.back_up().await?;
            verified.map(drop)
        })
        .await
    }

    /// Deletes the archive of all the user's devices, which then forget the key. It needs the server, but not the key.
    pub async fn delete_recovery(&self) -> Result<(), ChatError> {
        self.online(async |link, shared| Archive::read(&shared, &link).await?.delete().await)
            .await
    }
}
