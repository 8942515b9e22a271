//! The rules by which a query matches a message. The server and the clients, which search encrypted
//! conversations themselves, share them. `wire/tests/search.json` has the cases that all must pass.

use unicode_normalization::{
    UnicodeNormalization as _,
    char::{decompose_compatible, is_combining_mark},
};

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
    folded: String,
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
            let folded = words.map(fold).filter(|it| !it.is_empty());
            terms.extend(folded.map(|folded| Term { folded, is_phrase }));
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
            Some(Kind::Text(text)) => vec![fold(text)],
            Some(Kind::Media(_)) => content
                .files()
                .flat_map(|it| [fold(&it.caption), fold(&it.name)])
                .collect(),
            _ => return false,
        };
        let occurs = |term: &Term| texts.iter().any(|text| term.occurs_in(text));
        self.0.iter().all(occurs)
    }
}

impl Term {
    fn occurs_in(&self, text: &str) -> bool {
        let joins = |left: &str, right: &str| {
            left.chars().next_back().is_some_and(is_in_word)
                && right.chars().next().is_some_and(is_in_word)
        };
        // `contains` is fast, and most texts lack the term. Occurrences can overlap, so each start is tried.
        let first = self
            .folded
            .chars()
            .next()
            .filter(|_| text.contains(&self.folded));
        let mut starts = first.into_iter().flat_map(|it| text.match_indices(it));
        starts.any(|(at, _)| {
            !joins(&text[..at], &self.folded)
                && (text[at..].strip_prefix(&self.folded))
                    .is_some_and(|after| !(self.is_phrase && joins(&self.folded, after)))
        })
    }
}

/// The form in which texts are compared: in lower case, without accents, and with one space between words.
#[must_use]
pub fn fold(text: &str) -> String {
    let (mut folded, mut may_compose) = (String::with_capacity(text.len()), false);
    for original in text.chars() {
        match original {
            'a'..='z' | '0'..='9' => folded.push(original),
            // A Hangul letter that stands alone, as in `ㅋㅋ ㅠㅠ`, must not form a syllable with its neighbour.
            '\u{4e00}'..='\u{9fff}' | '가'..='힣' | 'ㄱ'..='ㆎ' => {
                push_letter(&mut folded, original)
            }
            '\0'..='\x7f' => push(&mut folded, original.to_ascii_lowercase()),
            _ => decompose_compatible(original, |part| {
                let end = folded.len();
                part.to_lowercase().for_each(|it| push(&mut folded, it));
                let is_jamo = ('\u{1160}'..='\u{11ff}').contains(&part);
                may_compose |= folded.len() > end && (is_jamo || is_combining_mark(part));
            }),
        }
    }
    folded.truncate(folded.trim_end_matches(' ').len());
    if may_compose {
        folded.nfc().collect()
    } else {
        folded
    }
}

/// Appends a decomposed character in lower case.
fn push(folded: &mut String, it: char) {
    let last = folded.chars().next_back();
    match it {
        // These symbols belong to terms such as `c++` and `@ann`.
        'a'..='z' | '0'..='9' | '#' | '$' | '%' | '&' | '+' | '<'..='>' | '@' => folded.push(it),
        // Invisible characters, and the optional marks of Hebrew and Arabic.
        '\u{ad}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{fe00}'..='\u{fe0f}'
        | '\u{feff}'
        | '\u{591}'..='\u{5bd}'
        | '\u{5bf}'..='\u{5c7}'
        | '\u{640}'
        | '\u{64b}'..='\u{65f}'
        | '\u{670}' => {}
        // Spaces and punctuation.
        '\0'..='\u{a1}'
        | '©'
        | '«'
        | '®'
        | '·'
        | '»'
        | '¿'
        | '\u{2bc}'
        | '\u{5be}'
        | '\u{60c}'
        | '\u{61b}'
        | '\u{61f}'
        | '\u{964}'
        | '\u{2000}'..='\u{205f}'
        | '\u{3001}'..='\u{3003}'
        | '\u{3008}'..='\u{301f}'
        | '\u{30fb}' => {
            let separates = last.is_some_and(|it| it != ' ' && !has_optional_spaces(it));
            folded.extend(separates.then_some(' '));
        }
        // Accents of Latin and Greek letters, and of Cyrillic ones except the breve of `й`.
        '\u{300}'..='\u{36f}' if it != '\u{306}' || last.is_none_or(|it| it < '\u{400}') => {}
        'đ' | 'ð' => folded.push('d'),
        'ı' => folded.push('i'),
        'ł' => folded.push('l'),
        'ø' => folded.push('o'),
        'ħ' => folded.push('h'),
        'ß' => folded.push_str("ss"),
        'æ' => folded.push_str("ae"),
        'œ' => folded.push_str("oe"),
        'ς' => folded.push('σ'),
        // Arabic letters that writers exchange, and Arabic and Thai digits.
        '\u{671}' => folded.push('\u{627}'),
        '\u{629}' => folded.push('\u{647}'),
        '\u{649}' | '\u{6cc}' => folded.push('\u{64a}'),
        '\u{6a9}' => folded.push('\u{643}'),
        '\u{660}'..='\u{669}' | '\u{6f0}'..='\u{6f9}' | '\u{e50}'..='\u{e59}' => {
            folded.extend(char::from_digit(u32::from(it) & 0xf, 10));
        }
        // Katakana becomes hiragana.
        'ァ'..='ヶ' => push_letter(folded, char::from_u32(u32::from(it) - 0x60).unwrap_or(it)),
        _ => push_letter(folded, it),
    }
}

fn push_letter(folded: &mut String, it: char) {
    if folded.ends_with(' ') && has_optional_spaces(it) {
        folded.pop();
    }
    folded.push(it);
}

/// Whether writers of a character's script leave out the spaces between words, or differ in where they put them.
const fn has_optional_spaces(it: char) -> bool {
    matches!(it,
        '\u{e00}'..='\u{fff}' // Thai, Lao and Tibetan
        | '\u{1000}'..='\u{109f}' // Burmese
        | '\u{1100}'..='\u{11ff}' | '가'..='힣' // Hangul
        | '\u{1780}'..='\u{17ff}' // Khmer
        | '\u{2e80}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{3ffff}' // Kana and Han
    )
}

/// Whether a character belongs to a word that a term must match from its start. That excludes Hebrew and Arabic,
/// which attach articles and particles to a word.
fn is_in_word(it: char) -> bool {
    let matches_anywhere = has_optional_spaces(it) || ('\u{590}'..='\u{6ff}').contains(&it);
    !matches_anywhere && (it.is_alphanumeric() || is_combining_mark(it))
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
