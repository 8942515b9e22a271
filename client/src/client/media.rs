//! Uploads, downloads, lists and deletes files. Transfers continue after a failure where they stopped.

use std::time::Duration;

use bytes::Bytes;
use chat_proto::frame::Body;
use chat_wire::{
    frame::{self, MediaReference},
    media::{Address, PATH},
};
use futures_util::{StreamExt as _, stream};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    time::{Instant, sleep},
};
use url::Url;

use super::requests::done;
use crate::{
    Backoff, Client, RequestError,
    media::{MediaError, Upload},
};

/// The parts that are sent at once.
const CONCURRENT_PARTS: usize = 3;
/// For how long the failures of a download are retried without progress.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a download into memory.
const MAX_IN_MEMORY_BYTES: u64 = 256 << 20;

/// Counts the failures of a transfer since its last progress.
struct Retries {
    patience: Duration,
    most_bytes: u64,
    failures: u32,
    since: Instant,
}

impl Retries {
    fn new(patience: Duration) -> Self {
        Self {
            patience,
            most_bytes: 0,
            failures: 0,
            since: Instant::now(),
        }
    }

    /// Pauses before the next attempt, or returns the error if there is to be none.
    async fn pause(&mut self, error: MediaError, done_bytes: u64) -> Result<(), MediaError> {
        if done_bytes > self.most_bytes || self.failures == 0 {
            (self.most_bytes, self.failures, self.since) = (done_bytes, 0, Instant::now());
        }
        if !error.retryable() || self.since.elapsed() >= self.patience {
            return Err(error);
        }
        self.failures += 1;
        let pause = Backoff::default().pause(self.failures, rand::random());
        sleep(pause.min(self.patience.saturating_sub(self.since.elapsed()))).await;
        Ok(())
    }
}

/// The part of a download that is written.
#[derive(Default)]
struct Received {
    bytes: u64,
    hash: blake3::Hasher,
}

impl Client {
    /// Uploads a file, and returns the reference to send as [`Content::Media`](crate::Content::Media).
    /// After an error the parts that arrived stay until the server's upload timeout, so a clone of the
    /// same [`Upload`] resumes.
    ///
    /// # Errors
    /// [`MediaError`], with CONTENT_TOO_LARGE or QUOTA_EXCEEDED before any byte is sent.
    pub async fn upload(&self, upload: Upload) -> Result<MediaReference, MediaError> {
        let create = frame::MediaCreate {
            id: upload.id,
            size_bytes: upload.source.size_bytes().await?,
            mime_type: upload.mime_type.clone(),
            name: upload.name.clone(),
        };
        let (mut retries, mut done_bytes) = (Retries::new(upload.patience), 0);
        let file = loop {
            match Box::pin(self.upload_round(&upload, &create, &mut done_bytes)).await {
                Ok(Some(file)) => break file,
                Ok(None) => {}
                Err(error) => {
                    self.handle.http.next_endpoint();
                    retries.pause(error, done_bytes).await?;
                }
            }
        };
        Ok(MediaReference {
            url: self.media_url(&file.url)?.into(),
            mime_type: file.mime_type,
            size_bytes: file.size_bytes,
            blake3: upload.source.hash().await?,
            name: file.name,
            ..MediaReference::default()
        })
    }

    /// Sends the parts that the server asks for, and returns the file if that finishes it.
    async fn upload_round(
        &self,
        upload: &Upload,
        create: &frame::MediaCreate,
        done_bytes: &mut u64,
    ) -> Result<Option<frame::MediaFile>, MediaError> {
        let mut state = self.upload_state(Body::MediaCreate(create.clone())).await?;
        let stored_bytes = create.size_bytes.saturating_sub(state.missing_bytes);
        let is_behind = stored_bytes < *done_bytes;
        *done_bytes = stored_bytes;
        (upload.on_progress)(*done_bytes, create.size_bytes);
        if is_behind {
            let cause = "parts that were accepted are missing".into();
            return Err(MediaError::Transfer {
                host: "the media store".into(),
                cause,
            });
        }
        let sends = stream::iter(std::mem::take(&mut state.parts)).map(|part| async move {
            let body = upload.source.read(part.offset, part.size_bytes).await?;
            self.handle
                .http
                .put(self.media_url(&part.url)?, body)
                .await?;
            Ok::<_, MediaError>(u64::from(part.size_bytes))
        });
        let mut sends = sends.buffer_unordered(CONCURRENT_PARTS);
        while let Some(sent) = sends.next().await {
            *done_bytes += sent?;
            (upload.on_progress)(*done_bytes, create.size_bytes);
        }
        if *done_bytes < create.size_bytes {
            return Ok(None);
        }
        let finish = Body::MediaFinish(frame::MediaFinish { id: create.id });
        Ok(self
            .upload_state(finish)
            .await?
            .file
            .filter(|file| file.finished))
    }

    async fn upload_state(&self, request: Body) -> Result<frame::MediaUpload, RequestError> {
        match self.ask(request).await? {
            Body::MediaUpload(state) => Ok(state),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    fn media_url(&self, url: &str) -> Result<Url, MediaError> {
        self.handle
            .http
            .resolve(url, self.handle.shared.who().is_plain)
    }

    /// Downloads a file of at most 256 MiB into memory, as [`Client::download_to`] does.
    ///
    /// # Errors
    /// [`MediaError`].
    pub async fn download(&self, media: &MediaReference) -> Result<Bytes, MediaError> {
        let mut bytes = Vec::new();
        self.download_at_most(media, MAX_IN_MEMORY_BYTES, &mut bytes, |_| ())
            .await?;
        Ok(bytes.into())
    }

    /// Downloads a file, and checks its size and hash if the reference has them. It asks the client's own
    /// server, whatever host the URL names. `on_progress` gets the number of bytes written.
    ///
    /// # Errors
    /// [`MediaError`]. Discard what was written then.
    pub async fn download_to(
        &self,
        media: &MediaReference,
        to: &mut (impl AsyncWrite + Unpin),
        on_progress: impl Fn(u64),
    ) -> Result<(), MediaError> {
        self.download_at_most(media, u64::MAX, to, on_progress)
            .await
    }

    async fn download_at_most(
        &self,
        media: &MediaReference,
        most_bytes: u64,
        to: &mut (impl AsyncWrite + Unpin),
        on_progress: impl Fn(u64),
    ) -> Result<(), MediaError> {
        let address = Address::of_url(&media.url).ok_or(MediaError::ForeignUrl)?;
        let (mut retries, mut received) =
            (Retries::new(DOWNLOAD_TIMEOUT), Box::<Received>::default());
        loop {
            let attempt = async {
                let url = self.media_url(&format!("{PATH}{address}"))?;
                let mut download = Box::pin(self.handle.http.get(url, received.bytes)).await?;
                // A cache may ignore the range.
                let mut skipped = if download.is_partial() {
                    0
                } else {
                    received.bytes
                };
                while let Some(mut chunk) = download.chunk().await? {
                    let known = chunk.split_to(
                        chunk
                            .len()
                            .min(usize::try_from(skipped).unwrap_or(usize::MAX)),
                    );
                    skipped -= known.len() as u64;
                    received.bytes += chunk.len() as u64;
                    if media.size_bytes != 0 && received.bytes > media.size_bytes {
                        return Err(MediaError::Mismatch);
                    }
                    if received.bytes.max(media.size_bytes) > most_bytes {
                        let large = "the file is too large for memory: use download_to";
                        return Err(std::io::Error::other(large).into());
                    }
                    received.hash.update(&chunk);
                    to.write_all(&chunk).await?;
                    on_progress(received.bytes);
                }
                Ok(())
            };
            let Err(error) = attempt.await else { break };
            self.handle.http.next_endpoint();
            retries.pause(error, received.bytes).await?;
        }
        let has_hash = media.blake3.is_empty() || received.hash.finalize() == media.blake3[..];
        if !has_hash || received.bytes < media.size_bytes {
            return Err(MediaError::Mismatch);
        }
        Ok(to.flush().await?)
    }

    /// A page of the user's files, with the quota. `after` is 0, or the `next` of the previous page.
    ///
    /// # Errors
    /// [`MediaError`].
    pub async fn media_list(&self, after: u64) -> Result<frame::MediaPage, MediaError> {
        let Body::MediaPage(mut page) = self
            .ask(Body::MediaList(frame::MediaList { after }))
            .await?
        else {
            return Err(RequestError::UnexpectedAnswer.into());
        };
        for file in &mut page.files {
            file.url = self.media_url(&file.url)?.into();
        }
        Ok(page)
    }

    /// Deletes a file or an unfinished upload of the user, and frees its share of the quota. Messages
    /// keep its URL, which then answers 404.
    ///
    /// # Errors
    /// [`MediaError`].
    pub async fn media_delete(&self, id: u64) -> Result<(), MediaError> {
        Ok(done(
            self.ask(Body::MediaDelete(frame::MediaDelete { id }))
                .await?,
        )?)
    }
}
