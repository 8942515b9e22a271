//! Carries a channel's head from its home to the sessions of its members, and serves their reads of
//! the newest events from the tail cache.
//!
//! A member's shard learns of a removal later than the home. It therefore hands out events only up
//! to a head whose `members_seq` is the last that it has applied, and sends every other reader to the home.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    codec,
    frame::{self, Body},
    ids::{GroupId, SessionId, ShardId, UserId},
};

use super::announcer::Announcer;
use super::audience::{Audience, Followed};
use super::exchanges::Exchanges;
use super::read;
use crate::access::announced::Announced;
use crate::base::level::Feature;
use crate::base::plant::is_planted;
use crate::replication::router;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::between_shards::head::ChannelHead;
use crate::rpc::page::{ChannelFrom, Page};
use crate::rpc::parts::{Part, PartEpoch};
use crate::rpc::session::{Origin, ToSession};
use crate::schema::rows::channel::{self, Membership};
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::Values as _;
use crate::shard::effects::ChannelNotice;
use crate::shard::leader::LeaderContext;
use crate::shard::leader::delivery::Feed;

/// The most bytes of events in a GROUP_HEAD. No credit holds that frame back, so clients read longer
/// events with HISTORY.
const INLINE_BYTES: usize = 8 * 1024;
/// The most channels in one poll of a home.
const CHANNELS_PER_POLL: usize = 1024;

/// The channels whose home is this shard, and those whose members are online here.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    pub(crate) announcer: Announcer,
    pub(crate) audience: Audience,
    with_homes: Exchanges,
    with_members: Exchanges,
}

impl Channels {
    pub(crate) fn changed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        group: GroupId,
        notice: ChannelNotice,
    ) {
        match notice {
            ChannelNotice::Appended(seq) => {
                self.announcer.appended(cx.now.mono_ms, group, seq);
            }
            ChannelNotice::Joined(user, membership) => {
                // The head may have overtaken the join, and then no announcement follows. The session
                // does not have the event of the join yet, so the next poll tells it.
                for session in cx.delivery.of_user(user).to_vec() {
                    self.audience.add(user, group, membership);
                    self.tell_head(cx, session, group);
                }
            }
            ChannelNotice::Left(user) => self.audience.remove(user, group),
        }
    }

    /// Follows the channels of a session's user, and tells the session the heads that are known.
    pub(crate) fn follow<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        user: UserId,
    ) -> Result<(), Unreadable> {
        for (group, membership) in channel::read_memberships(cx.store, user)? {
            self.audience.add(user, group, membership);
            self.tell_head(cx, session, group);
        }
        Ok(())
    }

    /// Tells a session the head that is known, or notes it for the next poll.
    fn tell_head<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        group: GroupId,
    ) {
        if let Some(followed) = self.audience.get_mut(group)
            && let Some(feed) = cx.delivery.feed(session)
            && let Some(membership) = followed.members.get(&feed.user)
        {
            if is_told(feed, followed, membership) {
                cx.out.tell(session, signal(group, followed, Vec::new()));
            } else {
                followed.untold.insert(session);
            }
        }
    }

    /// Announces the channels of this home that are due, and checks for missed heads of followed channels.
    pub(crate) fn on_time<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
    ) -> Result<(), Unreadable> {
        let (now_ms, store) = (cx.now.mono_ms, cx.store);
        while let Some((of, after_seq)) = self.announcer.next(now_ms) {
            let head = read::announcement(store, of, cx.generation, Some(after_seq))?;
            for shard in group::member_shards(store, cx.map, of)? {
                self.announce(cx, shard, head.clone())?;
            }
            let row = store.load::<Group>(&group::group_key(of))?;
            let members = row.map_or(0, |row| row.members);
            self.announcer.pause(now_ms, of, members);
        }
        let new = self.audience.take_new();
        self.poll(cx, new.into_iter().map(|group| (group, 0)).collect());
        if !self.audience.begins_poll(now_ms) {
            return Ok(());
        }
        for (group, sessions) in self.audience.take_untold() {
            for session in sessions {
                self.tell_head(cx, session, group);
            }
        }
        if !cx.level.has(Feature::Checksums) {
            self.poll(cx, self.audience.known().collect());
            return Ok(());
        }
        let home = |(group, _)| router::of_group(cx.map, group);
        for home in self.audience.known().map(home).collect::<BTreeSet<_>>() {
            let checksum = self.with_homes.checksum(home);
            cx.send_to_shard(home, ShardPayload::HeadsChecksum(checksum));
        }
        Ok(())
    }

    /// Asks the homes of these channels for the heads that differ.
    fn poll<S: ShardStore>(&mut self, cx: &mut LeaderContext<'_, S>, known: Vec<(GroupId, u64)>) {
        let mut by_home: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for (group, seq) in known {
            let home = router::of_group(cx.map, group);
            by_home.entry(home).or_default().push((group, seq));
        }
        for (home, channels) in by_home {
            self.with_homes.count_poll(home, &channels);
            for known in channels.chunks(CHANNELS_PER_POLL) {
                cx.send_to_shard(home, ShardPayload::ChannelHeadsWanted(known.to_vec()));
            }
        }
    }

    /// At a home, tells a shard with members if it may have missed a head.
    pub(crate) fn compare<S: ShardStore>(
        &self,
        cx: &mut LeaderContext<'_, S>,
        from: ShardId,
        checksum: u64,
    ) {
        // After a data loss, the heads that the shard has are wrong although none is missing.
        let own = self
            .with_members
            .checksum(from)
            .wrapping_add(cx.generation.into());
        if own != checksum {
            cx.send_to_shard(from, ShardPayload::HeadsDiffer(own));
        }
    }

    /// Polls a home whose checksum differs.
    pub(crate) fn poll_again<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        home: ShardId,
        checksum: u64,
    ) {
        self.with_homes.adopt(home, checksum);
        let is_there = |(group, _): &_| router::of_group(cx.map, *group) == home;
        let known = self.audience.known().filter(is_there).collect();
        self.poll(cx, known);
    }

    /// Answers a poll with the heads that differ from those that the shard knows.
    pub(crate) fn heads_wanted<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        from: ShardId,
        known: &[(GroupId, u64)],
    ) -> Result<(), Unreadable> {
        self.with_members.count_poll(from, known);
        for (of, seq) in known {
            // The answer has no events, so that a poll reads no bodies from the disk.
            let head = read::announcement(cx.store, *of, cx.generation, None)?;
            if head.seq != *seq {
                self.announce(cx, from, head)?;
            }
        }
        Ok(())
    }

    fn announce<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        to: ShardId,
        mut head: ChannelHead,
    ) -> Result<(), Unreadable> {
        head.members_seq = channel::load_members_sent(cx.store, cx.map, head.group, to)?;
        self.with_members.count_head(to, &head);
        cx.send_to_shard(to, ShardPayload::ChannelHead(head));
        Ok(())
    }

    /// Passes a home's announcement to the members who are online here.
    pub(crate) fn head_arrives<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        home: ShardId,
        head: &ChannelHead,
    ) -> Result<(), Unreadable> {
        self.with_homes.count_head(home, head);
        let Some(followed) = self.audience.get_mut(head.group) else {
            return Ok(());
        };
        // Generations are random, so they have no order.
        if head.generation != followed.generation {
            (followed.generation, followed.seq, followed.checked_seq) = (head.generation, 0, 0);
        }
        let bytes = head.events.iter().map(Announced::frame_bytes).sum();
        let (now_ms, further) = (cx.now.mono_ms, head.events.len().saturating_sub(1) as u64);
        let is_inline =
            bytes <= INLINE_BYTES && (further == 0 || cx.out.channel_events.passes(now_ms).is_ok());
        if !is_inline {
            // Retention spares only young messages, so their age counts towards their time in the cache.
            let oldest_ms = head
                .events
                .first()
                .map_or(0, |it| it.header().msg_id.unix_ms());
            let age_ms = cx.now.unix_ms.saturating_sub(oldest_ms);
            cx.channel_tails
                .insert(cx.now.mono_ms.saturating_sub(age_ms), head);
        } else if head.seq > followed.seq {
            cx.channel_tails.remove(head.group);
        }
        let is_checked = read::has_members_of(cx.store, head)? || is_planted!(TrustsStaleMembers);
        if is_checked {
            followed.checked_seq = followed.checked_seq.max(head.seq);
        }
        if head.seq <= followed.seq {
            return Ok(());
        }
        (followed.seq, followed.msg_id) = (head.seq, head.msg_id);
        let inline = (is_checked && is_inline).then(|| {
            head.events
                .iter()
                .map(|it| it.decode_in_shard(cx.store))
                .collect()
        });
        let events: Vec<_> = inline.flatten().unwrap_or_default();
        followed.untold.clear();
        for (user, membership) in &followed.members {
            for session in cx.delivery.of_user(*user) {
                let feed = cx.delivery.feed(*session);
                if feed.is_some_and(|feed| is_told(feed, followed, membership)) {
                    let is_busy = cx.out.too_busy_for(bytes).contains(&session.node);
                    let inline = events.iter().filter(|_| !is_busy).cloned();
                    let shown = inline.map(|it| it.for_member(cx.store, *user, membership, true));
                    let events: Vec<_> = shown
                        .filter_map(Result::transpose)
                        .collect::<Result<_, _>>()?;
                    cx.out
                        .count_bytes(session.node, if events.is_empty() { 0 } else { bytes });
                    cx.out.delivered += events.len() as u64;
                    cx.out
                        .channel_events
                        .take(now_ms, further.min(events.len() as u64));
                    cx.out.fanned_out += 1;
                    cx.out.tell(*session, signal(head.group, followed, events));
                } else {
                    followed.untold.insert(*session);
                }
            }
        }
        Ok(())
    }

    /// Answers HISTORY by `group_seq` from the cache, or sends the reader to the home.
    pub(crate) fn read_tail<S: ShardStore>(
        &self,
        cx: &mut LeaderContext<'_, S>,
        origin: Origin,
        group: GroupId,
        after_seq: u64,
        limit: u32,
    ) {
        let Origin { session, req } = origin;
        let message = match self.cached_page(cx, session, group, after_seq, limit) {
            Some(page) => ToSession::Answer {
                req,
                body: Body::HistoryPage(page),
            },
            None => ToSession::Part {
                req,
                shard: cx.shard,
                epoch: PartEpoch(cx.epoch),
                part: Box::new(Part::AskHome {
                    group,
                    from: ChannelFrom::AfterSeq(after_seq),
                    limit,
                }),
            },
        };
        cx.out.tell(session, message);
    }

    fn cached_page<S: ShardStore>(
        &self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        group: GroupId,
        after_seq: u64,
        limit: u32,
    ) -> Option<frame::HistoryPage> {
        let feed = cx.delivery.feed(session)?;
        let followed = self.audience.get(group)?;
        let membership = followed.members.get(&feed.user)?;
        let first_seq = after_seq.checked_add(1)?.max(membership.joined_seq);
        if followed.checked_seq < followed.seq || !cx.channel_tails.reaches(group, followed.seq) {
            return None;
        }
        let (now_ms, generation) = (cx.now.mono_ms, followed.generation);
        let cached = cx
            .channel_tails
            .events(now_ms, group, generation, first_seq)?;
        let measure = |event: &frame::Event| codec::event_len(feed.encoding, event);
        let mut page = Page::new(group, limit, &measure);
        for event in cached.take_while(|it| it.header().group_seq <= followed.checked_seq) {
            // The home reports a row that cannot be read.
            let shown = event
                .decode_in_shard(cx.store)?
                .for_member(cx.store, feed.user, membership, false);
            if !page.push(shown.ok()??) {
                break;
            }
        }
        let last = page.out.events.last()?.group_seq;
        (page.out.next, page.out.more) = (last.cast_signed(), last < followed.seq);
        Some(page.out)
    }
}

/// Whether a session is told a channel's head. It is not before it has the inbox event of its join,
/// from which its client learns where to start reading.
fn is_told(feed: &Feed, followed: &Followed, membership: &Membership) -> bool {
    let sent = feed
        .pending
        .first()
        .map_or(feed.cursor, |it| it.inbox_seq - 1);
    sent >= membership.inbox_seq && followed.seq >= membership.joined_seq
}

fn signal(group: GroupId, followed: &Followed, events: Vec<frame::Event>) -> ToSession {
    ToSession::Signal(Body::GroupHead(frame::GroupHead {
        group: group.0,
        group_seq: followed.seq,
        msg_id: followed.msg_id.0,
        events,
    }))
}
