//! The stored form of conversations, messages and outbox items. Fields may be added, and a tag is never reused.

use bytes::Bytes;
use chat_client::{DetailedEvent, EventDetails, Extras, client::internal::join_content};
use chat_e2ee::Entry;
use chat_wire::frame::{self, content, event::What, group_change, operation};
use chat_wire::ids::{MSG_ID_EPOCH_MS, MSG_ID_MAX_MS, MsgId, ShardId};
use prost::Message;

use crate::error::{ChatError, Result};

/// A conversation is dropped from the list when this many whole reads of it have missed it. One read can miss a
/// conversation that moves up meanwhile.
const LIST_READS: u32 = 2;

/// The lowest message id of a time.
pub(crate) fn id_at(unix_ms: u64) -> i64 {
    MsgId::new(
        unix_ms.saturating_sub(MSG_ID_EPOCH_MS).min(MSG_ID_MAX_MS),
        ShardId(0),
        0,
    )
    .0
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Row {
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(bool, tag = "3")]
    pub(crate) is_channel: bool,
    /// It is never unset, so the server cannot make the device send plaintext.
    #[prost(bool, tag = "4")]
    pub(crate) is_encrypted: bool,
    /// Whether the two fields above are certain.
    #[prost(bool, tag = "5")]
    pub(crate) is_kind_known: bool,
    /// Whether the server's list has it.
    #[prost(bool, tag = "6")]
    pub(crate) is_listed: bool,
    /// Whether the backend has deleted the group.
    #[prost(bool, tag = "7")]
    pub(crate) is_deleted: bool,
    /// While this is above 0, only the server's list knows the name or the counts.
    #[prost(uint32, tag = "8")]
    pub(crate) list_reads_due: u32,
    #[prost(uint64, tag = "9")]
    pub(crate) unread: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) mentions: u64,
    /// The counts include the inbox up to here.
    #[prost(uint64, tag = "11")]
    pub(crate) inbox_seq: u64,
    /// The counts include a channel's log up to here.
    #[prost(uint64, tag = "12")]
    pub(crate) group_seq: u64,
    /// The user's last departure in a channel's log.
    #[prost(uint64, tag = "13")]
    pub(crate) left_seq: u64,
    #[prost(int64, tag = "14")]
    pub(crate) seen: i64,
    /// The read mark that the server has reported.
    #[prost(int64, tag = "15")]
    pub(crate) confirmed_seen: i64,
    #[prost(int64, tag = "16")]
    pub(crate) peer_delivered: i64,
    #[prost(int64, tag = "17")]
    pub(crate) peer_seen: i64,
    /// The history from this message on is stored, or is on its way as events. Earlier history can have gaps.
    #[prost(int64, optional, tag = "18")]
    pub(crate) complete_from: Option<i64>,
    /// It rises when what was read from the server no longer holds.
    #[prost(uint64, tag = "19")]
    pub(crate) invalidations: u64,
    /// The last event of an encrypted group that was processed.
    #[prost(int64, tag = "20")]
    pub(crate) decrypted_to: i64,
    /// The last of those from another user. The server counts encrypted edits and reactions as unread.
    #[prost(int64, tag = "21")]
    pub(crate) last_incoming: i64,
    /// A restore of the cluster may have lost the messages up to here, whose decrypted copies stay.
    #[prost(int64, tag = "22")]
    pub(crate) restored_to: i64,
    /// When all stored messages were last compared with the server's.
    #[prost(int64, tag = "23")]
    pub(crate) revalidated_ms: i64,
    /// How far the next comparison has come.
    #[prost(int64, tag = "24")]
    pub(crate) revalidated_to: i64,
    /// The keys of the flags that are set.
    #[prost(string, repeated, tag = "25")]
    pub(crate) flags: Vec<String>,
    /// The users whose encrypted reactions were removed after an erasure, each with a message id of that time.
    #[prost(btree_map = "fixed64, int64", tag = "26")]
    pub(crate) erased_users: std::collections::BTreeMap<u64, i64>,
    /// The beginning of the last scan of the server's list that has found it.
    #[prost(int64, tag = "27")]
    pub(crate) scan_ms: i64,
    /// The other user of an encrypted group that was created for two and has had no third member, or 0.
    #[prost(fixed64, tag = "28")]
    pub(crate) sole_other: u64,
    /// The read mark that the server has received. The server sends no receipt for a mark that changes nothing.
    #[prost(int64, tag = "29")]
    pub(crate) written_seen: i64,
    /// The last change of an encrypted group's members has removed one.
    #[prost(bool, tag = "30")]
    pub(crate) has_lost_member: bool,
    #[prost(string, tag = "40")]
    pub(crate) avatar_url: String,
}

impl Row {
    pub(crate) const fn key(&self) -> i64 {
        self.id.cast_signed()
    }

    pub(crate) const fn is_group(&self) -> bool {
        chat_wire::ids::ConversationId(self.id).group().is_some()
    }

    pub(crate) const fn ask_list(&mut self) {
        self.list_reads_due = LIST_READS;
    }

    pub(crate) fn extend_to(&mut self, id: i64) {
        self.complete_from = Some(self.complete_from.map_or(id, |it| it.min(id)));
    }

    /// Whether a copy does not say which operations it includes, which holds for one from a group's own log.
    pub(crate) const fn is_unversioned(&self, event: &frame::Event) -> bool {
        !self.is_channel && event.inbox_seq == 0
    }
}

/// An event, which is decrypted if it belongs to an encrypted group.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stored {
    #[prost(message, required, tag = "1")]
    pub(crate) entry: Entry,
    #[prost(int64, tag = "2")]
    pub(crate) thread: i64,
    /// The outbox item that it was, or 0.
    #[prost(int64, tag = "3")]
    pub(crate) outbox_number: i64,
    /// Who has reacted to an encrypted message.
    #[prost(message, repeated, tag = "4")]
    pub(crate) reactors: Vec<Reactor>,
    /// An undecryptable message that is silent is not shown, because it is most likely an edit or a reaction.
    #[prost(bool, tag = "5")]
    pub(crate) is_silent: bool,
    /// The last encrypted edits and reactions that it includes.
    #[prost(int64, repeated, tag = "6")]
    pub(crate) operations: Vec<i64>,
    /// Those that wait until an undecryptable message is restored.
    #[prost(message, repeated, tag = "7")]
    pub(crate) waiting: Vec<Entry>,
    /// In an undecryptable message, they belong to the edit that waits.
    #[prost(message, required, tag = "8")]
    pub(crate) extras: Extras,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reactor {
    #[prost(string, tag = "1")]
    pub(crate) emoji: String,
    #[prost(fixed64, tag = "2")]
    pub(crate) user: u64,
}

impl Stored {
    pub(crate) fn of(detailed: DetailedEvent) -> Self {
        Self {
            entry: Entry {
                event: detailed.event,
                ..Entry::default()
            },
            thread: detailed.details.thread,
            extras: detailed.extras,
            ..Self::default()
        }
    }

    pub(crate) fn into_detailed(self) -> DetailedEvent {
        let mut details = EventDetails::default();
        details.thread = self.thread;
        DetailedEvent::new(self.entry.event, details).with_extras(self.extras)
    }

    pub(crate) const fn id(&self) -> i64 {
        self.entry.event.msg_id
    }

    pub(crate) const fn message(&self) -> Option<&frame::Message> {
        match &self.entry.event.what {
            Some(What::Message(message)) => Some(message),
            _ => None,
        }
    }

    pub(crate) const fn operation(&self) -> Option<&frame::Operation> {
        match &self.entry.event.what {
            Some(What::Operation(operation)) => Some(operation),
            _ => None,
        }
    }

    pub(crate) const fn notice(&self) -> Option<&frame::GroupChange> {
        match &self.entry.event.what {
            Some(What::GroupChange(change)) => Some(change),
            _ => None,
        }
    }

    /// Whether a member or a device can no longer read the group after this event.
    pub(crate) fn removes_reader(&self) -> bool {
        use group_change::Kind::{Left, Removed};
        self.notice()
            .is_some_and(|it| matches!(it.kind(), Left | Removed) || !self.entry.removed.is_empty())
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.operation()
            .is_some_and(|it| matches!(it.kind, Some(operation::Kind::Deleted(_))))
    }

    /// The content of a message or an edit.
    pub(crate) fn content(&self) -> Option<&frame::Content> {
        match self.operation().and_then(|it| it.kind.as_ref()) {
            Some(operation::Kind::Edited(edited)) => edited.content.as_ref(),
            _ => self.message()?.content.as_ref(),
        }
    }

    /// The same with its extras.
    pub(crate) fn whole_content(&self) -> Option<chat_proto::frame::Content> {
        Some(join_content(self.content()?.clone(), &self.extras))
    }

    /// Applies a plain edit, deletion or reaction, unless this copy includes it. `extras` are those of the operation.
    pub(crate) fn apply(&mut self, operation: &frame::Event, extras: &Extras, me: u64) {
        let is_reaction = matches!(&operation.what, Some(What::Operation(it)) if matches!(it.kind, Some(operation::Kind::Reacted(_))));
        if chat_wire::overlay::apply(&mut self.entry.event, operation, me) && !is_reaction {
            self.extras.clone_from(extras);
        }
    }

    pub(crate) fn kind(&self) -> Option<&content::Kind> {
        self.content()?.kind.as_ref()
    }

    /// The id that the sender has chosen.
    pub(crate) fn client_id(&self) -> Option<&Bytes> {
        let id = self.message().map(|it| &it.client_msg_id);
        id.or(self.operation().map(|it| &it.op_id))
            .filter(|it| !it.is_empty())
    }

    pub(crate) fn set_client_id(&mut self, id: Bytes) {
        match &mut self.entry.event.what {
            Some(What::Message(message)) => message.client_msg_id = id,
            Some(What::Operation(operation)) => operation.op_id = id,
            _ => {}
        }
    }

    /// Whether an event from the server shows that its group is encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self.kind(), Some(content::Kind::Encrypted(_)))
            || self.notice().is_some_and(|it| it.mls.is_some())
    }

    /// Timelines omit key updates and requests for keys.
    pub(crate) fn is_shown(&self) -> bool {
        let Entry {
            added,
            removed,
            problem,
            ..
        } = &self.entry;
        match self.notice().map(|it| (it.kind(), &it.mls)) {
            Some((group_change::Kind::Unspecified, Some(mls))) => {
                mls.reset || !added.is_empty() || !removed.is_empty()
            }
            _ => problem.is_none() || !self.is_silent,
        }
    }

    /// Whether it counts as unread until it is seen, and as a mention.
    pub(crate) fn is_incoming_and_mention(&self, me: u64) -> (bool, bool) {
        let event = &self.entry.event;
        let is_message =
            self.message().is_some() || event.what.is_none() && self.entry.problem.is_some();
        let is_incoming =
            is_message && event.sender != me && !event.deleted && !event.hidden && self.is_shown();
        (
            is_incoming,
            is_incoming && self.message().is_some_and(|it| it.mentions.contains(&me)),
        )
    }
}

/// A message or an operation in the outbox.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Item {
    /// The event that it will become. It gets its client id before the first attempt, and its message id with SENT.
    #[prost(message, required, tag = "1")]
    pub(crate) stored: Stored,
    /// The ids of its last files, which are not uploaded yet.
    #[prost(fixed64, repeated, packed = "false", tag = "2")]
    pub(crate) uploads: Vec<u64>,
    // Earlier versions have used the tag 3.
    #[prost(string, optional, tag = "4")]
    pub(crate) failure: Option<String>,
    #[prost(uint32, optional, tag = "5")]
    pub(crate) code: Option<u32>,
    /// Whether the server has accepted it. It stays until its event arrives.
    #[prost(bool, tag = "6")]
    pub(crate) is_sent: bool,
    /// It was accepted before a restore of the cluster, whose backup may have it.
    #[prost(bool, tag = "7")]
    pub(crate) is_resubmission: bool,
    /// The id that it had before that restore, or 0.
    #[prost(int64, tag = "8")]
    pub(crate) former_id: i64,
    /// What the user has made of the message since it was queued.
    #[prost(message, optional, tag = "9")]
    pub(crate) edit: Option<Edit>,
    /// Those of `uploads` that have a thumbnail.
    #[prost(fixed64, repeated, tag = "10")]
    pub(crate) thumbnails: Vec<u64>,
    /// The cluster was restored after the upload of its files may have begun.
    #[prost(bool, tag = "11")]
    pub(crate) predates_restore: bool,
}

/// A new text or caption.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Edit {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) mentions: Vec<u64>,
}

impl Edit {
    /// The operation that makes this change of a message.
    pub(crate) fn of(self, old: &Stored) -> Result<frame::Edited> {
        let kind = match old.kind() {
            Some(content::Kind::Text(_)) if self.text.is_empty() => {
                return Err(ChatError::invalid("the text is empty"));
            }
            Some(content::Kind::Text(_)) => content::Kind::Text(self.text),
            Some(content::Kind::Media(media)) => content::Kind::Media(frame::MediaReference {
                caption: self.text,
                ..media.clone()
            }),
            _ => {
                return Err(ChatError::invalid(
                    "the message has no text or caption to edit",
                ));
            }
        };
        Ok(frame::Edited {
            content: Some(frame::Content { kind: Some(kind) }),
            mentions: self.mentions,
        })
    }
}

impl Item {
    /// Whether its refusal leaves open what became of an earlier attempt, which the server has forgotten.
    pub(crate) fn is_too_old(&self) -> bool {
        self.code == Some(chat_client::Code::TooOld.number().into())
    }

    /// Makes the edit a part of the message.
    pub(crate) fn apply_edit(&mut self) -> Result<()> {
        let edited = self.edit.take().map(|it| it.of(&self.stored)).transpose()?;
        if let (Some(edited), Some(What::Message(message))) =
            (edited, &mut self.stored.entry.event.what)
        {
            (message.content, message.mentions) = (edited.content, edited.mentions);
        }
        Ok(())
    }

    /// Whether it quotes this message, is in its thread, or changes it.
    pub(crate) fn refers_to(&self, id: i64) -> bool {
        let stored = &self.stored;
        let other = stored
            .message()
            .map(|it| it.reply_to)
            .or(stored.operation().map(|it| it.target));
        id != 0 && (stored.thread == id || other == Some(id))
    }

    /// Whether a restore of the cluster may have lost its uploaded files.
    pub(crate) fn may_lack_files(&self) -> bool {
        self.predates_restore
            && self.stored.message().is_some()
            && matches!(self.stored.kind(), Some(content::Kind::Media(_)))
    }

    /// The place among the message's files of the first of `uploads`.
    pub(crate) fn first_upload_index(&self) -> usize {
        (1 + self.stored.extras.more_files.len()).saturating_sub(self.uploads.len())
    }

    pub(crate) const fn number(&self) -> i64 {
        self.stored.outbox_number
    }

    pub(crate) const fn conversation(&self) -> u64 {
        self.stored.entry.event.conversation
    }
}
