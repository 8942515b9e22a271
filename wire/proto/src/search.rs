//! The rules by which a query matches a message. The server and the clients, which search encrypted
//! conversations themselves, share them. `wire/tests/search.json` has the cases that all must pass.

mod class;
mod fold;
mod tables;

use class::Class;
use fold::Folded;
pub use fold::fold;

use crate::{
    frame::{Content, content::Kind},
    limits::{QUERY_BYTES, QUERY_TERMS},
};

/// The characters that begin and end a phrase.
const QUOTES: [char; 11] = ['"', '“', '”', '„', '«', '»', '「', '」', '『', '』', '＂'];
/// The punctuation that separates terms where no space follows it.
const COMMAS: [char; 3] = ['，', '、', '。'];

/// Why a text is not a query. It never quotes that text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The text has nothing to search for.
    #[error("the query is empty: give at least one word")]
    Empty,
    /// The text is too long.
    #[error("the query is longer than {QUERY_BYTES} bytes")]
    TooLong,
    /// The text has too many words and phrases.
    #[error("the query has more than {QUERY_TERMS} words and phrases")]
    TooManyTerms,
}

/// A parsed query. The default has no term, and matches every text and file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<Term>);

#[derive(Clone, PartialEq, Eq)]
struct Term {
    /// The folded term. If it has apostrophes or half spaces, a second spelling has spaces in their place.
    spellings: Vec<String>,
    /// A phrase must also end where a word does.
    is_phrase: bool,
}

/// The terms stay out of logs.
impl std::fmt::Debug for Query {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Query({} terms)", self.0.len())
    }
}

impl Query {
    /// Parses words and quoted phrases. A missing closing quote is implied.
    ///
    /// # Errors
    /// [`QueryError`] if the text is empty or beyond a limit.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        if text.len() > QUERY_BYTES {
            return Err(QueryError::TooLong);
        }
        let mut terms = Vec::new();
        for (at, part) in text.split(QUOTES).enumerate() {
            let is_phrase = at % 2 == 1;
            let words =
                part.split(|it: char| !is_phrase && (it.is_whitespace() || COMMAS.contains(&it)));
            terms.extend(words.filter_map(|it| Term::new(it, is_phrase)));
        }
        match terms.len() {
            0 => Err(QueryError::Empty),
            1..=QUERY_TERMS => Ok(Self(terms)),
            _ => Err(QueryError::TooManyTerms),
        }
    }

    /// The number of its words and phrases.
    #[must_use]
    pub const fn terms(&self) -> usize {
        self.0.len()
    }

    /// Whether every term occurs in a message's text, or in the caption or the name of one of its files.
    #[must_use]
    pub fn matches(&self, content: &Content) -> bool {
        let texts = match &content.kind {
            Some(Kind::Text(text)) => &[Folded::new(text)][..],
            Some(Kind::Media(_)) => &Vec::from_iter(
                content
                    .files()
                    .flat_map(|it| [&*it.caption, &it.name].map(Folded::new)),
            ),
            _ => return false,
        };
        let occurs = |term: &Term| texts.iter().any(|text| term.occurs_in(text));
        self.0.iter().all(occurs)
    }
}

impl Term {
    fn new(text: &str, is_phrase: bool) -> Option<Self> {
        let mut spellings = vec![fold(text), Folded::with_breaks_as(Class::Space, text).text];
        spellings.dedup();
        (!spellings[0].is_empty()).then_some(Self {
            spellings,
            is_phrase,
        })
    }

    fn occurs_in(&self, folded: &Folded) -> bool {
        let text = &folded.text;
        self.spellings.iter().any(|term| {
            // `contains` is fast, and most texts lack the term. Occurrences can overlap, so each start is tried.
            let first = term.chars().next().filter(|_| text.contains(term));
            let mut starts = first.into_iter().flat_map(|it| text.match_indices(it));
            starts.any(|(at, _)| {
                // A term can also begin between a letter and a digit.
                text[at..].starts_with(term)
                    && folded
                        .inside_word(at)
                        .is_none_or(|[left, right]| left != right)
                    && !(self.is_phrase && folded.inside_word(at + term.len()).is_some())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_cases_match_as_listed() {
        let cases: Vec<(String, String, bool)> =
            serde_json::from_str(include_str!("../../tests/search.json")).unwrap();
        for (query, text, expected) in cases {
            let content = Kind::Text(text.clone()).into();
            let matches = Query::parse(&query).unwrap().matches(&content);
            assert_eq!(matches, expected, "{query} in {text}");
        }
    }

    #[test]
    fn a_query_is_refused_just_beyond_each_limit() {
        let error = |text: &str| Query::parse(text).err();
        for empty in ["", " \t", "\"\"", "?!", "\u{200b}"] {
            assert_eq!(error(empty), Some(QueryError::Empty));
        }
        assert_eq!(error(&"a".repeat(QUERY_BYTES)), None);
        assert_eq!(
            error(&"a".repeat(QUERY_BYTES + 1)),
            Some(QueryError::TooLong)
        );
        assert_eq!(error(&"a ".repeat(QUERY_TERMS)), None);
        assert_eq!(
            error(&"a ".repeat(QUERY_TERMS + 1)),
            Some(QueryError::TooManyTerms)
        );
    }
}
