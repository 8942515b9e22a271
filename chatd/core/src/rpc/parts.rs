//! The messages of a read that needs several shards. The session asks each shard for its part, and
//! merges the parts into one answer.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::{
    frame,
    ids::{ConversationId, GroupId, MsgId, ShardId, UserId},
};

use super::page::ChannelFrom;
use super::search::round::{Findings, Round};
use super::unread::{FoundThreads, OutlinedReply, ThreadQuery};
use crate::base::codec::{codec_enum, codec_protobuf, codec_struct};
use crate::replication::placement::map::ShardMap;
use crate::schema::command::report::Report;

/// The bytes after which one home adds no entry to its part of a list. All homes answer at once, and their
/// parts must fit into the session's mailbox together.
pub(crate) const PART_BYTES: usize = 32 * 1024;

/// One shard's share of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartRead {
    /// A round of a search.
    Search(Box<Round>),
    /// The profiles of users who live in the shard.
    Profiles(Vec<UserId>),
    /// The conversation list's entries for channels whose home is the shard.
    Channels(ChannelList),
    /// The unread total of channels whose home is the shard, each with the user's read mark.
    Unread(Vec<(GroupId, MsgId)>),
    /// The unread threads of groups whose home is the shard.
    Threads(ThreadQuery),
}

impl PartRead {
    /// The reads that replace this one, which `shard` of the `old` map was to answer. A search is left to its pager.
    pub(crate) fn divide(
        self,
        shard: ShardId,
        old: &ShardMap,
        map: &ShardMap,
    ) -> Vec<(ShardId, Self)> {
        match self {
            Self::Profiles(users) => Self::of_profiles(map, users),
            Self::Channels(list) => list.by_home(map),
            Self::Unread(channels) => split_by_home(map, &channels, Self::Unread),
            Self::Threads(query) => (shard.0..=map.count())
                .step_by(old.len())
                .map(|heir| (ShardId(heir), Self::Threads(query)))
                .collect(),
            Self::Search(_) => Vec::new(),
        }
    }

    /// The read of each shard that has some of the users.
    pub(crate) fn of_profiles(map: &ShardMap, users: Vec<UserId>) -> Vec<(ShardId, Self)> {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for user in users {
            by_shard
                .entry(map.shard_of(user.key()))
                .or_default()
                .push(user);
        }
        by_shard
            .into_iter()
            .map(|(shard, users)| (shard, Self::Profiles(users)))
            .collect()
    }
}

/// The epoch of the map under which a shard has read a [`Part`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartEpoch(pub u32);

/// Channels of a user, and the page of the conversation list that is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelList {
    /// Each channel with the user's read mark.
    pub channels: Vec<(GroupId, MsgId)>,
    /// The cursor of CONVERSATIONS.
    pub cursor: Bytes,
    /// The most entries in the page.
    pub limit: u32,
}

impl ChannelList {
    /// The read of each home that has some of the channels.
    #[must_use]
    pub fn by_home(&self, map: &ShardMap) -> Vec<(ShardId, PartRead)> {
        let read = |channels| {
            PartRead::Channels(Self {
                channels,
                cursor: self.cursor.clone(),
                limit: self.limit,
            })
        };
        split_by_home(map, &self.channels, read)
    }
}

/// Builds a read for each home that has some of the channels.
pub(crate) fn split_by_home(
    map: &ShardMap,
    channels: &[(GroupId, MsgId)],
    read: impl Fn(Vec<(GroupId, MsgId)>) -> PartRead,
) -> Vec<(ShardId, PartRead)> {
    let mut by_home: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
    for channel in channels {
        by_home
            .entry(map.shard_of(channel.0.key()))
            .or_default()
            .push(*channel);
    }
    by_home
        .into_iter()
        .map(|(home, channels)| (home, read(channels)))
        .collect()
}

/// The query for a page of the reactions to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReactionQuery {
    pub(crate) msg_id: MsgId,
    /// The only emoji that is listed, or empty for all.
    pub(crate) emoji: String,
    /// The lowest user id in the page, and how many emoji of that user are skipped.
    pub(crate) from: (u64, u64),
    pub(crate) limit: u32,
}

/// A page of conversations from one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SortedPage {
    /// The entries, newest first unless the page is ranked.
    pub page: frame::ConversationsPage,
    /// The message id by which each entry is sorted.
    pub orders: Vec<u64>,
}

/// A page of a group's threads or pins, which lacks the content of some or all of its messages.
#[derive(Clone, Debug, PartialEq)]
pub struct Outline {
    pub(crate) conversation: ConversationId,
    pub(crate) page: frame::Body,
    /// The newest replies of each thread in the page, newest first.
    pub(crate) replies: Vec<Vec<OutlinedReply>>,
}

impl Outline {
    pub(crate) fn count_replies(&self) -> usize {
        self.replies.iter().map(Vec::len).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.page.encoded_len() + self.count_replies() * size_of::<OutlinedReply>()
    }
}

/// A shard's answer that does not complete the request.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// The conversation is a channel, and only its home has this page.
    AskHome {
        /// The channel.
        group: GroupId,
        /// Where the page starts.
        from: ChannelFrom,
        /// The most events in the page.
        limit: u32,
    },
    /// The reader's inbox completes this page.
    AskInbox(Box<Outline>),
    /// A report that is ready for its group's home.
    Report {
        /// The command for the log.
        report: Box<Report>,
        /// The sealed message, if there is one so far.
        body: Bytes,
    },
    /// The conversations of the inbox, without the channels that their homes must list.
    Inbox {
        /// The inbox's own entries.
        page: SortedPage,
        /// The query for the homes.
        channels: ChannelList,
    },
    /// The answer to [`PartRead::Search`].
    Search(Box<Findings>),
    /// The answer to [`PartRead::Channels`].
    Channels(SortedPage),
    /// The answer to [`PartRead::Profiles`].
    Profiles(frame::ProfilesPage),
    /// The unread total of the inbox, to which the homes of channels add theirs.
    InboxUnread {
        /// The total so far.
        total: frame::UnreadTotal,
        /// The conversations that were read for it.
        examined: u32,
        /// Each channel that counts, with the user's read mark.
        channels: Vec<(GroupId, MsgId)>,
    },
    /// The answer to [`PartRead::Unread`].
    Unread(frame::UnreadTotal),
    /// The unread threads of direct conversations, to which the homes of groups add theirs.
    DirectThreads {
        /// The threads so far.
        found: FoundThreads,
        /// The query for the homes.
        query: ThreadQuery,
        /// The user's groups, or `None` if they are so many that all shards are asked.
        groups: Option<Vec<GroupId>>,
    },
    /// The answer to [`PartRead::Threads`].
    Threads(FoundThreads),
    /// The user reads this message from its group's log, so the home has its reactions.
    ReactionsAtHome {
        /// The group or channel.
        group: GroupId,
        /// The query for the home.
        query: ReactionQuery,
    },
}

impl Part {
    /// The encoded size of the page that it holds.
    #[must_use]
    pub fn bytes(&self) -> usize {
        use prost::Message as _;
        match self {
            Self::AskHome { .. } | Self::Unread(_) | Self::ReactionsAtHome { .. } => 0,
            Self::InboxUnread { channels, .. } => size_of_val(&**channels),
            Self::DirectThreads { found, .. } | Self::Threads(found) => found.bytes(),
            Self::Search(findings) => findings.bytes(),
            Self::Report { body, .. } => body.len(),
            Self::AskInbox(outline) => outline.bytes(),
            Self::Inbox { page, .. } | Self::Channels(page) => page.page.encoded_len(),
            Self::Profiles(page) => page.encoded_len(),
        }
    }
}

codec_struct! {
    ChannelList { channels, cursor, limit }
    SortedPage { page, orders }
    ReactionQuery { msg_id, emoji, from, limit }
    Outline { conversation, page, replies }
}

codec_enum!(PartRead {
    1 = Profiles(users),
    2 = Channels(list),
    3 = Unread(channels),
    4 = Threads(query),
    5 = Search(round),
});

codec_enum!(Part {
    1 = AskHome { group, from, limit },
    2 = Inbox { page, channels },
    3 = Channels(page),
    4 = Profiles(page),
    5 = AskInbox(outline),
    6 = Report { report, body },
    7 = InboxUnread { total, examined, channels },
    8 = Unread(total),
    9 = DirectThreads { found, query, groups },
    10 = Threads(found),
    11 = ReactionsAtHome { group, query },
    12 = Search(findings),
});

codec_protobuf!(
    frame::ConversationsPage,
    frame::ProfilesPage,
    frame::UnreadTotal
);

/// Sorts the items that have a rank among themselves. The others keep their places.
pub(crate) fn permute<T: Default>(items: &mut [T], rank: impl Fn(&T) -> Option<usize>) {
    let mut places = Vec::new();
    let mut ranked = Vec::new();
    for (place, item) in items.iter_mut().enumerate() {
        if let Some(rank) = rank(item) {
            places.push(place);
            ranked.push((rank, std::mem::take(item)));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    for (place, (_, item)) in places.into_iter().zip(ranked) {
        items[place] = item;
    }
}
