//! Finds messages in the device's own copy of its conversations: by their words, or by their thread.

use std::{cmp::Reverse, collections::HashSet};

use bytes::Bytes;
use chat_client::{HistoryFrom, SearchQuery};
use chat_wire::{
    frame::{Content, content::Kind, event::What},
    ids::{ConversationId, GroupId},
    limits::PAGE,
    search::{Query, QueryError},
};

use super::Device;
use crate::{Entry, Error};

fn content(entry: &Entry) -> Option<&Content> {
    match &entry.event.what {
        Some(What::Message(message)) => message.content.as_ref(),
        _ => None,
    }
}

impl Device {
    /// Searches the messages that this device has decrypted, by the rules of the server's search. The one that
    /// was sent or edited last comes first. The query never leaves the device.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty or long query, [`Error::Storage`], or [`Error::Request`] if the
    /// conversations cannot be listed. A search in one conversation makes no request.
    pub async fn search(&self, query: &SearchQuery) -> Result<Vec<Entry>, Error> {
        let words = match Query::parse(&query.words) {
            Err(QueryError::Empty) if query.sender.is_some() || query.attachments => {
                Query::default()
            }
            words => words.map_err(Error::invalid)?,
        };
        let conversations = if let Some(conversation) = query.conversation {
            vec![conversation]
        } else {
            let all = self.conversations().await?;
            all.iter()
                .map(|it| ConversationId(it.conversation))
                .collect()
        };
        let matches = |entry: &Entry| {
            let has_file = |it: &Content| matches!(it.kind, Some(Kind::Media(_)));
            query.sender.is_none_or(|it| it.0 == entry.event.sender)
                && content(entry)
                    .is_some_and(|it| (!query.attachments || has_file(it)) && words.matches(it))
        };
        let mut found = Vec::new();
        for group in conversations.into_iter().filter_map(ConversationId::group) {
            found.extend(self.transcript(group)?.into_iter().filter(matches));
        }
        found.sort_by_key(|Entry { event, .. }| {
            Reverse((event.ts_ms.max(event.edited_ms), event.msg_id))
        });
        Ok(found)
    }

    /// The part of the [transcript](Self::transcript) that is the message `root` and the replies in its thread.
    /// The server says which messages those are, and nothing authenticates that.
    ///
    /// # Errors
    /// [`Error::Request`] or [`Error::Storage`].
    pub async fn thread(&self, group: GroupId, root: i64) -> Result<Vec<Entry>, Error> {
        let (mut ids, mut next) = (HashSet::from([root]), Some(0));
        while let Some(after) = next {
            let page = self
                .client
                .thread(group.into(), root, HistoryFrom::After(after), PAGE);
            let replies = page.await?.replies;
            ids.extend(replies.items.iter().map(|it| it.event.msg_id));
            next = replies.next;
        }
        let (mut entries, blocked) = (self.transcript(group)?, self.blocked_users().await?);
        // THREAD omits every reply of a blocked user, but history keeps those from before the block. Whole pages
        // are read, so that no request depends on a decrypted text.
        let of_blocked = entries
            .iter()
            .filter(|it| blocked.contains(&it.event.sender));
        let last = of_blocked.map(|it| it.event.msg_id).max().unwrap_or(0);
        let mut next = Some(root);
        while let Some(after) = next.filter(|it| *it < last) {
            let from = HistoryFrom::After(after);
            let page = self
                .client
                .history_with_details(group.into(), from, PAGE)
                .await?;
            let replies = page.items.iter().filter(|it| it.details.thread == root);
            ids.extend(replies.map(|it| it.event.msg_id));
            next = page.next;
        }
        entries.retain(|it| ids.contains(&it.event.msg_id));
        Ok(entries)
    }

    async fn blocked_users(&self) -> Result<HashSet<u64>, Error> {
        let (mut all, mut cursor) = (HashSet::new(), Bytes::new());
        loop {
            let page = self.client.blocked(cursor, PAGE).await?;
            all.extend(page.users.iter().map(|it| it.user));
            if !page.more {
                return Ok(all);
            }
            cursor = page.next;
        }
    }
}
