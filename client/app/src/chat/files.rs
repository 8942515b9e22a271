//! Sends and downloads files.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use chat_client::Content;
use chat_wire::{
    frame::{Dimensions, MediaReference},
    limits::MESSAGE_FILES,
};
use tokio::io::AsyncWriteExt as _;

use super::{
    Chat,
    messages::{enqueue, new_message},
    reading::fetch,
};
use crate::{
    entry::{FileInfo, OutgoingFile, SendOptions},
    error::{ChatError, Result},
    runtime::run,
    shared::Shared,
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
        let file = OutgoingFile {
            path: path.to_owned(),
            info: file,
        };
        self.send_files(conversation, vec![file], caption, options)
            .await
    }

    /// Like `send_file`, for 1 to 10 files in one message.
    pub async fn send_files(
        &self,
        conversation: u64,
        files: Vec<OutgoingFile>,
        caption: &str,
        options: SendOptions,
    ) -> Result<i64, ChatError> {
        if !(1..=MESSAGE_FILES).contains(&files.len()) {
            return Err(ChatError::invalid(format!(
                "a message has 1 to {MESSAGE_FILES} files"
            )));
        }
        let (shared, caption) = (Arc::clone(&self.shared), caption.to_owned());
        run(async move {
            let is_encrypted = shared.store.read(|db| db.row(conversation))?.is_encrypted;
            let ids = Vec::from_iter(files.iter().map(|_| rand::random_range(1..=u64::MAX)));
            let copies = files
                .into_iter()
                .zip(&ids)
                .map(|(file, id)| copy_to_outbox(&shared, file, *id, is_encrypted));
            let queued = copies.collect::<Result<Vec<_>>>().and_then(|mut files| {
                let first = MediaReference {
                    caption,
                    ..files.remove(0)
                };
                let mut item = new_message(Content::Media(first), options)?;
                (item.uploads, item.stored.extras.more_files) = (ids.clone(), files);
                shared
                    .store
                    .write(|db| enqueue(db, &shared, conversation, item))
            });
            queued.inspect_err(|_| {
                ids.iter()
                    .for_each(|id| shared.directory.remove_upload(*id))
            })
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
        self.download_file(conversation, message, 0, path).await
    }

    /// Like `download`, for any file of a message. The first has the index 0, and `more_files` follow.
    pub async fn download_file(
        &self,
        conversation: u64,
        message: i64,
        index: u32,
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
            let Some((media, key)) = stored.files().into_iter().nth(index as usize) else {
                return Err(ChatError::invalid(format!(
                    "the message has no file with the index {index}"
                )));
            };
            let mut file = tokio::fs::File::create(&partial.0).await?;
            if key.is_some() {
                file.write_all(
                    &link
                        .device()
                        .await?
                        .0
                        .download_file(&media, key.as_ref())
                        .await?,
                )
                .await?;
            } else {
                link.client.download_to(&media, &mut file, |_| ()).await?;
            }
            file.flush().await?;
            file.sync_all().await?;
            Ok(fs::rename(&partial.0, path)?)
        })
        .await
    }
}

/// Stores the copy that is uploaded under this id, and describes it.
fn copy_to_outbox(
    shared: &Shared,
    file: OutgoingFile,
    id: u64,
    is_encrypted: bool,
) -> Result<MediaReference> {
    let (path, info) = (Path::new(&file.path), file.info);
    let source = open(path)?;
    if is_encrypted && source.metadata()?.len() > chat_e2ee::ATTACHMENT_BYTES {
        return Err(ChatError::invalid("an encrypted file has at most 100 MiB"));
    }
    let or = |given: String, default: &str| {
        if given.is_empty() {
            default.to_owned()
        } else {
            given
        }
    };
    Ok(MediaReference {
        name: or(
            info.name,
            &path.file_name().unwrap_or_default().to_string_lossy(),
        ),
        mime_type: or(info.mime_type, "application/octet-stream"),
        size_bytes: shared.directory.write_upload(id, false, source)?,
        dimensions: (info.width > 0).then_some(Dimensions {
            width: info.width,
            height: info.height,
        }),
        duration_ms: info.duration_ms,
        ..MediaReference::default()
    })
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
