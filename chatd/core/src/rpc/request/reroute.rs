//! Finds the shard of a request again after the shards have doubled.

use chat_proto::ids::{ConversationId, GroupId, ShardId, UserId};

use super::{Request, ToShard, operation};
use crate::base::level::Level;
use crate::replication::placement::map::ShardMap;
use crate::replication::router::{of_conversation, of_floor, of_group, of_user};
use crate::rpc::service::Call;

impl ToShard {
    /// Reroutes the request by a newer map. Returns false, and changes nothing, unless one of its keys gives its shard.
    pub fn reroute(&mut self, map: &ShardMap) -> bool {
        let Some(shard) = find_shard(map, &self.request) else {
            return false;
        };
        (self.shard, self.epoch) = (shard, map.epoch);
        true
    }

    /// The request that takes the place of this one if it is not found.
    pub(crate) fn build_fallback(&self, map: &ShardMap, level: Level) -> Option<Self> {
        operation::build_fallback(map, level, &self.request)
    }
}

fn find_shard(map: &ShardMap, request: &Request) -> Option<ShardId> {
    Some(match request {
        Request::Attach(attach) => of_user(map, attach.identity.user),
        Request::Send { send, .. } => of_conversation(map, ConversationId(send.to)),
        Request::Import { message, .. } => of_conversation(map, ConversationId(message.to)),
        Request::GroupOp { op, .. } => of_conversation(map, ConversationId(op.group)),
        Request::Operation { op, .. } => operation::route(map, op),
        Request::Block { block, .. } => of_user(map, UserId(block.user)),
        Request::Account { account, .. } => of_user(map, UserId(account.user)),
        Request::Report { report, .. } => map.shard_of(report.id.home()),
        Request::ThreadMark { mark, .. } => {
            let group = ConversationId(mark.conversation).group();
            map.shard_of(group.map_or(UserId(mark.user).key(), GroupId::key))
        }
        Request::ReadGroup { group, .. } => of_group(map, *group),
        Request::Voice { user, call, .. } => of_floor(map, *user, call.conversation),
        Request::Ack { user, .. }
        | Request::Mark { user, .. }
        | Request::Credit { user, .. }
        | Request::Read { user, .. }
        | Request::ReadTail { user, .. }
        | Request::PresenceSubscribe { user, .. }
        | Request::Spent { user, .. }
        | Request::Typing { user, .. } => of_user(map, *user),
        Request::Service { call, .. } => match &**call {
            Call::Push(change) => of_user(map, UserId(change.user)),
            _ => return None,
        },
        Request::Detach { .. } | Request::ReadPart { .. } | Request::Audio { .. } => return None,
    })
}
