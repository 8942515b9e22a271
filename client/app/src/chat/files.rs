//! Sends and downloads files.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use chat_client::Content;
use chat_wire::frame::{Dimensions, MediaReference, content::Kind};
use tokio::io::AsyncWriteExt as _;

use super::{
    Chat,
    messages::{enqueue, new_message},
    reading::fetch,
};
use crate::{
    entry::{FileInfo, SendOptions},
    error::{ChatError, Result},
    runtime::run,
};

/// A download's file, which is removed unless it has been renamed.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Copies a file into the outbox, and returns the key of its entry. The upload continues after a restart, and
    /// later messages of the conversation wait for it. The file is sent as it is, with its metadata.
    pub async fn send_file(
        &self,
        conversation: u64,
        path: &str,
        file: FileInfo,
        caption: &str,
        options: SendOptions,
    ) -> Result<i64, ChatError> {
        let (shared, path) = (Arc::clone(&self.shared), PathBuf::from(path));
        let or = |given: String, default: &str| {
            if given.is_empty() {
                default.to_owned()
            } else {
                given
            }
        };
        let mut media = MediaReference {
            name: or(
                file.name,
                &path.file_name().unwrap_or_default().to_string_lossy(),
            ),
            mime_type: or(file.mime_type, "application/octet-stream"),
            caption: caption.to_owned(),
            dimensions: (file.width > 0).then_some(Dimensions {
                width: file.width,
                height: file.height,
            }),
            duration_ms: file.duration_ms,
            ..MediaReference::default()
        };
        run(async move {
            let (file, row) = (open(&path)?, shared.store.read(|db| db.row(conversation))?);
            if row.is_encrypted && file.metadata()?.len() > chat_e2ee::ATTACHMENT_BYTES {
                return Err(ChatError::invalid("an encrypted file has at most 100 MiB"));
            }
            let id = rand::random_range(1..=u64::MAX);
            media.size_bytes = shared.directory.write_upload(id, false, file)?;
            let queued = new_message(Content::Media(media), options).and_then(|mut item| {
                item.upload = Some(id);
                shared
                    .store
                    .write(|db| enqueue(db, &shared, conversation, item))
            });
            queued.inspect_err(|_| shared.directory.remove_upload(id))
        })
        .await
    }

    /// Downloads, verifies and decrypts a message's file. It appears at the path only when it is whole, and is the
    /// app's to delete. It needs the server.
    pub async fn download(
        &self,
        conversation: u64,
        message: i64,
        path: &str,
    ) -> Result<(), ChatError> {
        let (partial, path) = (
            Partial(format!("{path}.{:x}.part", rand::random::<u32>()).into()),
            PathBuf::from(path),
        );
        self.online(async move |link, shared| {
            let stored = fetch(&shared, conversation, message)
                .await?
                .unwrap_or_default();
            let Some(Kind::Media(media)) = stored.kind() else {
                return Err(ChatError::invalid("the message has no file"));
            };
            let mut file = tokio::fs::File::create(&partial.0).await?;
            if stored.entry.attachment.is_some() {
                file.write_all(&link.device().await?.0.download(&stored.entry).await?)
                    .await?;
            } else {
                link.client.download_to(media, &mut file, |_| ()).await?;
            }
            file.flush().await?;
            file.sync_all().await?;
            Ok(fs::rename(&partial.0, path)?)
        })
        .await
    }
}

fn open(path: &Path) -> Result<File> {
    let opened = match fs::metadata(path) {
        Ok(metadata) if !metadata.is_file() => {
            Err(std::io::Error::other("it is not a regular file"))
        }
        _ => File::open(path),
    };
    opened
        .map_err(|error| ChatError::invalid(format!("{} cannot be sent: {error}", path.display())))
}
