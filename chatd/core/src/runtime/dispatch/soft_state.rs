//! The soft state of all features at a shard's leader, and the occasions on which the host calls it.

use std::collections::BTreeSet;

use chat_proto::{
    codec::Encoding,
    error::Refusal,
    event::{Header, Kind},
    ids::{SessionId, ShardId, UserId},
};

use super::lookup::Lookup;
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::features::channels::leader::Channels;
use crate::features::presence::tracker::PresenceTracker;
use crate::features::queues::leader::Watchers;
use crate::features::ranking::read::{Noted, Ranker};
use crate::features::ranking::sampler::Sampler;
use crate::features::search::read::Searching;
use crate::features::voice::rooms::Rooms;
use crate::features::{accounts, blocks};
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::request::Read;
use crate::rpc::restriction::Restriction;
use crate::rpc::service::ranking::Policy;
use crate::rpc::session::{Attach, ToSession};
use crate::shard::effects::AccountNotice;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::delivery::Feed;
use crate::shard::leader::tail_cache::TailCache;

/// The state that features keep for one term of a leader. None of it reaches the disk.
#[derive(Debug, Default)]
pub(crate) struct Features {
    pub(crate) channels: Channels,
    pub(crate) presence: PresenceTracker,
    pub(crate) queues: Watchers,
    pub(crate) ranking: Sampler,
    pub(crate) voice: Rooms,
}

impl Features {
    /// The state of a leader that takes over from another.
    pub(crate) fn after_failover(now: Now) -> Self {
        let presence = PresenceTracker::after_failover(now);
        Self {
            presence,
            ..Self::default()
        }
    }

    /// When the next timer expires.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let channels = &self.channels;
        [
            self.presence.due_ms(),
            channels.announcer.due_ms(),
            channels.audience.due_ms(),
            self.voice.due_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Runs the timers that have expired.
    pub(crate) fn on_time<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
    ) -> Result<(), Unreadable> {
        self.channels.on_time(cx)?;
        self.voice.on_time(cx);
        let presence = &mut self.presence;
        presence.present.scale(cx.map.count(), cx.max_memory_bytes);
        let mut sent = presence.on_time(cx.now, cx.level, &mut cx.out.presence);
        sent.extend(presence.resend_due(cx.now.mono_ms, cx.map, &mut cx.out.watches));
        cx.send_all_to_shards(sent);
        Ok(())
    }

    /// Prepares to repeat what the new leaders of `shards` may have missed. Returns whether there is any.
    pub(crate) fn leaders_changed(&mut self, now: Now, shards: &BTreeSet<ShardId>) -> bool {
        let has_subscriptions = self.presence.has_subscriptions();
        if has_subscriptions {
            self.presence.resend(now, shards);
        }
        let has_polls = self.channels.audience.leaders_changed(now.mono_ms);
        has_subscriptions || has_polls
    }

    /// The sessions that have state here although they may be attached to other shards.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.voice.sessions()
    }

    /// Tells a session what restricts it, before it can serve any request.
    pub(crate) fn prepare_session<S: ShardStore>(
        cx: &mut LeaderContext<'_, S>,
        attach: &Attach,
    ) -> Result<(), Unreadable> {
        blocks::leader::tell_all(
            cx,
            attach.session,
            attach.identity.user,
            attach.reattach.is_none(),
        )?;
        accounts::leader::attaching(cx, attach)
    }

    /// Tells a user's sessions of a change. Returns those that the change ends, each with its error.
    pub(crate) fn announce_account_change<S: ShardStore>(
        cx: &mut LeaderContext<'_, S>,
        user: UserId,
        notice: AccountNotice,
    ) -> Vec<(SessionId, Refusal)> {
        accounts::leader::changed(cx, user, notice)
    }

    /// Tells a user's sessions that the user may create no further group.
    pub(crate) fn announce_group_limit<S: ShardStore>(cx: &mut LeaderContext<'_, S>, user: UserId) {
        blocks::leader::tell(cx, user, &Restriction::GroupLimit);
    }

    /// Sessions stay connected through a finalization, and must apply the new rules at once.
    pub(crate) fn announce_level<S: ShardStore>(cx: &mut LeaderContext<'_, S>, level: u32) {
        for session in cx.delivery.sessions() {
            cx.out
                .tell(session, ToSession::Restriction(Restriction::Level(level)));
        }
    }

    /// Tells all sessions their restrictions when the shard reaches the level of [`Feature::Privacy`].
    pub(crate) fn announce_privacy<S: ShardStore>(
        cx: &mut LeaderContext<'_, S>,
    ) -> Result<(), Unreadable> {
        blocks::leader::tell_everybody(cx)
    }

    /// The lookup that answers a read of an inbox.
    pub(crate) fn plan_read(
        &self,
        now: Now,
        user: UserId,
        read: Read,
        encoding: Encoding,
    ) -> Lookup {
        if let Read::Search(search) = read {
            return Lookup::Search(Searching::new(user, String::new(), search, encoding));
        }
        let ranker = matches!(read, Read::Ranked { .. }).then(|| Ranker {
            policies: self.ranking.policies(),
            now_ms: now.unix_ms,
        });
        Lookup::Inbox {
            user,
            read,
            encoding,
            ranker,
        }
    }

    /// Takes the ranking policies from the node's trainer, and returns the lookup of its samples.
    pub(crate) fn plan_samples(&mut self, policies: Vec<Policy>) -> Lookup {
        self.ranking.set_policies(policies);
        let (sends, waiting, dropped) = self.ranking.take();
        Lookup::Samples(Noted {
            policies: self.ranking.policies(),
            sends,
            waiting,
            dropped,
        })
    }

    /// Starts what a session that has just attached needs besides its inbox.
    pub(crate) fn attached<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        attach: &Attach,
    ) -> Result<(), Unreadable> {
        let user = attach.identity.user;
        let level = cx.level;
        if attach.foreground {
            let tell_ms = cx.now.mono_ms + cx.presence_coalesce_ms;
            self.presence.add_session(user, tell_ms);
        }
        if level.has(Feature::Accounts) {
            accounts::leader::attached(cx, attach)?;
        }
        if level.has(Feature::Channels) {
            self.channels.follow(cx, attach.session, user)?;
        }
        Ok(())
    }

    /// Forgets a session that has ended. It has a `feed` if it was attached to this shard.
    pub(crate) fn detached<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        feed: Option<&Feed>,
    ) {
        self.voice.detached(cx, session);
        if let Some(feed) = feed {
            if cx.delivery.of_user(feed.user).is_empty() {
                self.channels.audience.went_offline(feed.user);
            }
            self.presence.detached(cx, session, feed);
        }
    }

    /// Observes an event that was appended to the inbox of `user`.
    pub(crate) fn appended<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        user: UserId,
        header: &Header,
    ) -> Result<(), Unreadable> {
        if header.msg_id.is_imported() {
            return Ok(());
        }
        self.ranking.observe(user, header);
        if header.kind == Kind::Message && header.group_seq == 0 && !header.is_operation() {
            self.presence.message_arrived(cx, user, header.sender)?;
        }
        Ok(())
    }

    /// Forgets a user who is being erased, and whose sessions are closed.
    pub(crate) fn erased<S: ShardStore>(&mut self, cx: &mut LeaderContext<'_, S>, user: UserId) {
        self.presence.erased(cx, user);
        // The cached events hold texts and names.
        *cx.channel_tails = TailCache::default();
    }

    /// Follows the start or the end of a block between `owner`, whose inbox is here, and `other`.
    pub(crate) fn block_changed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        owner: UserId,
        other: UserId,
    ) -> Result<(), Unreadable> {
        blocks::leader::block_changed(cx, owner, other)?;
        self.presence.block_changed(cx, owner, other)?;
        self.voice.block_changed(cx, owner, other)
    }
}
