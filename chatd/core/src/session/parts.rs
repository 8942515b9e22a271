//! Merges the parts of a read that several shards answer.

use std::collections::BTreeSet;

use chat_proto::{
    codec::{self, Encoding},
    frame::{self, Body},
    ids::ShardId,
    limits::EVENT_BATCH_BYTES,
};

use super::search_pager::Pager;
use crate::rpc::page::{Space, cursor_at};
use crate::rpc::parts::{Part, SortedPage, permute};
use crate::rpc::unread::FoundThreads;
use crate::schema::rows::keys::word;

/// A read that waits for parts.
#[derive(Debug)]
pub(super) struct Parts {
    /// The shards that have not answered.
    pub(super) missing: BTreeSet<ShardId>,
    pub(super) received: Received,
}

/// The parts that have arrived.
#[derive(Debug)]
pub(crate) enum Received {
    /// A search, which asks one shard after the other.
    Search(Box<Pager>),
    Profiles(Vec<frame::Profile>),
    /// The first page is that of the inbox.
    Conversations {
        pages: Vec<SortedPage>,
        limit: u32,
    },
    Unread(frame::UnreadTotal),
    Threads {
        found: FoundThreads,
        limit: u32,
    },
}

impl Parts {
    /// Takes a shard's part. Returns false for a duplicate, which a retry can cause.
    pub(super) fn add(&mut self, shard: ShardId, part: Part, encoding: Encoding) -> bool {
        match (&mut self.received, part) {
            _ if !self.missing.contains(&shard) => return false,
            (Received::Search(pager), Part::Search(findings)) => {
                if !pager.take(*findings) {
                    return false;
                }
            }
            (Received::Profiles(all), Part::Profiles(page)) => all.extend(page.profiles),
            (Received::Conversations { pages, .. }, Part::Channels(page)) => pages.push(page),
            (Received::Unread(total), Part::Unread(part)) => {
                total.messages += part.messages;
                total.conversations += part.conversations;
            }
            (Received::Threads { found, limit }, Part::Threads(part)) => {
                found.merge(part);
                found.truncate(*limit as usize, Space::new(encoding));
            }
            _ => return false,
        }
        self.missing.remove(&shard)
    }
}

impl Received {
    pub(super) fn merge(self, encoding: Encoding) -> Body {
        match self {
            Self::Unread(total) => Body::UnreadTotal(total),
            Self::Threads { found, .. } => Body::UnreadThreadsPage(found.into()),
            Self::Search(pager) => Body::SearchPage(pager.finish(true)),
            Self::Profiles(mut profiles) => {
                profiles.sort_unstable_by_key(|profile| profile.user);
                Body::ProfilesPage(frame::ProfilesPage { profiles })
            }
            Self::Conversations { pages, limit } => {
                Body::ConversationsPage(merge_pages(pages, limit as usize, encoding))
            }
        }
    }
}

/// Merges sorted pages. The result ends where the first incomplete page does, because that page's
/// shard has unlisted entries which may sort before any later ones.
#[must_use]
pub fn merge_pages(
    pages: Vec<SortedPage>,
    limit: usize,
    encoding: Encoding,
) -> frame::ConversationsPage {
    let mut merged = frame::ConversationsPage::default();
    let (mut entries, mut end) = (Vec::new(), None);
    let mut ranked = Vec::new();
    for SortedPage { page, orders } in pages {
        if page.ranked {
            merged.ranked = true;
            ranked.extend(page.conversations.iter().map(|it| it.conversation));
        }
        merged.inbox_head = merged.inbox_head.max(page.inbox_head);
        merged.marks_version = merged.marks_version.max(page.marks_version);
        end = end.max(
            page.more
                .then(|| (word(&page.next, 0), word(&page.next, 8))),
        );
        let placed = orders.into_iter().zip(page.conversations);
        entries.extend(placed.map(|(order, entry)| ((order, entry.conversation), entry)));
    }
    entries.retain(|(place, _)| Some(*place) >= end);
    entries.sort_unstable_by_key(|(place, _)| std::cmp::Reverse(*place));
    let (mut bytes, mut last) = (0, None);
    for (place, entry) in entries {
        let event = entry.last_event.as_ref();
        bytes += event.map_or(0, |event| codec::event_len(encoding, event));
        // The other fields are at most this long in either encoding.
        bytes += 2 * entry.name.len() + 320;
        if last.is_some() && (merged.conversations.len() >= limit || bytes > EVENT_BATCH_BYTES) {
            end = last;
            break;
        }
        merged.conversations.push(entry);
        last = Some(place);
    }
    // Recency has chosen the entries. Channels keep their places, and the others take the inbox's order.
    permute(&mut merged.conversations, |entry| {
        ranked.iter().position(|id| *id == entry.conversation)
    });
    merged.more = end.is_some();
    if let Some((order, conversation)) = end.or(last) {
        merged.next = cursor_at(order, conversation);
    }
    merged
}
