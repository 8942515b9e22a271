//! The reads at a user's shard and at a group's home, with their weights and their numbers in the peer protocol.

use bytes::Bytes;
use chat_proto::{
    codec::Encoding,
    ids::{ConversationId, MsgId},
    limits::PINS,
};

use super::account::AccountRead;
use crate::base::codec::codec_enum;
use crate::base::level::Feature;
use crate::rpc::cost;
use crate::rpc::page::{ChannelFrom, HistoryFrom};
use crate::rpc::parts::{Outline, ReactionQuery};
use crate::rpc::search::query::Search;
use crate::rpc::unread::{FoundThreads, ThreadQuery};
use crate::schema::command::report::Report;

/// Reads at the user's shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Read {
    /// HISTORY: a page of one conversation.
    History {
        /// The conversation that is read.
        conversation: ConversationId,
        /// Where the page starts.
        from: HistoryFrom,
        /// The most events in the page.
        limit: u32,
    },
    /// BLOCKED: a page of the users whom the user has blocked.
    Blocked {
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// CONVERSATIONS with `ranked`: the first page, in the order of the app's model.
    Ranked {
        /// The most entries in the page.
        limit: u32,
    },
    /// CONVERSATIONS: a page of the user's conversations, starting with the one that has the newest event.
    Conversations {
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// CONVERSATIONS with `only`.
    Selected {
        /// The conversations that are wanted, each once.
        only: Vec<ConversationId>,
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// CONVERSATIONS with `channels_only`.
    Channels {
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// UNREAD: the total of unread messages.
    Unread,
    /// The unread messages and mentions of each conversation, muted or not, for the server API.
    UnreadCounts {
        /// The most conversations that are counted, the newest first.
        limit: u32,
    },
    /// UNREAD_THREADS: the inbox's part of a page.
    UnreadThreads(ThreadQuery),
    /// Completes a page of unread threads.
    FoundThreads(FoundThreads),
    /// REACTIONS: who has reacted to a message.
    Reactions {
        /// The conversation of the message.
        conversation: ConversationId,
        /// The message and the page.
        query: Box<ReactionQuery>,
    },
    /// A read of the user's account.
    Account(AccountRead),
    /// PERMISSIONS: what the users of an app may do.
    Permissions {
        /// The hash of the app.
        app: u64,
    },
    /// SEARCH in the inbox.
    Search(Box<Search>),
    /// A read of a direct conversation.
    Conversation {
        /// The peer, or the user.
        conversation: ConversationId,
        /// What is read.
        read: ConversationRead,
    },
    /// Completes a page of a group's threads or pins.
    Outline(Box<Outline>),
    /// Adds the reporter's copy of a group's message to a report.
    Evidence {
        /// The command for the log.
        report: Box<Report>,
        /// The sealed message, if there is one so far.
        body: Bytes,
    },
}

/// Reads of the one log that has a conversation's threads and pins for a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConversationRead {
    /// THREADS: a page of the threads.
    Threads {
        /// The roots are below this id, unless it is 0.
        before: MsgId,
        /// The roots are above this id.
        after: MsgId,
        /// The most entries in the page.
        limit: u32,
    },
    /// THREAD: a page of one thread's replies.
    Thread {
        /// The message that began the thread.
        root: MsgId,
        /// Where the page starts.
        from: HistoryFrom,
        /// The most events in the page.
        limit: u32,
    },
    /// PINS: a page of the pinned messages.
    Pins {
        /// The messages are below this id, unless it is 0.
        before: MsgId,
    },
}

impl ConversationRead {
    fn describe(self) -> (u32, Option<Feature>) {
        match self {
            Self::Threads { limit, .. } => (
                cost::page_asked(limit.saturating_mul(cost::THREAD_ROWS)),
                Some(Feature::Threads),
            ),
            Self::Thread { limit, .. } => (cost::page_asked(limit), Some(Feature::Threads)),
            Self::Pins { .. } => (cost::page(PINS, 0), Some(Feature::Pins)),
        }
    }
}

/// Reads at a group's home. All need membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRead {
    /// GROUP_GET: the group as it is now.
    State,
    /// MEMBERS: a page of the members, with their roles.
    Members {
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// MARKS: a page of the members' marks.
    Marks {
        /// Whether RECEIPTs of the group follow from now on.
        follow: bool,
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
    },
    /// SANCTIONS: a page of the bans and mutes.
    Sanctions {
        /// The opaque cursor, which is empty for the first page.
        cursor: Bytes,
        /// The most entries in the page.
        limit: u32,
        /// Bans and mutes that have ended at this time are left out.
        now_ms: u64,
    },
    /// REACTIONS of a message that the member reads from the group's log.
    Reactions(Box<ReactionQuery>),
    /// A page of the whole log, for the server API.
    Log {
        /// Where the page starts.
        from: HistoryFrom,
        /// The most events in the page.
        limit: u32,
    },
    /// MLS_DEVICES: the devices of an encrypted group.
    MlsDevices,
    /// HISTORY: a page of a channel's log, or of a group's messages from before the reader's join.
    History {
        /// Where the page starts.
        from: ChannelFrom,
        /// The most events in the page.
        limit: u32,
        /// The client's encoding, by which the page's size is limited.
        encoding: Encoding,
    },
    /// SEARCH in the group's log. A user who is no member finds nothing.
    Search {
        /// The query and the cursor.
        search: Box<Search>,
        /// The client's encoding, by which the page's size is limited.
        encoding: Encoding,
    },
    /// A read of the group's threads or pins.
    Conversation {
        /// What is read.
        read: ConversationRead,
        /// The client's encoding, by which the page's size is limited.
        encoding: Encoding,
    },
}

impl Read {
    /// The read's weight in the fair queue, and the feature that it needs.
    pub(super) fn describe(&self) -> (u32, Option<Feature>) {
        let page = cost::page_asked;
        match *self {
            Self::History { limit, .. } => (page(limit), None),
            Self::Conversations { limit, .. } => (page(limit.saturating_mul(2)), None),
            Self::Selected { ref only, .. } => {
                (cost::page(4 * only.len(), 0), Some(Feature::Lookups))
            }
            Self::Channels { limit, .. } => {
                (page(limit.saturating_mul(2)), Some(Feature::ChannelLists))
            }
            Self::Unread => (cost::UNREAD, Some(Feature::Lookups)),
            Self::UnreadCounts { .. } => (cost::UNREAD, Some(Feature::UnreadCounts)),
            Self::UnreadThreads(query) => (page(query.limit), Some(Feature::Lookups)),
            Self::FoundThreads(ref it) => (
                cost::page(it.count_unchecked(), it.bytes()),
                Some(Feature::Lookups),
            ),
            Self::Reactions { ref query, .. } => (page(query.limit), Some(Feature::Lookups)),
            Self::Ranked { limit } => (cost::ranked_page_asked(limit), Some(Feature::Ranking)),
            Self::Search(ref search) => (page(search.limit), Some(Feature::Search)),
            Self::Conversation { read, .. } => read.describe(),
            Self::Outline(ref it) => (
                cost::page(it.count_replies(), it.bytes()),
                Some(Feature::Outlines),
            ),
            Self::Evidence { ref body, .. } => {
                (cost::page(1, body.len()), Some(Feature::OwnCopies))
            }
            Self::Permissions { .. } => (cost::READ, Some(Feature::Permissions)),
            Self::Blocked { limit, .. } => (page(limit), Some(Feature::Blocks)),
            Self::Account(AccountRead::Data { limit, .. }) => {
                (page(limit), Some(Feature::Accounts))
            }
            Self::Account(AccountRead::Sanctions { .. }) => (cost::READ, Some(Feature::Moderation)),
            Self::Account(AccountRead::Profile { .. } | AccountRead::Devices { .. }) => {
                (2 * cost::READ, Some(Feature::Accounts))
            }
        }
    }
}

impl GroupRead {
    /// The read's weight in the fair queue, and the feature that it needs.
    pub(super) fn describe(&self) -> (u32, Option<Feature>) {
        match *self {
            Self::State => (cost::READ, None),
            Self::Members { limit, .. } | Self::Marks { limit, .. } => {
                (cost::page_asked(limit), None)
            }
            Self::Sanctions { limit, .. } => (cost::page_asked(limit), Some(Feature::Moderation)),
            Self::Search { ref search, .. } => {
                (cost::page_asked(search.limit), Some(Feature::Search))
            }
            Self::Conversation { read, .. } => read.describe(),
            Self::Reactions(ref query) => (cost::page_asked(query.limit), Some(Feature::Lookups)),
            Self::Log { limit, .. } => (cost::page_asked(limit), Some(Feature::Backend)),
            Self::MlsDevices => (2 * cost::READ, Some(Feature::Encryption)),
            Self::History { limit, .. } => (cost::page_asked(limit), Some(Feature::Channels)),
        }
    }
}

codec_enum!(Read {
    1 = History { conversation, from, limit },
    2 = Conversations { cursor, limit },
    208 = Ranked { limit },
    130 = Blocked { cursor, limit },
    140 = Account(read),
    220 = Selected { only, cursor, limit },
    221 = Unread,
    222 = UnreadThreads(query),
    223 = FoundThreads(found),
    224 = Reactions { conversation, query },
    225 = Channels { cursor, limit },
    226 = UnreadCounts { limit },
    241 = Permissions { app },
    250 = Search(search),
    251 = Conversation { conversation, read },
    252 = Outline(outline),
    253 = Evidence { report, body },
});

codec_enum!(ConversationRead {
    1 = Threads { before, after, limit },
    2 = Thread { root, from, limit },
    3 = Pins { before },
});

codec_enum!(GroupRead {
    1 = State,
    2 = Members { cursor, limit },
    3 = Marks { follow, cursor, limit },
    140 = History { from, limit, encoding },
    141 = Log { from, limit },
    188 = MlsDevices,
    224 = Reactions(query),
    242 = Sanctions { cursor, limit, now_ms },
    250 = Search { search, encoding },
    251 = Conversation { read, encoding },
});
