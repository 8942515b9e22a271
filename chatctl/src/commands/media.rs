//! `chatctl media`: sends, downloads, lists and deletes files.

pub(super) mod file_type;

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use chat_client::{
    Client, Content, Message, Start, Target,
    frame::{MediaReference, Sent},
    ids::GroupId,
    media::Upload,
};
use chat_e2ee::{Device, Plaintext};
use chat_picture::{Examined, Picture, clean_movie, examine, is_movie};
use chat_wire::media::Address;
use clap::{Args, Subcommand};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::{
    connect,
    failure::{FAILED, Failure},
    names::{self, Typed},
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Upload a file and send it as a message. Run it again to resume an interrupted upload.
    Send {
        /// The recipient: a user's name, `user:ID`, `group:NAME`, or a group id.
        to: Typed,
        #[command(flatten)]
        file: LocalFile,
        /// A text to show with the file.
        #[arg(long, default_value = "")]
        caption: String,
    },
    /// Upload a file and print its URL. Run it again to resume an interrupted upload.
    Upload(LocalFile),
    /// Download the file of a message.
    Download {
        /// The URL that `history` or `listen` shows.
        url: String,
        /// Where to save it. The file must not exist.
        file: PathBuf,
    },
    /// List your files and unfinished uploads.
    List,
    /// Show how much of your quota is in use.
    Quota,
    /// Delete one of your files. Messages keep its URL, which stops working.
    Delete {
        /// The id that `media list` shows.
        id: u64,
    },
}

#[derive(Args, Debug)]
pub(crate) struct LocalFile {
    /// The file.
    file: PathBuf,
    /// Its MIME type [default: by its extension]
    #[arg(long = "type", value_name = "TYPE")]
    mime_type: Option<String>,
    /// Upload a picture or a video unchanged: keep its metadata, such as the location, and make no thumbnail.
    #[arg(long)]
    original: bool,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        let client = &session.client;
        match options {
            Options::Send { to, file, caption } => {
                let to = names::target(client, &to).await?;
                // The server would refuse the message, but only after it had stored the plain file.
                if let Target::Group(group) = to
                    && client.group(group).await?.epoch > 0
                {
                    return Err(Failure::new(
                        FAILED,
                        "the group is end-to-end encrypted, and this command does not encrypt",
                    ));
                }
                let media = MediaReference {
                    caption,
                    ..upload(global, client, &file, Reuse::Unfinished).await?
                };
                let files = files_of(&media);
                let message = Message::new(to, Content::Media(media));
                let sent = super::send::commit(global, client, message, 0).await;
                delete_if_refused(client, &files, sent).await
            }
            Options::Upload(file) => {
                let media = upload(global, client, &file, Reuse::Any).await?;
                match global.output {
                    Format::Json => output::json(&output::value(&media)?),
                    Format::Table => output::say(&output::clean(&media.url)),
                }
                Ok(())
            }
            Options::Download { url, file } => download(global, client, url, &file).await,
            Options::List => list(global, client).await,
            Options::Quota => quota(global, client).await,
            Options::Delete { id } => Ok(client.media_delete(id).await?),
        }
    })
    .await
}

pub(super) fn files_of(media: &MediaReference) -> Vec<Address> {
    let urls = [&media.url, &media.thumbnail_url].into_iter();
    urls.filter_map(|url| Address::of_url(url)).collect()
}

/// Deletes files that no message names. A failure is only a warning, because the command's outcome is decided.
async fn delete_unused(client: &Client, files: &[Address]) {
    if let Err(error) = client.delete_files(files).await {
        output::remark(&format!(
            "warning: a file was not deleted: {error}: see `chatctl media list`, and `chatctl media delete`"
        ));
    }
}

/// Deletes the uploads of a message that was refused. They stay if its outcome is unknown.
pub(super) async fn delete_if_refused<T>(
    client: &Client,
    files: &[Address],
    sent: Result<T, Failure>,
) -> Result<T, Failure> {
    if sent.as_ref().is_err_and(|it| it.code == FAILED) {
        delete_unused(client, files).await;
    }
    sent
}

/// Derives an upload's id from all that it contains, so that the same command resumes it.
fn upload_id(name: &str, mime_type: &str, bytes: impl io::Read) -> io::Result<u64> {
    let mut hash = blake3::Hasher::new_derive_key("chatctl upload id");
    hash.update(format!("{name}\0{mime_type}\0").as_bytes());
    let mut id = [0; 8];
    hash.update_reader(bytes)?.finalize_xof().fill(&mut id);
    Ok(u64::from_be_bytes(id).max(1))
}

/// Which earlier uploads of the same bytes a command takes over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reuse {
    Any,
    /// A message needs a file of its own, because deleting another message would delete a shared one.
    Unfinished,
}

impl Reuse {
    /// The first id from `id` on that the upload may take.
    async fn id(self, client: &Client, mut id: u64) -> Result<u64, Failure> {
        if self == Self::Any {
            return Ok(id);
        }
        // A later `media upload` of the same bytes must not find the file of a message.
        id = (!id).max(1);
        loop {
            let (first, page) = (id, client.media_list(id - 1).await?);
            while page.files.iter().any(|it| it.id == id && it.finished) {
                id = id.wrapping_add(1).max(1);
            }
            if id == first {
                return Ok(id);
            }
        }
    }

    async fn in_memory(
        self,
        client: &Client,
        name: &str,
        mime_type: &str,
        bytes: bytes::Bytes,
    ) -> Result<Upload, Failure> {
        let id = self
            .id(client, upload_id(name, mime_type, &bytes[..])?)
            .await?;
        Ok(Upload::bytes(bytes, mime_type).name(name).id(id))
    }
}

/// Reads a file as a picture, if it starts like one.
pub(super) fn picture(path: &Path) -> Result<Option<Picture>, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    match examine(file) {
        Ok(Examined::Picture(picture)) => Ok(Some(picture)),
        Err(error) if error.kind() != io::ErrorKind::IsADirectory => Err(error.to_string()),
        _ => Ok(None),
    }
}

/// A temporary copy of a video without its metadata, if the file is one.
fn movie(path: &Path) -> io::Result<Option<NamedTempFile>> {
    if !is_movie(&mut File::open(path)?)? {
        return Ok(None);
    }
    let copied = NamedTempFile::new().and_then(|mut copy| {
        io::copy(&mut File::open(path)?, copy.as_file_mut())?;
        Ok(copy)
    });
    let mut copy = copied.map_err(|error| {
        io::Error::other(format!(
            "the video cannot be copied to the folder in TMPDIR to remove its metadata: {error}"
        ))
    })?;
    clean_movie(&mut copy)?;
    Ok(Some(copy))
}

async fn upload(
    global: &Global,
    client: &Client,
    local: &LocalFile,
    reuse: Reuse,
) -> Result<MediaReference, Failure> {
    let path = &local.file;
    let unreadable = |error: io::Error| Failure::usage(format!("{}: {error}", path.display()));
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err(unreadable(io::Error::other("it is not a regular file")));
    }
    File::open(path).map_err(unreadable)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let uncleaned = |reason: String| {
        Failure::new(FAILED, format!("{}: {reason}", path.display()))
            .hint("--original uploads it with its metadata")
    };
    let (picture, movie) = match local.original {
        true => (None, None),
        false => match picture(path).map_err(uncleaned)? {
            None => (None, movie(path).map_err(|it| uncleaned(it.to_string()))?),
            picture => (picture, None),
        },
    };
    let detected = picture
        .as_ref()
        .map_or_else(|| file_type::of(path), |it| it.mime_type);
    let mime_type = local.mime_type.as_deref().unwrap_or(detected);
    let upload = match &picture {
        Some(picture) => {
            reuse
                .in_memory(client, &name, mime_type, picture.bytes.clone())
                .await?
        }
        None => {
            let source = movie.as_ref().map_or(path.as_path(), NamedTempFile::path);
            let id = File::open(source).and_then(|it| upload_id(&name, mime_type, it));
            let id = id.map_err(unreadable)?;
            Upload::file(source, mime_type)
                .name(&*name)
                .id(reuse.id(client, id).await?)
        }
    };
    let (bar, patience) = (
        output::byte_bar(global.output),
        Duration::from_secs(global.timeout),
    );
    bar.set_message("uploading");
    let shown = bar.clone();
    let upload = upload.patience(patience).on_progress(move |done, total| {
        shown.set_length(total);
        shown.set_position(done);
    });
    let uploaded = client.upload(upload).await;
    bar.finish_and_clear();
    let mut media = uploaded.map_err(|error| match error.retryable() {
        true => Failure::from(error).hint("run the same command again to resume the upload"),
        false => error.into(),
    })?;
    if let Some(picture) = picture {
        media.dimensions = picture.dimensions;
        if let Some((mime_type, bytes)) = picture.thumbnail {
            let thumbnail = async {
                let upload = reuse.in_memory(client, "thumbnail", mime_type, bytes);
                Ok::<_, Failure>(client.upload(upload.await?.patience(patience)).await?)
            };
            let thumbnail = thumbnail.await;
            // No later command takes over the finished file of a message.
            if thumbnail.is_err() && reuse == Reuse::Unfinished {
                delete_unused(client, &files_of(&media)).await;
            }
            media.thumbnail_url = thumbnail?.url;
        }
    }
    Ok(media)
}

async fn download(
    global: &Global,
    client: &Client,
    url: String,
    path: &Path,
) -> Result<(), Failure> {
    let created = tokio::fs::File::create_new(path).await;
    let mut file =
        created.map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
    let media = MediaReference {
        url,
        ..MediaReference::default()
    };
    let bar = output::byte_bar(global.output);
    bar.set_message("downloading");
    let on_progress = |done| {
        bar.set_length(done);
        bar.set_position(done);
    };
    let downloaded = client.download_to(&media, &mut file, on_progress).await;
    bar.finish_and_clear();
    if let Err(error) = downloaded {
        std::fs::remove_file(path)?;
        return Err(error.into());
    }
    let size_bytes = file.metadata().await?.len();
    match global.output {
        Format::Json => output::json(&json!({ "sizeBytes": size_bytes.to_string() })),
        Format::Table => output::say(&format!(
            "saved {} in {}",
            output::bytes(size_bytes),
            path.display()
        )),
    }
    Ok(())
}

async fn list(global: &Global, client: &Client) -> Result<(), Failure> {
    let (mut files, mut after) = (Vec::new(), Some(0));
    while let Some(id) = after {
        let page = client.media_list(id).await?;
        files.extend(page.files);
        after = Some(page.next).filter(|next| *next != 0);
    }
    files.sort_by_key(|file| file.created_ms);
    if global.output == Format::Json {
        for file in &files {
            output::json(&output::value(file)?);
        }
        return Ok(());
    }
    let rows = files.iter().map(|file| {
        let state = if file.finished {
            "stored"
        } else {
            "unfinished"
        };
        vec![
            file.id.to_string(),
            output::clean(&file.name),
            output::bytes(file.size_bytes),
            output::time(file.created_ms),
            state.to_owned(),
        ]
    });
    output::table(&["id", "name", "size", "created", "state"], rows.collect());
    Ok(())
}

async fn quota(global: &Global, client: &Client) -> Result<(), Failure> {
    let page = client.media_list(u64::MAX).await?;
    let amounts = [page.used_bytes, page.quota_bytes, page.file_bytes];
    if global.output == Format::Json {
        let [used, quota, file] = amounts.map(|bytes| bytes.to_string());
        output::json(&json!({ "usedBytes": used, "quotaBytes": quota, "fileBytes": file }));
    } else {
        let [used, quota, file] = amounts.map(output::bytes);
        output::say(&format!("{used} of {quota} in use; a file may have {file}"));
    }
    Ok(())
}

pub(super) const SEND_AGAIN: &str =
    "`chatctl e2ee history` sends a stored message again, without a duplicate";

/// Sends an encrypted message, and deletes its upload if the message is certainly not sent.
pub(super) async fn send_encrypted(
    device: &mut Device,
    group: GroupId,
    plaintext: Plaintext,
) -> Result<Sent, Failure> {
    let files = match plaintext.content().and_then(|it| it.kind.as_ref()) {
        Some(chat_client::frame::content::Kind::Media(media)) => files_of(media),
        _ => Vec::new(),
    };
    match Box::pin(device.send(group, plaintext)).await {
        // Saving the device's state can fail after the server has accepted the message.
        Err(error @ chat_e2ee::Error::Storage { .. }) => Err(error.into()),
        // A message that the queue has not taken stays stored.
        Err(chat_e2ee::Error::Send(
            error @ (chat_client::SendError::Queue(_) | chat_client::SendError::QueueFull { .. }),
        )) => Err(Failure::from(error).hint(SEND_AGAIN)),
        sent => delete_if_refused(device.client(), &files, sent.map_err(Into::into)).await,
    }
}
