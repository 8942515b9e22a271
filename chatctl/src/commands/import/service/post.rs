//! Turns a message of Stream Chat or Sendbird into a record, within the server's limits.

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::limits::{
    CUSTOM_TYPE_BYTES, EMOJI_BYTES, MEDIA_URL_BYTES, MESSAGE_FILES, OWN_REACTIONS, REACTIONS,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Target;
use crate::commands::import::{
    fit, markup,
    plan::{Counts, MAX_REACTIONS, Plan},
    record::{Message, Name, Reaction},
    time::Time,
};

/// Why a message is left out.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::commands::import) enum Omission {
    Deleted,
    /// Only its author or some of the members could read it.
    Restricted,
    Disappearing,
    /// The service or the backend has written it, and it has no place in the conversation.
    Notice,
    Empty,
    Anonymous,
    UnknownChannel,
    DeletedChannel,
    Hidden,
    BeforeJoin,
    /// The export does not say who was a member by then.
    AfterMembers,
}

impl Omission {
    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Deleted => "deleted messages",
            Self::Restricted => "messages that not every member could read",
            Self::Disappearing => "disappearing messages",
            Self::Notice => "notices",
            Self::Empty => "messages without a text or a file",
            Self::Anonymous => "messages without an author",
            Self::UnknownChannel => "messages of channels that the export lacks",
            Self::DeletedChannel => "messages of deleted or disabled channels",
            Self::Hidden => "truncated or hidden messages",
            Self::BeforeJoin => "messages from before a member joined",
            Self::AfterMembers => "messages that are newer than the export of their channel",
        }
    }
}

/// A file that stays at the service.
#[derive(Deserialize, Serialize)]
pub(in crate::commands::import) struct Attachment {
    pub(crate) url: String,
    pub(crate) name: String,
    pub(crate) mime_type: String,
    pub(crate) size_bytes: u64,
}

impl Attachment {
    fn is_usable(&self) -> bool {
        fit::is_web_url(&self.url, MEDIA_URL_BYTES)
    }

    /// The clients show a file of another host as a link with its name.
    fn to_media(&self) -> Value {
        json!({
            "url": self.url, "size_bytes": self.size_bytes,
            "name": fit::label(&self.name, chat_wire::media::NAME_BYTES),
            "mime_type": fit::label(&self.mime_type, CUSTOM_TYPE_BYTES),
        })
    }
}

/// One user's reaction.
#[derive(Deserialize, Serialize)]
pub(in crate::commands::import) struct Vote {
    /// An emoji, or its short name.
    pub(crate) kind: String,
    pub(crate) user: Name,
}

impl Vote {
    fn emoji(&self) -> String {
        match markup::emoji(&self.kind) {
            Some(emoji) => emoji.to_owned(),
            None if emojis::get(&self.kind).is_some() => self.kind.clone(),
            None => format!(":{}:", fit::label(&self.kind, EMOJI_BYTES - 2)),
        }
    }
}

/// A message whose channel may not have been read yet.
#[derive(Deserialize, Serialize)]
pub(in crate::commands::import) struct Post {
    pub(crate) id: Name,
    pub(crate) channel: Name,
    pub(crate) from: Name,
    pub(crate) time: Time,
    pub(crate) updated: Option<Time>,
    pub(crate) omission: Option<Omission>,
    pub(crate) text: String,
    pub(crate) attachments: Vec<Attachment>,
    pub(crate) thread: Option<Name>,
    pub(crate) quoted: Option<Name>,
    pub(crate) mentions: Vec<Name>,
    pub(crate) votes: Vec<Vote>,
    /// The number of reactions that the record states. It can list fewer.
    pub(crate) vote_count: usize,
    pub(crate) pinned_by: Option<Name>,
    pub(crate) previews: usize,
    pub(crate) has_poll: bool,
    pub(crate) has_custom_data: bool,
}

impl Post {
    /// Where the message goes, or why it is left out.
    pub(super) fn find_target<'a>(
        &self,
        targets: &'a BTreeMap<Name, Target>,
    ) -> Result<&'a Target, Omission> {
        let target = targets.get(&self.channel).ok_or(Omission::UnknownChannel)?;
        let is_empty = self.text.is_empty() && !self.attachments.iter().any(Attachment::is_usable);
        let omission = (self.omission)
            .or_else(|| target.omission(&self.id, &self.from, self.time))
            .or(is_empty.then_some(Omission::Empty));
        omission.map_or(Ok(target), Err)
    }

    pub(super) fn into_message(mut self, target: &Target, plan: &mut Plan<'_>) -> Message {
        let (terms, counts) = (plan.terms, &mut plan.counts);
        counts.leave_out("previews of links", self.previews);
        counts.leave_out("polls", self.has_poll.into());
        counts.leave_out("sets of custom fields", self.has_custom_data.into());
        self.mentions.sort_unstable();
        self.mentions.dedup();
        counts.truncate("mentions", &mut self.mentions, terms.mentions);
        let content = self.take_content(terms.content_bytes, counts);
        let pair = target.pair.as_ref();
        let may_act = |it: &Name| pair.is_none_or(|(one, other)| it == one || it == other);
        let reactions = self.reactions(may_act, counts);
        let is_pinned = self.pinned_by.is_some() || target.pinned.contains(&self.id);
        let pinner = self.pinned_by.filter(may_act);
        Message {
            to: pair.map(|(one, other)| if self.from == *one { other } else { one }.clone()),
            group: pair.is_none().then_some(self.channel),
            pinned_by: is_pinned.then(|| pinner.unwrap_or_else(|| self.from.clone())),
            id: Some(self.id),
            from: self.from,
            time: self.time,
            text: None,
            content: Some(content),
            reply_to: self.quoted,
            thread: self.thread,
            mentions: self.mentions,
            reactions,
            optional: false,
        }
    }

    /// The text, or the files with the text as their caption.
    fn take_content(&mut self, content_bytes: usize, counts: &mut Counts) -> Value {
        // The limit includes the tags and lengths, which are shorter than the JSON of a file.
        let (mut free_bytes, mut files) = (content_bytes.saturating_sub(4), Vec::new());
        for file in self.attachments.iter().filter(|it| it.is_usable()) {
            let media = file.to_media();
            let bytes = media.to_string().len();
            if files.is_empty() || files.len() < MESSAGE_FILES && bytes < free_bytes / 2 {
                free_bytes = free_bytes.saturating_sub(bytes);
                files.push(media);
            }
        }
        counts.leave_out("files", self.attachments.len() - files.len());
        counts.remote_files += files.len() as u64;
        let mut text = std::mem::take(&mut self.text);
        fit::shorten(&mut text, free_bytes, counts);
        if files.is_empty() {
            return json!({"text": text});
        }
        let mut content = json!({"media": files.remove(0)});
        content["media"]["caption"] = text.into();
        if !files.is_empty() {
            content["more_files"] = files.into();
        }
        content
    }

    fn reactions(&self, may_react: impl Fn(&Name) -> bool, counts: &mut Counts) -> Vec<Reaction> {
        let votes: BTreeSet<_> = self.votes.iter().map(|it| (it.emoji(), &it.user)).collect();
        let mut users = BTreeMap::<&String, Vec<Name>>::new();
        let (mut own, mut kept) = (BTreeMap::<&Name, usize>::new(), 0);
        for (emoji, user) in votes.iter().filter(|it| may_react(it.1)) {
            let own = own.entry(user).or_default();
            let has_place = users.len() < REACTIONS || users.contains_key(emoji);
            if has_place && *own < OWN_REACTIONS && kept < MAX_REACTIONS {
                users.entry(emoji).or_default().push((*user).clone());
                (*own, kept) = (*own + 1, kept + 1);
            }
        }
        counts.leave_out("reactions", self.vote_count.max(votes.len()) - kept);
        let reactions = users.into_iter().map(|(emoji, users)| Reaction {
            emoji: emoji.clone(),
            users,
            replaces: None,
        });
        reactions.collect()
    }
}
