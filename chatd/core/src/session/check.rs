//! Validates the fields of client frames. A refusal names the invalid field and never echoes its value.

use std::fmt::Display;

use chat_proto::{
    error::{Code, Refusal},
    extras::parse_fields,
    frame::{self, content::Kind, target::To},
    ids::{ClientId, ConversationId, GroupId, MsgId, UserId},
    limits::{CUSTOM_TYPE_BYTES, Limits, MEDIA_URL_BYTES, MESSAGE_FILES, NAME_BYTES, SCHEME_MLS},
};

/// The most bytes in a page's cursor. The cursors that the server issues are shorter.
const CURSOR_BYTES: usize = 64;
/// The number of entries in a page if the client gives no limit.
const DEFAULT_PAGE: u32 = 50;

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(Code::InvalidArgument, message)
}

fn not_found(message: impl Into<String>) -> Refusal {
    Refusal::new(Code::NotFound, message)
}

/// Checks an optional text that may be shown on one line.
pub(crate) fn plain_text(
    field: impl Display,
    text: &str,
    most_bytes: usize,
) -> Result<(), Refusal> {
    if text.len() > most_bytes || text.contains(char::is_control) {
        return Err(invalid(format!(
            "`{field}` has at most {most_bytes} bytes, without control characters"
        )));
    }
    Ok(())
}

/// Validates the name of a user, an app or a group.
pub(crate) fn name(field: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > NAME_BYTES || name.chars().any(char::is_control) {
        return Err(invalid(format!(
            "`{field}` must have 1 to {NAME_BYTES} bytes of UTF-8 without control characters"
        )));
    }
    Ok(())
}

/// Validates the user that a request acts on. A group id is refused.
pub(crate) fn user(field: &str, id: u64) -> Result<UserId, Refusal> {
    match ConversationId(id).user() {
        Some(user) if id != 0 => Ok(user),
        Some(_) => Err(invalid(format!("`{field}` is missing: name a user's id"))),
        None => Err(not_found(format!(
            "`{field}` is a group's id: no such user"
        ))),
    }
}

/// Validates the field `user` of a frame. Returns the user's id, and the name if the frame has it.
pub(crate) fn target(
    target: Option<frame::Target>,
    app: &str,
) -> Result<(UserId, String), Refusal> {
    match target.and_then(|target| target.to) {
        Some(To::User(id)) => Ok((user("user.user", id)?, String::new())),
        Some(To::Name(text)) => name("user.name", &text).map(|()| (UserId::of(app, &text), text)),
        Some(To::Group(_)) => Err(invalid("`user` names a group: name a user's id or name")),
        None => Err(invalid("`user` is missing: name a user's id or name")),
    }
}

/// Validates one user id in a list.
pub(crate) fn one_user(field: &str, id: u64) -> Result<UserId, Refusal> {
    user(field, id).map_err(|_| invalid(format!("`{field}` contains an id that is not a user id")))
}

/// Validates a group id. A user id is refused.
pub(crate) fn group(field: &str, id: u64) -> Result<GroupId, Refusal> {
    match ConversationId(id).group() {
        Some(group) => Ok(group),
        None if id == 0 => Err(invalid(format!("`{field}` is missing: name a group's id"))),
        None => Err(not_found(format!(
            "`{field}` is a user's id: no such group"
        ))),
    }
}

pub(crate) fn conversation(id: u64) -> Result<ConversationId, Refusal> {
    if id == 0 {
        return Err(invalid(
            "`conversation` is missing: name a user id or a group id",
        ));
    }
    Ok(ConversationId(id))
}

/// Validates a client message id or an op id. The shard checks its date after deduplication, so that a message that was
/// committed while the clock was ahead still gets its first answer.
pub(crate) fn client_id(field: &str, bytes: &[u8]) -> Result<ClientId, Refusal> {
    ClientId::from_slice(bytes).ok_or_else(|| {
        invalid(format!(
            "`{field}` must be a UUID of version 7, in 16 bytes"
        ))
    })
}

/// Validates a message number, which may be 0 for none.
pub(crate) fn msg_id(field: &str, number: i64) -> Result<i64, Refusal> {
    if number < 0 {
        return Err(Refusal::new(
            Code::OutOfRange,
            format!("`{field}` must be a msg_id, or 0 for none"),
        ));
    }
    Ok(number)
}

/// Validates the content of a message. [`exceeded_limit`] checks its length.
pub(crate) fn content(content: Option<&frame::Content>) -> Result<(), Refusal> {
    let empty = || {
        Refusal::new(
            Code::EmptyContent,
            "the message has no content: a text needs a character",
        )
    };
    let content = content.ok_or_else(empty)?;
    match content.kind.as_ref().ok_or_else(empty)? {
        Kind::Text(text) if text.is_empty() => return Err(empty()),
        Kind::Text(_) => {}
        Kind::Media(media) => file("media", media)?,
        Kind::Custom(custom) => {
            if custom.r#type.is_empty()
                || custom.r#type.len() > CUSTOM_TYPE_BYTES
                || custom.r#type.chars().any(char::is_control)
            {
                return Err(invalid(format!(
                    "`custom.type` must have 1 to {CUSTOM_TYPE_BYTES} bytes without control characters"
                )));
            }
        }
        Kind::System(_) | Kind::Encrypted(_) => {
            return Err(Refusal::new(
                Code::Unsupported,
                "this server takes text, media and custom contents from clients, and MLS messages in \
                 a SEND to an encrypted group",
            ));
        }
    }
    extras(content)
}

fn file(field: &str, file: &frame::MediaReference) -> Result<(), Refusal> {
    if file.url.is_empty() || plain_text(field, &file.url, MEDIA_URL_BYTES).is_err() {
        return Err(invalid(format!(
            "`{field}.url` must have 1 to {MEDIA_URL_BYTES} bytes without control characters"
        )));
    }
    for (name, text, most_bytes) in [
        ("mimeType", &file.mime_type, CUSTOM_TYPE_BYTES),
        ("name", &file.name, chat_proto::media::NAME_BYTES),
        ("thumbnailUrl", &file.thumbnail_url, MEDIA_URL_BYTES),
    ] {
        plain_text(format_args!("{field}.{name}"), text, most_bytes)?;
    }
    if !matches!(file.blake3.len(), 0 | 32) {
        return Err(invalid(format!("`{field}.blake3` has 32 bytes, or none")));
    }
    Ok(())
}

fn extras(content: &frame::Content) -> Result<(), Refusal> {
    let Some(extras) = &content.extras else {
        return Ok(());
    };
    match content.kind {
        Some(Kind::Media(_)) => {}
        Some(Kind::Text(_)) if extras.more_files.is_empty() => {}
        Some(Kind::Encrypted(_)) => {
            return Err(invalid(
                "`extras` of an encrypted message belong inside the ciphertext",
            ));
        }
        _ => {
            return Err(invalid(
                "`fields` need a text or a file, and further files need a first one in `media`",
            ));
        }
    }
    if extras.more_files.len() >= MESSAGE_FILES {
        let many = format!("a message has at most {MESSAGE_FILES} files");
        return Err(Refusal::new(Code::LimitExceeded, many));
    }
    if !extras.fields.is_empty() {
        parse_fields(&extras.fields)?;
    }
    extras
        .more_files
        .iter()
        .try_for_each(|it| file("moreFiles", it))
}

/// Whether a content needs [`crate::base::level::Feature::Extras`].
pub(crate) fn has_extras(content: Option<&frame::Content>) -> bool {
    content.is_some_and(|it| it.extras.is_some())
}

/// The content of a SEND, if it is an MLS message to a group.
pub(crate) fn encrypted(send: &frame::Send) -> Option<&frame::Encrypted> {
    let Kind::Encrypted(encrypted) = send.content.as_ref()?.kind.as_ref()? else {
        return None;
    };
    let is_to_group = matches!(send.to.as_ref()?.to, Some(To::Group(_)));
    (is_to_group && encrypted.scheme == SCHEME_MLS).then_some(encrypted)
}

/// Validates the content of a SEND, which may be encrypted.
pub(crate) fn sent_content(send: &frame::Send) -> Result<(), Refusal> {
    match encrypted(send) {
        None => content(send.content.as_ref()),
        Some(encrypted) if encrypted.data.is_empty() => Err(Refusal::new(
            Code::EmptyContent,
            "`encrypted.data` is empty: send an MLS message",
        )),
        Some(_) if send.reply_to != 0 || !send.mentions.is_empty() => Err(invalid(
            "`replyTo` and `mentions` of an encrypted message belong inside the ciphertext",
        )),
        Some(_) => send.content.iter().try_for_each(extras),
    }
}

/// Checks the limits that an operator may have lowered since the message was first sent. The shard applies
/// the result only after deduplication.
pub(crate) fn exceeded_limit(send: &frame::Send, limits: &Limits) -> Option<Code> {
    let len = send.content.as_ref().map_or(0, prost::Message::encoded_len);
    if len > limits.content_bytes as usize {
        return Some(Code::ContentTooLarge);
    }
    (send.mentions.len() > limits.mentions as usize).then_some(Code::LimitExceeded)
}

/// Validates the ids of the mentioned users.
pub(crate) fn mentions(mentions: &[u64]) -> Result<(), Refusal> {
    mentions
        .iter()
        .try_for_each(|id| one_user("mentions", *id).map(drop))
}

pub(crate) fn count(field: &str, count: usize, limit: u32) -> Result<(), Refusal> {
    if count > limit as usize {
        return Err(Refusal::new(
            Code::LimitExceeded,
            format!("`{field}` has {count} entries; the limit is {limit}"),
        ));
    }
    Ok(())
}

pub(crate) fn cursor(cursor: &bytes::Bytes) -> Result<bytes::Bytes, Refusal> {
    if cursor.len() > CURSOR_BYTES {
        return Err(invalid(
            "`cursor` was not issued by this server: begin with an empty one",
        ));
    }
    Ok(bytes::Bytes::copy_from_slice(cursor))
}

/// The two numbers in a cursor, unless it is empty.
pub(crate) fn position(cursor: &[u8]) -> Result<Option<(u64, u64)>, Refusal> {
    match cursor.as_chunks() {
        ([], []) => Ok(None),
        (&[high, low], []) => Ok(Some((u64::from_be_bytes(high), u64::from_be_bytes(low)))),
        _ => Err(invalid(
            "that is not a cursor of this list: begin without one",
        )),
    }
}

/// Validates an id that must name a message.
pub(crate) fn message_id(field: &str, id: i64) -> Result<MsgId, Refusal> {
    let missing = || invalid(format!("`{field}` must be the msg_id of a message"));
    (id > 0).then_some(MsgId(id)).ok_or_else(missing)
}

/// The number of entries in a page: as many as requested, within the limit.
pub(crate) fn page(limit: u32, limits: &Limits) -> u32 {
    let asked = if limit == 0 { DEFAULT_PAGE } else { limit };
    asked.min(limits.history_page)
}

/// Validates the name of a user, an app or a group.
///
/// # Errors
/// INVALID_ARGUMENT that names `field`.
pub fn check_name(field: &str, name: &str) -> Result<(), Refusal> {
    self::name(field, name)
}

/// Validates the content of a message, apart from its length.
///
/// # Errors
/// A refusal that names the invalid field.
pub fn check_content(content: &frame::Content) -> Result<(), Refusal> {
    self::content(Some(content))
}
