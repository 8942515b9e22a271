//! The position of a page of history.

use chat_proto::ids::MsgId;

use crate::codec::codec_enum;

/// The start and direction of a page of history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryFrom {
    /// Newest first, below this; 0 from the newest.
    Before(MsgId),
    /// Oldest first, above this.
    After(MsgId),
}

codec_enum!(HistoryFrom {
    1 = Before(msg_id),
    2 = After(msg_id),
});
