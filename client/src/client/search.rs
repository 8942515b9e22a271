//! Searches messages. A server can answer with several cursors, whose results the client merges by time.

use bytes::Bytes;
use chat_proto::{
    capability::Capability,
    frame::{self, Body},
};
use chat_wire::ids::{ConversationId, MsgId, UserId};

use crate::{Client, DetailedEvent, RequestError};

/// What to search for. It needs words, a sender or `attachments`.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct SearchQuery {
    /// The words that must all occur. Quotes make a phrase.
    pub words: String,
    /// Searches only this conversation.
    pub conversation: Option<ConversationId>,
    /// Finds only this user's messages.
    pub sender: Option<UserId>,
    /// Finds only messages with a file.
    pub attachments: bool,
    /// The most results that one request asks for, or 0 for the server's default.
    pub page_size: u32,
}

impl SearchQuery {
    /// A search for these words in all conversations.
    pub fn new(words: impl Into<String>) -> Self {
        Self {
            words: words.into(),
            ..Self::default()
        }
    }
}

/// The words stay out of logs.
impl std::fmt::Debug for SearchQuery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SearchQuery").finish_non_exhaustive()
    }
}

/// How far a search has come, in entries of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchProgress {
    /// The entries that have been searched.
    pub scanned: u64,
    /// The entries that are known to exist. It grows when the search reaches a further log.
    pub total: u64,
}

/// A search in progress. The server keeps no state for it, so dropping it ends it.
#[derive(Debug)]
pub struct Search {
    client: Client,
    query: SearchQuery,
    merge: Merge,
}

impl Client {
    /// Prepares a search. It sends the words to the server, which finds no encrypted message. Search those
    /// with `chat-e2ee`.
    #[must_use]
    pub fn search(&self, query: SearchQuery) -> Search {
        Search {
            client: self.clone(),
            query,
            merge: Merge::new(),
        }
    }
}

impl Search {
    /// Makes one request, and returns the next results, the one that was sent or edited last first. They
    /// can be none. Returns `None` when the search is complete. This is cancel safe.
    ///
    /// # Errors
    /// [`RequestError`]: INVALID_ARGUMENT for an empty query, LIMIT_EXCEEDED for a long one, and UNSUPPORTED
    /// if the server has no search. Another call repeats the request.
    pub async fn next_results(&mut self) -> Result<Option<Vec<DetailedEvent>>, RequestError> {
        let Some(log) = self.merge.open.last() else {
            return Ok(None);
        };
        let search = Body::Search(frame::Search {
            query: self.query.words.clone(),
            conversation: self.query.conversation.map_or(0, |it| it.0),
            sender: self.query.sender.map_or(0, |it| it.0),
            attachments: self.query.attachments,
            cursor: log.cursor.clone(),
            limit: self.query.page_size,
        });
        match self.client.ask_with(Capability::Search, search).await? {
            Body::SearchPage(page) => Ok(Some(self.merge.take(page))),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// How far the search has come.
    #[must_use]
    pub fn progress(&self) -> SearchProgress {
        self.merge.progress()
    }
}

/// When a message was sent or edited, in ms since 1970, and its id.
type Time = (u64, i64);

fn time(DetailedEvent { event, .. }: &DetailedEvent) -> Time {
    (event.ts_ms.max(event.edited_ms), event.msg_id)
}

/// A log whose search is not complete.
#[derive(Debug)]
struct Log {
    cursor: Bytes,
    /// Its further results are older than this.
    reached: Time,
    remaining: u64,
}

impl Log {
    const fn unread(cursor: Bytes) -> Self {
        Self {
            cursor,
            reached: (u64::MAX, i64::MAX),
            remaining: 0,
        }
    }
}

#[derive(Debug)]
struct Merge {
    /// Sorted by `reached`. The last one is continued next.
    open: Vec<Log>,
    /// The results that another log can still precede, newest first. They are about one page for each log.
    held: Vec<DetailedEvent>,
    scanned: u64,
}

impl Merge {
    fn new() -> Self {
        Self {
            open: vec![Log::unread(Bytes::new())],
            held: Vec::new(),
            scanned: 0,
        }
    }

    /// Takes the next page of the last open log, and returns the results whose place is certain.
    fn take(&mut self, page: frame::SearchPage) -> Vec<DetailedEvent> {
        self.open.pop();
        self.open.extend(page.more.then(|| Log {
            cursor: page.next,
            reached: (MsgId(page.reached).unix_ms(), page.reached),
            remaining: page.remaining,
        }));
        self.open.extend(page.others.into_iter().map(Log::unread));
        self.open.sort_by_key(|it| it.reached);
        self.scanned = self.scanned.saturating_add(page.scanned);
        self.held
            .extend(page.events.into_iter().map(DetailedEvent::from_frame));
        self.held.sort_by_key(|it| std::cmp::Reverse(time(it)));
        let reached = self.open.last().map(|it| it.reached);
        let certain = self.held.partition_point(|it| Some(time(it)) >= reached);
        self.held.drain(..certain).collect()
    }

    fn progress(&self) -> SearchProgress {
        let remaining = self.open.iter().map(|it| it.remaining);
        SearchProgress {
            scanned: self.scanned,
            total: remaining.fold(self.scanned, u64::saturating_add),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ids whose times rise with `at`.
    const fn id(at: i64) -> i64 {
        at << 32
    }

    fn page(results: &[i64], next: Option<(&'static str, i64)>) -> frame::SearchPage {
        let event = |&at: &i64| frame::Event {
            msg_id: id(at),
            ts_ms: MsgId(id(at)).unix_ms(),
            ..frame::Event::default()
        };
        let (cursor, reached) = next.unwrap_or_default();
        frame::SearchPage {
            events: results.iter().map(event).collect(),
            next: cursor.into(),
            more: next.is_some(),
            reached: id(reached),
            scanned: 10,
            remaining: 5,
            ..frame::SearchPage::default()
        }
    }

    #[test]
    fn results_wait_until_no_other_log_can_have_a_newer_one() {
        let mut first = page(&[9, 5], Some(("inbox", 5)));
        first.others = vec!["channel".into()];
        let mut merge = Merge::new();
        for (cursor, page, expected, total) in [
            ("", first, &[][..], 15),
            ("channel", page(&[8], Some(("channel", 7))), &[9, 8], 30),
            ("channel", page(&[6, 2], None), &[6, 5], 35),
            ("inbox", page(&[3], None), &[3, 2], 40),
        ] {
            assert_eq!(merge.open.last().unwrap().cursor, cursor);
            let found: Vec<_> = merge.take(page).iter().map(|it| it.event.msg_id).collect();
            assert_eq!(found, expected.iter().copied().map(id).collect::<Vec<_>>());
            assert_eq!(merge.progress().total, total);
        }
        assert!(merge.open.is_empty());
    }
}
