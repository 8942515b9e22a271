//! Records who was removed from a group, and so cannot join it without being added.

use chat_proto::{
    frame::group_change::Kind,
    ids::{GroupId, MsgId, UserId},
};

use crate::access::relations;
use crate::schema::command::groups::GroupOp;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::moderation::{Removal, removal_key};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;

/// Records why these memberships end. Neither an erasure nor a ban, which has its own end, counts as a removal.
pub(crate) fn record(
    shard: &View<'_>,
    op: &GroupOp,
    left: &[UserId],
    MsgId(msg_id): MsgId,
    changes: &mut Changes,
) -> Stepped<()> {
    if !shard.context.rules.holds_removals() || op.deletes {
        return Ok(());
    }
    let removes = op.change == i32::from(Kind::Removed) && op.sanction.is_none();
    for user in left {
        let key = removal_key(GroupId(op.group), *user);
        if removes && !(op.by_server && relations::is_closed(shard, user.key())?) {
            changes.put(key, &Removal { msg_id });
        } else if shard.has(&key)? {
            changes.delete(key);
        }
    }
    Ok(())
}
