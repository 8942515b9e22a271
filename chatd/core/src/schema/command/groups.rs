//! The command that changes a group, and the outbox entries that carry a group's events to its members.

use bytes::Bytes;
use chat_proto::{
    frame::group_change::Kind,
    ids::{GroupId, MsgId, UserId},
};

use super::mls::MlsOp;
use super::sanction::SanctionChange;
use super::veto::Veto;
use crate::base::level::Feature;
use crate::schema::rows::group::GroupHead;
use crate::schema::rows::keys::{Avatar, NameOrigin};

/// The command that creates or changes a group. Creation is an operation on the group that
/// `GroupId::of(actor, op_id)` names.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupOp {
    /// The actor's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The user who performs the operation.
    #[prost(fixed64, tag = "2")]
    pub actor: u64,
    /// The actor's name.
    #[prost(string, tag = "3")]
    pub actor_name: String,
    /// The op id, 16 bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub op_id: Bytes,
    /// The group that is created or changed.
    #[prost(fixed64, tag = "5")]
    pub group: u64,
    /// The kind of change, a `chat_proto::frame::group_change::Kind`.
    #[prost(int32, tag = "6")]
    pub change: i32,
    /// The group's name, in a creation or a renaming.
    #[prost(string, tag = "7")]
    pub name: String,
    /// The members concerned. Removals and role changes carry only ids, and the body has the names.
    #[prost(message, repeated, tag = "8")]
    pub members: Vec<chat_proto::frame::Member>,
    /// Digest of the decoded fields.
    #[prost(fixed64, tag = "9")]
    pub digest: u64,
    /// The same as `Send::exceeded_limit`. Such an operation names no members.
    #[prost(uint32, tag = "10")]
    pub exceeded_limit: u32,
    /// For an addition, the users whom the body omits because they were already members when it was
    /// proposed, in the order of `members`.
    #[prost(fixed64, repeated, tag = "11")]
    pub left_out: Vec<u64>,
    /// Whether a creation makes a channel. It is false until the cluster is finalized.
    #[prost(bool, tag = "25")]
    pub channel: bool,
    /// The server API asks, so the actor needs no membership and has the rights of an owner.
    #[prost(bool, tag = "30")]
    pub by_server: bool,
    /// The MLS commit or request to join. It is absent until the cluster is finalized.
    #[prost(message, optional, tag = "44")]
    pub mls: Option<MlsOp>,
    /// The creator may create no further group. A retry still gets its first answer.
    #[prost(bool, tag = "50")]
    pub is_over_group_limit: bool,
    /// The permissions to set, in a creation or in an operation without a kind.
    #[prost(message, optional, tag = "70")]
    pub permissions: Option<chat_proto::frame::GroupPermissions>,
    /// The addition is the actor's own join of an open group.
    #[prost(bool, tag = "71")]
    pub is_join: bool,
    /// The ban or mute of the one user in `members`. A new ban is a removal, and the others have no kind.
    #[prost(message, optional, tag = "72")]
    pub sanction: Option<SanctionChange>,
    /// The removal is a step of the group's deletion.
    #[prost(bool, tag = "73")]
    pub deletes: bool,
    /// What the operation sets beside the name.
    #[prost(message, optional, tag = "74")]
    pub data: Option<GroupData>,
    /// In an import, the lowest id of the change. Otherwise it is 0.
    #[prost(int64, tag = "75")]
    pub imported_id: i64,
    /// The session has applied the app's hook or the actor's mute.
    #[prost(bool, tag = "76")]
    pub is_checked: bool,
    /// The session's refusal. Such an operation has no body.
    #[prost(message, optional, boxed, tag = "77")]
    pub veto: Option<Box<Veto>>,
    /// The change gets an imported id if the group's newest event has one. It needs feature level 6.
    #[prost(bool, tag = "90")]
    pub follows_import: bool,
    /// The step of a deletion is not the first, and so must not delete a new group with the same id.
    #[prost(bool, tag = "100")]
    pub continues_deletion: bool,
    /// The removal names users who are no members. It makes no event, and only keeps them from joining.
    #[prost(bool, tag = "110")]
    pub bars_join: bool,
    /// The removal may take the last owner, because a restore lacks the owners who came later.
    #[prost(bool, tag = "111")]
    pub may_orphan: bool,
    /// The member whose ban or mute a restore repeats, or 0.
    #[prost(fixed64, tag = "112")]
    pub author: u64,
}

/// An outbox entry that delivers a group message to the members in the destination shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupMessage {
    /// The group, whose roster lists the recipients.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// The message's number in the group's log.
    #[prost(uint64, tag = "2")]
    pub group_seq: u64,
    /// The id that the group's home has assigned. It is the same in every inbox.
    #[prost(int64, tag = "3")]
    pub msg_id: i64,
    /// The member who sent the message.
    #[prost(fixed64, tag = "4")]
    pub sender: u64,
    /// The sender's name.
    #[prost(string, tag = "5")]
    pub sender_name: String,
}

/// An outbox entry that delivers a group change. The destination adds members, then delivers the event to
/// all members, then removes members.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GroupChanged {
    /// The event, or `None` in an entry that only carries more of `joined` or `left`.
    #[prost(message, optional, tag = "1")]
    pub event: Option<GroupMessage>,
    /// The app of the group and all its members.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The group's name from now on.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The users of the destination shard who join.
    #[prost(message, repeated, tag = "4")]
    pub joined: Vec<chat_proto::frame::Member>,
    /// The users of the destination shard who leave or are removed.
    #[prost(fixed64, repeated, tag = "5")]
    pub left: Vec<u64>,
    /// The group whose roster changes.
    #[prost(fixed64, tag = "6")]
    pub group: u64,
    /// Whether the group is a channel. Every entry then has the event, for those whom it names.
    #[prost(bool, tag = "25")]
    pub channel: bool,
    /// In a channel, whether the next entry carries more of the same change.
    #[prost(bool, tag = "26")]
    pub is_continued: bool,
    /// Whether the group is encrypted.
    #[prost(bool, tag = "44")]
    pub encrypted: bool,
    /// If present, `joined` lists all members in a range of inbox keys, and there is no event.
    #[prost(message, optional, tag = "60")]
    pub list: Option<CompleteList>,
    /// In a channel, the `group_seq` of the previous change for this destination. It is absent before
    /// feature level 4.
    #[prost(uint64, optional, tag = "61")]
    pub previous_seq: Option<u64>,
    /// The id of the change if those who join may read what precedes it, and otherwise 0.
    #[prost(int64, tag = "70")]
    pub earlier_before_id: i64,
    /// The picture from now on, unless the group is a channel.
    #[prost(message, optional, boxed, tag = "80")]
    pub avatar: Option<Box<Avatar>>,
    /// The origin of the name.
    #[prost(message, optional, tag = "100")]
    pub name_origin: Option<NameOrigin>,
}

/// What makes the `joined` of a [`GroupChanged`] a complete list of members.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CompleteList {
    /// The lowest inbox key that the list covers.
    #[prost(fixed64, tag = "1")]
    pub first: u64,
    /// The highest inbox key that the list covers.
    #[prost(fixed64, tag = "2")]
    pub last: u64,
    /// The id of each member's join, which tells an erased account from a later one with its name.
    #[prost(int64, repeated, tag = "3")]
    pub joined_ids: Vec<i64>,
}

impl GroupOp {
    /// The two users and the number of the one-to-one conversation that this operation creates, if it creates one.
    pub(crate) fn direct(&self) -> Option<([UserId; 2], u32)> {
        let number = self.mls.as_ref().map(|it| it.direct).filter(|it| *it > 0)?;
        let peer = self.members.first().map_or(self.actor, |it| it.user);
        Some(([self.actor, peer].map(UserId), number))
    }

    /// The id of that conversation.
    pub(crate) fn direct_id(&self) -> Option<GroupId> {
        let ([actor, peer], number) = self.direct()?;
        Some(GroupId::of_direct(actor, peer, number))
    }

    /// The picture that the operation sets, which is empty for a removal.
    pub(crate) fn avatar_url(&self) -> Option<&str> {
        self.data.as_ref()?.avatar_url.as_deref()
    }

    /// Whether the operation is a creation, an addition or a join.
    pub(crate) fn adds_members(&self) -> bool {
        [Kind::Created, Kind::Added]
            .map(i32::from)
            .contains(&self.change)
    }

    pub(crate) fn deletes_earlier_names(&self) -> bool {
        self.data
            .as_ref()
            .is_some_and(|it| it.deletes_earlier_names)
    }

    /// The texts that a user makes others read, each with the name of its field. Any text can be a member's name.
    pub(crate) fn public_texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let reason = self
            .sanction
            .as_ref()
            .filter(|it| !it.lift)
            .map(|it| ("reason", &*it.reason));
        let adds = self.adds_members() && !self.is_join;
        let members = self
            .members
            .iter()
            .filter(move |_| adds || reason.is_some());
        let all = [("group_name", &*self.name)]
            .into_iter()
            .chain(self.avatar_url().map(|it| ("group_avatar_url", it)))
            .chain(reason)
            .chain(members.map(|it| ("member", &*it.name)));
        all.filter(|(_, text)| !text.is_empty() && !self.by_server)
    }

    /// The app's own id of the group that the backend creates.
    pub(crate) fn external_id(&self) -> Option<&str> {
        self.data
            .as_ref()
            .filter(|_| self.by_server)?
            .external_id
            .as_deref()
    }

    /// The newest feature that the operation needs, unless every level has it.
    pub(crate) fn feature(&self) -> Option<Feature> {
        let encryption = self.mls.as_ref().map(|_| Feature::Encryption);
        let channels = self.channel.then_some(Feature::Channels);
        let permissions =
            (self.permissions.is_some() || self.is_join).then_some(Feature::Permissions);
        let moderation = (self.sanction.is_some() || self.deletes).then_some(Feature::Moderation);
        let directory = self.data.as_ref().map(|_| Feature::Directory);
        let import = (self.imported_id != 0).then_some(Feature::Import);
        [
            encryption,
            channels,
            permissions,
            moderation,
            directory,
            import,
            self.avatar_url().map(|_| Feature::Extras),
            (self.is_checked
                || self.deletes_earlier_names()
                || self.permissions.is_some_and(|it| it.moderate != 0))
            .then_some(Feature::PublicTexts),
            self.follows_import.then_some(Feature::Backend),
            self.continues_deletion.then_some(Feature::KeyedDeletion),
            (self.bars_join || self.may_orphan || self.author != 0).then_some(Feature::Removals),
        ]
        .into_iter()
        .flatten()
        .max_by_key(|it| it.since())
    }
}

/// What an operation sets of a group beside its name. Users can set only the picture.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupData {
    /// The app's own id, in a creation. It cannot change.
    #[prost(string, optional, tag = "1")]
    pub external_id: Option<String>,
    /// Replaces the custom data.
    #[prost(string, optional, tag = "2")]
    pub custom: Option<String>,
    /// The renaming deletes all names that the group has had.
    #[prost(bool, tag = "3")]
    pub deletes_earlier_names: bool,
    /// Replaces the picture. An empty URL removes it.
    #[prost(string, optional, tag = "4")]
    pub avatar_url: Option<String>,
}

/// The id of a group's change that is part of an import, which follows the group's newest event. It is `None`
/// once the group has an event that was not imported.
pub(crate) fn imported_id_of(op: &GroupOp, head: &GroupHead) -> Option<MsgId> {
    let id = MsgId(op.imported_id.max(head.msg_id + 1));
    ((op.imported_id != 0 || op.follows_import) && id.is_imported()).then_some(id)
}
