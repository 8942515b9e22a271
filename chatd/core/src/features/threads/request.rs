//! Serves THREADS, THREAD, THREAD_MARK and UNREAD_THREADS in a session.

use chat_proto::{
    error::Refusal,
    frame::{self, thread_get::From},
    ids::{GroupId, MsgId},
};

use crate::base::level::Feature;
use crate::replication::placement::map::ShardMap;
use crate::rpc::cost;
use crate::rpc::page::HistoryFrom;
use crate::rpc::request::{ConversationRead, Read, Request, ToShard};
use crate::rpc::session::{Identity, Origin};
use crate::rpc::unread::ThreadQuery;
use crate::schema::command::threads::ThreadMark;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};

/// Serves THREADS.
pub(crate) fn list(ex: &mut Exchange<'_>, get: frame::ThreadsGet) -> Served {
    ex.begin(Feature::Threads)?;
    let read = ConversationRead::Threads {
        before: MsgId(check::msg_id("before", get.before)?),
        after: MsgId(check::msg_id("after", get.after)?),
        limit: ex.page_limit(get.limit),
    };
    ex.ask_conversation(get.conversation, read)
}

/// Serves THREAD.
pub(crate) fn page(ex: &mut Exchange<'_>, get: frame::ThreadGet) -> Served {
    ex.begin(Feature::Threads)?;
    let from = match get.from.unwrap_or(From::Before(0)) {
        From::Before(id) => HistoryFrom::Before(MsgId(check::msg_id("before", id)?)),
        From::After(id) => HistoryFrom::After(MsgId(check::msg_id("after", id)?)),
    };
    let (root, limit) = (
        check::message_id("root", get.root)?,
        ex.page_limit(get.limit),
    );
    ex.ask_conversation(
        get.conversation,
        ConversationRead::Thread { root, from, limit },
    )
}

/// Serves UNREAD_THREADS.
pub(crate) fn list_unread(ex: &mut Exchange<'_>, get: &frame::UnreadThreadsGet) -> Served {
    ex.begin(Feature::Lookups)?;
    let query = ThreadQuery {
        from: check::position(&get.cursor)?.unwrap_or((u64::MAX, u64::MAX)),
        limit: ex.page_limit(get.limit),
        has_blocks: false,
    };
    ex.ask_page(ex.to_inbox(Read::UnreadThreads(query)))
}

/// Serves THREAD_MARK.
pub(crate) fn mark(ex: &mut Exchange<'_>, mark: frame::ThreadMark) -> Served {
    ex.begin(Feature::Threads)?;
    ex.ask_for(
        cost::SEND,
        marking(mark, &ex.session.map, ex.origin(), ex.identity())?,
    )
}

/// Validates THREAD_MARK, and addresses it to the shard that has the thread.
pub(crate) fn marking(
    mark: frame::ThreadMark,
    map: &ShardMap,
    origin: Origin,
    identity: &Identity,
) -> Result<ToShard, Refusal> {
    let group = check::conversation(mark.conversation)?.group();
    let mark = ThreadMark {
        app: identity.app.clone(),
        user: identity.user.0,
        conversation: mark.conversation,
        root: check::message_id("root", mark.root)?.0,
        seen: check::message_id("seenUpTo", mark.seen_up_to)?.0,
    };
    Ok(ToShard {
        shard: map.shard_of(group.map_or(identity.user.key(), GroupId::key)),
        epoch: map.epoch,
        request: Request::ThreadMark { origin, mark },
    })
}
