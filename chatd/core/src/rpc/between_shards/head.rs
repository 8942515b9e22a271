//! The messages that announce and read a channel's log.

use chat_proto::ids::{GroupId, MsgId};

use crate::access::announced::Announced;
use crate::base::codec::codec_struct;

/// The newest entries of a channel, which its home sends to a shard with members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelHead {
    /// The channel.
    pub group: GroupId,
    /// The generation in which `seq` counts.
    pub generation: u32,
    /// The `group_seq` of the newest entry.
    pub seq: u64,
    /// The id of the newest entry.
    pub msg_id: MsgId,
    /// The last entry that added or removed a user of the destination. A destination that has not
    /// applied it does not know who may read `events`.
    pub members_seq: u64,
    /// Consecutive entries that end at `seq`, or none.
    pub events: Vec<Announced>,
}

codec_struct! {
    ChannelHead { group, generation, seq, msg_id, members_seq, events }
}
