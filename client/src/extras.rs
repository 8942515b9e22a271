//! Carries the app's own fields, further files and a group's picture beside the frozen types, which lack them.

use chat_proto::{
    frame::{self as current, event::What, mls_plaintext, operation::Kind},
    limits::MESSAGE_FILES,
};
use chat_wire::frame;
use prost::Message;

/// What a message, an edit or a change of a group has from the capability `extras`.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Extras {
    /// The app's own fields as a JSON object, or empty.
    #[prost(string, tag = "1")]
    pub fields: String,
    /// The files that follow the one in the content.
    #[prost(message, repeated, tag = "2")]
    pub more_files: Vec<frame::MediaReference>,
    /// The picture that a change of a group has set. It is empty for a removal.
    #[prost(string, optional, tag = "3")]
    pub avatar_url: Option<String>,
}

impl Extras {
    pub(crate) const NONE: Self = Self {
        fields: String::new(),
        more_files: Vec::new(),
        avatar_url: None,
    };

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::NONE
    }

    pub(crate) fn take_from(event: &mut current::Event) -> Self {
        match &mut event.what {
            Some(What::GroupChange(change)) => Self {
                avatar_url: change.avatar_url.take(),
                ..Self::NONE
            },
            _ => Self::take(in_event(event)),
        }
    }

    /// The server cannot check an encrypted message, so what exceeds the limits is left out here.
    fn take(content: Option<&mut current::Content>) -> Self {
        let Some(mut extras) = content.and_then(|it| it.extras.take()) else {
            return Self::NONE;
        };
        extras.more_files.truncate(MESSAGE_FILES - 1);
        if chat_proto::extras::parse_fields(&extras.fields).is_err() {
            extras.fields.clear();
        }
        Self {
            fields: extras.fields,
            more_files: extras.more_files,
            avatar_url: None,
        }
    }

    fn put(&self, content: Option<&mut current::Content>) {
        if let Some(content) = content.filter(|_| !self.is_empty()) {
            content.extras = Some(Box::new(current::Extras {
                fields: self.fields.clone(),
                more_files: self.more_files.clone(),
            }));
        }
    }
}

fn in_operation(operation: &mut current::Operation) -> Option<&mut current::Content> {
    match operation.kind.as_mut()? {
        Kind::Edited(edited) => edited.content.as_mut(),
        _ => None,
    }
}

fn in_event(event: &mut current::Event) -> Option<&mut current::Content> {
    match event.what.as_mut()? {
        What::Message(message) => message.content.as_mut(),
        What::Operation(operation) => in_operation(operation),
        What::GroupChange(_) => None,
    }
}

fn in_plaintext(plaintext: &mut current::MlsPlaintext) -> Option<&mut current::Content> {
    match plaintext.what.as_mut()? {
        mls_plaintext::What::Message(message) => message.content.as_mut(),
        mls_plaintext::What::Operation(operation) => in_operation(operation),
    }
}

/// The current form of a content. Unlike `From`, it does not encode the content, because every message passes here.
#[must_use]
pub fn join_content(content: frame::Content, extras: &Extras) -> current::Content {
    use current::content::Kind as New;
    use frame::content::Kind as Old;
    let kind = content.kind.map(|kind| match kind {
        Old::Text(it) => New::Text(it),
        Old::Media(it) => New::Media(it),
        Old::System(it) => New::System(it),
        Old::Custom(it) => New::Custom(it),
        Old::Encrypted(it) => New::Encrypted(it),
    });
    let mut content = current::Content { kind, extras: None };
    extras.put(Some(&mut content));
    content
}

/// The current form of an event.
#[must_use]
pub fn join_event(event: frame::Event, extras: &Extras) -> current::Event {
    let mut event = current::Event::from(event);
    match &mut event.what {
        Some(What::GroupChange(change)) => change.avatar_url.clone_from(&extras.avatar_url),
        _ => extras.put(in_event(&mut event)),
    }
    event
}

/// The bytes that a device encrypts.
#[must_use]
pub fn encode_plaintext(plaintext: frame::MlsPlaintext, extras: &Extras) -> Vec<u8> {
    let mut plaintext = current::MlsPlaintext::from(plaintext);
    extras.put(in_plaintext(&mut plaintext));
    plaintext.encode_to_vec()
}

/// Reads the bytes that a device has decrypted.
pub fn decode_plaintext(bytes: &[u8]) -> Result<(frame::MlsPlaintext, Extras), prost::DecodeError> {
    let mut plaintext = current::MlsPlaintext::decode(bytes)?;
    let extras = Extras::take(in_plaintext(&mut plaintext));
    Ok((plaintext.into(), extras))
}
