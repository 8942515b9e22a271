//! A search on its way to a shard.

use chat_proto::{
    error::{Code, Refusal},
    event::Header,
    frame,
    search::{Query, QueryError},
};

use super::cursor::Cursor;
use crate::base::codec::codec_struct;

/// A validated SEARCH in one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    pub(crate) filter: Filter,
    pub(crate) cursor: Cursor,
    pub(crate) limit: u32,
}

/// What a search looks for.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) query: String,
    /// The only conversation that is searched, or 0.
    pub(crate) conversation: u64,
    /// The only sender whose messages are found, or 0.
    pub(crate) sender: u64,
    pub(crate) attachments: bool,
}

/// The query stays out of logs and crash reports.
impl std::fmt::Debug for Filter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Filter")
    }
}

impl Filter {
    pub(crate) fn check(frame: &frame::Search) -> Result<Self, Refusal> {
        let filter = Self {
            query: frame.query.clone(),
            conversation: frame.conversation,
            sender: frame.sender,
            attachments: frame.attachments,
        };
        match filter.parse() {
            Ok(_) => Ok(filter),
            Err(empty @ QueryError::Empty) => {
                Err(Refusal::new(Code::InvalidArgument, empty.to_string()))
            }
            Err(large) => Err(Refusal::new(Code::LimitExceeded, large.to_string())),
        }
    }

    /// The query, which may be empty beside a filter.
    pub(crate) fn parse(&self) -> Result<Query, QueryError> {
        match Query::parse(&self.query) {
            Err(QueryError::Empty) if self.sender != 0 || self.attachments => Ok(Query::default()),
            parsed => parsed,
        }
    }

    /// Whether an event has the right conversation and sender. The sender of an edit is its message's author.
    pub(crate) fn admits(&self, header: &Header) -> bool {
        [0, header.conversation.0].contains(&self.conversation)
            && [0, header.sender.0].contains(&self.sender)
    }
}

codec_struct! {
    Search { filter, cursor, limit }
    Filter { query, conversation, sender, attachments }
}

/// The stored bytes that one page covers for a query of up to two terms.
const PAGE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 4 << 20 };
/// The stored bytes that one page covers. Each term can take a pass over every text.
pub(crate) fn page_bytes(filter: &Filter) -> usize {
    PAGE_BYTES / filter.parse().map_or(1, |it| it.terms().div_ceil(2).max(1))
}
