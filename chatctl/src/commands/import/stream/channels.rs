//! The channels of Stream Chat, with their members and read marks.

use serde::Deserialize;

use super::fields::{InChannel, Rest, UserField, any_text, build_cid, name_of, optional_id};
use crate::commands::import::{
    record::{Name, Place, or_default},
    service::{Access, Archive, Channel, Member, Role, optional_time},
    time::Time,
};

#[derive(Deserialize)]
pub(super) struct ChannelRecord {
    #[serde(default, deserialize_with = "optional_id")]
    cid: Option<Name>,
    #[serde(default, rename = "type", deserialize_with = "or_default")]
    kind: String,
    #[serde(default, deserialize_with = "optional_id")]
    id: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    member_ids: Vec<Name>,
    #[serde(default, deserialize_with = "any_text")]
    name: String,
    #[serde(default, deserialize_with = "any_text")]
    image: String,
    created_by: Option<UserField>,
    #[serde(default, deserialize_with = "or_default")]
    frozen: bool,
    #[serde(default, deserialize_with = "or_default")]
    disabled: bool,
    #[serde(default, deserialize_with = "or_default")]
    cooldown: u32,
    #[serde(default, deserialize_with = "or_default")]
    member_count: usize,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) members: Vec<MemberRecord>,
    #[serde(default, deserialize_with = "or_default")]
    banned_users: Vec<Name>,
    #[serde(default, deserialize_with = "optional_time")]
    created_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    updated_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    last_message_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    truncated_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    hide_messages_before: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    deleted_at: Option<Time>,
    #[serde(flatten)]
    rest: Rest,
}

impl ChannelRecord {
    pub(super) fn channel_id(&self) -> Option<Name> {
        build_cid(
            self.cid.as_ref(),
            &self.kind,
            self.id.as_ref(),
            &self.member_ids,
        )
    }

    pub(super) fn into_channel(self, id: &Name, archive: &mut Archive, place: &Place) -> Channel {
        let banned = Member {
            role: Some(Role::Excluded),
            ..Member::default()
        };
        let members = self
            .member_ids
            .into_iter()
            .map(|it| (it, Member::default()));
        let banned = self.banned_users.into_iter().map(|it| (it, banned));
        Channel {
            name: self.name,
            avatar_url: Some(self.image),
            creator: self.created_by.map(|it| it.add_to(archive, place)),
            created: self.created_at,
            as_of: self.updated_at.max(self.last_message_at),
            is_dated: self.last_message_at.is_some(),
            // Who else can read a channel depends on the app's permissions and teams, which no export has.
            access: Some(Access::Private),
            is_distinct: id.0.contains(":!members-"),
            is_large: id.0.starts_with("livestream:"),
            is_frozen: self.frozen,
            is_deleted: self.deleted_at.is_some() || self.disabled,
            has_custom_data: self.rest.has_custom_data(),
            slow_mode_seconds: self.cooldown,
            hidden_until: self.truncated_at.max(self.hide_messages_before),
            member_count: self.member_count,
            members: members.chain(banned).collect(),
            ..Channel::default()
        }
    }
}

#[derive(Deserialize)]
pub(super) struct MemberRecord {
    user_id: Option<Name>,
    user: Option<UserField>,
    #[serde(default, deserialize_with = "or_default")]
    role: String,
    #[serde(default, deserialize_with = "or_default")]
    channel_role: String,
    #[serde(default, deserialize_with = "or_default")]
    is_moderator: bool,
    #[serde(default, deserialize_with = "or_default")]
    banned: bool,
    #[serde(default, deserialize_with = "or_default")]
    shadow_banned: bool,
    #[serde(default, deserialize_with = "or_default")]
    invited: bool,
    #[serde(default, deserialize_with = "or_default")]
    deleted_messages: Vec<Name>,
    #[serde(default, deserialize_with = "optional_time")]
    invite_accepted_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    invite_rejected_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    created_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    deleted_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    hide_messages_before: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    last_read: Option<Time>,
    #[serde(flatten)]
    channel: InChannel,
}

impl MemberRecord {
    pub(super) fn channel_id(&self) -> Option<Name> {
        self.channel.id()
    }

    pub(super) fn user_name(&self) -> Option<Name> {
        name_of(self.user_id.as_ref(), self.user.as_ref())
    }

    fn role(&self) -> Role {
        let is_pending = self.invited && self.invite_accepted_at.is_none();
        let has_declined = self.invite_rejected_at > self.invite_accepted_at;
        let is_banned = self.banned || self.shadow_banned;
        if is_pending || has_declined || is_banned || self.deleted_at.is_some() {
            Role::Excluded
        } else if self.is_moderator
            || self.channel_role == "channel_moderator"
            || self.role == "moderator"
        {
            Role::Admin
        } else {
            Role::Member
        }
    }

    pub(super) fn add_to(self, channel: &mut Channel, archive: &mut Archive, place: &Place) {
        let (name, role) = (self.user_name().unwrap_or_default(), self.role());
        if let Some(user) = self.user {
            user.add_to(archive, place);
        }
        let member = channel.members.entry(name.clone()).or_default();
        member.role = Some(member.role.map_or(role, |it| it.min(role)));
        member.joined = self.created_at;
        channel.as_of = channel.as_of.max(self.created_at);
        if member.role != Some(Role::Excluded) {
            channel.hidden_until = channel.hidden_until.max(self.hide_messages_before);
            channel.hidden.extend(self.deleted_messages);
        }
        channel.reads.extend(self.last_read.map(|it| (name, it)));
    }
}

#[derive(Deserialize)]
pub(super) struct ReadRecord {
    user_id: Option<Name>,
    user: Option<UserField>,
    #[serde(default, deserialize_with = "optional_time")]
    last_read: Option<Time>,
    #[serde(flatten)]
    channel: InChannel,
}

impl ReadRecord {
    pub(super) fn channel_id(&self) -> Option<Name> {
        self.channel.id()
    }

    pub(super) fn user_name(&self) -> Option<Name> {
        name_of(self.user_id.as_ref(), self.user.as_ref())
    }

    pub(super) fn add_to(self, channel: &mut Channel) {
        let time = self.last_read.unwrap_or(Time(0));
        channel.reads.extend(self.user_name().map(|it| (it, time)));
    }
}
