//! Reads single messages of a conversation exactly as HISTORY shows them, for the features that refer to
//! messages by id.

use chat_proto::{
    codec::{self, Encoding},
    event::{Header, Kind},
    frame,
    ids::{ConversationId, MsgId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use crate::{
    access::{GroupAccess, Join, Reader, Stored, visible},
    features::{
        channels::rows::{Index, index},
        groups::rows::{GroupHead, group_head, group_log},
        operations::rows::{Log, Target},
        permissions::earlier,
    },
    rows::family,
    shard::keys::{self, Head, Values},
    store::{ReadRows, Unreadable},
};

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
            first_id: earlier::join_id(rows, user, conversation)?,
            first_seq: head.oldest(),
            reader: Reader::owner(rows, user, head.operation_seq)?,
            is_fanned_out: false,
        })
    }

    /// A group at its home.
    pub(crate) fn of_group(rows: &'a S, access: &GroupAccess, user: UserId) -> Self {
        let (group, join) = (access.id, Join::of(access));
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

    /// The message with this id, unless HISTORY omits it.
    pub(crate) fn find(&self, msg_id: MsgId) -> Result<Option<frame::Event>, Unreadable> {
        seq_of(self.rows, &self.target(msg_id))?.map_or(Ok(None), |seq| self.at(seq))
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
            && !earlier::has_text(self.rows, group, header)?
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

const fn is_message(header: &Header) -> bool {
    !matches!(header.kind, Kind::GroupChange) && !header.is_operation()
}

/// The number of the event with the target's id, if its log still has it.
pub(crate) fn seq_of(rows: &impl Values, target: &Target) -> Result<Option<u64>, Unreadable> {
    let posting = |key| Ok(rows.header(&key)?.map(|it| keys::word(&it, 0)));
    let (conversation, msg_id) = (target.conversation, target.msg_id);
    match target.log {
        Log::Inbox(inbox) => {
            match posting(keys::posting(inbox, family::INCOMING, conversation, msg_id))? {
                None => posting(keys::posting(inbox, family::OWN, conversation, msg_id)),
                found => Ok(found),
            }
        }
        Log::Group(group) => {
            if let Some(seq) = posting(index(group, Index::Messages, msg_id))? {
                return Ok(Some(seq));
            }
            let head: GroupHead = rows.load(&group_head(group))?.unwrap_or_default();
            let seq = earlier::first_seq_from(rows, group, head.seq, msg_id)?;
            let header = rows.header(&group_log(group, seq))?;
            Ok((header.and_then(|it| Header::stored_msg_id(&it)) == Some(msg_id)).then_some(seq))
        }
    }
}

/// The header of the message with this number in a log.
pub(crate) fn header_at(
    rows: &impl Values,
    log: Log,
    seq: u64,
) -> Result<Option<Header>, Unreadable> {
    let header = rows.header(&log.event(seq))?.map(|it| Header::decode(&it));
    let damaged = |error| Unreadable(format!("event {:?}: {error}", log.event(seq)));
    Ok(header.transpose().map_err(damaged)?.filter(is_message))
}

/// The bytes that are left in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    encoding: Encoding,
    used: usize,
}

impl Space {
    pub(crate) const fn new(encoding: Encoding) -> Self {
        Self { encoding, used: 0 }
    }

    /// Takes the space for an event, and returns whether it fits. The first one always does.
    pub(crate) fn take(&mut self, event: &frame::Event) -> bool {
        let is_first = self.used == 0;
        self.used += codec::event_len(self.encoding, event);
        is_first || self.used <= EVENT_BATCH_BYTES
    }
}
