//! The records of an import. Their serialized form is the JSON Lines format.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;

use super::time::Time;

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Record {
    User(User),
    Group(Group),
    Message(Message),
    Read(Read),
}

/// A name or an id. Databases export those that are numbers as such.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Name(pub(super) String);

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match Value::deserialize(from)? {
            Value::String(text) => Ok(Self(text)),
            Value::Number(number) if !number.is_f64() => Ok(Self(number.to_string())),
            _ => Err(D::Error::custom(
                "a name or an id must be a string or an integer",
            )),
        }
    }
}

/// Reads null as an empty list or as false.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Reads null as true.
fn or_true<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or(true))
}

const fn yes() -> bool {
    true
}

fn custom<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Option::deserialize(from)
        .map_err(|_| D::Error::custom("`custom` must be a string, which can contain JSON"))
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct User {
    pub(super) name: Name,
    pub(super) display_name: Option<String>,
    pub(super) avatar_url: Option<String>,
    #[serde(default, deserialize_with = "custom")]
    pub(super) custom: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Group {
    pub(super) id: Name,
    pub(super) name: String,
    pub(super) owner: Name,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) former_owners: Vec<Name>,
    /// An existing group with the same `time` and a member in common is the same group, whoever has created it.
    #[serde(default, deserialize_with = "or_default")]
    pub(super) match_time: bool,
    /// An existing group follows this record. With false, it only gains the record's members.
    #[serde(default = "yes", deserialize_with = "or_true")]
    pub(super) replace: bool,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) members: Vec<Name>,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) admins: Vec<Name>,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) channel: bool,
    pub(super) time: Option<Time>,
    #[serde(default, deserialize_with = "custom")]
    pub(super) custom: Option<String>,
    pub(super) permissions: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) avatar_url: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Message {
    pub(super) id: Option<Name>,
    pub(super) from: Name,
    pub(super) to: Option<Name>,
    pub(super) group: Option<Name>,
    pub(super) time: Time,
    pub(super) text: Option<String>,
    pub(super) content: Option<Value>,
    pub(super) reply_to: Option<Name>,
    pub(super) thread: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) mentions: Vec<Name>,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) reactions: Vec<Reaction>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pinned_by: Option<Name>,
    /// An earlier import may have passed over this message. It is then left out, and is no error.
    #[serde(default, deserialize_with = "or_default")]
    pub(super) optional: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reaction {
    pub(super) emoji: String,
    pub(super) users: Vec<Name>,
    /// The text as which an earlier import may have stored this reaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replaces: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Read {
    pub(super) user: Name,
    pub(super) with: Option<Name>,
    pub(super) group: Option<Name>,
    pub(super) time: Time,
}

/// A user who cannot sign in at the source.
#[derive(Deserialize, Serialize)]
pub(super) struct Ban {
    pub(super) user: Name,
    pub(super) reason: String,
    pub(super) duration_seconds: Option<u32>,
}

/// Where a record is in the input.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Place {
    pub(super) file: String,
    pub(super) line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// A parser's error without its position, which a [`Place`] replaces.
pub(super) fn cause(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ")
        .map_or(&*text, |it| it.0)
        .to_owned()
}
