//! The list of a conversation's pins. An inbox's row is written after their messages, and so expires after them.

use chat_proto::{ids::MsgId, limits::PINS};
use prost::Message;

use crate::replication::store::{Key, Unreadable};
use crate::schema::rows::family;
use crate::schema::rows::keys::Values;
use crate::schema::rows::log::Target;

/// The most pins in a row. They must fit in its header.
pub(super) const MOST_STORED: usize = 2 * PINS;

/// The pins of the conversation that a message is in.
pub(super) fn key(of: &Target) -> Key {
    Target {
        msg_id: MsgId(0),
        ..*of
    }
    .key_in(family::PINS)
}

/// In an inbox, the same list with the changes that a block has dropped. The peer's limit applies to it, because the
/// peer must not learn of the block.
pub(super) fn peer_key(of: &Target) -> Key {
    Target {
        msg_id: MsgId(1),
        ..*of
    }
    .key_in(family::PINS)
}

/// The pins by falling message id. Those of deleted and expired messages stay until the list is full.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Pins {
    #[prost(message, repeated, tag = "1")]
    pub(super) pins: Vec<Pin>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Pin {
    #[prost(int64, tag = "1")]
    pub(super) msg_id: i64,
    /// The message's number in the log that has this row, or 0 if it was blocked or had expired there.
    #[prost(uint64, tag = "2")]
    pub(super) seq: u64,
    #[prost(fixed64, tag = "3")]
    pub(super) pinned_by: u64,
    #[prost(uint64, tag = "4")]
    pub(super) pinned_ms: u64,
}

/// The pins of a group from feature level 5 on. This row does not expire.
pub(super) fn group_key(of: &Target) -> Key {
    Key::new(of.log.key().0, family::GROUP_PINS, &[])
}

/// The current pins of the conversation that a message is in.
pub(super) fn load_pins(rows: &impl Values, of: &Target) -> Result<Pins, Unreadable> {
    if of.conversation.group().is_some()
        && let Some(pins) = rows.load(&group_key(of))?
    {
        return Ok(pins);
    }
    Ok(rows.load(&key(of))?.unwrap_or_default())
}
