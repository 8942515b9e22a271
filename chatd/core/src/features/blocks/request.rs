//! Serves BLOCK and BLOCKED in a session.

use chat_proto::{
    error::{Code, Refusal},
    frame,
};

use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::request::{Read, Request};
use crate::rpc::session::Identity;
use crate::schema::command::blocks::Block;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};

/// Serves BLOCK.
pub(crate) fn block(ex: &mut Exchange<'_>, frame: frame::Block) -> Served {
    ex.begin(Feature::Blocks)?;
    let (origin, block) = (ex.origin(), command_of(frame, ex.identity())?);
    ex.ask_for(
        cost::SEND,
        ex.to_own_shard(Request::Block { origin, block }),
    )
}

/// Serves BLOCKED.
pub(crate) fn list(ex: &mut Exchange<'_>, get: &frame::BlockedGet) -> Served {
    ex.session.check_feature(Feature::Blocks)?;
    ex.begin(None)?;
    let (cursor, limit) = (check::cursor(&get.cursor)?, ex.page_limit(get.limit));
    ex.ask_page(ex.to_inbox(Read::Blocked { cursor, limit }))
}

fn command_of(frame: frame::Block, identity: &Identity) -> Result<Block, Refusal> {
    let (other, other_name) = check::target(frame.user, &identity.app)?;
    if other == identity.user {
        return Err(Refusal::new(
            Code::InvalidArgument,
            "users cannot block themselves: name another user",
        ));
    }
    Ok(Block {
        user: identity.user.0,
        other: other.0,
        other_name,
        blocked: frame.blocked,
    })
}
