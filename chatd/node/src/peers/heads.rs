//! Sends the events of a channel's announcement to a node once, however many of its shards have members.

use chat_proto::ids::ShardId;
use chatd_core::rpc::between_shards::head::ChannelHead;
use chatd_core::rpc::between_shards::{ShardMessage, ShardPayload};
use chatd_core::rpc::peer::{NoFrame, ToNode};

/// The last head that was sent in full on a connection, with its home and its epoch. Both ends keep it.
#[derive(Debug, Default)]
pub(super) struct LastHead(Option<(ShardId, u32, ChannelHead)>);

impl LastHead {
    /// Returns the short form of a message that is about to be queued, if the link's protocol has one.
    pub(super) fn shorten(&mut self, message: &ToNode, protocol: u32) -> Option<ToNode> {
        let (message, head) = as_head(message)?;
        let short = ToNode::SameHead(message.to, head.members_seq);
        if let Some((home, epoch, last)) = &mut self.0 {
            last.members_seq = head.members_seq;
            if (*home, *epoch) == (message.from, message.epoch) && last == head {
                return (short.protocol() <= protocol).then_some(short);
            }
        }
        self.0 = Some((message.from, message.epoch, head.clone()));
        None
    }

    /// Returns the full form of a message that has arrived.
    pub(super) fn expand(&mut self, message: ToNode) -> Result<ToNode, NoFrame> {
        if let ToNode::SameHead(to, members_seq) = message {
            let (from, epoch, head) = self.0.clone().ok_or(NoFrame)?;
            let payload = ShardPayload::ChannelHead(ChannelHead {
                members_seq,
                ..head
            });
            return Ok(ToNode::Shard(Box::new(ShardMessage {
                from,
                to,
                epoch,
                payload,
            })));
        }
        if let Some((message, head)) = as_head(&message) {
            self.0 = Some((message.from, message.epoch, head.clone()));
        }
        Ok(message)
    }
}

fn as_head(message: &ToNode) -> Option<(&ShardMessage, &ChannelHead)> {
    let ToNode::Shard(message) = message else {
        return None;
    };
    let ShardPayload::ChannelHead(head) = &message.payload else {
        return None;
    };
    Some((message, head))
}
