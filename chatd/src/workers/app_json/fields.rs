//! The app's own fields of a message, which stay text. As a tree of values, small objects would take ninety times
//! the memory of their JSON.

use chat_proto::{
    error::{Code, Refusal},
    extras::parse_fields,
    limits::MESSAGE_FIELDS_BYTES,
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::value::{RawValue, to_raw_value};

/// An escape such as `\u0041` has six bytes for one.
const MAX_ESCAPED_BYTES: usize = 6 * MESSAGE_FIELDS_BYTES;

/// A JSON object with at least one key, or nothing.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Fields(Option<Box<RawValue>>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Some(raw) = Option::<Box<RawValue>>::deserialize(deserializer)? else {
            return Ok(Self::default());
        };
        let inside = raw.get().strip_prefix('{');
        let inside = inside.ok_or_else(|| D::Error::custom("expected an object"))?;
        Ok(Self((inside.trim_start() != "}").then_some(raw)))
    }
}

impl Fields {
    /// The fields of a stored message. Only the report of an encrypted message can have malformed ones, which no
    /// client shows either.
    pub(super) fn of(text: &str) -> Self {
        let fields = parse_fields(text).ok().filter(|it| !it.is_empty());
        Self(fields.and_then(|it| to_raw_value(&it).ok()))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The compact form, in which the limit applies. Fields that cannot be within it are not parsed.
    pub(super) fn compact(&self) -> Result<Option<String>, Refusal> {
        let Some(raw) = &self.0 else {
            return Ok(None);
        };
        let bytes = raw
            .get()
            .bytes()
            .filter(|it| !it.is_ascii_whitespace())
            .count();
        if bytes > MAX_ESCAPED_BYTES {
            let long = format!("`fields` has {bytes} bytes; the limit is {MESSAGE_FIELDS_BYTES}");
            return Err(Refusal::new(Code::LimitExceeded, long));
        }
        match serde_json::from_str::<serde_json::Value>(raw.get()) {
            Ok(value) => Ok(Some(value.to_string())),
            Err(error) => Err(Refusal::new(
                Code::InvalidArgument,
                format!("`fields` is not valid: {error}"),
            )),
        }
    }
}
