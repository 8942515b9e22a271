//! Uploads a file in rounds. Each asks the server what is missing, and sends some of that.
//!
//! A bucket keeps nothing of an interrupted part. On a slow link an upload therefore sends one part at a time to a
//! node, which keeps every byte.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use chat_proto::{
    capability::Capability,
    frame::{self, Body},
};
use chat_wire::frame::MediaReference;
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::media::unless_changed;
use crate::{
    Client, RequestError,
    media::{MediaError, Retries, Upload},
};

/// The parts that are sent at once on a fast link.
const CONCURRENT_PARTS: usize = 3;
/// A link is slow if a part needs longer than this, which is a short visit to an app.
const SLOW_PART: Duration = Duration::from_secs(5);
/// At this rate, each of the concurrent parts ends within [`SLOW_PART`].
const FAST_BYTES_PER_SECOND: u128 = (CONCURRENT_PARTS as u128) << 20;
/// The first round trips say little about the rate of a connection.
const RATE_KNOWN_AFTER: Duration = Duration::from_millis(1_500);
/// A file above this size never takes the turn of a smaller one.
const SMALL_FILE_BYTES: u64 = 8 << 20;

/// What the rounds of one upload have found out.
struct Progress {
    /// The request of the next round.
    create: frame::MediaCreate,
    /// The bytes that the server has confirmed.
    stored_bytes: u64,
    /// Whether the last round has sent its parts, so that the server must have `stored_bytes`.
    has_succeeded: bool,
    /// It ends when a proxy in front of the nodes has refused a part as too large.
    may_use_node: bool,
}

/// Whether a part that has only begun should be sent to a node instead.
fn is_too_slow(sent_bytes: u64, size_bytes: u32, elapsed: Duration) -> bool {
    let (sent, rest) = (
        u128::from(sent_bytes),
        u128::from(u64::from(size_bytes) - sent_bytes),
    );
    elapsed > RATE_KNOWN_AFTER
        && rest > 3 * sent
        && rest * elapsed.as_millis() > sent * SLOW_PART.as_millis()
}

impl Client {
    /// Uploads a file, and returns the reference to send as [`Content::Media`](crate::Content::Media).
    /// After an error the parts that arrived stay until the server's upload timeout, so a clone of the
    /// same [`Upload`] resumes.
    ///
    /// # Errors
    /// [`MediaError`], with CONTENT_TOO_LARGE or QUOTA_EXCEEDED before any byte is sent.
    pub async fn upload(&self, upload: Upload) -> Result<MediaReference, MediaError> {
        let mut progress = Progress {
            create: frame::MediaCreate {
                id: upload.id,
                size_bytes: upload.source.size_bytes().await?,
                mime_type: upload.mime_type.clone(),
                name: upload.name.clone(),
                resumable: upload.expects_slow_link,
                conversation: upload.conversation,
            },
            stored_bytes: 0,
            has_succeeded: false,
            may_use_node: upload.expects_slow_link,
        };
        let (http, mut retries) = (&self.handle.http, Retries::new(upload.patience));
        let turns = match progress.create.size_bytes {
            ..=SMALL_FILE_BYTES => &http.small_uploads,
            _ => &http.large_uploads,
        };
        let file = loop {
            let turn = if upload.expects_slow_link {
                turns.acquire().await.ok()
            } else {
                None
            };
            let round = Box::pin(self.upload_round(&upload, &mut progress));
            let ping = || async { self.ask(Body::Ping(frame::Ping {})).await.is_ok() };
            let result = tokio::select! {
                result = unless_changed(http.network_changes.notified(), round) => result,
                never = Box::pin(http.pacer.probe(ping)), if upload.expects_slow_link => match never {},
            };
            drop(turn);
            progress.has_succeeded = result.is_ok();
            match result {
                Ok(Some(file)) => break file,
                Ok(None) => {}
                Err(MediaError::Status { status: 413, .. }) if progress.may_use_node => {
                    (progress.may_use_node, progress.create.resumable) = (false, false);
                }
                Err(error) => {
                    // A node that has too many transfers leaves this one to the bucket.
                    let is_overloaded = matches!(error, MediaError::Status { status: 503, .. });
                    progress.create.resumable = progress.may_use_node && !is_overloaded;
                    http.next_endpoint();
                    retries.pause(error, progress.stored_bytes).await?;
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

    /// Sends parts that the server asks for, and returns the file if that finishes it.
    async fn upload_round(
        &self,
        upload: &Upload,
        progress: &mut Progress,
    ) -> Result<Option<frame::MediaFile>, MediaError> {
        let Progress {
            create,
            stored_bytes,
            has_succeeded,
            may_use_node,
        } = progress;
        let total_bytes = create.size_bytes;
        let mut state = self.upload_state(Body::MediaCreate(create.clone())).await?;
        let expected_bytes = std::mem::replace(
            stored_bytes,
            total_bytes.saturating_sub(state.missing_bytes),
        );
        (upload.on_progress)(*stored_bytes, total_bytes);
        if *has_succeeded && *stored_bytes < expected_bytes {
            return Err(MediaError::Transfer {
                host: "the media store".into(),
                cause: "parts that were accepted are missing".into(),
            });
        }
        if create.resumable {
            state.parts.truncate(1);
        }
        let (began, sent_bytes) = (Instant::now(), &AtomicU64::new(*stored_bytes));
        let earlier_bytes = *stored_bytes;
        // After an error, `resumable` is off only if the nodes are overloaded.
        let can_resume = *may_use_node
            && (create.resumable || *has_succeeded)
            && self.require(Capability::Resumable).is_ok();
        let sends = stream::iter(state.parts).map(|part| async move {
            let (is_at_bucket, mut part_bytes) = (!part.url.starts_with('/'), 0);
            let on_sent = |bytes, elapsed| {
                part_bytes += bytes;
                if upload.expects_slow_link {
                    (upload.on_progress)(
                        sent_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes,
                        total_bytes,
                    );
                }
                if can_resume && is_at_bucket && is_too_slow(part_bytes, part.size_bytes, elapsed) {
                    return Err(MediaError::Transfer {
                        host: "the media store".into(),
                        cause: "the link is too slow for whole parts".into(),
                    });
                }
                Ok(())
            };
            let range = part.offset..part.offset + u64::from(part.size_bytes);
            self.handle
                .http
                .put(self.media_url(&part.url)?, upload, range, on_sent)
                .await?;
            Ok::<_, MediaError>(u64::from(part.size_bytes))
        });
        let mut sends = sends.buffer_unordered(CONCURRENT_PARTS);
        while let Some(sent) = sends.next().await {
            *stored_bytes += sent?;
            if !upload.expects_slow_link {
                (upload.on_progress)(*stored_bytes, total_bytes);
            }
        }
        if *stored_bytes < total_bytes {
            let rate = u128::from(*stored_bytes - earlier_bytes) * 1000
                / began.elapsed().as_millis().max(1);
            create.resumable = *may_use_node && rate < FAST_BYTES_PER_SECOND;
            return Ok(None);
        }
        let finish = Body::MediaFinish(frame::MediaFinish { id: create.id });
        let file = self.upload_state(finish).await?.file;
        Ok(file.filter(|file| file.finished))
    }

    async fn upload_state(&self, request: Body) -> Result<frame::MediaUpload, RequestError> {
        match self.ask(request).await? {
            Body::MediaUpload(state) => Ok(state),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }
}
