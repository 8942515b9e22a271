//! The stored form of an inbox event: a header that identifies it, and a [`crate::body`] with its
//! content.

use bytes::{BufMut, Bytes};
use chat_proto::event::Event as Current;
pub use chat_proto::event::{
    EventError, FIXED_BYTES, FLAG_OPERATION, Header, Kind, MAX_NAME_BYTES, VERSION,
};

use crate::{body::Body, frame};

/// A stored event as sessions deliver it. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its place in the inbox; 0 if it was read elsewhere.
    pub inbox_seq: u64,
    /// All of the event but its body.
    pub header: Header,
    /// The content of the event.
    pub body: Body,
}

impl Event {
    /// Puts a stored row together.
    ///
    /// # Errors
    /// [`EventError`] for a newer format or damaged bytes.
    pub fn from_row(inbox_seq: u64, header: &Bytes, stored: &Bytes) -> Result<Self, EventError> {
        Current::from_row(inbox_seq, header, stored).map(Self::from_current)
    }

    /// The event as a frame's part, decoded: for JSON, and for clients in process.
    ///
    /// # Errors
    /// [`EventError`] if the content is no protobuf of its scheme.
    pub fn to_frame(&self) -> Result<frame::Event, EventError> {
        self.to_current().to_frame().map(Into::into)
    }

    /// As [`Event::to_frame`], for the schema of release 0.1.4.
    #[doc(hidden)]
    pub fn to_latest(&self) -> Result<frame::latest::Event, EventError> {
        self.to_current().to_frame().map(Into::into)
    }

    /// The same event with other content: the fields of `shown` from `what` on. The fields before
    /// `what` must have their default values.
    #[must_use]
    pub fn overlaid(&self, shown: &frame::Event) -> Self {
        Self::from_current(self.to_current().overlaid(&shown.clone().into()))
    }

    /// As [`Event::overlaid`], for the schema of release 0.1.4.
    #[doc(hidden)]
    #[must_use]
    pub fn overlaid_latest(&self, shown: &frame::latest::Event) -> Self {
        Self::from_current(self.to_current().overlaid(&shown.clone().into()))
    }

    /// The length of [`Event::encode_proto`]'s output.
    #[must_use]
    pub fn proto_len(&self) -> usize {
        self.to_current().proto_len()
    }

    /// Writes the protobuf `Event` without decoding its content.
    pub fn encode_proto(&self, out: &mut impl BufMut) {
        self.to_current().encode_proto(out);
    }

    pub(crate) fn to_current(&self) -> Current {
        Current {
            inbox_seq: self.inbox_seq,
            header: self.header.clone(),
            body: self.body.clone(),
        }
    }

    fn from_current(event: Current) -> Self {
        Self {
            inbox_seq: event.inbox_seq,
            header: event.header,
            body: event.body,
        }
    }
}
