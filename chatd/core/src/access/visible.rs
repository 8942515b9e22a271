//! Turns a stored event into what one reader may see of it: erasures mask it, later operations change it,
//! and a group's member sees messages from before the join only if the group shared them.

#![expect(
    clippy::disallowed_methods,
    reason = "this module opens stored events for all others"
)]

use std::ops::Deref;

use bytes::{Bytes, BytesMut};
use chat_proto::{
    body::Body,
    event::{Event, Header, Kind},
    frame::{self, event::What},
    ids::{GroupId, MsgId, UserId},
    overlay::placeholder,
};

use super::authorize::GroupAccess;
use super::{masks, overlay};
use crate::base::codec::Codec;
use crate::base::plant::is_planted;
use crate::replication::store::{Key, ReadRows, Row, Unreadable};
use crate::schema::rows::channel::{Index, hiding_key, index_key};
use crate::schema::rows::keys::Values;
use crate::schema::rows::log::Log;
use crate::schema::rows::{erasure, family};

/// An event as a log stores it. Its content is released only through [`visible`].
#[derive(Clone, Debug)]
pub(crate) struct Stored(pub(super) Event);

impl Stored {
    /// Opens a row of an inbox or of a group's log.
    pub(crate) fn new(key: &Key, row: &Row) -> Result<Self, Unreadable> {
        let inbox_seq = if key.family == family::EVENT {
            key.number(0)
        } else {
            0
        };
        let body = row.body.as_ref();
        let body = body.ok_or_else(|| Unreadable(format!("event {key:?} has lost its body")))?;
        let event = Event::from_row(inbox_seq, &row.header, body);
        event
            .map(Self)
            .map_err(|error| Unreadable(format!("event {key:?}: {error}")))
    }

    /// Reads and opens a row that an index says exists.
    pub(crate) fn read(rows: &impl ReadRows, key: &Key) -> Result<Self, Unreadable> {
        let row = rows.get(key)?;
        Self::new(
            key,
            &row.ok_or_else(|| Unreadable(format!("event {key:?} is missing")))?,
        )
    }

    pub(crate) const fn header(&self) -> &Header {
        &self.0.header
    }

    pub(crate) const fn inbox_seq(&self) -> u64 {
        self.0.inbox_seq
    }
}

/// The reader of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    /// The owner of an inbox.
    Owner {
        user: UserId,
        /// Events from this number on have no overlay, except as `has_deletions` says.
        operation_seq: u64,
        /// The shard has deleted something, so any group's message may have an overlay. Before feature level 5,
        /// hiding a message of an earlier membership did not raise `operation_seq`.
        has_deletions: bool,
        has_erasures: bool,
        has_deleted_groups: bool,
    },
    /// A member who reads a group's log.
    Member {
        group: GroupId,
        user: UserId,
        join: Join,
    },
    /// The export of a user's own messages in a channel, or with the user 0 an announcement or a report.
    Log { group: GroupId, user: UserId },
}

/// The entry of a group's log with which a member joined. Only an authorized action yields it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Join {
    pub(crate) seq: u64,
    pub(crate) id: i64,
    /// The member may also read what precedes the join.
    pub(crate) sees_earlier: bool,
    _authorized: (),
}

impl Join {
    pub(crate) fn of(access: &GroupAccess) -> Self {
        let (seq, id) = match is_planted!(ReadsBeforeJoin) {
            false => (access.member.joined_seq, access.member.joined_id),
            true => (1, 0),
        };
        Self {
            seq,
            id,
            sees_earlier: access.member.sees_earlier,
            _authorized: (),
        }
    }

    /// The lowest id that the member may read.
    pub(crate) const fn first_id(&self) -> i64 {
        if self.sees_earlier { 0 } else { self.id }
    }
}

impl Reader {
    /// The owner of an inbox, whose head row has this `operation_seq`.
    pub(crate) fn owner(
        rows: &impl ReadRows,
        user: UserId,
        operation_seq: u64,
    ) -> Result<Self, Unreadable> {
        let state = erasure::load_state(rows)?;
        Ok(Self::Owner {
            user,
            operation_seq,
            has_deletions: state.deletions > 0,
            has_erasures: state.has_erasures,
            has_deleted_groups: state.has_deleted_groups,
        })
    }

    /// The masks of this reader's shard.
    pub(crate) const fn masks<'a, V: Values>(&self, rows: &'a V) -> masks::Masks<'a, V> {
        let has_deleted_groups = !matches!(
            self,
            Self::Owner {
                has_deleted_groups: false,
                ..
            }
        );
        masks::Masks {
            has_deleted_groups,
            ..masks::of(rows)
        }
    }

    /// Whether any user was erased, so that masks have to be looked up.
    pub(crate) fn has_erasures(&self, rows: &impl ReadRows) -> Result<bool, Unreadable> {
        match self {
            Self::Owner { has_erasures, .. } => Ok(*has_erasures),
            Self::Member { .. } | Self::Log { .. } => Ok(erasure::load_state(rows)?.has_erasures),
        }
    }
}

/// An event as one reader may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visible {
    event: Event,
    is_hidden: bool,
}

/// Shows a stored event to a reader.
pub(crate) fn visible(
    rows: &impl ReadRows,
    reader: &Reader,
    Stored(mut event): Stored,
) -> Result<Visible, Unreadable> {
    let (masks, has_erasures) = (reader.masks(rows), reader.has_erasures(rows)?);
    if has_erasures && is_of_deleted_group(&masks, &event)? {
        return Ok(withheld(event));
    }
    let is_erased = has_erasures && masks.event(&mut event)?;
    let (log, user) = match *reader {
        // Even the newest edit is checked, because its message may have expired.
        Reader::Owner {
            operation_seq,
            has_deletions,
            ..
        } if event.inbox_seq >= operation_seq
            && (!has_deletions || event.header.group().is_none())
            && !is_erased
            && !event.header.is_operation() =>
        {
            return Ok(Visible {
                event,
                is_hidden: false,
            });
        }
        Reader::Owner { user, .. } => (Log::Inbox(user.key()), user),
        Reader::Member { join, .. } if event.header.group_seq < join.seq && !join.sees_earlier => {
            return Ok(withheld(event));
        }
        Reader::Member { group, user, .. } | Reader::Log { group, user } => {
            (Log::Group(group), user)
        }
    };
    let mut shown = overlay::apply(rows, log, user, &event, is_erased)?;
    if let Reader::Member { group, join, .. } = *reader {
        let whole = |shown: Option<frame::Event>| shown.map_or_else(|| frame_of(&event), Ok);
        let has_hidden = |msg_id| match has_erasures {
            true => rows.has(&hiding_key(rows, group, user, msg_id)?),
            false => rows.has(&index_key(group, Index::HiddenBy(user), msg_id)),
        };
        if event.header.is_operation() {
            shown = Some(of_known_message(
                whole(shown)?,
                join.first_id(),
                has_hidden,
            )?);
        } else if event.header.kind != Kind::GroupChange && has_hidden(event.header.msg_id)? {
            shown = Some(hide(whole(shown)?));
        }
    }
    Ok(Visible {
        is_hidden: shown.as_ref().is_some_and(|shown| shown.hidden),
        event: match shown {
            Some(shown) => event.overlaid(&shown),
            None => event,
        },
    })
}

/// Whether an event was deleted with its group. Another shard's clock can date an operation after that deletion.
fn is_of_deleted_group(
    masks: &masks::Masks<'_, impl Values>,
    event: &Event,
) -> Result<bool, Unreadable> {
    let deleted = 1..=masks.deleted_through(event.header.conversation)?;
    Ok(deleted.contains(&event.header.msg_id.0)
        || !deleted.is_empty()
            && event.header.is_operation()
            && matches!(frame_of(event)?.what, Some(What::Operation(it)) if deleted.contains(&it.target)))
}

/// Reduces an entry from before the reader's join, or of a deleted group, to its position.
fn withheld(mut event: Event) -> Visible {
    (event.header.sender, event.header.sender_name) = (UserId(0), Bytes::new());
    let nothing = frame::Event {
        hidden: true,
        ..frame::Event::default()
    };
    Visible {
        event: event.overlaid(&nothing),
        is_hidden: true,
    }
}

/// Removes the content of an operation on a message from before the reader's join, and of an edit of a
/// message that the reader has hidden. The entry itself stays, so that the reader sees no gap.
pub(super) fn of_known_message(
    mut event: frame::Event,
    joined_id: i64,
    has_hidden: impl Fn(MsgId) -> Result<bool, Unreadable>,
) -> Result<frame::Event, Unreadable> {
    if let Some(What::Operation(op)) = &event.what {
        let is_edit = matches!(op.kind, Some(frame::operation::Kind::Edited(_)));
        if op.target < joined_id || is_edit && has_hidden(MsgId(op.target))? {
            event.what = None;
        }
    }
    Ok(event)
}

pub(super) fn hide(mut event: frame::Event) -> frame::Event {
    if let Some(What::Message(message)) = &mut event.what {
        *message = placeholder(message);
    }
    (event.hidden, event.edited_ms, event.reactions) = (true, 0, Vec::new());
    event
}

pub(super) fn frame_of(event: &Event) -> Result<frame::Event, Unreadable> {
    let damaged = |error| Unreadable(format!("event {}: {error}", event.header.msg_id));
    event.to_frame().map_err(damaged)
}

impl Visible {
    /// An event that a command has just appended to an inbox, as the owner sees it. That command was
    /// authorized and has applied the blocks, and no operation can have changed the event yet.
    pub(crate) fn appended(inbox_seq: u64, header: &Header, body: &Body) -> Self {
        let (header, body) = (header.clone(), body.clone());
        Self {
            event: Event {
                inbox_seq,
                header,
                body,
            },
            is_hidden: false,
        }
    }

    /// Whether pages omit the event, because the reader has deleted it for themselves or joined later.
    pub(crate) const fn is_hidden(&self) -> bool {
        self.is_hidden
    }

    pub(crate) fn to_frame(&self) -> Result<frame::Event, Unreadable> {
        frame_of(&self.event)
    }
}

impl Deref for Visible {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.event
    }
}

/// Events on their way to a session, each of which was visible to its user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VisibleEvents(Vec<Event>);

impl VisibleEvents {
    /// The events that another node's leader has sent, or that a test has made up.
    #[must_use]
    pub const fn unchecked(events: Vec<Event>) -> Self {
        Self(events)
    }

    pub(crate) fn push(&mut self, visible: Visible) {
        if self.0.is_empty() {
            // Most sessions get one event in a pass.
            self.0.reserve_exact(1);
        }
        self.0.push(visible.event);
    }
}

impl From<Vec<Visible>> for VisibleEvents {
    fn from(events: Vec<Visible>) -> Self {
        Self(events.into_iter().map(|it| it.event).collect())
    }
}

impl Deref for VisibleEvents {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        &self.0
    }
}

impl Codec for VisibleEvents {
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Vec::take(from).map(Self::unchecked)
    }
}
