//! Derives the ids of imported messages.

use chat_proto::ids::{ConversationId, MsgId, UserId};

/// The id of the message that `sender` wrote to `to` as the `ordinal`th of the conversation in this millisecond.
/// The lowest bit of a direct message says who wrote it, because its id names no shard.
pub(crate) fn message_id(unix_ms: u64, ordinal: u16, sender: UserId, to: ConversationId) -> MsgId {
    let is_from_higher = to.user().is_some_and(|receiver| sender > receiver);
    MsgId::imported(unix_ms, ordinal << 1 | u16::from(is_from_higher))
}

/// Whether `sender` wrote an imported direct message, and not `other`.
pub(crate) fn is_from(msg_id: MsgId, sender: UserId, other: UserId) -> bool {
    (msg_id.counter() & 1 == 1) == (sender > other)
}
