//! Carries a channel's newest events through the shards of its members, where the join position of each
//! member is applied last.

use bytes::{Bytes, BytesMut};
use chat_proto::{
    body::SCHEME_MESSAGE,
    event::{Event, Header},
    frame::{self, event::What, operation::Kind},
    ids::{ConversationId, GroupId, MsgId, UserId},
};

use super::masks;
use super::visible::{Reader, Stored, frame_of, hide, of_known_message, visible};
use crate::base::codec::Codec;
use crate::replication::store::{ReadRows, Unreadable};
use crate::schema::rows::channel::Membership;
use crate::schema::rows::erasure;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::progress::progress;

/// An event that a channel's home has announced. Its content is released only to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announced(Event);

/// An [`Announced`] event, decoded once for all members of a shard.
#[derive(Clone, Debug)]
pub(crate) struct Decoded(frame::Event);

impl Announced {
    pub(crate) fn new(
        rows: &impl ReadRows,
        group: GroupId,
        stored: Stored,
    ) -> Result<Self, Unreadable> {
        let user = UserId(0);
        let shown = visible(rows, &Reader::Log { group, user }, stored.clone())?;
        if shown.body == stored.0.body || stored.0.body.scheme != SCHEME_MESSAGE {
            return Ok(Self(Event::clone(&shown)));
        }
        // Only the current text leaves the home. Each member counts the reactions from later entries.
        let current = shown.to_frame()?;
        let current = frame::Event {
            as_of_seq: if current.deleted {
                current.as_of_seq
            } else {
                0
            },
            what: current.what,
            edited_ms: current.edited_ms,
            deleted: current.deleted,
            ..frame::Event::default()
        };
        Ok(Self(Event::clone(&shown).overlaid(&current)))
    }

    pub(crate) const fn header(&self) -> &Header {
        &self.0.header
    }

    pub(crate) const fn content_bytes(&self) -> usize {
        self.0.body.content.len()
    }

    /// The bytes of the event in a protobuf frame.
    pub(crate) fn frame_bytes(&self) -> usize {
        self.0.proto_len()
    }

    /// Whether the event deletes or edits a message, or is an operation that cannot be read.
    pub(crate) fn may_remove_text(&self) -> bool {
        let keeps_texts = |what| matches!(what, What::Operation(op) if matches!(op.kind, Some(Kind::Reacted(_) | Kind::Pinned(_))));
        self.0.header.is_operation()
            && !self
                .decode()
                .and_then(|it| it.0.what)
                .is_some_and(keeps_texts)
    }

    /// Returns `None` if the event is corrupt. Members then read from the home, which reports that.
    pub(crate) fn decode(&self) -> Option<Decoded> {
        frame_of(&self.0).ok().map(Decoded)
    }

    /// Like [`Self::decode`], but also `None` if an erasure in a member's shard has overtaken the announcement. The same
    /// holds for an edit or a deletion if retention there may have removed the record that a member has hidden its message.
    pub(crate) fn decode_in_shard(&self, rows: &impl ReadRows) -> Option<Decoded> {
        if self.may_remove_text() && progress(rows).ok()?.expired_through > 0 {
            return None;
        }
        if erasure::load_state(rows).ok()?.has_erasures {
            let mut masked = self.0.clone();
            masks::of(rows).event(&mut masked).ok()?;
            if masked != self.0 {
                return None;
            }
        }
        self.decode()
    }
}

impl Decoded {
    /// The event as a member sees it, or `None` if it precedes that member's join. The member's inbox is
    /// in `rows`. A message that is only now announced cannot have been hidden, so `is_new` saves a read.
    pub(crate) fn for_member(
        self,
        rows: &impl ReadRows,
        user: UserId,
        membership: &Membership,
        is_new: bool,
    ) -> Result<Option<frame::Event>, Unreadable> {
        let Self(event) = self;
        if event.group_seq < membership.joined_seq {
            return Ok(None);
        }
        let conversation = ConversationId(event.conversation);
        let has_hidden = |msg_id| {
            let target = Target::new(Log::Inbox(user.key()), conversation, msg_id);
            rows.has(&target.key())
        };
        if matches!(event.what, Some(What::Message(_)))
            && !is_new
            && has_hidden(MsgId(event.msg_id))?
        {
            return Ok(Some(hide(event)));
        }
        of_known_message(event, membership.first_id(), has_hidden).map(Some)
    }
}

impl Codec for Announced {
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        Event::take(from).map(Self)
    }
}
