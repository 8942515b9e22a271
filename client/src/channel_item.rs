//! The items that the session passes to the application's buffer for channels.

use chat_proto::frame;

use crate::DetailedEvent;

/// What the application learns of a channel or a deleted group, in order.
#[derive(Debug, PartialEq)]
pub(crate) enum ChannelItem {
    /// The next entry of a channel's log.
    Event(Box<DetailedEvent>),
    /// The entries before `next_seq` can no longer be read.
    Gap { group: u64, next_seq: u64 },
    /// The cursor moves without an event, or ends with the membership.
    Cursor { group: u64, seq: Option<u64> },
    /// The backend has deleted a group or a channel.
    Deleted { group: u64 },
}

impl ChannelItem {
    pub(crate) fn event(event: frame::Event) -> Self {
        Self::Event(Box::new(DetailedEvent::from_frame(event)))
    }
}
