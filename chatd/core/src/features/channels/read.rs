//! Reads of a channel's log at its home: pages for members, the entries of the conversation list,
//! and the newest events for other shards. A member reads from the entry of the member's join on, unless
//! the channel shared its earlier history then.

use chat_proto::{
    error::Code,
    frame,
    ids::{GroupId, MsgId, UserId},
    limits::{EVENT_BATCH, EVENT_BATCH_BYTES},
};
use prost::Message as _;

use crate::access::announced::Announced;
use crate::access::{
    Actor, GroupAccess, Home, InGroup, Join, Reader, Stored, authorize, masks, visible,
};
use crate::features::mentions;
use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};
use crate::rpc::between_shards::head::ChannelHead;
use crate::rpc::page::{ChannelFrom, Page, cursor_at};
use crate::rpc::parts::{ChannelList, PART_BYTES, SortedPage};
use crate::schema::rows::channel::{Index, MembersSeq, index_key, members_applied_key};
use crate::schema::rows::group::{self, Group, load_head};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::view::{Stepped, answer_of, refuse};

/// Whether this shard has applied exactly the membership changes that the home had sent it at a head.
pub(crate) fn has_members_of(
    store: &impl ReadRows,
    head: &ChannelHead,
) -> Result<bool, Unreadable> {
    let applied: MembersSeq = (store.load(&members_applied_key(head.group))?).unwrap_or_default();
    Ok(applied.seq == head.members_seq && !applied.has_diverged)
}

/// The most unread messages that stop counting because their reader has deleted them for themselves.
const MAX_HIDDEN_UNREAD: usize = 100;

/// The events that the conversation list reads in search of one that the member has not hidden.
const HIDDEN_PER_READ: u32 = 16;

/// A member who reads a channel.
struct Subscriber<'a, S> {
    store: &'a S,
    group: GroupId,
    user: UserId,
    row: Group,
    join: Join,
}

fn log(group: GroupId, first_seq: u64, direction: Direction, limit: usize) -> Range {
    Range {
        from: group::log_key(group, first_seq),
        to: group::log_key(group, u64::MAX),
        direction,
        limit,
        body_bytes: EVENT_BATCH_BYTES,
    }
}

impl<'a, S: ReadRows> Subscriber<'a, S> {
    fn new(store: &'a S, access: GroupAccess, user: UserId) -> Stepped<Self> {
        if !access.row.channel {
            let only = "`afterSeq` applies only to channels: use `after` with a msg_id";
            return refuse(Code::InvalidArgument, only);
        }
        Ok(Self {
            store,
            group: access.id,
            user,
            join: Join::of(&access),
            row: access.row,
        })
    }

    /// The actor as a reader of a channel, if the actor is still a member.
    fn find(store: &'a S, actor: Actor<'_>, group: GroupId) -> Result<Option<Self>, Unreadable> {
        let access = authorize(store, actor, InGroup::Read, Home::load(store, group)?);
        let reader = access.and_then(|(_, access)| Self::new(store, access, actor.user));
        Ok(answer_of(reader)?.ok())
    }

    /// The event as this member sees it.
    fn shown(&self, stored: Stored) -> Result<frame::Event, Unreadable> {
        let (group, user, join) = (self.group, self.user, self.join);
        visible(self.store, &Reader::Member { group, user, join }, stored)?.to_frame()
    }

    fn lists(&self, list: Index, msg_id: i64) -> Result<bool, Unreadable> {
        let posting = index_key(self.group, list, MsgId(msg_id));
        self.store.has(&posting)
    }

    fn shown_at(&self, seq: u64) -> Result<frame::Event, Unreadable> {
        self.shown(Stored::read(self.store, &group::log_key(self.group, seq))?)
    }

    /// The ids and sequence numbers that an index lists in `low ..= high`.
    fn postings(
        &self,
        list: Index,
        low: i64,
        high: i64,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<(i64, u64)>, Unreadable> {
        if low > high {
            return Ok(Vec::new());
        }
        let rows = self.store.range(&Range {
            from: index_key(self.group, list, MsgId(low)),
            to: index_key(self.group, list, MsgId(high)),
            direction,
            limit,
            body_bytes: usize::MAX,
        })?;
        let posting = |(key, row): &(Key, Row)| {
            let msg_id = key.number(8).cast_signed();
            Ok((msg_id, keys::posting_seq(key, row)?))
        };
        rows.iter().map(posting).collect()
    }

    /// Every entry after `after_seq`. The page skips entries that have expired.
    fn page_by_seq(&self, after_seq: u64, page: &mut Page<'_>) -> Result<(), Unreadable> {
        let newest = load_head(self.store, self.group)?.seq;
        let first = after_seq.saturating_add(1).max(self.join.seq);
        let range = log(self.group, first, Direction::Rising, page.limit());
        for (key, row) in self.store.range(&range)? {
            if !page.push(self.shown(Stored::new(&key, &row)?)?) {
                break;
            }
        }
        let last = page.out.events.last().map_or(newest, |it| it.group_seq);
        (page.out.next, page.out.more) = (last.cast_signed(), last < newest);
        Ok(())
    }

    /// The messages and changes with ids in `low ..= high`.
    fn page_by_id(
        &self,
        low: i64,
        high: i64,
        direction: Direction,
        page: &mut Page<'_>,
    ) -> Result<(), Unreadable> {
        let low = low
            .max(self.join.first_id())
            .max(self.row.deleted_through + 1);
        let mut found = self.postings(Index::Messages, low, high, direction, page.limit() + 1)?;
        found.extend(self.postings(Index::Changes, low, high, direction, page.limit() + 1)?);
        found.retain(|(_, seq)| *seq >= self.join.seq || self.join.sees_earlier);
        found.sort_unstable();
        if direction == Direction::Falling {
            found.reverse();
        }
        page.out.more = found.len() > page.limit();
        for (msg_id, seq) in found.into_iter().take(page.limit()) {
            let event = self.shown_at(seq)?;
            if !event.hidden && !page.push(event) {
                page.out.more = true;
                break;
            }
            page.out.next = msg_id;
        }
        Ok(())
    }

    /// The id and sequence number of the newest message, or else of the member's join.
    fn newest(&self) -> Result<Option<(i64, u64)>, Unreadable> {
        match self
            .postings(
                Index::Messages,
                self.join.id,
                i64::MAX,
                Direction::Falling,
                1,
            )?
            .pop()
        {
            None => Ok(self
                .postings(
                    Index::Changes,
                    self.join.id,
                    self.join.id,
                    Direction::Falling,
                    1,
                )?
                .pop()),
            newest => Ok(newest),
        }
    }

    /// The messages of others after the member's join and read mark that were not deleted.
    fn unread(&self, seen: MsgId) -> Result<u64, Unreadable> {
        let after = seen.0.max(self.join.id).saturating_add(1);
        // The postings of deletions outlive those of their messages, so counting starts at a message.
        let Some((first, _)) = self
            .postings(Index::Messages, after, i64::MAX, Direction::Rising, 1)?
            .pop()
        else {
            return Ok(0);
        };
        let count = |list| {
            let posting = |msg_id| index_key(self.group, list, MsgId(msg_id));
            self.store.count(&posting(first), &posting(i64::MAX))
        };
        let own = Index::WrittenBy(self.user);
        let mut read = count(Index::Deleted)? + count(own)?;
        let hidden = Index::HiddenBy(self.user);
        for (id, _) in self.postings(
            hidden,
            first,
            i64::MAX,
            Direction::Falling,
            MAX_HIDDEN_UNREAD,
        )? {
            let is_counted = !self.lists(own, id)? && !self.lists(Index::Deleted, id)?;
            read += u64::from(is_counted && self.lists(Index::Messages, id)?);
        }
        let all = count(Index::Messages)? + count(Index::DeletedOf(self.user))?;
        Ok(all.saturating_sub(read))
    }

    /// The newest event before this id that the member has not hidden.
    fn newest_shown(&self, before_id: i64) -> Result<Option<frame::Event>, Unreadable> {
        // An event that fills the page ends it.
        let mut page = Page::new(self.group, HIDDEN_PER_READ, &|_| EVENT_BATCH_BYTES);
        self.page_by_id(0, before_id - 1, Direction::Falling, &mut page)?;
        Ok(page.out.events.pop())
    }

    fn entry(&self, seen: MsgId, last_seq: Option<u64>) -> Result<frame::Conversation, Unreadable> {
        let last_event = last_seq.map(|seq| self.shown_at(seq)).transpose()?;
        let last_event = match last_event {
            Some(last) if last.hidden => self.newest_shown(last.msg_id)?,
            last => last,
        };
        let (unread, mut mentions) = (self.unread(seen)?, 0);
        if unread > 0 {
            let seen = seen.max(MsgId(self.join.id));
            let seen = Target::new(Log::Group(self.group), self.group.into(), seen);
            mentions = mentions::read::unread(self.store, &seen, self.user)?;
        }
        let mut row = self.row.clone();
        masks::of(self.store).group(&mut row)?;
        Ok(frame::Conversation {
            avatar_url: keys::Avatar::url_of(row.avatar.as_ref()),
            conversation: self.group.0,
            name: String::from_utf8_lossy(&row.name).into_owned(),
            last_event: last_event.map(Box::new),
            unread,
            mentions,
            delivered_up_to: seen.0,
            seen_up_to: seen.0,
            channel: true,
            group_seq: load_head(self.store, self.group)?.seq,
            ..Default::default()
        })
    }
}

/// HISTORY of a channel.
pub(crate) fn history(
    store: &impl ReadRows,
    access: GroupAccess,
    user: UserId,
    from: ChannelFrom,
    mut page: Page<'_>,
) -> Stepped<frame::HistoryPage> {
    let reader = Subscriber::new(store, access, user)?;
    match from {
        ChannelFrom::AfterSeq(seq) => reader.page_by_seq(seq, &mut page)?,
        ChannelFrom::Before(MsgId(id)) => {
            let high = if id == 0 { i64::MAX } else { id - 1 };
            reader.page_by_id(0, high, Direction::Falling, &mut page)?;
        }
        ChannelFrom::After(MsgId(id)) => {
            reader.page_by_id(id.saturating_add(1), i64::MAX, Direction::Rising, &mut page)?;
        }
    }
    Ok(page.out)
}

/// The conversation list's entries for those of the channels in which the user is still a member.
pub(crate) fn list(
    store: &impl ReadRows,
    actor: Actor<'_>,
    wanted: &ChannelList,
) -> Result<SortedPage, Unreadable> {
    let cursor = &wanted.cursor;
    let before = (!cursor.is_empty()).then(|| (keys::word(cursor, 0), keys::word(cursor, 8)));
    let mut found = Vec::new();
    for (group, seen) in &wanted.channels {
        let Some(reader) = Subscriber::find(store, actor, *group)? else {
            continue;
        };
        let newest = reader.newest()?;
        let place = (newest.map_or(0, |(id, _)| id.cast_unsigned()), group.0);
        if before.is_none_or(|before| place < before) {
            found.push((place, reader, *seen, newest.map(|(_, seq)| seq)));
        }
    }
    found.sort_unstable_by_key(|(place, ..)| std::cmp::Reverse(*place));
    let (mut sorted, mut bytes) = (SortedPage::default(), 0);
    for ((order, group), reader, seen, last_seq) in found {
        if sorted.orders.len() >= wanted.limit as usize || bytes > PART_BYTES {
            sorted.page.more = true;
            break;
        }
        let entry = reader.entry(seen, last_seq)?;
        bytes += entry.encoded_len();
        sorted.orders.push(order);
        sorted.page.conversations.push(entry);
        sorted.page.next = cursor_at(order, group);
    }
    Ok(sorted)
}

/// The unread messages of a channel as the conversation list shows them, or 0 for a user who is no member.
pub(crate) fn count_unread(
    store: &impl ReadRows,
    actor: Actor<'_>,
    group: GroupId,
    seen: MsgId,
) -> Result<u64, Unreadable> {
    Subscriber::find(store, actor, group)?.map_or(Ok(0), |it| it.unread(seen))
}

/// The head of a channel with its newest events above `after_seq`. Their `members_seq` is unset.
pub(crate) fn announcement(
    store: &impl ReadRows,
    group: GroupId,
    generation: u32,
    after_seq: Option<u64>,
) -> Result<ChannelHead, Unreadable> {
    let newest = load_head(store, group)?;
    let mut events = Vec::new();
    if let Some(after_seq) = after_seq.filter(|seq| *seq < newest.seq) {
        let range = log(group, after_seq + 1, Direction::Falling, EVENT_BATCH);
        for (key, row) in store.range(&range)? {
            events.push(Announced::new(store, group, Stored::new(&key, &row)?)?);
        }
        events.reverse();
    }
    Ok(ChannelHead {
        group,
        generation,
        seq: newest.seq,
        msg_id: MsgId(newest.msg_id),
        members_seq: 0,
        events,
    })
}
