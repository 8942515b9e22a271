//! The JSON form of a message's content.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, content::Kind},
    limits::MESSAGE_FILES,
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{SeqAccess, Visitor},
};
use utoipa::ToSchema;

use super::fields::Fields;

/// The content of a message. It has exactly one of `text`, `media`, `custom` and `system`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(untagged, try_from = "Parts")]
pub(crate) enum Content {
    Text {
        /// Plain text.
        text: String,
        /// The app's own fields, of at most 16,384 bytes and 32 levels.
        #[serde(skip_serializing_if = "Fields::is_empty")]
        #[schema(value_type = Object, required = false)]
        fields: Fields,
    },
    Media {
        /// A reference to a file that is stored elsewhere.
        media: Box<Media>,
        /// The files that follow the one in `media`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[schema(max_items = 9, required = false)]
        more_files: Vec<Media>,
        /// The app's own fields, of at most 16,384 bytes and 32 levels.
        #[serde(skip_serializing_if = "Fields::is_empty")]
        #[schema(value_type = Object, required = false)]
        fields: Fields,
    },
    Custom {
        /// Data that the app defines.
        custom: Custom,
    },
    System {
        /// A text of the server, such as the placeholder of a deleted message. It cannot be sent.
        system: String,
    },
}

/// A content as it is parsed. The errors of an untagged enum would not name the invalid field.
#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `text`, `media` or `custom`"
)]
struct Parts {
    text: Option<String>,
    media: Option<Box<Media>>,
    custom: Option<Custom>,
    system: Option<String>,
    more_files: Option<MoreFiles>,
    #[serde(default)]
    fields: Fields,
}

/// A list of files that ends with the first one beyond the limit, which suffices to refuse its message.
#[derive(Default)]
struct MoreFiles(Vec<Media>);

impl<'de> Deserialize<'de> for MoreFiles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for MoreFiles {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of files")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut files: A) -> Result<Self, A::Error> {
        while let Some(file) = files.next_element()? {
            self.0.push(file);
            self.0.truncate(MESSAGE_FILES);
        }
        Ok(self)
    }
}

/// A reference to a file.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Media {
    url: String,
    #[serde(default)]
    mime_type: String,
    #[serde(default)]
    size_bytes: u64,
    /// The file's BLAKE3 hash in base64, or empty.
    #[serde(default)]
    blake3: String,
    #[serde(default)]
    caption: String,
    /// The file's name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    /// A small picture of the file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    thumbnail_url: String,
    /// The width of a picture or a video, in pixels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    width: Option<u32>,
    /// Its height.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    height: Option<u32>,
    /// The length of a recording.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u32>,
}

/// Data that the app defines.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Custom {
    r#type: String,
    /// The data in base64.
    #[serde(default)]
    data: String,
}

impl TryFrom<Parts> for Content {
    type Error = &'static str;

    fn try_from(parts: Parts) -> Result<Self, Self::Error> {
        let fields = parts.fields;
        let MoreFiles(more_files) = parts.more_files.unwrap_or_default();
        match (parts.text, parts.media, parts.custom, parts.system) {
            (_, None, ..) if !more_files.is_empty() => {
                Err("`more_files` needs a first file in `media`")
            }
            (None, None, ..) if !fields.is_empty() => Err("`fields` needs `text` or `media`"),
            (Some(text), None, None, None) => Ok(Self::Text { text, fields }),
            (None, Some(media), None, None) => Ok(Self::Media {
                media,
                more_files,
                fields,
            }),
            (None, None, Some(custom), None) => Ok(Self::Custom { custom }),
            (None, None, None, Some(system)) => Ok(Self::System { system }),
            _ => Err("a content has exactly one of `text`, `media` and `custom`"),
        }
    }
}

impl Content {
    pub(crate) fn text(text: &str) -> Self {
        Self::Text {
            text: text.to_owned(),
            fields: Fields::default(),
        }
    }

    pub(crate) fn into_frame(self) -> Result<frame::Content, Refusal> {
        let (kind, fields, more_files) = match self {
            Self::Text { text, fields } => (Kind::Text(text), fields, Vec::new()),
            Self::Media {
                media,
                more_files,
                fields,
            } => (
                Kind::Media(media.into_frame("media.blake3")?),
                fields,
                more_files,
            ),
            Self::Custom {
                custom: Custom { r#type, data },
            } => {
                let data = decode("custom.data", &data)?;
                return Ok(Kind::Custom(frame::Custom { r#type, data }).into());
            }
            Self::System { .. } => {
                let own =
                    "`content.system` is written by the server only: send text, media or custom";
                return Err(Refusal::new(Code::InvalidArgument, own));
            }
        };
        let mut content = frame::Content::from(kind);
        if let Some(fields) = fields.compact()? {
            content.extras.get_or_insert_default().fields = fields;
        }
        for file in more_files {
            let extras = content.extras.get_or_insert_default();
            extras
                .more_files
                .push(file.into_frame("more_files.blake3")?);
        }
        Ok(content)
    }

    pub(crate) fn of(content: Option<frame::Content>) -> Option<Self> {
        let frame::Content { kind, extras } = content?;
        let fields = extras
            .as_ref()
            .map(|it| Fields::of(&it.fields))
            .unwrap_or_default();
        let more_files = extras.into_iter().flat_map(|it| it.more_files);
        Some(match kind? {
            Kind::Text(text) => Self::Text { text, fields },
            Kind::Media(media) => Self::Media {
                media: Box::new(Media::of(media)),
                more_files: more_files.map(Media::of).collect(),
                fields,
            },
            Kind::Custom(custom) => Self::Custom {
                custom: Custom {
                    r#type: custom.r#type,
                    data: STANDARD.encode(custom.data),
                },
            },
            Kind::System(system) => Self::System {
                system: system.text,
            },
            Kind::Encrypted(_) => return None,
        })
    }
}

impl Media {
    fn into_frame(self, hash_field: &str) -> Result<frame::MediaReference, Refusal> {
        Ok(frame::MediaReference {
            url: self.url,
            mime_type: self.mime_type,
            size_bytes: self.size_bytes,
            blake3: decode(hash_field, &self.blake3)?,
            caption: self.caption,
            name: self.name,
            thumbnail_url: self.thumbnail_url,
            dimensions: (self.width.zip(self.height))
                .map(|(width, height)| frame::Dimensions { width, height }),
            duration_ms: self.duration_ms.unwrap_or(0),
        })
    }

    fn of(media: frame::MediaReference) -> Self {
        Self {
            url: media.url,
            mime_type: media.mime_type,
            size_bytes: media.size_bytes,
            blake3: STANDARD.encode(media.blake3),
            caption: media.caption,
            name: media.name,
            thumbnail_url: media.thumbnail_url,
            width: media.dimensions.map(|it| it.width),
            height: media.dimensions.map(|it| it.height),
            duration_ms: Some(media.duration_ms).filter(|ms| *ms > 0),
        }
    }
}

fn decode(field: &str, text: &str) -> Result<Bytes, Refusal> {
    let invalid = |_| Refusal::new(Code::InvalidArgument, format!("`{field}` must be base64"));
    STANDARD.decode(text).map(Bytes::from).map_err(invalid)
}
