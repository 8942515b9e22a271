//! Applies what the session delivers: events, receipts and gaps.

use std::sync::Weak;

use chat_client::{DetailedEvent, State};
use chat_wire::{
    frame::{self, group_change::Kind as Change, operation::Kind},
    ids::MsgId,
};

use super::{
    Db,
    details::PINS,
    jobs::Job,
    records::{Row, Stored},
};
use crate::{error::Result, runtime::lock};

impl Db<'_> {
    pub(crate) fn store_event(&self, detailed: DetailedEvent) -> Result<()> {
        let conversation = detailed.event.conversation;
        for journal in lock(&self.store.journals)
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| it.conversation == conversation)
        {
            lock(&journal.events).push(detailed.clone());
        }
        if detailed.details.pinned.is_some() {
            self.outdate_detail(conversation, PINS)?;
        }
        let new = Stored::of(detailed);
        self.change(conversation, |row| {
            let event = &new.entry.event;
            let is_in_log = event.inbox_seq == 0;
            row.is_deleted &= !self.changes_me(&new, [Change::Created, Change::Added]);
            if row.is_deleted || is_in_log && event.group_seq <= row.left_seq {
                return Ok(());
            }
            row.is_channel |= is_in_log || new.notice().is_some_and(|it| it.channel);
            if new.is_encrypted() {
                self.set_encrypted(row)?;
            }
            if is_in_log {
                self.skip_to(row, event.group_seq.saturating_sub(1))?;
            }
            let (counted, seq) = if is_in_log {
                (&mut row.group_seq, event.group_seq)
            } else {
                (&mut row.inbox_seq, event.inbox_seq)
            };
            if seq > *counted {
                *counted = seq;
                self.count_event(row, &new);
            }
            self.follow_notice(row, &new)?;
            if !row.is_encrypted {
                self.announce(row, &new);
            }
            if new.operation().is_some() {
                return self.store_operation(row, new);
            }
            if !row.is_encrypted && event.what.is_some() {
                self.extend_history(row, &new)?;
            }
            // The operations that a newer copy would include follow as events.
            let is_newer = |row: &Row, old: &Stored| row.is_unversioned(&old.entry.event);
            self.store_copy(row, new, is_newer)
        })
    }

    /// Updates the name and the counts with an event that the server's list did not include.
    fn count_event(&self, row: &mut Row, new: &Stored) {
        let event = &new.entry.event;
        // The erasure of a member takes the name of an encrypted conversation of two, and that member's picture.
        let may_be_erasure = (row.is_encrypted || !row.avatar_url.is_empty())
            && new
                .notice()
                .is_some_and(|it| matches!(it.kind(), Change::Left | Change::Removed));
        if may_be_erasure || !row.is_listed && event.what.is_some() {
            row.ask_list();
        }
        if let Some(url) = &new.extras.avatar_url {
            row.avatar_url.clone_from(url);
        }
        match new.notice() {
            Some(change) if !change.name.is_empty() => row.name.clone_from(&change.name),
            _ if event.sender == row.id && new.message().is_some() => {
                row.name.clone_from(&event.sender_name)
            }
            _ => {}
        }
        if row.is_encrypted {
            return;
        }
        if let Some(operation) = new.operation() {
            let is_unread = operation.target > row.seen;
            let changes_counts = match &operation.kind {
                Some(Kind::Deleted(it)) => is_unread && row.unread > 0 || !it.for_everyone,
                Some(Kind::Edited(it)) => {
                    is_unread && (row.mentions > 0 || it.mentions.contains(&self.me))
                }
                _ => false,
            };
            if changes_counts {
                row.ask_list();
            }
        } else if new.id() > row.seen {
            let (is_incoming, is_mention) = new.is_incoming_and_mention(self.me);
            row.unread += u64::from(is_incoming);
            row.mentions += u64::from(is_mention);
        }
    }

    /// Records what an event says about the completeness of a plain history. A join or a departure changes which
    /// messages the user can read.
    fn extend_history(&self, row: &mut Row, new: &Stored) -> Result<()> {
        let event = &new.entry.event;
        let is_in_inbox = event.inbox_seq != 0;
        if is_in_inbox && self.changes_me(new, [Change::Left, Change::Removed]) {
            row.left_seq = event.group_seq;
            self.drop_history(row)?;
        } else if is_in_inbox && self.changes_me(new, [Change::Created, Change::Added]) {
            (row.complete_from, row.invalidations) = (None, row.invalidations + 1);
            row.group_seq = row.group_seq.max(event.group_seq);
            row.ask_list();
        }
        // A channel's log does not wait for the inbox.
        if row.is_channel != is_in_inbox && !MsgId(event.msg_id).is_imported() {
            row.extend_to(event.msg_id);
        }
        Ok(())
    }

    /// Stores a message or a notice from the server. A deletion always wins against the copy that is stored.
    pub(super) fn store_copy(
        &self,
        row: &mut Row,
        mut new: Stored,
        is_newer: impl Fn(&Row, &Stored) -> bool,
    ) -> Result<()> {
        if new.entry.event.what.is_none() {
            return Ok(());
        }
        if row.is_encrypted {
            return self.store_encrypted(row, &new);
        }
        let old = self.stored(row, new.id())?;
        new.outbox_number = old.as_ref().map_or(0, |it| it.outbox_number);
        self.settle(row, &mut new)?;
        match old {
            _ if new.entry.event.hidden => old.map_or(Ok(()), |old| self.discard(row, &old)),
            Some(old)
                if !new.entry.event.deleted
                    && (old.entry.event.deleted || !is_newer(row, &old)) =>
            {
                Ok(())
            }
            _ => self.put(row, old.as_ref(), &new),
        }
    }

    /// Applies an edit, a deletion or a reaction from the server. Repeating it is harmless.
    pub(super) fn store_operation(&self, row: &mut Row, mut event: Stored) -> Result<()> {
        self.settle(row, &mut event)?;
        let Some(operation) = event.operation().filter(|it| it.kind.is_some()) else {
            return Ok(());
        };
        if row.is_encrypted {
            return self.store_encrypted(row, &event);
        }
        let Some(old) = self.stored(row, operation.target)? else {
            return Ok(());
        };
        match operation.kind {
            Some(Kind::Deleted(it)) if !it.for_everyone => return self.discard(row, &old),
            _ if old.entry.event.deleted => return Ok(()),
            // The copy may already count this reaction.
            Some(Kind::Reacted(_)) if row.is_unversioned(&old.entry.event) => {
                self.add_job(&Job::Reload {
                    conversation: row.id,
                    id: old.id(),
                })?
            }
            _ => {}
        }
        let mut new = old.clone();
        new.apply(&event.entry.event, &event.extras, self.me);
        self.put(row, Some(&old), &new)
    }

    pub(crate) fn store_receipt(&self, receipt: &frame::Receipt) -> Result<()> {
        self.change(receipt.conversation, |row| {
            if receipt.user != self.me {
                row.peer_delivered = row.peer_delivered.max(receipt.delivered_up_to);
                row.peer_seen = row.peer_seen.max(receipt.seen_up_to);
            } else if receipt.seen_up_to > row.confirmed_seen {
                row.confirmed_seen = receipt.seen_up_to;
                self.raise_seen(row, receipt.seen_up_to)?;
                // The mark may have passed messages that are not stored.
                if !row.is_encrypted && (row.unread > 0 || Some(row.seen) < self.last_id(row)?) {
                    row.ask_list();
                }
            }
            Ok(())
        })
    }

    /// Continues a channel after this entry. Entries that are skipped may have changed any message.
    fn skip_to(&self, row: &mut Row, seq: u64) -> Result<()> {
        if seq > row.group_seq && !row.is_encrypted {
            row.group_seq = seq;
            self.drop_history(row)?;
        }
        Ok(())
    }

    pub(crate) fn store_channel_gap(&self, channel: u64) -> Result<()> {
        self.change(channel, |row| {
            if row.is_encrypted {
                Ok(())
            } else {
                self.drop_history(row)
            }
        })
    }

    /// Stores the position that the transaction's events have reached.
    pub(crate) fn store_cursor(&self, state: &State) -> Result<()> {
        let before = self.cursor()?.unwrap_or_default();
        for (channel, seq) in state
            .channels
            .iter()
            .filter(|(id, seq)| before.channels.get(id) != Some(seq))
        {
            self.change(*channel, |row| self.skip_to(row, *seq))?;
        }
        self.set("cursor", state)
    }

    /// Takes a restore of the cluster, after which every history has a gap.
    pub(super) fn store_restore(&self, server_ms: u64, is_own_cluster: bool) -> Result<()> {
        self.doubt_all(server_ms, is_own_cluster)?;
        self.store_gap()
    }

    /// Drops the plain messages, whose deletions may be lost. Decrypted messages have no other copy, and stay.
    pub(crate) fn store_gap(&self) -> Result<()> {
        self.forget_account()?;
        self.begin_scan()?;
        self.change_all(|row| {
            row.is_deleted = false;
            if row.is_encrypted {
                (row.revalidated_ms, row.revalidated_to, row.invalidations) =
                    (0, 0, row.invalidations + 1);
                row.ask_list();
                return self.drop_details(row.id);
            }
            self.drop_history(row)
        })
    }

    /// Drops a group that the backend has deleted. Its queued messages get the server's refusal.
    pub(crate) fn store_group_deletion(&self, group: u64) -> Result<()> {
        self.change(group, |row| {
            for table in ["messages", "ciphertexts", "mls", "drafts", "unverified"] {
                self.execute(
                    &format!("DELETE FROM {table} WHERE conversation = ?"),
                    [row.key()],
                )?;
            }
            self.drop_details(group)?;
            *row = Row {
                id: group,
                is_deleted: true,
                is_encrypted: row.is_encrypted,
                invalidations: row.invalidations + 1,
                ..Row::default()
            };
            Ok(())
        })
    }
}
