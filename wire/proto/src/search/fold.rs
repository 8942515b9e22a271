//! The form in which names and messages are compared. It must equal that of `web/sdk/search/fold.ts`.

use std::sync::LazyLock;

use unicode_normalization::{
    UnicodeNormalization as _,
    char::{decompose_compatible, is_combining_mark},
};

use super::{
    class::Class,
    tables::{BASE_LETTERS, CLASSES},
};

static ASCII: LazyLock<Vec<Class>> = LazyLock::new(|| ('\0'..='\x7f').map(class_of).collect());

/// A text in lower case, without accents and apostrophes, and with one space between words.
#[must_use]
pub fn fold(text: &str) -> String {
    Folded::new(text).text
}

fn range_of(it: char) -> (u32, Class) {
    CLASSES[CLASSES.partition_point(|range| range.0 <= it.into()) - 1]
}

fn class_of(it: char) -> Class {
    range_of(it).1
}

/// A folded text.
pub(super) struct Folded {
    pub(super) text: String,
    /// The offsets at which a [`Class::Break`] was left out, in rising order.
    breaks: Vec<usize>,
    /// The class that a break counts as.
    break_class: Class,
    /// The class of the last character.
    last: Class,
    /// The text behind the last break may have characters that compose.
    may_compose: bool,
}

impl Folded {
    pub(super) fn new(text: &str) -> Self {
        Self::with_breaks_as(Class::Break, text)
    }

    pub(super) fn with_breaks_as(break_class: Class, text: &str) -> Self {
        let mut folded = Self {
            text: String::with_capacity(text.len()),
            breaks: Vec::new(),
            break_class,
            last: Class::Space,
            may_compose: false,
        };
        let ascii = &**ASCII;
        for it in text.chars() {
            match it {
                'a'..='z' | 'A'..='Z' => {
                    folded.text.push(it.to_ascii_lowercase());
                    folded.last = Class::Letter;
                }
                '\0'..='\x7f' => folded.push(it, ascii[it as usize]),
                // A Hangul letter that stands alone, as in `ㅋㅋ ㅠㅠ`, must not form a syllable with its neighbour.
                'ㄱ'..='ㆎ' => folded.push(it, class_of(it)),
                '\u{4e00}'..='\u{9fff}' | '가'..='힣' => folded.push(it, Class::Unspaced),
                _ => folded.decompose(it),
            }
        }
        folded.trim();
        folded.compose();
        folded
    }

    fn decompose(&mut self, original: char) {
        let class = class_of(original);
        if matches!(class, Class::Space | Class::Break | Class::Symbol) {
            return self.push(original, class);
        }
        decompose_compatible(original, |part| {
            for it in part.to_lowercase() {
                self.push_base(it, if it == original { class } else { class_of(it) });
            }
        });
    }

    /// Appends what stands for a decomposed character in lower case.
    fn push_base(&mut self, it: char, class: Class) {
        match class {
            // The breve of `й` is kept, because it makes another letter.
            Class::Ignored if it == '\u{306}' => {
                if self.text[self.last_break()..].ends_with(|it| ('а'..='я').contains(&it)) {
                    self.text.push(it);
                    self.may_compose = true;
                }
            }
            Class::Ignored | Class::Space | Class::Break => self.push(it, class),
            Class::Digit => {
                // Unicode keeps the digits of each script together, in the order of their values.
                let value = (u32::from(it) - range_of(it).0) % 10;
                self.push(char::from_digit(value, 10).unwrap_or(it), class);
            }
            _ => {
                self.may_compose |=
                    ('\u{1160}'..='\u{11ff}').contains(&it) || is_combining_mark(it);
                match BASE_LETTERS.binary_search_by_key(&it, |pair| pair.0) {
                    Ok(at) => BASE_LETTERS[at]
                        .1
                        .chars()
                        .for_each(|it| self.push(it, class)),
                    Err(_) => self.push(it, class),
                }
            }
        }
    }

    fn push(&mut self, it: char, class: Class) {
        match class {
            Class::Ignored => {}
            Class::Break if self.break_class == Class::Break => {
                if self.last != Class::Space {
                    self.compose();
                    self.breaks.push(self.text.len());
                }
            }
            Class::Space | Class::Break => {
                if !matches!(self.last, Class::Space | Class::Unspaced) {
                    self.text.push(' ');
                    self.last = Class::Space;
                }
            }
            _ => {
                if class == Class::Unspaced {
                    self.trim();
                }
                self.text.push(it);
                self.last = class;
            }
        }
    }

    fn trim(&mut self) {
        if self.last == Class::Space {
            self.text.pop();
        }
    }

    fn last_break(&self) -> usize {
        self.breaks.last().map_or(0, |it| *it)
    }

    fn compose(&mut self) {
        if std::mem::take(&mut self.may_compose) {
            let rest = self.text.split_off(self.last_break());
            self.text.extend(rest.nfc());
        }
    }

    /// The classes on both sides of an offset, if it lies between the letters and digits of one word.
    pub(super) fn inside_word(&self, at: usize) -> Option<[Class; 2]> {
        let (left, right) = self.text.split_at(at);
        let sides = [left.chars().next_back()?, right.chars().next()?].map(class_of);
        let is_word = sides
            .iter()
            .all(|it| matches!(it, Class::Letter | Class::Digit));
        (is_word && self.breaks.binary_search(&at).is_err()).then_some(sides)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tables::SDK_CHECKSUM, *};

    #[test]
    fn every_character_folds_as_in_the_typescript_sdk() {
        let texts: String = ('\0'..'\u{20000}')
            .map(|it| fold(&format!("и{it} a")))
            .collect();
        let add = |sum: u32, it: char| sum.wrapping_mul(31).wrapping_add(it.into());
        assert_eq!(texts.chars().fold(0, add), SDK_CHECKSUM);
    }
}
