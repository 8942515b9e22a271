//! The parts of an event that the frozen [`frame::Event`] cannot hold.

use chat_proto::frame::{self as latest, event::What, operation::Kind};
use chat_wire::frame;

use crate::extras::{Extras, join_event};

/// What an event says beyond its [`frame::Event`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventDetails {
    /// The id of the root of the thread in which the message is a reply, or 0.
    pub thread: i64,
    /// Whether the operation has pinned or unpinned its target. It is `None` for all other events.
    pub pinned: Option<bool>,
}

/// An event with its details. It serializes as the protocol's JSON form of the whole event.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DetailedEvent {
    /// The event. The operation of a pin has no `kind` here.
    pub event: frame::Event,
    /// The message's thread, or the pin.
    pub details: EventDetails,
    /// The app's own fields, further files, or a group's picture.
    pub extras: Extras,
}

impl DetailedEvent {
    /// Joins the two parts that [`crate::Events::recv_with_details`] returns.
    #[must_use]
    pub const fn new(event: frame::Event, details: EventDetails) -> Self {
        Self {
            event,
            details,
            extras: Extras::NONE,
        }
    }

    /// Adds the third part that [`crate::Events::recv_with_extras`] returns.
    #[must_use]
    pub fn with_extras(self, extras: Extras) -> Self {
        Self { extras, ..self }
    }

    pub(crate) fn from_frame(mut event: latest::Event) -> Self {
        let mut details = EventDetails::default();
        match &event.what {
            Some(What::Message(message)) => details.thread = message.thread,
            Some(What::Operation(latest::Operation {
                kind: Some(Kind::Pinned(pinned)),
                ..
            })) => details.pinned = Some(!pinned.removed),
            _ => {}
        }
        let extras = Extras::take_from(&mut event);
        Self::new(event.into(), details).with_extras(extras)
    }
}

impl serde::Serialize for DetailedEvent {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut event = join_event(self.event.clone(), &self.extras);
        match (&mut event.what, self.details.pinned) {
            (Some(What::Message(message)), _) => message.thread = self.details.thread,
            (Some(What::Operation(operation)), Some(pinned)) => {
                operation.kind = Some(Kind::Pinned(latest::Pinned { removed: !pinned }));
            }
            _ => {}
        }
        event.serialize(serializer)
    }
}

/// A page of a list that is ordered by message id. It can be short or empty although more follow.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Page<T> {
    /// The entries, in the order asked for.
    pub items: Vec<T>,
    /// The message id from which the next page starts, or `None` on the last page.
    pub next: Option<i64>,
}

impl Page<DetailedEvent> {
    pub(crate) fn of_events(events: Vec<latest::Event>, next: Option<i64>) -> Self {
        let items = events.into_iter().map(DetailedEvent::from_frame).collect();
        Self { items, next }
    }
}
