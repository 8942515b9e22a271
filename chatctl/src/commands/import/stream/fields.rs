//! The users of Stream Chat, and the fields that several of its records have, in its API and in its import format.

use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny},
};
use serde_json::Value;

use crate::commands::import::{
    record::{Name, Place, or_default},
    service::{Account, Archive, FOREVER, optional_time},
    time::Time,
};

/// The standard fields that the import does not need. Stream puts an app's custom fields beside them.
const UNUSED_FIELDS: &str = "active_member_count auto_translation_enabled auto_translation_language avg_response_time \
    blocked blocked_user_ids channel_mutes command config created_at deleted_reply_count devices filter_tags hidden html \
    i18n image_labels invisible language last_active last_engaged_at member mentioned_channel mentioned_here \
    message_count message_text_updated_at mml moderation muted mutes online own_capabilities own_reactions poll \
    privacy_settings push_notifications quoted_message reaction_groups reaction_scores reply_count \
    revoke_tokens_issued_before role show_in_channel silent team teams teams_role thread_participants truncated_by";

/// The fields of a record that its type does not name.
#[derive(Deserialize)]
pub(super) struct Rest(BTreeMap<String, IgnoredAny>);

impl Rest {
    pub(super) fn has_custom_data(&self) -> bool {
        (self.0.keys()).any(|key| !UNUSED_FIELDS.split(' ').any(|it| it == key))
    }
}

/// Reads a field whose type the app chooses. It is empty unless it is a text.
pub(super) fn any_text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(Value::deserialize(from)?
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// Reads an id that is unset if it is null or empty.
pub(super) fn optional_id<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Name>, D::Error> {
    Ok(Option::<Name>::deserialize(from)?.filter(|it| !it.0.is_empty()))
}

/// The `cid` of a channel. The import format names a distinct channel only by its members.
pub(super) fn build_cid(
    cid: Option<&Name>,
    kind: &str,
    id: Option<&Name>,
    members: &[Name],
) -> Option<Name> {
    let mut members: Vec<_> = members.iter().map(|it| it.0.as_str()).collect();
    members.sort_unstable();
    match (cid, id) {
        (Some(cid), _) => Some(cid.clone()),
        _ if kind.is_empty() => None,
        (None, Some(Name(id))) => Some(Name(format!("{kind}:{id}"))),
        (None, None) if members.is_empty() => None,
        (None, None) => {
            let hash = blake3::hash(members.join("\t").as_bytes()).to_hex();
            Some(Name(format!("{kind}:!members-{}", &hash[..32])))
        }
    }
}

/// The fields by which a record names its channel.
#[derive(Deserialize)]
pub(super) struct InChannel {
    #[serde(default, alias = "channel_cid", deserialize_with = "optional_id")]
    cid: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    channel_type: String,
    #[serde(default, deserialize_with = "optional_id")]
    channel_id: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    channel_member_ids: Vec<Name>,
}

impl InChannel {
    pub(super) fn id(&self) -> Option<Name> {
        let (cid, id) = (self.cid.as_ref(), self.channel_id.as_ref());
        build_cid(cid, &self.channel_type, id, &self.channel_member_ids)
    }
}

#[derive(Deserialize)]
pub(super) struct UserRecord {
    id: Name,
    #[serde(default, deserialize_with = "any_text")]
    name: String,
    #[serde(default, deserialize_with = "any_text")]
    image: String,
    #[serde(default, deserialize_with = "or_default")]
    banned: bool,
    #[serde(default, deserialize_with = "or_default")]
    shadow_banned: bool,
    #[serde(default, deserialize_with = "optional_time")]
    ban_expires: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    deactivated_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    deleted_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    updated_at: Option<Time>,
    #[serde(flatten)]
    rest: Rest,
}

impl UserRecord {
    pub(super) fn add_to(self, archive: &mut Archive, place: &Place) -> Name {
        let ban = (self.banned || self.shadow_banned).then(|| self.ban_expires.unwrap_or(FOREVER));
        let account = Account {
            display_name: Some(self.name),
            avatar_url: Some(self.image),
            revision: self.updated_at.map_or(0, |it| it.0),
            banned_until: self.deactivated_at.map(|_| FOREVER).or(ban),
            is_deleted: self.deleted_at.is_some(),
            has_custom_data: self.rest.has_custom_data(),
        };
        archive.add_account(place, &self.id, account);
        self.id
    }
}

/// A user within another record. The API gives the whole user, and the import format only the id.
pub(super) enum UserField {
    Id(Name),
    Record(Box<UserRecord>),
}

impl<'de> Deserialize<'de> for UserField {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match Value::deserialize(from)? {
            user @ Value::Object(_) => Deserialize::deserialize(user).map(Self::Record),
            id => Name::deserialize(id).map(Self::Id),
        }
        .map_err(D::Error::custom)
    }
}

impl UserField {
    fn name(&self) -> &Name {
        match self {
            Self::Id(id) => id,
            Self::Record(user) => &user.id,
        }
    }

    pub(super) fn add_to(self, archive: &mut Archive, place: &Place) -> Name {
        match self {
            Self::Id(id) => id,
            Self::Record(user) => user.add_to(archive, place),
        }
    }
}

pub(super) fn name_of(id: Option<&Name>, user: Option<&UserField>) -> Option<Name> {
    user.map(UserField::name).or(id).cloned()
}
