//! The rules by which a query matches a message. The server and the clients share them.

use std::fmt;

pub use chat_proto::search::{QueryError, fold};

use crate::frame::Content;

/// A parsed query. The default has no term, and matches every text and file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Query(chat_proto::search::Query);

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Query {
    /// Parses words and quoted phrases. A missing closing quote is implied.
    ///
    /// # Errors
    /// [`QueryError`] if the text is empty or beyond a limit.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        chat_proto::search::Query::parse(text).map(Self)
    }

    /// The number of its words and phrases.
    #[must_use]
    pub const fn terms(&self) -> usize {
        self.0.terms()
    }

    /// Whether every term occurs in a message's text, or in the caption or the name of its file.
    #[must_use]
    pub fn matches(&self, content: &Content) -> bool {
        self.0.matches(&content.clone().into())
    }
}
