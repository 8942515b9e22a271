//! Updates presence subscriptions when a session subscribes or ends, its user gets a message, or a
//! block changes.

use chat_proto::{
    frame::{self, Body},
    ids::{SessionId, UserId},
};

use super::tracker::PresenceTracker;
use crate::access::relations;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::session::{Origin, ToSession};
use crate::shard::conversation::history;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::delivery::Feed;

impl PresenceTracker {
    /// Completes a presence subscription, once it is known which users have written to the subscriber.
    pub(crate) fn subscribed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        origin: Origin,
        users: &[(UserId, bool)],
    ) {
        let Origin { session, req } = origin;
        // Unless the session has ended meanwhile.
        if cx.delivery.feed(session).is_none() {
            return;
        }
        let body = Body::Done(frame::Done {});
        cx.out.tell(session, ToSession::Answer { req, body });

        let sent = self.subscribe(cx.now, cx.map, session, users);
        cx.send_all_to_shards(sent);
    }

    pub(crate) fn detached<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        feed: &Feed,
    ) {
        if feed.foreground {
            let tell_ms = cx.now.mono_ms + cx.presence_coalesce_ms;
            self.remove_session(feed.user, cx.now.unix_ms, tell_ms);
        }
        let sent = self.subscribe(cx.now, cx.map, session, &[]);
        cx.send_all_to_shards(sent);
    }

    /// Lets the sessions of `owner` that subscribed to `writer` watch that user, who has now written to
    /// them.
    pub(crate) fn message_arrived<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        owner: UserId,
        writer: UserId,
    ) -> Result<(), Unreadable> {
        if self.has_subscriptions() {
            let sessions = cx.delivery.of_user(owner);
            let store = cx.store;
            if self.awaits(sessions, writer) && !relations::separates(store, owner, writer)? {
                let sent = self.written(cx.map, sessions, writer);
                cx.send_all_to_shards(sent);
            }
        }
        Ok(())
    }

    /// Stops showing an erased user, so that nobody watches a new account of that name.
    pub(crate) fn erased<S: ShardStore>(&mut self, cx: &mut LeaderContext<'_, S>, user: UserId) {
        let sessions = self.forget_user(user);
        self.show_offline(cx, &sessions, user);
    }

    fn show_offline<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        sessions: &[SessionId],
        user: UserId,
    ) {
        let offline = frame::Presence {
            user: user.0,
            ..frame::Presence::default()
        };
        for session in sessions {
            if self.conceal(*session, user) {
                cx.delivery.signal(*session, Body::Presence(offline));
            }
        }
    }

    /// Shows `other` as offline to the sessions of `owner` while a block separates the two, and watches
    /// that user again afterwards.
    pub(crate) fn block_changed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        owner: UserId,
        other: UserId,
    ) -> Result<(), Unreadable> {
        let store = cx.store;
        if relations::separates(store, owner, other)? {
            let sessions = cx.delivery.of_user(owner).to_vec();
            self.show_offline(cx, &sessions, other);
        } else if history::has_written(store, owner, other)? {
            self.message_arrived(cx, owner, other)?;
        }
        Ok(())
    }
}
