//! The messages of Stream Chat, with their reactions and attachments.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::fields::{InChannel, Rest, UserField, any_text, name_of, optional_id};
use crate::{
    commands::import::{
        plan::Plan,
        record::{Name, Place, or_default},
        service::{Archive, Attachment, Omission, Post, Vote, optional_time},
        time::Time,
    },
    failure::Failure,
};

/// The reactions of Stream's own components, with the short names of their emoji.
const REACTION_NAMES: [(&str, &str); 5] = [
    ("like", "+1"),
    ("love", "heart"),
    ("haha", "joy"),
    ("wow", "open_mouth"),
    ("sad", "cry"),
];

#[derive(Deserialize)]
pub(super) struct ReactionRecord {
    message_id: Option<Name>,
    #[serde(rename = "type")]
    kind: String,
    user_id: Option<Name>,
    user: Option<UserField>,
}

impl ReactionRecord {
    fn vote(&self) -> Option<Vote> {
        let known = REACTION_NAMES.iter().find(|it| it.0 == self.kind);
        Some(Vote {
            kind: known.map_or(&*self.kind, |it| it.1).to_owned(),
            user: name_of(self.user_id.as_ref(), self.user.as_ref())?,
        })
    }

    pub(super) fn add_to(
        self,
        archive: &mut Archive,
        place: &Place,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        match self.vote().zip(self.message_id) {
            Some((vote, message)) => archive.add_reaction(&message, &vote, plan),
            None => plan.malformed(place, "a reaction needs a `message_id` and a `user_id`"),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AttachmentRecord {
    #[serde(deserialize_with = "any_text")]
    asset_url: String,
    #[serde(deserialize_with = "any_text")]
    image_url: String,
    #[serde(deserialize_with = "any_text")]
    thumb_url: String,
    #[serde(deserialize_with = "any_text")]
    og_scrape_url: String,
    #[serde(deserialize_with = "any_text")]
    title: String,
    #[serde(deserialize_with = "any_text")]
    fallback: String,
    #[serde(deserialize_with = "any_text")]
    mime_type: String,
    /// Some clients write it as a text.
    file_size: Value,
}

impl AttachmentRecord {
    fn into_attachment(self) -> Attachment {
        let first = |texts: Vec<String>| texts.into_iter().find(|it| !it.is_empty());
        let size = self.file_size.as_u64();
        Attachment {
            url: first(vec![self.asset_url, self.image_url, self.thumb_url]).unwrap_or_default(),
            name: first(vec![self.title, self.fallback]).unwrap_or_default(),
            mime_type: self.mime_type,
            size_bytes: size
                .or_else(|| self.file_size.as_str()?.parse().ok())
                .unwrap_or(0),
        }
    }
}

/// The type of a message. An unknown one is an error, because it may restrict who reads the message.
#[derive(Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    #[serde(alias = "")]
    Regular,
    Reply,
    System,
    Deleted,
    Ephemeral,
    Error,
}

#[derive(Deserialize)]
pub(super) struct MessageRecord {
    id: Name,
    #[serde(default, rename = "type", deserialize_with = "or_default")]
    kind: Kind,
    user_id: Option<Name>,
    user: Option<UserField>,
    pub(super) created_at: Time,
    #[serde(default, deserialize_with = "optional_time")]
    updated_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    deleted_at: Option<Time>,
    #[serde(default, deserialize_with = "or_default")]
    text: String,
    #[serde(default, deserialize_with = "or_default")]
    attachments: Vec<AttachmentRecord>,
    #[serde(default, deserialize_with = "optional_id")]
    parent_id: Option<Name>,
    #[serde(default, deserialize_with = "optional_id")]
    quoted_message_id: Option<Name>,
    #[serde(
        default,
        alias = "mentioned_users_ids",
        deserialize_with = "or_default"
    )]
    mentioned_users: Vec<UserField>,
    #[serde(default, deserialize_with = "or_default")]
    latest_reactions: Vec<ReactionRecord>,
    #[serde(default, deserialize_with = "or_default")]
    reaction_counts: BTreeMap<String, u32>,
    pinned: Option<bool>,
    #[serde(default, deserialize_with = "optional_time")]
    pinned_at: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    pin_expires: Option<Time>,
    pinned_by: Option<UserField>,
    #[serde(default, deserialize_with = "optional_id")]
    pinned_by_id: Option<Name>,
    #[serde(default, deserialize_with = "optional_id")]
    poll_id: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    shadowed: bool,
    #[serde(default, deserialize_with = "or_default")]
    pending: bool,
    #[serde(default, deserialize_with = "or_default")]
    deleted_for_me: bool,
    #[serde(default, deserialize_with = "or_default")]
    restricted_visibility: Vec<Name>,
    #[serde(flatten)]
    channel: InChannel,
    #[serde(flatten)]
    rest: Rest,
}

impl MessageRecord {
    pub(super) fn channel_id(&self) -> Option<Name> {
        self.channel.id()
    }

    fn omission(&self) -> Option<Omission> {
        // Only its author sees a message of these types.
        let is_for_all = !matches!(self.kind, Kind::Ephemeral | Kind::Error)
            && !(self.shadowed || self.pending || self.deleted_for_me)
            && self.restricted_visibility.is_empty();
        if self.deleted_at.is_some() || self.kind == Kind::Deleted {
            Some(Omission::Deleted)
        } else {
            (!is_for_all).then_some(Omission::Restricted)
        }
    }

    pub(super) fn add_to(
        self,
        archive: &mut Archive,
        channel: Name,
        place: &Place,
        plan: &mut Plan<'_>,
    ) -> Result<(), Failure> {
        let omission = self.omission();
        let Some(from) = self
            .user
            .map(|it| it.add_to(archive, place))
            .or(self.user_id)
        else {
            return plan.malformed(place, "a message needs a `user`");
        };
        let is_pinned = self.pinned.unwrap_or(self.pinned_at.is_some())
            && self.pin_expires.is_none_or(|it| it > plan.now);
        let pinner = name_of(self.pinned_by_id.as_ref(), self.pinned_by.as_ref());
        let (files, previews): (Vec<_>, Vec<_>) =
            (self.attachments.into_iter()).partition(|it| it.og_scrape_url.is_empty());
        let mentions = self.mentioned_users.into_iter();
        let post = Post {
            id: self.id,
            channel,
            time: self.created_at,
            updated: self.updated_at,
            omission,
            text: self.text,
            attachments: files
                .into_iter()
                .map(AttachmentRecord::into_attachment)
                .collect(),
            thread: self.parent_id,
            quoted: self.quoted_message_id,
            mentions: mentions.map(|it| it.add_to(archive, place)).collect(),
            votes: self
                .latest_reactions
                .iter()
                .filter_map(ReactionRecord::vote)
                .collect(),
            vote_count: self.reaction_counts.values().map(|it| *it as usize).sum(),
            pinned_by: is_pinned.then(|| pinner.unwrap_or_else(|| from.clone())),
            from,
            previews: previews.len(),
            has_poll: self.poll_id.is_some(),
            has_custom_data: self.rest.has_custom_data(),
        };
        archive.add_post(place, post, plan)
    }
}
