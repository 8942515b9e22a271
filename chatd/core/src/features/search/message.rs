//! A search on its way to a shard.

use chat_proto::{
    event::Header,
    search::{Query, QueryError},
};

use super::cursor::Cursor;
use crate::codec::codec_struct;

/// A validated SEARCH.
#[derive(Clone, PartialEq, Eq)]
pub struct Search {
    pub(crate) query: String,
    /// The only conversation that is searched, or 0.
    pub(crate) conversation: u64,
    /// The only sender whose messages are found, or 0.
    pub(crate) sender: u64,
    pub(crate) attachments: bool,
    pub(crate) cursor: Cursor,
    pub(crate) limit: u32,
}

/// The query stays out of logs and crash reports.
impl std::fmt::Debug for Search {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Search({:?})", self.cursor)
    }
}

impl Search {
    /// The query, which may be empty beside a filter.
    pub(super) fn parse(&self) -> Result<Query, QueryError> {
        match Query::parse(&self.query) {
            Err(QueryError::Empty) if self.sender != 0 || self.attachments => Ok(Query::default()),
            parsed => parsed,
        }
    }

    /// Whether an event has the right conversation and sender. The sender of an edit is its message's author.
    pub(super) fn admits(&self, header: &Header) -> bool {
        [0, header.conversation.0].contains(&self.conversation)
            && [0, header.sender.0].contains(&self.sender)
    }
}

codec_struct! {
    Search { query, conversation, sender, attachments, cursor, limit }
}
