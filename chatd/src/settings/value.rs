//! The value types of settings: how each is parsed from text, and its bounds.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use chat_input::quantity;
use ipnet::IpNet;

use super::push_credentials::PushCredentials;
use super::signer::Signer;

/// A value as it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    /// One value; variables and flags separate those of a list with commas.
    Text(String),
    /// A YAML list.
    List(Vec<String>),
}

impl Raw {
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Text(text) => format!("{text:?}"),
            Self::List(items) => format!("{items:?}"),
        }
    }

    /// Converts a size or a duration, such as `512Mi` or `1h30m`, to a plain number of `unit`.
    /// Returns `None` if the unit is one of those and the text cannot be converted.
    pub(super) fn in_unit(&self, unit: &str) -> Option<Self> {
        let number = match (self.text().filter(|text| !text.is_empty()), unit) {
            (Some(text), "bytes") => quantity::bytes(text),
            (Some(text), "ms") => quantity::duration(text, Duration::from_millis(1)),
            (Some(text), "s") => quantity::duration(text, Duration::from_secs(1)),
            _ => return Some(self.clone()),
        };
        number.map(|number| Self::Text(number.to_string()))
    }

    pub(super) fn may_mean_months(&self) -> bool {
        self.text().is_some_and(quantity::may_mean_months)
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text.trim()),
            Self::List(_) => None,
        }
    }

    fn list(&self) -> Vec<&str> {
        match self {
            Self::Text(text) => text
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .collect(),
            Self::List(items) => items.iter().map(|item| item.trim()).collect(),
        }
    }
}

/// The valid values of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// A number in this inclusive range.
    Range(u64, u64),
    /// A description of the valid values, which the type itself checks.
    Words(&'static str),
}

impl Bound {
    /// Describes the valid values for the reference and for error messages.
    #[must_use]
    pub fn shown(&self, unit: &str) -> String {
        match self {
            Self::Range(low, high) if unit.is_empty() => format!("a number from {low} to {high}"),
            Self::Range(low, high) => {
                let other_form = match unit {
                    "bytes" => ", which may be written like 64Ki or 1.5Gi",
                    "ms" | "s" => ", which may be written like 30s or 1h30m",
                    _ => "",
                };
                format!("a number of {unit} from {low} to {high}{other_form}")
            }
            Self::Words(words) => (*words).to_owned(),
        }
    }
}

/// A type that a setting can have.
pub(super) trait Value: Sized {
    /// Returns `None` if the value is invalid.
    fn read(raw: &Raw, bound: Bound) -> Option<Self>;
}

fn number(raw: &Raw, bound: Bound) -> Option<u64> {
    let number = quantity::count(raw.text()?)?;
    match bound {
        Bound::Range(low, high) => (low..=high).contains(&number).then_some(number),
        Bound::Words(_) => Some(number),
    }
}

impl Value for u64 {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        number(raw, bound)
    }
}

impl Value for u32 {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        number(raw, bound)?.try_into().ok()
    }
}

impl Value for u16 {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        number(raw, bound)?.try_into().ok()
    }
}

impl Value for usize {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        number(raw, bound)?.try_into().ok()
    }
}

impl Value for bool {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        match raw.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" => Some(false),
            _ => None,
        }
    }
}

impl Value for String {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        raw.text().filter(|text| !text.is_empty()).map(Into::into)
    }
}

impl Value for PathBuf {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        String::read(raw, bound).map(Into::into)
    }
}

impl Value for SocketAddr {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        raw.text()?.parse().ok()
    }
}

impl Value for IpNet {
    /// A network, or an address alone.
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        let text = raw.text()?;
        let alone = || text.parse::<IpAddr>().ok().map(Self::from);
        text.parse().ok().or_else(alone)
    }
}

impl Value for PushCredentials {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        raw.text()?.parse().ok()
    }
}

impl Value for Signer {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        raw.text()?.parse().ok()
    }
}

impl<T: Value> Value for Option<T> {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        match raw.text() {
            Some("") => Some(None),
            _ => T::read(raw, bound).map(Some),
        }
    }
}

impl<T: Value> Value for Vec<T> {
    fn read(raw: &Raw, bound: Bound) -> Option<Self> {
        raw.list()
            .into_iter()
            .map(|item| T::read(&Raw::Text(item.into()), bound))
            .collect()
    }
}

/// What a restored cluster is to its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreMode {
    /// It changes nothing of its source until it is promoted.
    Copy,
    /// It takes over when the source's lease has expired.
    Replacement,
}

impl Value for RestoreMode {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        match raw.text()?.to_ascii_lowercase().as_str() {
            "copy" => Some(Self::Copy),
            "replacement" => Some(Self::Replacement),
            _ => None,
        }
    }
}

/// A part of a backup that a restore can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Any shard but the system shard.
    Shard(u16),
    /// The stored erasures and removals that cannot be read.
    Erasures,
}

impl Value for Loss {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        match raw.text()?.to_ascii_lowercase().as_str() {
            "erasures" => Some(Self::Erasures),
            number => number.parse().ok().filter(|it| *it != 0).map(Self::Shard),
        }
    }
}

/// How logs are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text lines.
    Text,
    /// A JSON object a line.
    Json,
}

impl Value for LogFormat {
    fn read(raw: &Raw, _: Bound) -> Option<Self> {
        match raw.text()?.to_ascii_lowercase().as_str() {
            "text" => Some(Self::Text),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}
