//! Serves the media frames of sessions, each in a task of its own.

use std::{sync::Arc, time::Duration};

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::UserId,
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::media::{MediaUsage, PAGE_FILES};
use chatd_core::rpc::session::{Origin, ToSession};
use chatd_core::schema::command::media::{MediaFile, MediaReservation, MediaState, MediaStep};
use futures_util::future::try_join_all;

use super::backend::StoreError;
use super::parts::{self, Part};
use super::{Media, not_found};
use crate::shards::caller::unexpected;
use crate::shards::mailboxes::Sessions;

/// The time for one request. It stays below the 30 s for which clients wait.
const TIMEOUT: Duration = Duration::from_secs(25);
/// The most signed URLs in one answer.
const MAX_URLS: usize = 16;

fn total_bytes(parts: &[Part]) -> u64 {
    parts.iter().map(|part| u64::from(part.size_bytes)).sum()
}

impl Media {
    /// Starts a request. Its answer goes to the session's mailbox.
    pub(crate) fn submit(
        self: &Arc<Self>,
        sessions: &Arc<Sessions>,
        origin: Origin,
        user: UserId,
        body: Box<Body>,
    ) {
        let Origin { session, req } = origin;
        let Ok(permit) = Arc::clone(&self.requests).try_acquire_owned() else {
            let refusal = Refusal::new(
                Code::Overloaded,
                "too many media requests are in progress: try again",
            );
            sessions.send(session, ToSession::Refused { req, refusal });
            return;
        };
        let media = Arc::clone(self);
        let sessions = Arc::clone(sessions);
        tokio::spawn(async move {
            let answered =
                tokio::time::timeout(TIMEOUT, Box::pin(media.answer(user.0, *body))).await;
            let late = |_| {
                Err(media.failed(StoreError::Unreachable(format!(
                    "no answer within {TIMEOUT:?}"
                ))))
            };
            let message = match answered.unwrap_or_else(late) {
                Ok(body) => ToSession::Answer { req, body },
                Err(refusal) => ToSession::Refused { req, refusal },
            };
            sessions.send(session, message);
            drop(permit);
        });
    }

    async fn answer(&self, user: u64, body: Body) -> Result<Body, Refusal> {
        if matches!(body, Body::MediaCreate(_) | Body::MediaFinish(_)) {
            self.check_writable().await?;
        }
        match body {
            Body::MediaCreate(create) => self.create(user, create).await.map(Body::MediaUpload),
            Body::MediaFinish(finish) => self.finish(user, finish.id).await.map(Body::MediaUpload),
            Body::MediaDelete(delete) => {
                if let Some(file) = self.rows(user, delete.id).await?.files.pop() {
                    let keeps_reported = self.caller.check_feature(Feature::OwnCopies).is_ok();
                    let step = if keeps_reported {
                        MediaStep::Withdraw(())
                    } else {
                        MediaStep::Delete(())
                    };
                    self.remove(&file, step).await?;
                }
                Ok(Body::Done(frame::Done {}))
            }
            Body::MediaList(list) => {
                let rows = self.page(user, list.after).await?;
                let last = rows.files.get(PAGE_FILES - 1);
                let kept = rows.files.iter().filter(|file| !self.is_gone(file));
                Ok(Body::MediaPage(frame::MediaPage {
                    files: kept.map(|file| self.shown(file)).collect(),
                    next: last.map_or(0, |file| file.id),
                    // The uploader must not learn of a report.
                    used_bytes: rows.usage.bytes.saturating_sub(rows.usage.withdrawn_bytes),
                    quota_bytes: self.quota_bytes,
                    file_bytes: self.file_bytes,
                }))
            }
            _ => Err(unexpected()),
        }
    }

    async fn create(
        &self,
        user: u64,
        create: frame::MediaCreate,
    ) -> Result<frame::MediaUpload, Refusal> {
        let mut rows = self.rows(user, create.id).await?;
        // Only the sweep knows whether all uses of a file from before feature level 7 are counted.
        let awaits_sweep = |it: &MediaFile| self.is_gone(it) && it.is_unused() && !it.is_counted;
        let is_free =
            |it: &mut MediaFile| self.is_gone(it) && !it.is_withdrawn && !awaits_sweep(it);
        if let Some(file) = rows.files.pop_if(is_free) {
            let step = match file.state() {
                MediaState::Deleting => MediaStep::Delete(()),
                _ => MediaStep::WithdrawUnused(file.used_ms),
            };
            self.remove(&file, step).await?;
            rows = self.rows(user, create.id).await?;
        }
        // The uploader must not learn of a report, so its file takes neither an id nor a part of the quota.
        if self.caller.check_feature(Feature::Backend).is_ok() {
            rows.files.retain(|it| !it.is_withdrawn);
            rows.usage = rows.usage.as_shown(self.quota_bytes);
        }
        let (file, is_new) = match rows.files.pop() {
            Some(file) => (file, false),
            None => self.begin(user, &create, rows.usage).await?,
        };
        if file.is_withdrawn
            || awaits_sweep(&file)
            || (file.size_bytes, &file.mime_type, &file.name)
                != (create.size_bytes, &create.mime_type, &create.name)
        {
            let other =
                "this id belongs to a file with another size, type or name: choose a new id";
            return Err(Refusal::new(Code::Conflict, other));
        }
        let missing = match is_new {
            true => parts::of(file.size_bytes).collect(),
            false => self.missing(&file).await?,
        };
        // The first attempt goes to the bucket, so that a fast client costs the node nothing.
        let resumes = create.resumable && !is_new && self.resumes();
        let Some(&first) = missing.first().filter(|_| resumes) else {
            return self.progress(&file, &missing).await;
        };
        let store = self.store()?;
        let kept_bytes = store
            .kept_bytes(&file, first)
            .await
            .map_err(|error| self.failed(error))?;
        let rest = self.sign_part(&file, first, Some(kept_bytes)).await?;
        Ok(frame::MediaUpload {
            file: Some(self.shown(&file)),
            parts: vec![rest],
            missing_bytes: total_bytes(&missing) - u64::from(kept_bytes),
        })
    }

    /// Starts an upload, and says whether it was this call that created the returned row. The store
    /// comes first, so that a store that is down costs no quota.
    async fn begin(
        &self,
        user: u64,
        create: &frame::MediaCreate,
        usage: MediaUsage,
    ) -> Result<(MediaFile, bool), Refusal> {
        let store = self.store()?;
        let metrics = &self.metrics.media;
        let size_bytes = create.size_bytes;
        let limit = self.file_bytes;
        let admitted = if size_bytes > limit {
            Err(Refusal::new(
                Code::ContentTooLarge,
                format!("the file has {size_bytes} bytes; the limit is {limit}"),
            ))
        } else {
            usage.admits(size_bytes, self.quota_bytes)
        };
        admitted.inspect_err(|_| metrics.count_upload("refused"))?;
        self.note_upload().await?;
        let mut file = MediaFile {
            user,
            id: create.id,
            secret: rand::random::<[u8; 16]>().to_vec().into(),
            size_bytes,
            mime_type: create.mime_type.clone(),
            name: create.name.clone(),
            ..MediaFile::default()
        };
        file.multipart_id = store
            .begin(&file)
            .await
            .map_err(|error| self.failed(error))?;
        let reservation = MediaReservation {
            size_bytes,
            mime_type: file.mime_type.clone(),
            name: file.name.clone(),
            multipart_id: file.multipart_id.clone(),
            quota_bytes: self.quota_bytes,
            timeout_ms: self.upload_timeout_ms,
            conversation: self
                .caller
                .check_feature(Feature::Backend)
                .map_or(0, |()| create.conversation),
        };
        match self.commit(&file, MediaStep::Create(reservation)).await {
            Ok(Some(row)) if row.secret == file.secret => {
                metrics.count_upload("started");
                Ok((row, true))
            }
            // The command may still commit, so its empty upload must stay.
            Err(refusal) if refusal.code.retryable() => Err(refusal),
            other => {
                // No URL was issued for this upload, so a failure here leaves no bytes behind.
                drop(store.remove(&file).await);
                Ok((other?.ok_or_else(unexpected)?, false))
            }
        }
    }

    /// Turns the result of a call about an upload into a refusal. An upload that the store has lost
    /// is removed, so that its id can start again.
    async fn or_lost<T>(
        &self,
        file: &MediaFile,
        result: Result<T, StoreError>,
    ) -> Result<T, Refusal> {
        if matches!(result, Err(StoreError::Gone)) {
            self.remove(file, MediaStep::Expire(())).await?;
        }
        result.map_err(|error| self.failed(error))
    }

    async fn missing(&self, file: &MediaFile) -> Result<Vec<Part>, Refusal> {
        match file.state() {
            MediaState::Uploading => self.or_lost(file, self.store()?.missing(file).await).await,
            MediaState::Stored if !self.is_gone(file) => Ok(Vec::new()),
            MediaState::Stored | MediaState::Deleting => Err(not_found()),
        }
    }

    async fn sign_part(
        &self,
        file: &MediaFile,
        part: Part,
        kept_bytes: Option<u32>,
    ) -> Result<frame::MediaPart, Refusal> {
        let url = self.store()?.part_url(file, part, kept_bytes).await;
        let kept_bytes = kept_bytes.unwrap_or(0);
        Ok(frame::MediaPart {
            offset: part.offset() + u64::from(kept_bytes),
            size_bytes: part.size_bytes - kept_bytes,
            url: url.map_err(|error| self.failed(error))?,
        })
    }

    async fn progress(
        &self,
        file: &MediaFile,
        missing: &[Part],
    ) -> Result<frame::MediaUpload, Refusal> {
        // With Google's workload identity, each signature is a request.
        let signed = missing
            .iter()
            .take(MAX_URLS)
            .map(|part| self.sign_part(file, *part, None));
        Ok(frame::MediaUpload {
            file: Some(self.shown(file)),
            parts: try_join_all(signed).await?,
            missing_bytes: total_bytes(missing),
        })
    }

    async fn finish(&self, user: u64, id: u64) -> Result<frame::MediaUpload, Refusal> {
        let mut file = self
            .rows(user, id)
            .await?
            .files
            .pop()
            .ok_or_else(not_found)?;
        let missing = self.missing(&file).await?;
        if file.state() == MediaState::Uploading && missing.is_empty() {
            self.or_lost(&file, self.store()?.complete(&file).await)
                .await?;
            let row = self.commit(&file, MediaStep::Finish(())).await?;
            let is_stored =
                |row: &MediaFile| row.secret == file.secret && row.state() == MediaState::Stored;
            file = row.filter(is_stored).ok_or_else(not_found)?;
            self.metrics.media.count_upload("finished");
            self.metrics.media.stored_bytes.inc_by(file.size_bytes);
        }
        self.progress(&file, &missing).await
    }
}
