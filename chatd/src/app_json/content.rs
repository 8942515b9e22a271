//! The JSON form of a message's content.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    extras::parse_fields,
    frame::{self, content::Kind},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// The content of a message. It has exactly one of `text`, `media`, `custom` and `system`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
#[serde(untagged, try_from = "Parts")]
pub(crate) enum Content {
    Text {
        /// Plain text.
        text: String,
        /// The app's own fields, of at most 16,384 bytes and 32 levels.
        #[serde(skip_serializing_if = "Map::is_empty")]
        #[schema(value_type = Object, required = false)]
        fields: Map<String, Value>,
    },
    Media {
        /// A reference to a file that is stored elsewhere.
        media: Box<Media>,
        /// The files that follow the one in `media`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[schema(max_items = 9, required = false)]
        more_files: Vec<Media>,
        /// The app's own fields, of at most 16,384 bytes and 32 levels.
        #[serde(skip_serializing_if = "Map::is_empty")]
        #[schema(value_type = Object, required = false)]
        fields: Map<String, Value>,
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
    more_files: Option<Vec<Media>>,
    fields: Option<Map<String, Value>>,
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
        let fields = parts.fields.unwrap_or_default();
        let more_files = parts.more_files.unwrap_or_default();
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
            fields: Map::new(),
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
        if !fields.is_empty() {
            content.extras.get_or_insert_default().fields = Value::Object(fields).to_string();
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
        // Only the report of an encrypted message can have malformed fields, which no client shows either.
        let fields = extras
            .as_ref()
            .and_then(|it| parse_fields(&it.fields).ok())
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
