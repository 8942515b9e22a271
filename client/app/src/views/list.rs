//! The live list of the user's conversations.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use super::{Updates, diff::changes, render::Renderer};
use crate::{
    conversation::Conversation,
    error::{ChatError, Result},
    finding::NameQuery,
    shared::Shared,
};

const PAGE_ROWS: u32 = 50;

changes!(ListChange, Conversation, id);

/// What has changed in a conversation list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct ListUpdate {
    /// The steps to the current rows. The first update has a reset.
    pub changes: Vec<ListChange>,
    /// Whether `load_more` would add rows.
    pub has_more: bool,
    /// Whether the device is reading the server's whole list, or names that the view's query may match.
    pub is_loading: bool,
}

/// The user's conversations: the pinned ones first, and otherwise the most recent. Archived ones are included.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct ConversationList {
    shared: Arc<Shared>,
    rows: Arc<AtomicU32>,
    query: Option<NameQuery>,
}

impl ConversationList {
    pub(crate) fn new(shared: &Arc<Shared>, query: Option<NameQuery>) -> Self {
        Self {
            shared: Arc::clone(shared),
            rows: Arc::new(PAGE_ROWS.into()),
            query,
        }
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl ConversationList {
    /// Adds 50 rows to the view.
    pub fn load_more(&self) {
        self.rows.fetch_add(PAGE_ROWS, Ordering::Relaxed);
        self.shared.store.notify();
    }

    /// Starts a reader of the view's changes.
    #[must_use]
    pub fn updates(&self) -> ListUpdates {
        let (rows, query) = (Arc::clone(&self.rows), self.query.clone());
        ListUpdates(Updates::new(&self.shared, move |shared| {
            shared.store.read(|db| {
                let wanted = rows.load(Ordering::Relaxed);
                let mut rows = Vec::new();
                for row in db.listed(
                    query
                        .as_ref()
                        .map_or(wanted.saturating_add(1), |_| u32::MAX),
                )? {
                    let row = Renderer::new(db, row);
                    match &query {
                        _ if rows.len() > wanted as usize => break,
                        Some(query) if !query.matches(row.title_and_peer(shared)?.0) => {}
                        _ => rows.push(row),
                    }
                }
                let update = ListUpdate {
                    changes: Vec::new(),
                    has_more: rows.len() > wanted as usize,
                    is_loading: db.scan()?.next.is_some() || query.is_some() && db.lacks_names()?,
                };
                let rows = rows
                    .into_iter()
                    .take(wanted as usize)
                    .map(|row| row.conversation(shared));
                Ok((rows.collect::<Result<_>>()?, update))
            })
        }))
    }
}

/// The changes of a conversation list.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct ListUpdates(Updates<(Vec<Conversation>, ListUpdate)>);

#[cfg_attr(feature = "ffi", uniffi::export)]
impl ListUpdates {
    /// Returns the stored rows at first, and then waits for a change. Returns nothing once the client is closed.
    /// A slow reader gets fewer and larger updates.
    pub async fn next(&self) -> Result<Option<ListUpdate>, ChatError> {
        self.0
            .next(|old, (rows, update)| ListUpdate {
                changes: ListChange::between(old.map(|it| &it.0[..]), rows),
                ..update.clone()
            })
            .await
    }
}
