//! The classes of characters. `web/sdk/search/characters.ts` derives them from Unicode's properties.

/// What a character means to a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// A part of a word that a term must match from its start.
    Letter,
    /// A decimal digit of any script.
    Digit,
    /// Whitespace or punctuation, which separates words.
    Space,
    /// An apostrophe or a half space. It is left out, and a word can begin or end in its place.
    Break,
    /// An accent or an invisible character.
    Ignored,
    /// A character of a script with optional spaces, which are ignored beside it.
    Unspaced,
    /// An emoji or an unassigned character. It is not decomposed, so `ℹ` does not become a letter, and a library with
    /// newer Unicode data changes nothing.
    Symbol,
    /// Any other symbol, or a letter at which a term can always begin.
    Other,
}
