//! Finds and deletes the files that a deletion or an edit takes out of one of the user's messages.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use chat_proto::frame::Body;
use chat_wire::{
    error::Code,
    frame::{self, content::Kind, event::What},
    ids::{ConversationId, MsgId},
    media::Address,
};

use super::requests::done;
use crate::{Client, RequestError};

/// How long a message that was just sent may take to appear in its sender's history.
const HISTORY_LAG_MS: u64 = 5_000;
/// Accepted edits that are remembered, so that the next operation on their message finds its current files.
const MAX_RECENT_EDITS: usize = 64;

/// An edit of this client that the server has accepted, and that the history may not show yet.
pub(super) struct AcceptedEdit {
    pub(super) message: (ConversationId, i64),
    pub(super) edited_ms: u64,
    pub(super) files: Vec<Address>,
}

/// The client's last accepted edits, oldest first.
#[derive(Default)]
pub(super) struct RecentEdits(Mutex<VecDeque<AcceptedEdit>>);

impl RecentEdits {
    pub(super) fn push(&self, edit: AcceptedEdit) {
        let mut edits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if edits.len() == MAX_RECENT_EDITS {
            edits.pop_front();
        }
        edits.push_back(edit);
    }

    /// The files after the last edit of a message, unless the history has a later edit.
    fn files(&self, message: (ConversationId, i64), shown_edited_ms: u64) -> Option<Vec<Address>> {
        let edits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let edit = edits.iter().rfind(|it| it.message == message)?;
        (edit.edited_ms >= shown_edited_ms).then(|| edit.files.clone())
    }
}

/// The stored files of a content. The TypeScript SDK puts the key of an encrypted thumbnail in a fragment.
pub(super) fn addresses(content: Option<&frame::Content>) -> Vec<Address> {
    let Some(Kind::Media(media)) = content.and_then(|it| it.kind.as_ref()) else {
        return Vec::new();
    };
    addresses_of(media).collect()
}

pub(super) fn addresses_of(media: &frame::MediaReference) -> impl Iterator<Item = Address> {
    let urls = [&media.url, &media.thumbnail_url].map(|url| url.split('#').next());
    let urls = urls.into_iter().flatten();
    urls.filter_map(Address::of_url)
}

impl Client {
    /// The user's own files that the content `old` names and `new` does not.
    #[must_use]
    pub fn dropped_files(
        &self,
        old: Option<&frame::Content>,
        new: Option<&frame::Content>,
    ) -> Vec<Address> {
        let (mut dropped, kept) = (addresses(old), addresses(new));
        dropped.retain(|it| it.user == self.user().0 && !kept.contains(it));
        dropped
    }

    /// Deletes those of these files of the user that still exist.
    ///
    /// # Errors
    /// [`RequestError`]. The call can be repeated.
    pub async fn delete_files(&self, files: &[Address]) -> Result<(), RequestError> {
        for file in files {
            let after = file.id.wrapping_sub(1);
            let page = match self.ask(Body::MediaList(frame::MediaList { after })).await {
                Ok(Body::MediaPage(page)) => page,
                Ok(_) => return Err(RequestError::UnexpectedAnswer),
                Err(error) if error.code() == Some(Code::Unsupported) => return Ok(()),
                Err(error) => return Err(error),
            };
            // A later upload may have the id of a deleted file, so the whole address is compared.
            if !(page.files.iter()).any(|it| Address::of_url(&it.url) == Some(*file)) {
                continue;
            }
            let delete = Body::MediaDelete(frame::MediaDelete { id: file.id });
            match self.ask(delete).await {
                // The file is already unreachable, and the server removes its bytes when the store is back.
                Err(error) if error.code() == Some(Code::StorageUnavailable) => {}
                answer => done(answer?)?,
            }
        }
        Ok(())
    }

    /// Deletes files after their message has changed. A failure is only logged, because an error would
    /// tell the caller that the message is unchanged.
    pub(super) async fn delete_dropped_files(&self, files: &[Address]) {
        if let Err(error) = self.delete_files(files).await {
            tracing::warn!(%error, "the message has changed, but its files were not deleted");
        }
    }

    /// The user's files that one of the user's own messages names now. There are none if the message is
    /// another user's or encrypted, or if the history lacks it.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn message_files(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<Vec<Address>, RequestError> {
        let is_recent = MsgId(msg_id).unix_ms().abs_diff(self.server_time_ms()) < HISTORY_LAG_MS;
        let mut pause_ms = 5;
        loop {
            let found = match self.message(conversation, msg_id).await {
                // The operation that follows gets a refusal of its own.
                Err(RequestError::Refused(refused)) if !refused.retryable => return Ok(Vec::new()),
                found => found?,
            };
            if let Some(crate::DetailedEvent { event, extras, .. }) = found {
                return Ok(match event.what {
                    Some(What::Message(message))
                        if event.sender == self.user().0 && !event.deleted =>
                    {
                        let edits = &self.handle.recent_edits;
                        let edited = edits.files((conversation, msg_id), event.edited_ms);
                        edited.unwrap_or_else(|| {
                            let mut files = addresses(message.content.as_ref());
                            files.extend(extras.more_files.iter().flat_map(addresses_of));
                            files.retain(|it| it.user == event.sender);
                            files
                        })
                    }
                    _ => Vec::new(),
                });
            }
            if !is_recent || pause_ms > HISTORY_LAG_MS {
                return Ok(Vec::new());
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            pause_ms *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The TypeScript SDK runs the same cases.
    #[test]
    fn a_content_names_the_files_that_the_shared_cases_say() {
        let cases: Vec<(String, frame::Content, Vec<String>)> =
            serde_json::from_str(include_str!("../../tests/files.json")).unwrap();
        for (name, content, expected) in cases {
            let found = addresses(Some(&content));
            let found: Vec<_> = found.iter().map(Address::to_string).collect();
            assert_eq!(found, expected, "{name}");
        }
    }
}
