//! Encodes and decodes frames, as protobuf or in its canonical JSON mapping.

// The functions are `#[inline]`, so that only a program that calls them compiles their large JSON code.

use bytes::Bytes;
use chat_proto::codec as current;
pub use chat_proto::codec::Encoding;

use crate::{
    error::Refusal,
    event::{Event, EventError},
    frame::{self, Frame},
    ids::ClientId,
};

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
#[inline]
pub fn decode(encoding: Encoding, bytes: &Bytes, limit: usize) -> Result<Frame, Refusal> {
    current::decode_as(encoding, bytes, limit).map_err(Refusal::from_codec)
}

/// Writes one frame.
#[inline]
#[must_use]
pub fn encode(encoding: Encoding, frame: &Frame) -> Bytes {
    current::encode_as(encoding, frame)
}

/// Writes one EVENT frame from stored events, without decoding them where the
/// encoding allows.
///
/// # Errors
/// [`EventError`] if a stored content cannot be read (JSON only).
pub fn encode_events(encoding: Encoding, events: &[Event]) -> Result<Bytes, EventError> {
    let events: Vec<_> = events.iter().map(Event::to_current).collect();
    current::encode_events(encoding, &events)
}

/// The bytes that an event adds to a page in this encoding, or slightly more.
#[inline]
#[must_use]
pub fn event_len(encoding: Encoding, event: &frame::Event) -> usize {
    current::event_len_as(encoding, event)
}

/// A request that cannot be decoded because of one of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BadRequest {
    /// The frame's `req`, or 0 if it has none.
    pub req: u32,
    /// The `clientMsgId`, if the frame is a SEND with a valid one.
    pub client_id: Option<ClientId>,
    /// INVALID_ARGUMENT, with the name of the field but not its value.
    pub refusal: Refusal,
}

impl BadRequest {
    /// Examines bytes that [`decode`] refused. Returns `None` if they are not well formed, exceed a
    /// limit or have an unreadable `req`.
    #[must_use]
    pub fn find(encoding: Encoding, bytes: &Bytes, limit: usize) -> Option<Self> {
        current::BadRequest::find(encoding, bytes, limit).map(|bad| Self {
            req: bad.req,
            client_id: bad.client_id,
            refusal: Refusal::from_codec(bad.refusal),
        })
    }
}

/// The same functions for the frames of release 0.1.4.
#[doc(hidden)]
pub mod latest {
    pub use super::{BadRequest, Encoding, encode_events};
    use super::{Bytes, current};
    use crate::{
        error::latest::Refusal,
        frame::latest::{Event, Frame},
    };

    #[inline]
    pub fn decode(encoding: Encoding, bytes: &Bytes, limit: usize) -> Result<Frame, Refusal> {
        Ok(current::decode_as(encoding, bytes, limit).map_err(super::Refusal::from_codec)?)
    }

    #[inline]
    #[must_use]
    pub fn encode(encoding: Encoding, frame: &Frame) -> Bytes {
        current::encode_as(encoding, frame)
    }

    #[inline]
    #[must_use]
    pub fn event_len(encoding: Encoding, event: &Event) -> usize {
        current::event_len_as(encoding, event)
    }
}
