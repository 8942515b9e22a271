//! The copies of a conversation's description, members, pins and reply counts, which serve calls without a connection.

use std::ops::RangeInclusive;

use chat_client::Thread;
use chat_wire::frame::{Member, group_change::Kind};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Db, lock,
    records::{Row, Stored},
    to_json, with_checksum,
};
use crate::error::{ChatError, Result};

pub(crate) const GROUP: &str = "group";
pub(crate) const PINS: &str = "pins";

impl Db<'_> {
    pub(crate) fn detail<T: DeserializeOwned>(
        &self,
        conversation: u64,
        name: &str,
    ) -> Result<Option<T>> {
        let sql = "SELECT body FROM details WHERE conversation = ? AND name = ?";
        let json: Option<String> = self.bodies(sql, (conversation.cast_signed(), name))?.pop();
        json.map_or(Ok(None), |it| {
            serde_json::from_str(&it).map_err(ChatError::corrupt)
        })
    }

    pub(crate) fn has_current_detail(&self, conversation: u64, name: &str) -> Result<bool> {
        let sql = "SELECT 1 FROM details WHERE conversation = ? AND name = ? AND NOT is_stale";
        Ok(self
            .number(sql, (conversation.cast_signed(), name))?
            .is_some())
    }

    pub(crate) fn store_detail(
        &self,
        conversation: u64,
        name: &str,
        value: &impl Serialize,
    ) -> Result<()> {
        let sql = "INSERT INTO details VALUES (?1, ?2, 0, ?3) ON CONFLICT DO UPDATE SET is_stale = 0, body = ?3 WHERE is_stale OR body != ?3";
        self.execute(sql, (conversation.cast_signed(), name, to_json(value)))
    }

    /// How often this process has seen a conversation's details change. An answer may be outdated if that has
    /// risen since its request.
    pub(crate) fn detail_changes(&self, conversation: u64) -> u64 {
        let changes = lock(&self.store.detail_changes);
        changes.get(&conversation).copied().unwrap_or(0)
    }

    fn count_detail_change(&self, conversation: u64) {
        *lock(&self.store.detail_changes)
            .entry(conversation)
            .or_default() += 1;
    }

    pub(super) fn outdate_detail(&self, conversation: u64, name: &str) -> Result<()> {
        self.count_detail_change(conversation);
        let sql = "UPDATE details SET is_stale = 1 WHERE conversation = ? AND name = ?";
        self.execute(sql, (conversation.cast_signed(), name))
    }

    pub(crate) fn drop_details(&self, conversation: u64) -> Result<()> {
        self.count_detail_change(conversation);
        ["details", "members", "reply_counts"]
            .iter()
            .try_for_each(|table| {
                self.execute(
                    &format!("DELETE FROM {table} WHERE conversation = ?"),
                    [conversation.cast_signed()],
                )
            })
    }

    /// Up to `limit` stored members from this id on.
    pub(crate) fn members(&self, group: u64, from: u64, limit: u32) -> Result<Vec<Member>> {
        let sql =
            "SELECT body FROM members WHERE conversation = ? AND user >= ? ORDER BY user LIMIT ?";
        self.bodies(sql, (group.cast_signed(), from.cast_signed(), limit))
    }

    /// Stores some members, or all of them.
    pub(crate) fn store_members(
        &self,
        group: u64,
        members: &[Member],
        is_whole: bool,
    ) -> Result<()> {
        if is_whole {
            self.execute(
                "DELETE FROM members WHERE conversation = ?",
                [group.cast_signed()],
            )?;
        }
        members.iter().try_for_each(|it| {
            self.execute(
                "REPLACE INTO members VALUES (?, ?, ?)",
                (
                    group.cast_signed(),
                    it.user.cast_signed(),
                    with_checksum(it),
                ),
            )
        })
    }

    pub(super) fn changes_me(&self, event: &Stored, kinds: [Kind; 2]) -> bool {
        event.notice().is_some_and(|it| {
            kinds.contains(&it.kind()) && it.members.iter().any(|it| it.user == self.me)
        })
    }

    /// Applies a change of a group to its copies.
    pub(super) fn follow_notice(&self, row: &Row, event: &Stored) -> Result<()> {
        let Some(change) = event.notice() else {
            return Ok(());
        };
        let mut stored = Vec::new();
        for member in &change.members {
            stored.extend(
                self.members(row.id, member.user, 1)?
                    .into_iter()
                    .filter(|it| it.user == member.user),
            );
        }
        if matches!(change.kind(), Kind::Added | Kind::Left | Kind::Removed) {
            self.outdate_detail(row.id, GROUP)?;
        }
        match change.kind() {
            _ if self.changes_me(event, [Kind::Left, Kind::Removed]) => self.drop_details(row.id),
            Kind::Left | Kind::Removed => change.members.iter().try_for_each(|it| {
                // An erasure takes its user out of every group.
                self.recheck_name(it.user)?;
                self.execute(
                    "DELETE FROM members WHERE conversation = ? AND user = ?",
                    [row.key(), it.user.cast_signed()],
                )
            }),
            // A list that has never been read stays empty.
            Kind::Added if self.members(row.id, 0, 1)?.is_empty() => Ok(()),
            Kind::Added => self.store_members(row.id, &change.members, false),
            Kind::Unspecified if change.mls.is_some() => Ok(()),
            kind => {
                if let (Kind::Role, [known], [changed]) =
                    (kind, &mut stored[..], &change.members[..])
                {
                    known.role = changed.role;
                    self.store_members(row.id, &stored, false)?;
                }
                self.outdate_detail(row.id, GROUP)
            }
        }
    }

    /// Replaces the counts of the threads whose roots are in a range.
    pub(crate) fn store_reply_counts(
        &self,
        conversation: u64,
        roots: RangeInclusive<i64>,
        threads: &[Thread],
    ) -> Result<()> {
        let key = conversation.cast_signed();
        self.execute(
            "DELETE FROM reply_counts WHERE conversation = ? AND root BETWEEN ? AND ?",
            [key, *roots.start(), *roots.end()],
        )?;
        threads.iter().try_for_each(|it| {
            let last_reply = it.last_reply.as_ref().map_or(0, |it| it.event.msg_id);
            self.execute(
                "REPLACE INTO reply_counts VALUES (?, ?, ?, ?)",
                [key, it.root, it.replies.cast_signed(), last_reply],
            )
        })
    }

    /// The replies that were not deleted. The server's count helps where the stored history may have a gap.
    pub(crate) fn replies(&self, row: &Row, root: i64) -> Result<u32> {
        let sql = "SELECT coalesce(counted.replies, 0) + (SELECT count(*) FROM messages INDEXED BY threads
                WHERE conversation = ?1 AND thread = ?2 AND thread != 0 AND id > coalesce(counted.last_reply, 0) AND is_shown AND NOT is_deleted)
            FROM (SELECT 1) LEFT JOIN reply_counts AS counted ON ?3 AND counted.conversation = ?1 AND counted.root = ?2";
        let may_have_gap = row.complete_from.is_none_or(|it| it > root);
        Ok(self
            .column(sql, (row.key(), root, may_have_gap))?
            .pop()
            .unwrap_or(0))
    }
}
