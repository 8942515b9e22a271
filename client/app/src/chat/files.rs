//! Queues files, and uploads avatars.

use std::{
    fs::{self, File},
    io::{self, Read, Write as _},
    path::Path,
    sync::Arc,
};

use chat_client::{Content, client::internal, media::Upload};
use chat_picture::Examined;
use chat_wire::{
    frame::{Dimensions, MediaReference},
    limits::MESSAGE_FILES,
};

use super::{
    Chat,
    messages::{enqueue, new_message},
};
use crate::{
    entry::{FileInfo, OutgoingFile, SendOptions},
    error::{ChatError, Result},
    runtime::blocking,
    store::{
        directory::{Directory, thumbnail_id},
        records::Item,
    },
    stream::{OutgoingStream, StreamReader},
};

/// Every browser shows these.
const AVATAR_TYPES: [&str; 3] = ["image/jpeg", "image/png", "image/webp"];

type Source = (Box<dyn Read + Send>, FileInfo);

/// Copies in the outbox's folder, which are removed unless their message has been queued.
struct Copies {
    directory: Directory,
    ids: Vec<u64>,
    thumbnails: Vec<u64>,
    files: Vec<MediaReference>,
}

impl Drop for Copies {
    fn drop(&mut self) {
        self.ids
            .iter()
            .for_each(|id| self.directory.remove_upload(*id));
    }
}

fn uncleaned(name: &str, error: io::Error) -> ChatError {
    match error.kind() {
        io::ErrorKind::InvalidData => ChatError::invalid(format!(
            "{name}: {error}; the option `is_original` sends a file as it is"
        )),
        _ => error.into(),
    }
}

fn or(given: String, default: &str) -> String {
    if given.is_empty() {
        default.to_owned()
    } else {
        given
    }
}

impl Copies {
    fn add(&mut self, (source, info): Source, is_original: bool, most_bytes: u64) -> Result<()> {
        let id = rand::random_range(1..u64::MAX);
        self.ids.push(id);
        let mut media = MediaReference {
            name: internal::acceptable_name(&or(info.name, "file")),
            mime_type: info.mime_type,
            dimensions: (info.width > 0).then_some(Dimensions {
                width: info.width,
                height: info.height,
            }),
            duration_ms: info.duration_ms,
            ..MediaReference::default()
        };
        let source: Box<dyn Read> = match is_original {
            true => source,
            false => {
                match chat_picture::examine(source).map_err(|it| uncleaned(&media.name, it))? {
                    Examined::Other(source) => Box::new(source),
                    Examined::Picture(picture) => {
                        (media.mime_type, media.dimensions) = (
                            picture.mime_type.to_owned(),
                            picture.dimensions.or(media.dimensions),
                        );
                        if let Some((_, bytes)) = picture.thumbnail {
                            self.directory
                                .write_upload(thumbnail_id(id), false, |it| it.write_all(&bytes))?;
                            self.thumbnails.push(id);
                        }
                        Box::new(io::Cursor::new(picture.bytes))
                    }
                }
            }
        };
        let mut source = source.take(most_bytes.saturating_add(1));
        let (size_bytes, cleaned) = self.directory.write_upload(id, false, |copy| {
            let size_bytes = io::copy(&mut source, copy)?;
            let cleaned = (!is_original).then(|| chat_picture::clean_movie(copy));
            Ok((size_bytes, cleaned))
        })?;
        if size_bytes > most_bytes {
            return Err(ChatError::invalid("an encrypted file has at most 100 MiB"));
        }
        cleaned
            .transpose()
            .map_err(|it| uncleaned(&media.name, it))?;
        media.size_bytes = size_bytes;
        media.mime_type = or(media.mime_type, "application/octet-stream");
        self.files.push(media);
        Ok(())
    }

    fn item(&self, caption: String, options: SendOptions) -> Result<Item> {
        let first = MediaReference {
            caption,
            ..self.files[0].clone()
        };
        let mut item = new_message(Content::Media(first), options)?;
        (item.uploads, item.thumbnails) = (self.ids.clone(), self.thumbnails.clone());
        item.stored.extras.more_files = self.files[1..].to_vec();
        Ok(item)
    }
}

fn open(file: OutgoingFile) -> Result<Source> {
    let (path, mut info) = (Path::new(&file.path), file.info);
    let opened = match fs::metadata(path) {
        Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
        _ => File::open(path),
    };
    let opened = opened.map_err(|error| {
        ChatError::invalid(format!("{} cannot be sent: {error}", path.display()))
    })?;
    info.name = or(
        info.name,
        &path.file_name().unwrap_or_default().to_string_lossy(),
    );
    Ok((Box::new(opened), info))
}

impl Chat {
    async fn queue_files<T: Send + 'static>(
        &self,
        conversation: u64,
        files: Vec<T>,
        open: fn(T) -> Result<Source>,
        caption: &str,
        options: SendOptions,
    ) -> Result<i64> {
        if !(1..=MESSAGE_FILES).contains(&files.len()) {
            return Err(ChatError::invalid(format!(
                "a message has 1 to {MESSAGE_FILES} files"
            )));
        }
        let (shared, caption) = (Arc::clone(&self.shared), caption.to_owned());
        let is_encrypted = self
            .read(move |db, _| db.row(conversation))
            .await?
            .is_encrypted;
        let (most_bytes, is_original) = (
            if is_encrypted {
                chat_e2ee::ATTACHMENT_BYTES
            } else {
                u64::MAX
            },
            options.is_original,
        );
        // A call that is cancelled during the copy queues nothing.
        let mut copies = blocking(move || {
            let directory = shared.store.directory.clone();
            let mut copies = Copies {
                directory,
                ids: Vec::new(),
                thumbnails: Vec::new(),
                files: Vec::new(),
            };
            files
                .into_iter()
                .try_for_each(|it| copies.add(open(it)?, is_original, most_bytes))
                .map(|()| copies)
        })
        .await?;
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            let item = copies.item(caption, options)?;
            let key = shared
                .store
                .write(|db| enqueue(db, &shared, conversation, item))?;
            copies.ids.clear();
            Ok(key)
        })
        .await
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Copies a file into the outbox, and returns the key of its entry. The upload continues after a restart, and
    /// later messages of the conversation wait for it. A picture or a video loses its metadata, such as its
    /// location, and a large JPEG or PNG picture gets a thumbnail.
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
        self.queue_files(conversation, files, open, caption, options)
            .await
    }

    /// Like `send_files`, for files without a path, such as those of a photo picker. It reads each stream to its end.
    pub async fn send_streams(
        &self,
        conversation: u64,
        files: Vec<OutgoingStream>,
        caption: &str,
        options: SendOptions,
    ) -> Result<i64, ChatError> {
        let open = |it: OutgoingStream| Ok((Box::new(StreamReader::new(it.stream)) as _, it.info));
        self.queue_files(conversation, files, open, caption, options)
            .await
    }

    /// Uploads a JPEG, PNG or WebP picture without its metadata, and returns the URL for `set_profile` or
    /// `set_group_avatar`. The first two are reduced to 480 pixels. It is never encrypted. It needs the server.
    pub async fn upload_avatar(&self, picture: Vec<u8>) -> Result<String, ChatError> {
        let picture = blocking(move || {
            match chat_picture::examine(&picture[..]).map_err(ChatError::invalid)? {
                Examined::Picture(picture) if AVATAR_TYPES.contains(&picture.mime_type) => {
                    Ok(picture)
                }
                _ => Err(ChatError::invalid(
                    "an avatar is a JPEG, PNG or WebP picture",
                )),
            }
        })
        .await?;
        let (mime_type, bytes) = picture
            .thumbnail
            .unwrap_or((picture.mime_type, picture.bytes));
        let upload = internal::for_slow_links(Upload::bytes(bytes, mime_type).name("avatar"));
        self.online(async |link, _| Ok(link.client.upload(upload).await?.url))
            .await
    }
}
