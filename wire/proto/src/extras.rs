//! Reads what a content carries beside its text: its files, and the app's own fields.

use serde_json::{Map, Value};

use crate::{
    error::{Code, Refusal},
    frame::{Content, MediaReference, content::Kind},
    limits::{MESSAGE_FIELDS_BYTES, MESSAGE_FIELDS_DEPTH},
};

impl From<Kind> for Content {
    fn from(kind: Kind) -> Self {
        Self {
            kind: Some(kind),
            extras: None,
        }
    }
}

impl Content {
    /// All files, in their order.
    pub fn files(&self) -> impl Iterator<Item = &MediaReference> {
        let first = match &self.kind {
            Some(Kind::Media(first)) => Some(first),
            _ => None,
        };
        let more = self.extras.iter().flat_map(|it| &it.more_files);
        first.into_iter().chain(more)
    }
}

/// Parses the app's own fields of a message.
///
/// # Errors
/// LIMIT_EXCEEDED, or INVALID_ARGUMENT if the text is no JSON object.
pub fn parse_fields(text: &str) -> Result<Map<String, Value>, Refusal> {
    if text.len() > MESSAGE_FIELDS_BYTES {
        let long = format!(
            "`fields` has {} bytes; the limit is {MESSAGE_FIELDS_BYTES}",
            text.len()
        );
        return Err(Refusal::new(Code::LimitExceeded, long));
    }
    let shape =
        || format!("`fields` must be a JSON object with at most {MESSAGE_FIELDS_DEPTH} levels");
    match serde_json::from_str(text) {
        Ok(value) if depth(&value) > MESSAGE_FIELDS_DEPTH => {
            Err(Refusal::new(Code::LimitExceeded, shape()))
        }
        Ok(Value::Object(fields)) => Ok(fields),
        _ => Err(Refusal::new(Code::InvalidArgument, shape())),
    }
}

/// The parser stops at 128 levels, which bounds the recursion.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
