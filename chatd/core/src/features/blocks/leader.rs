//! Tells the sessions of a user what restricts that user in groups.

use chat_proto::{
    ids::{SessionId, UserId},
    limits::{BLOCKED_USERS, BLOCKERS, CREATED_GROUPS},
};

use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::restriction::Restriction;
use crate::rpc::session::ToSession;
use crate::schema::rows::block::{BLOCKED_BY, BLOCKS, key};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Values as _};
use crate::shard::conversation::history;
use crate::shard::leader::LeaderContext;

/// Tells a session all restrictions. A new one knows of none, so `is_new` saves an empty message.
pub(crate) fn tell_all<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    session: SessionId,
    user: UserId,
    is_new: bool,
) -> Result<(), Unreadable> {
    if !cx.level.has(Feature::Privacy) {
        return Ok(());
    }
    let limit = BLOCKED_USERS as usize + BLOCKERS + 1;
    let rows = cx
        .store
        .range(&keys::all(user.key(), family::BLOCK, &[], limit))?;
    if !rows.is_empty() || !is_new {
        let [blocked, blockers] = [BLOCKS, BLOCKED_BY].map(|direction| {
            let keys = rows
                .iter()
                .map(|(key, _)| key)
                .filter(|key| key.sub()[0] == direction);
            keys.map(|key| UserId(key.number(1))).collect()
        });
        let blocks = Restriction::Blocks { blocked, blockers };
        cx.out.tell(session, ToSession::Restriction(blocks));
    }
    if history::read_head(cx.store, user.key())?.created_groups >= CREATED_GROUPS {
        cx.out
            .tell(session, ToSession::Restriction(Restriction::GroupLimit));
    }
    Ok(())
}

/// Tells the sessions that were attached before the cluster was finalized.
pub(crate) fn tell_everybody<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
) -> Result<(), Unreadable> {
    for session in cx.delivery.sessions().collect::<Vec<_>>() {
        if let Some(user) = cx.delivery.feed(session).map(|feed| feed.user) {
            tell_all(cx, session, user, true)?;
        }
    }
    Ok(())
}

/// Tells the sessions of `owner` that a block between the two users has begun or ended.
pub(crate) fn block_changed<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    owner: UserId,
    other: UserId,
) -> Result<(), Unreadable> {
    if cx.level.has(Feature::Privacy) && !cx.delivery.of_user(owner).is_empty() {
        let has = |direction| cx.store.has(&key(owner, direction, other));
        let (is_blocked, is_blocker) = (has(BLOCKS)?, has(BLOCKED_BY)?);
        tell(
            cx,
            owner,
            &Restriction::Block {
                other,
                is_blocked,
                is_blocker,
            },
        );
    }
    Ok(())
}

/// Tells all sessions of a user.
pub(crate) fn tell<S: ShardStore>(cx: &mut LeaderContext<'_, S>, user: UserId, news: &Restriction) {
    for session in cx.delivery.of_user(user) {
        cx.out.tell(*session, ToSession::Restriction(news.clone()));
    }
}
