//! Stores a page of the server's conversation list.

use chat_client::client::internal::detailed;
use chat_proto::frame::{Conversation, ConversationsPage};

use super::{
    Db,
    records::{Row, Stored},
    scan::Scan,
};
use crate::error::{ChatError, Result};

impl Db<'_> {
    /// Stores the page that begins at the cursor `from`, or else one of selected conversations. `scan` is the one
    /// that was under way when it was requested.
    pub(crate) fn store_list(
        &self,
        from: Option<&[u8]>,
        mut scan: Scan,
        page: ConversationsPage,
        generation: u32,
    ) -> Result<()> {
        // The scan may have advanced while an app has asked for one conversation.
        let current = self.scan()?;
        if !self.is_generation(generation)? || current.began_ms != scan.began_ms {
            return Err(ChatError::offline("the page is from before a gap"));
        }
        for it in page.conversations {
            self.change(it.conversation, |row| {
                row.scan_ms = scan.began_ms;
                self.store_listed(row, it, page.inbox_head)
            })?;
        }
        if from.is_none() || current != scan || scan.next.as_deref() != from {
            return Ok(());
        }
        if !page.more {
            self.change_all(|row| {
                if row.is_listed && row.scan_ms != scan.began_ms {
                    row.ask_list();
                }
                Ok(())
            })?;
        }
        scan.next = page.more.then(|| page.next.to_vec());
        self.set("scan", &scan)
    }

    fn store_listed(&self, row: &mut Row, listed: Conversation, inbox_head: u64) -> Result<()> {
        if row.is_deleted {
            return Ok(());
        }
        if listed.encrypted {
            self.set_encrypted(row)?;
        }
        row.is_channel |= listed.channel;
        if !row.is_listed {
            row.ask_list();
        }
        (row.is_listed, row.is_kind_known) = (true, true);
        row.peer_delivered = row.peer_delivered.max(listed.peer_delivered_up_to);
        row.peer_seen = row.peer_seen.max(listed.peer_seen_up_to);
        // An event or a receipt can overtake the page. A conversation that needs the list then asks again.
        let is_behind_log = listed.group_seq > row.left_seq && listed.group_seq < row.group_seq;
        if inbox_head < row.inbox_seq || is_behind_log || listed.seen_up_to < row.confirmed_seen {
            if row.name.is_empty() {
                row.name = listed.name;
            }
            return Ok(());
        }
        let last = listed.last_event.map(|it| Stored::of(detailed(*it)));
        let is_erased = listed.name.is_empty() && !row.name.is_empty()
            || listed.avatar_url.is_empty() && !row.avatar_url.is_empty();
        // The list shows a channel's newest message, whatever notices follow it.
        let newest = self
            .newest(row, 0, row.restored_to + 1..=i64::MAX, 1)?
            .pop()
            .filter(|it| !row.is_channel || it.notice().is_none());
        if is_erased || last.as_ref().map(Stored::id) < newest.map(|it| it.id()) {
            row.revalidated_ms = 0;
        }
        (row.name, row.list_reads_due, row.confirmed_seen) = (listed.name, 0, listed.seen_up_to);
        row.avatar_url = listed.avatar_url;
        (row.inbox_seq, row.group_seq) = (inbox_head, row.group_seq.max(listed.group_seq));
        if let Some(last) = last {
            row.extend_to(last.id());
            self.store_current(row, last)?;
        }
        let seen = row.seen.max(listed.seen_up_to);
        if !row.is_encrypted {
            (row.unread, row.mentions, row.seen) =
                (listed.unread, listed.mentions.into(), listed.seen_up_to);
        }
        self.raise_seen(row, seen)
    }

    /// Records that a whole read of the list lacked a conversation. Its history decides what stays of it.
    pub(crate) fn store_unlisted(&self, conversation: u64) -> Result<()> {
        self.change(conversation, |row| {
            row.list_reads_due = row.list_reads_due.saturating_sub(1);
            if row.list_reads_due == 0 && std::mem::take(&mut row.is_listed) {
                row.revalidated_ms = 0;
                row.name.clear();
                row.avatar_url.clear();
                if !row.is_encrypted {
                    (row.unread, row.mentions) = (0, 0);
                }
            }
            Ok(())
        })
    }
}
