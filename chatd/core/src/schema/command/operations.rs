//! The command and the outbox entry of an edit, a deletion or a reaction.

use bytes::Bytes;
use chat_proto::ids::{ConversationId, GroupId, MsgId, UserId};

use super::veto::Veto;
use crate::base::level::Feature;
use crate::schema::rows::action::{Action, Verb};
use crate::schema::settings::subscription::EventKind;

/// The command that edits, deletes or reacts to a message. Its body is the `Operation` of the event.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Operation {
    /// The actor's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The op id, 16 bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub op_id: Bytes,
    /// The conversation as the actor sees it.
    #[prost(fixed64, tag = "3")]
    pub conversation: u64,
    /// Who does what to which message.
    #[prost(message, required, tag = "4")]
    pub action: Action,
    /// Digest of the conversation and the body's content.
    #[prost(fixed64, tag = "5")]
    pub digest: u64,
    /// The server API asks, so the actor needs no membership and may delete any message.
    #[prost(bool, tag = "70")]
    pub by_server: bool,
    /// The session has applied the app's hook or the actor's mute.
    #[prost(bool, tag = "71")]
    pub is_checked: bool,
    /// The session's refusal. Such an operation has no body.
    #[prost(message, optional, boxed, tag = "72")]
    pub veto: Option<Box<Veto>>,
    /// The reaction is part of an import, so it causes no webhook and takes no place in a channel's log.
    #[prost(bool, tag = "73")]
    pub is_imported: bool,
    /// The reaction is neither an emoji nor a short name, so it needs what a message needs.
    #[prost(bool, tag = "80")]
    pub is_text: bool,
    /// The pin concerns only the actor's inbox, because the peer no longer has the message.
    #[prost(bool, tag = "81")]
    pub is_local: bool,
    /// The target's id does not tell its direction, and the peer's shard has not committed it.
    #[prost(bool, tag = "82")]
    pub is_received: bool,
    /// Neither user's shard has found the target of this deletion, so the peer's may assume that it has expired.
    #[prost(bool, tag = "83")]
    pub is_expired: bool,
    /// The users whom an edit mentions and who block the actor. It needs feature level 6.
    #[prost(fixed64, repeated, tag = "90")]
    pub blockers: Vec<u64>,
    /// The shard that the target's id names has not found it, so the other user's is asked. That can only succeed if the app has
    /// moved here from a cluster with other shards.
    #[prost(bool, tag = "100")]
    pub may_have_moved: bool,
}

impl Operation {
    /// Whether the operation changes only the actor's inbox.
    pub(crate) fn is_own(&self) -> bool {
        self.action.verb() == Verb::Hide || self.is_local
    }

    /// The event of the hook that has not decided about the operation yet.
    pub(crate) fn missed_hook(&self) -> Option<EventKind> {
        match self.action.verb() {
            _ if self.is_checked || self.by_server => None,
            Verb::React if !self.is_text => Some(EventKind::BeforePublish),
            Verb::Edit | Verb::React => Some(EventKind::BeforeSend),
            _ => None,
        }
    }

    /// The newest feature that the command needs.
    pub(crate) fn feature(&self) -> Feature {
        if self.may_have_moved {
            Feature::AppMoves
        } else if self.action.withdraws || !self.blockers.is_empty() {
            Feature::Backend
        } else if self.is_text {
            Feature::PublicTexts
        } else if self.is_local {
            Feature::OwnCopies
        } else if self.action.verb().is_about_pins() {
            Feature::Pins
        } else if self.by_server || self.is_checked {
            Feature::Moderation
        } else {
            Feature::Edits
        }
    }
}

/// An outbox entry that copies a committed operation to the inboxes that hold its target.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OperationCopy {
    /// Who did what to which message.
    #[prost(message, required, tag = "1")]
    pub action: Action,
    /// The group, or the receiver of a direct message.
    #[prost(fixed64, tag = "2")]
    pub conversation: u64,
    /// The author of the target. In a direct conversation, the copy goes to this user's inbox.
    #[prost(fixed64, tag = "3")]
    pub author: u64,
    /// The operation's own id.
    #[prost(int64, tag = "4")]
    pub msg_id: i64,
    /// If not empty, the copy goes to these former members of the group instead of its members.
    #[prost(fixed64, repeated, tag = "5")]
    pub former: Vec<u64>,
    /// The target has expired at the committing shard, so each inbox checks who wrote it. `author` is
    /// then the user who must have written it, or 0 for anybody.
    #[prost(bool, tag = "6")]
    pub is_unchecked: bool,
    /// The users of the destination who have deleted the target for themselves.
    #[prost(fixed64, repeated, tag = "80")]
    pub hidden_by: Vec<u64>,
    /// The server API deletes a direct message, whichever of the two users has written it.
    #[prost(bool, tag = "81")]
    pub is_of_either_user: bool,
    /// The copy of an edit has no body, and takes the replaced text from the `former` members. Only feature level 7 writes it.
    #[prost(bool, tag = "100")]
    pub drops_text: bool,
    /// If present, the copy goes from the group's home to itself, which passes it to the former members that follow this
    /// row. Only feature level 7 writes it.
    #[prost(message, optional, boxed, tag = "101")]
    pub continues_after: Option<Box<FormerRow>>,
}

/// The key of a group's row that names a former member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FormerRow {
    /// The row's family.
    #[prost(uint32, tag = "1")]
    pub family: u32,
    /// The row's sub-key.
    #[prost(bytes = "bytes", tag = "2")]
    pub sub: Bytes,
}

impl OperationCopy {
    /// The copy of an operation that has this id, for the members or the peer.
    pub(crate) fn new(op: &Operation, conversation: u64, author: UserId, msg_id: MsgId) -> Self {
        Self {
            action: op.action.clone(),
            conversation,
            author: author.0,
            msg_id: msg_id.0,
            former: Vec::new(),
            is_unchecked: false,
            hidden_by: Vec::new(),
            is_of_either_user: false,
            drops_text: false,
            continues_after: None,
        }
    }

    /// The group, unless the target is a direct message.
    pub(crate) const fn group(&self) -> Option<GroupId> {
        ConversationId(self.conversation).group()
    }
}
