//! Reads single messages of a conversation exactly as HISTORY shows them, for the features that refer to
//! messages by id.

use chat_proto::{
    frame,
    ids::{ConversationId, MsgId, UserId},
};

use super::locate::{self, find_seq, is_message};
use crate::access::{GroupAccess, Join, Reader, Stored, visible};
use crate::base::level::Feature;
use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::rows::group::load_join_id;
use crate::schema::rows::keys::{self, Head, Values};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::progress::progress;
use crate::schema::rows::settings::has_feature;

/// One user's view of a conversation in one log.
pub(crate) struct Transcript<'a, S> {
    pub(crate) rows: &'a S,
    pub(crate) log: Log,
    pub(crate) conversation: ConversationId,
    pub(crate) user: UserId,
    /// The lowest id that the user reads from this log.
    pub(crate) first_id: i64,
    first_seq: u64,
    reader: Reader,
    /// The log is that of a group whose members get their events in their inboxes.
    is_fanned_out: bool,
}

impl<'a, S: ReadRows> Transcript<'a, S> {
    /// A conversation in the user's inbox.
    pub(crate) fn of_inbox(
        rows: &'a S,
        user: UserId,
        conversation: ConversationId,
    ) -> Result<Self, Unreadable> {
        let head: Head = rows.load(&keys::head(user.key()))?.unwrap_or_default();
        Ok(Self {
            rows,
            log: Log::Inbox(user.key()),
            conversation,
            user,
            first_id: load_join_id(rows, user.key(), conversation)?,
            first_seq: head.oldest(),
            reader: Reader::owner(rows, user, head.operation_seq)?,
            is_fanned_out: false,
        })
    }

    /// A group at its home.
    pub(crate) fn of_group(rows: &'a S, access: &GroupAccess, user: UserId) -> Self {
        let group = access.id;
        let join = Join::of(access);
        Self {
            rows,
            log: Log::Group(group),
            conversation: group.into(),
            user,
            first_id: join.first_id().max(access.row.deleted_through + 1),
            first_seq: if join.sees_earlier { 1 } else { join.seq },
            reader: Reader::Member { group, user, join },
            is_fanned_out: !access.row.channel,
        }
    }

    pub(crate) const fn target(&self, msg_id: MsgId) -> Target {
        Target::new(self.log, self.conversation, msg_id)
    }

    /// Whether a read at a group's home can continue in the user's inbox.
    pub(crate) fn can_ask_inbox(&self) -> Result<bool, Unreadable> {
        Ok(self.is_fanned_out && has_feature(self.rows, Feature::Outlines)?)
    }

    /// Whether only the user's inbox can show a message, because it may have expired at the home or be from an
    /// earlier membership.
    pub(crate) fn defers_to_inbox(&self, msg_id: MsgId) -> Result<bool, Unreadable> {
        if !self.can_ask_inbox()? {
            return Ok(false);
        }
        if msg_id.0 < self.first_id {
            return Ok(self.user.0 != 0);
        }
        Ok(match find_seq(self.rows, &self.target(msg_id))? {
            // A join from before feature level 4 has no id.
            Some(seq) => seq < self.first_seq,
            None => progress(self.rows)?.expired_through > 0,
        })
    }

    /// Whether the user may have hidden a message before feature level 4, which only the inbox has recorded.
    pub(crate) const fn may_lack_hidings(&self) -> bool {
        matches!(self.reader, Reader::Member { join, .. } if join.id == 0 && !join.sees_earlier)
    }

    /// The message with this id, unless HISTORY omits it.
    pub(crate) fn find(&self, msg_id: MsgId) -> Result<Option<frame::Event>, Unreadable> {
        find_seq(self.rows, &self.target(msg_id))?.map_or(Ok(None), |seq| self.at(seq))
    }

    /// The message with this number in the log, unless HISTORY omits it. It has no `what` if the log lacks its
    /// current text.
    pub(crate) fn at(&self, seq: u64) -> Result<Option<frame::Event>, Unreadable> {
        let key = self.log.event(seq);
        let Some(row) = self.rows.get(&key)?.filter(|_| seq >= self.first_seq) else {
            return Ok(None);
        };
        let stored = Stored::new(&key, &row)?;
        let header = stored.header();
        if !is_message(header) || header.msg_id.0 < self.first_id {
            return Ok(None);
        }
        if let (Log::Group(group), true) = (self.log, self.is_fanned_out)
            && !locate::has_text(self.rows, group, header)?
        {
            return Ok(Some(frame::Event::default()));
        }
        let shown = visible(self.rows, &self.reader, stored)?;
        if shown.is_hidden() {
            return Ok(None);
        }
        let mut event = shown.to_frame()?;
        if self.is_fanned_out {
            // The operations that follow reach the member's inbox, whose numbers are not those of the log.
            event.as_of_seq = 0;
        }
        Ok(Some(event))
    }
}
