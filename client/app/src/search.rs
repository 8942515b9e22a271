//! Searches plain messages at the server and encrypted ones on the device, and merges the results by time.

use std::{collections::BTreeMap, sync::Arc};

use chat_proto::search::{Query, QueryError};
use chat_wire::{
    frame::content::Kind,
    ids::{ConversationId, MsgId, UserId},
};
use tokio::sync::Mutex;

use crate::{
    entry::{Content, Entry},
    error::{ChatError, Result},
    runtime::run,
    shared::{Shared, Status},
    store::records::Stored,
    sync::names::refresh_names,
    views::render::Renderer,
};

const PAGE_RESULTS: usize = 50;
/// The stored messages that one transaction searches.
const SCANNED_AT_ONCE: u32 = 1_000;

/// What to search for. It needs words, a sender or `has_file`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct SearchQuery {
    /// The words that must all occur. Quotes make a phrase.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub words: String,
    /// Searches only this conversation.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub conversation: Option<u64>,
    /// Finds only this user's messages.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub sender: Option<u64>,
    /// Finds only messages with a file.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub has_file: bool,
    /// Searches only what the device has stored, so that the server does not see the words.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub is_local: bool,
}

/// A search in progress.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct Search {
    state: Arc<Mutex<State>>,
    is_local: bool,
}

/// When a message was sent or edited, its id, its conversation, and its number in the outbox.
type Hit = (u64, i64, u64, i64);

fn hit(stored: &Stored) -> Hit {
    let event = &stored.entry.event;
    (
        event.ts_ms.max(event.edited_ms),
        event.msg_id,
        event.conversation,
        stored.outbox_number,
    )
}

struct State {
    shared: Arc<Shared>,
    server: Option<chat_client::Search>,
    /// In both lists, the next result is the last.
    local: Vec<Hit>,
    remote: Vec<Stored>,
}

impl Search {
    pub(crate) async fn begin(shared: Arc<Shared>, query: SearchQuery) -> Result<Self> {
        let words = match Query::parse(&query.words) {
            Err(QueryError::Empty) if query.sender.is_some() || query.has_file => Query::default(),
            words => words.map_err(ChatError::invalid)?,
        };
        let mut link = shared.link().filter(|it| {
            !query.is_local && shared.status() == Status::Online && it.client.supports("search")
        });
        if let (Some(connected), Some(id)) = (&link, query.conversation)
            && !connected
                .known_row(id)
                .await
                .is_ok_and(|it| !it.is_encrypted)
        {
            link = None;
        }
        let matches = |it: &&Stored| {
            let event = &it.entry.event;
            !event.deleted
                && query.sender.is_none_or(|sender| sender == event.sender)
                && (!query.has_file || matches!(it.kind(), Some(Kind::Media(_))))
                && it
                    .whole_content()
                    .is_some_and(|content| words.matches(&content))
        };
        let mut local = Vec::new();
        let rows = shared.store.read(|db| {
            query
                .conversation
                .map_or_else(|| db.listed(u32::MAX), |id| Ok(vec![db.row(id)?]))
        })?;
        for row in rows.iter().filter(|it| it.is_encrypted || link.is_none()) {
            // A message that is shown as sent stays in the outbox until its event arrives. Its id holds the server's time.
            let accepted = shared.store.read(|db| db.accepted_in(row))?;
            let accepted: BTreeMap<_, _> = accepted
                .iter()
                .map(|it| (it.stored.id(), &it.stored))
                .collect();
            let found = accepted.values().copied().filter(matches);
            local.extend(
                found.map(|it| (MsgId(it.id()).unix_ms(), it.id(), row.id, it.outbox_number)),
            );
            let mut below = Some(i64::MAX);
            while let Some(top) = below {
                let some = shared
                    .store
                    .read(|db| db.newest(row, 0, 0..=top, SCANNED_AT_ONCE))?;
                let others = some.iter().filter(|it| !accepted.contains_key(&it.id()));
                local.extend(others.filter(matches).map(hit));
                below = some.get(SCANNED_AT_ONCE as usize - 1).map(|it| it.id() - 1);
                tokio::task::yield_now().await;
            }
        }
        local.sort_unstable();
        let mut asked = chat_client::SearchQuery::new(query.words);
        (asked.conversation, asked.sender) = (
            query.conversation.map(ConversationId),
            query.sender.map(UserId),
        );
        asked.attachments = query.has_file;
        let server = link.map(|it| it.client.search(asked));
        Ok(Self {
            is_local: server.is_none(),
            state: Arc::new(
                State {
                    shared,
                    server,
                    local,
                    remote: Vec::new(),
                }
                .into(),
            ),
        })
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Search {
    /// Whether only stored messages are searched, as they are without a connection and in an encrypted group.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.is_local
    }

    /// Returns up to 50 further results, the one that was sent or edited last first. Returns nothing at the end.
    pub async fn next(&self) -> Result<Option<Vec<Entry>>, ChatError> {
        let state = Arc::clone(&self.state);
        run(async move { state.lock().await.next().await }).await
    }
}

impl State {
    async fn next(&mut self) -> Result<Option<Vec<Entry>>> {
        let mut found = Vec::new();
        while found.len() < PAGE_RESULTS {
            if self.remote.is_empty()
                && let Some(server) = &mut self.server
            {
                if !found.is_empty() {
                    break;
                }
                match server.next_results().await? {
                    Some(results) => self
                        .remote
                        .extend(results.into_iter().rev().map(Stored::of)),
                    None => self.server = None,
                }
                let authors = self.remote.iter().map(|it| it.entry.event.sender).collect();
                if let Some(link) = self.shared.link() {
                    refresh_names(&self.shared, &link, authors).await?;
                }
                continue;
            }
            let remote = self.remote.pop_if(|it| Some(&hit(it)) > self.local.last());
            let Some((_, id, conversation, number)) =
                remote.as_ref().map(hit).or_else(|| self.local.pop())
            else {
                break;
            };
            found.extend(
                self.shared
                    .store
                    .read(|db| {
                        let renderer = Renderer::new(db, db.row(conversation)?);
                        match remote {
                            Some(_) if renderer.row.is_encrypted => Ok(None),
                            Some(stored) => Ok(renderer.entries([stored])?.pop()),
                            None => renderer.stored_or_accepted(id, number),
                        }
                    })?
                    .filter(|it| !matches!(it.content, Content::Deleted | Content::Blocked)),
            );
        }
        Ok(Some(found).filter(|it| !it.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Chat, ChatOptions, store::records::id_at};

    #[tokio::test(flavor = "multi_thread")]
    async fn an_accepted_message_is_found_before_its_event_arrives() -> anyhow::Result<()> {
        let (folder, silent) = (
            tempfile::tempdir()?,
            std::net::TcpListener::bind("127.0.0.1:0")?,
        );
        let options = ChatOptions::new(
            format!("ws://{}", silent.local_addr()?),
            "dev:ana".to_owned(),
        );
        let chat = Chat::open(&folder.path().to_string_lossy(), "ana", options).await?;
        let ben = chat.direct("ben").await?;
        for text in ["needle", "needle", "needle", "hay", "a needle that waits"] {
            chat.send(ben, text).await?;
        }
        let (store, ids) = (
            &chat.shared.store,
            [1, 2, 3, 4].map(|ms| id_at(1_800_000_000_000 + ms)),
        );
        let items = store.read(|db| db.unsent())?;
        for (item, id) in items.iter().zip(ids) {
            store.write(|db| db.store_answer(item.number(), Ok(id)))?;
        }
        let arrives = |at: usize| {
            let mut stored = items[at].stored.clone();
            let event = &mut stored.entry.event;
            (event.msg_id, event.ts_ms) = (ids[at], MsgId(ids[at]).unix_ms());
            store.write(|db| db.change(ben, |row| db.store_current(row, stored)))
        };
        // A page of history overtakes the events, and another one arrives during the search.
        arrives(1)?;
        let query = SearchQuery {
            words: "needle".into(),
            ..SearchQuery::default()
        };
        let search = chat.search(query).await?;
        arrives(2)?;
        let page = search.next().await?.unwrap_or_default();
        assert_eq!(
            Vec::from_iter(page.iter().map(|it| it.id)),
            [ids[2], ids[1], ids[0]]
        );
        Ok(())
    }
}
