//! Encodes and decodes frames, as protobuf or in its canonical JSON mapping.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    error::{Code, Refusal},
    event::{Event, EventError},
    frame::{self, Body, EventBatch, Frame},
};

mod bad_request;
mod scan;
mod spelling;

pub use bad_request::BadRequest;

/// The encoding of a session's frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// `chat.v1.proto`, and always on QUIC.
    #[default]
    Proto,
    /// `chat.v1.json`.
    Json,
}

/// Reads one frame of at most `limit` bytes.
///
/// Texts are copied, byte strings of protobuf are slices of `bytes`. What a frame may
/// cost in memory is bounded before it is decoded, by the number of its fields and
/// their nesting ([`crate::limits::FRAME_FIELDS`], [`crate::limits::FRAME_DEPTH`]).
///
/// A frame whose kind is unknown decodes to `body: None`: it is answered with
/// UNSUPPORTED, and the session goes on.
///
/// # Errors
/// FRAME_TOO_LARGE, or MALFORMED for bytes that are no frame.
pub fn decode(encoding: Encoding, bytes: &Bytes, limit: usize) -> Result<Frame, Refusal> {
    decode_as(encoding, bytes, limit)
}

/// As [`decode`], for a frozen form of `Frame`.
pub fn decode_as<F>(encoding: Encoding, bytes: &Bytes, limit: usize) -> Result<F, Refusal>
where
    F: Message + Default + DeserializeOwned,
{
    if bytes.len() > limit {
        return Err(Refusal::new(
            Code::FrameTooLarge,
            format!(
                "a frame of {} bytes; the limit is {limit}: send less at once",
                bytes.len()
            ),
        ));
    }
    let fields = scan::fields_allowed(limit);
    match encoding {
        Encoding::Proto => {
            scan::proto(bytes, fields).map_err(|error| malformed("protobuf", error))?;
            F::decode(bytes.clone()).map_err(|error| malformed("protobuf", error))
        }
        Encoding::Json => {
            scan::json(bytes, fields).map_err(|error| malformed("JSON", error))?;
            serde_json::from_slice(bytes)
                .or_else(|error| spelled_otherwise(bytes).ok_or(error))
                .map_err(|error| malformed("JSON", without_value(&error)))
        }
    }
}

/// Decodes JSON that the canonical mapping allows but the generated decoder rejects.
fn spelled_otherwise<F: DeserializeOwned>(bytes: &[u8]) -> Option<F> {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).ok()?;
    serde_json::from_slice(&spelling::plain(bytes)).ok()
}

fn malformed(encoding: &str, what: impl std::fmt::Display) -> Refusal {
    Refusal::new(
        Code::Malformed,
        format!("not a {encoding} frame of chat.v1: {what}"),
    )
}

/// The parser's error without the offending value, which may be a token or a message text. Refusals
/// are logged, so they must hold neither.
fn without_value(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match (error.classify(), text.rsplit_once(", expected ")) {
        (serde_json::error::Category::Data, Some((_, expected))) => {
            // Enums say the word once more.
            let expected = expected.trim_start_matches("expected ");
            format!("expected {expected}")
        }
        (serde_json::error::Category::Data, None) => format!(
            "a value has a wrong form, or a field comes twice, at line {} column {}",
            error.line(),
            error.column()
        ),
        _ => text,
    }
}

/// Writes one frame.
#[must_use]
pub fn encode(encoding: Encoding, frame: &Frame) -> Bytes {
    encode_as(encoding, frame)
}

/// As [`encode`], for a frozen form of `Frame`.
pub fn encode_as(
    encoding: Encoding,
    frame: &(impl Message + Serialize + Clone + Into<Frame>),
) -> Bytes {
    match encoding {
        Encoding::Proto => frame.encode_to_vec().into(),
        Encoding::Json => serde_json::to_vec(frame)
            .unwrap_or_else(|_| {
                serde_json::to_vec(&with_known_names(frame.clone().into()))
                    .expect("frames have string keys, no maps, and now only known enum values")
            })
            .into(),
    }
}

/// JSON has no name for an enum value of a later version (a role, a kind of change):
/// it is shown as the first, unspecified one.
fn with_known_names(mut frame: Frame) -> Frame {
    fn known<E: TryFrom<i32>>(value: &mut i32) {
        if E::try_from(*value).is_err() {
            *value = 0;
        }
    }
    fn members(members: &mut [frame::Member]) {
        for member in members {
            known::<frame::Role>(&mut member.role);
        }
    }
    fn permissions(permissions: &mut Option<frame::GroupPermissions>) {
        if let Some(it) = permissions {
            let all = [
                &mut it.post,
                &mut it.add,
                &mut it.remove,
                &mut it.rename,
                &mut it.manage,
                &mut it.pin,
                &mut it.moderate,
            ];
            all.into_iter().for_each(known::<frame::Allowed>);
        }
    }
    fn event(event: &mut frame::Event) {
        if let Some(frame::event::What::GroupChange(change)) = &mut event.what {
            known::<frame::group_change::Kind>(&mut change.kind);
            members(&mut change.members);
            permissions(&mut change.permissions);
        }
    }
    match &mut frame.body {
        Some(Body::Credit(credit)) => known::<frame::Lane>(&mut credit.lane),
        Some(Body::GroupRole(role)) => known::<frame::Role>(&mut role.role),
        Some(Body::GroupState(state)) => {
            known::<frame::Role>(&mut state.my_role);
            permissions(&mut state.permissions);
        }
        Some(Body::GroupCreate(create)) => permissions(&mut create.permissions),
        Some(Body::GroupConfigure(change)) => permissions(&mut change.permissions),
        Some(Body::MembersPage(page)) => members(&mut page.members),
        Some(Body::BlockedPage(page)) => members(&mut page.users),
        Some(Body::Presence(presence)) => known::<frame::PresenceState>(&mut presence.state),
        Some(Body::Floor(floor)) => known::<frame::floor::End>(&mut floor.end),
        Some(Body::Event(batch)) => batch.events.iter_mut().for_each(event),
        Some(Body::GroupHead(head)) => head.events.iter_mut().for_each(event),
        Some(Body::HistoryPage(page)) => page.events.iter_mut().for_each(event),
        Some(Body::SearchPage(page)) => page.events.iter_mut().for_each(event),
        Some(Body::ThreadPage(page)) => {
            let last = page.thread.iter_mut().flat_map(|it| &mut it.last_reply);
            page.events
                .iter_mut()
                .chain(&mut page.root)
                .chain(last)
                .for_each(event);
        }
        Some(Body::ThreadsPage(page)) => {
            page.threads
                .iter_mut()
                .flat_map(|it| &mut it.last_reply)
                .for_each(event);
        }
        Some(Body::UnreadThreadsPage(page)) => page
            .threads
            .iter_mut()
            .filter_map(|it| it.thread.as_mut()?.last_reply.as_mut())
            .for_each(event),
        Some(Body::PinsPage(page)) => page
            .pins
            .iter_mut()
            .flat_map(|it| &mut it.event)
            .for_each(event),
        Some(Body::ConversationsPage(page)) => page
            .conversations
            .iter_mut()
            .filter_map(|conversation| conversation.last_event.as_deref_mut())
            .for_each(event),
        _ => {}
    }
    frame
}

/// Writes one EVENT frame from stored events, without decoding them where the
/// encoding allows.
///
/// # Errors
/// [`EventError`] if a stored content cannot be read (JSON only).
pub fn encode_events(encoding: Encoding, events: &[Event]) -> Result<Bytes, EventError> {
    match encoding {
        Encoding::Json => {
            let events = events
                .iter()
                .map(Event::to_frame)
                .collect::<Result<_, _>>()?;
            Ok(encode_as(
                encoding,
                &Frame::from(Body::Event(EventBatch { events })),
            ))
        }
        Encoding::Proto => {
            let field = |len: usize| 1 + encoded_len_varint(len as u64) + len;
            let batch: usize = events.iter().map(|event| field(event.proto_len())).sum();
            let mut out = BytesMut::with_capacity(2 + encoded_len_varint(batch as u64) + batch);
            encode_key(EVENT_FIELD, WireType::LengthDelimited, &mut out);
            encode_varint(batch as u64, &mut out);
            for event in events {
                out.put_u8(1 << 3 | WireType::LengthDelimited as u8);
                encode_varint(event.proto_len() as u64, &mut out);
                event.encode_proto(&mut out);
            }
            Ok(out.freeze())
        }
    }
}

/// The field number of EVENT in `Frame`.
const EVENT_FIELD: u32 = 25;

/// The bytes that an event adds to a page in this encoding, or slightly more.
#[must_use]
pub fn event_len(encoding: Encoding, event: &frame::Event) -> usize {
    event_len_as(encoding, event)
}

/// As [`event_len`], for a frozen form of `Event`.
pub fn event_len_as(encoding: Encoding, event: &(impl Message + Serialize)) -> usize {
    match encoding {
        Encoding::Proto => event.encoded_len() + 4,
        Encoding::Json => serde_json::to_vec(event).map_or(0, |json| json.len() + 1),
    }
}

#[cfg(test)]
mod tests;
