//! Checks the records of an import, and stores them in the spool in the order of their upload.
//!
//! A key is a letter and some names, each followed by a tab, which no name contains.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use chat_wire::limits::{
    AVATAR_URL_BYTES, DISPLAY_NAME_BYTES, EMOJI_BYTES, GROUP_CUSTOM_BYTES, NAME_BYTES, PINS,
    PROFILE_CUSTOM_BYTES, REACTIONS,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    record::{Ban, Group, Message, Name, Place, Read, Record, User},
    requests::{self, BATCH, BATCH_BYTES, Terms},
    spool::{Cursor, Spool},
    time::Time,
};
use crate::{failure::Failure, output, server_api::Api};

pub(super) const USERS: &str = "u";
/// The users whom the import bans.
pub(super) const BANS: &str = "b";
pub(super) const GROUPS: &str = "g";
/// By conversation, time and position in the input.
pub(super) const MESSAGES: &str = "m";
/// The line and the time of each message that has an id, by conversation and id.
const IDS: &str = "i";
/// The messages that have a reply, by conversation and id.
pub(super) const PARENTS: &str = "p";
/// By conversation and user.
pub(super) const READS: &str = "r";
/// The groups that the server has refused, by conversation.
pub(super) const REFUSED: &str = "x";
/// The messages of Stream Chat or Sendbird that wait for their channels, by id.
pub(super) const STAGED: &str = "s";
/// The reactions that wait for those messages, by message, emoji and user.
pub(super) const STAGED_REACTIONS: &str = "e";
/// The parts that the server validates, by position in the input.
const PARTS: &str = "c";
/// The pinned messages of each conversation.
const PINNED: &str = "n";
/// The most admins of one group.
pub(super) const MAX_ADMINS: usize = 500;
/// The most reactions in one request.
pub(super) const MAX_REACTIONS: usize = 10_000;
/// 2 January 1980.
pub(super) const EARLIEST: Time = Time(315_619_200_000_000);
/// The most malformed records that are named before the import ends.
const MAX_ERRORS: usize = 20;

/// What the input has.
#[derive(Default, Serialize)]
pub(super) struct Counts {
    users: u64,
    groups: u64,
    pub(super) messages: u64,
    reactions: u64,
    reads: u64,
    /// Entries that are not messages of a user, such as notices that somebody has joined.
    pub(super) skipped: u64,
    oldest_ms: Option<u64>,
    pub(super) newest_ms: Option<u64>,
    /// The time of the source's newest message, which can be one that is left out.
    #[serde(skip)]
    pub(super) latest_ms: Option<u64>,
    pins: u64,
    bans: u64,
    /// Files to which the messages only link.
    pub(super) remote_files: u64,
    /// Public channels that are not open, because some users of the source could not join them.
    pub(super) closed_channels: u64,
    /// What else the source has and the import lacks, by its kind.
    left_out: BTreeMap<&'static str, usize>,
}

impl Counts {
    /// The time of the newest message, which stands for that of the export.
    pub(super) fn as_of_ms(&self) -> Option<u64> {
        self.newest_ms.max(self.latest_ms)
    }

    pub(super) fn leave_out(&mut self, kind: &'static str, count: usize) {
        if count > 0 {
            let total = self.left_out.entry(kind).or_default();
            *total = total.saturating_add(count);
        }
    }

    /// Counts pins that the server has not stored as left out.
    pub(super) fn take_back_pins(&mut self, count: usize) {
        self.pins = self.pins.saturating_sub(count as u64);
        self.leave_out("pins", count);
    }

    /// Shortens a list, and counts the rest as left out.
    pub(super) fn truncate<T>(&mut self, kind: &'static str, list: &mut Vec<T>, most: usize) {
        self.leave_out(kind, list.len().saturating_sub(most));
        list.truncate(most);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            users,
            groups,
            messages,
            reactions,
            reads,
            skipped,
            ..
        } = self;
        write!(
            f,
            "{users} users, {groups} groups, {messages} messages, {reactions} reactions and {reads} read marks"
        )?;
        if let Some((oldest, newest)) = self.oldest_ms.zip(self.newest_ms) {
            write!(
                f,
                ", from {} to {}",
                output::time(oldest),
                output::time(newest)
            )?;
        }
        if self.pins > 0 {
            write!(f, "; {} messages are pinned", self.pins)?;
        }
        if self.bans > 0 {
            write!(f, "; {} users are banned", self.bans)?;
        }
        if self.remote_files > 0 {
            write!(
                f,
                "; {} files are still at the old service",
                self.remote_files
            )?;
        }
        if self.closed_channels > 0 {
            write!(
                f,
                "; {} public channels are not open, because guests could join them",
                self.closed_channels
            )?;
        }
        for (kind, count) in &self.left_out {
            write!(f, "; {count} {kind} are left out")?;
        }
        if *skipped > 0 {
            write!(f, "; {skipped} other entries are left out")?;
        }
        Ok(())
    }
}

/// The part of a key that names a conversation: a group, or else the two users.
pub(super) fn conversation(user: &Name, other: Option<&Name>, group: Option<&Name>) -> String {
    match (group, other.unwrap_or(user)) {
        (Some(group), _) => format!("\t{}\t", group.0),
        (None, other) => format!("{}\t{}\t", user.min(other).0, user.max(other).0),
    }
}

impl Message {
    pub(super) fn conversation(&self) -> String {
        conversation(&self.from, self.to.as_ref(), self.group.as_ref())
    }

    fn users(&self) -> impl Iterator<Item = &Name> {
        let reactors = self.reactions.iter().flat_map(|it| &it.users);
        let others = reactors.chain(&self.to).chain(&self.pinned_by);
        others.chain([&self.from])
    }
}

impl Read {
    pub(super) fn key(&self) -> String {
        format!(
            "{READS}{}{}",
            conversation(&self.user, self.with.as_ref(), self.group.as_ref()),
            self.user.0
        )
    }
}

/// The records that have been read so far.
pub(super) struct Plan<'a> {
    pub(super) spool: Spool<'a>,
    pub(super) terms: Terms,
    pub(super) counts: Counts,
    /// The users who have written, received, pinned or reacted to a message, or are banned.
    pub(super) names: BTreeSet<Name>,
    id_prefix: String,
    pub(super) now: Time,
    errors: usize,
    parts: u64,
}

type Checked = Result<(), String>;

fn at_most(field: &str, count: usize, unit: &str, limit: usize) -> Checked {
    if count > limit {
        return Err(format!(
            "`{field}` has {count} {unit}, and the limit is {limit}"
        ));
    }
    Ok(())
}

pub(super) fn check_names<'a>(field: &str, names: impl IntoIterator<Item = &'a Name>) -> Checked {
    if names
        .into_iter()
        .any(|Name(it)| it.is_empty() || it.len() > NAME_BYTES || it.contains(char::is_control))
    {
        return Err(format!(
            "`{field}` must have 1 to {NAME_BYTES} bytes without control characters"
        ));
    }
    Ok(())
}

fn check_user(user: &User) -> Checked {
    let len = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    check_names("name", [&user.name])?;
    at_most(
        "display_name",
        len(&user.display_name),
        "bytes",
        DISPLAY_NAME_BYTES,
    )?;
    at_most(
        "avatar_url",
        len(&user.avatar_url),
        "bytes",
        AVATAR_URL_BYTES,
    )?;
    at_most("custom", len(&user.custom), "bytes", PROFILE_CUSTOM_BYTES)
}

impl<'a> Plan<'a> {
    pub(super) fn new(spool: Spool<'a>, terms: Terms, id_prefix: String) -> Self {
        Self {
            spool,
            terms,
            counts: Counts::default(),
            names: BTreeSet::new(),
            id_prefix,
            now: terms
                .now_ms
                .map_or_else(Time::now, |ms| Time(ms * 1000 + 999)),
            parts: 0,
            errors: 0,
        }
    }

    /// Takes a record, or names it if it is malformed. A later user or read mark replaces an earlier one.
    pub(super) fn add(&mut self, place: &Place, mut record: Record) -> Result<(), Failure> {
        let checked = match &mut record {
            Record::User(user) => check_user(user),
            Record::Group(group) => self.check_group(group),
            Record::Message(message) => self.check_message(message),
            Record::Read(read) => check_names("user", [&read.user])
                .and(self.check_target("with", read.with.as_ref(), &mut read.group))
                .and(self.check_time(read.time)),
        };
        if let Err(cause) = checked {
            return self.malformed(place, &cause);
        }
        self.fit_to_server(&mut record)?;
        self.keep_part(place, &record)?;
        let (spool, counts) = (&mut self.spool, &mut self.counts);
        match record {
            Record::User(user) => {
                counts.users +=
                    u64::from(spool.put(&format!("{USERS}{}", user.name.0), &(place, &user))?)
            }
            Record::Read(read) => counts.reads += u64::from(spool.put(&read.key(), &read)?),
            Record::Group(group) => {
                counts.groups += 1;
                if !spool.put(&format!("{GROUPS}{}", group.id.0), &(place, &group))? {
                    return self.malformed(place, "an earlier group has the same `id`");
                }
            }
            Record::Message(message) => {
                self.names.extend(message.users().cloned());
                let (conversation, ms) = (message.conversation(), message.time.ms());
                if let Some(Name(id)) = &message.id {
                    let key = format!("{IDS}{conversation}{id}");
                    // Exports that overlap repeat a message with its time, and the upload skips that.
                    if let Some((line, time)) = spool.get::<(usize, Time)>(&key)?
                        && time != message.time
                    {
                        let cause = format!("line {line} has the same `id` with another `time`");
                        return self.malformed(place, &cause);
                    }
                    spool.put(&key, &(place.line, message.time))?;
                }
                for parent in message.reply_to.iter().chain(&message.thread) {
                    spool.put(
                        &format!("{PARENTS}{conversation}{}", parent.0),
                        &Value::Null,
                    )?;
                }
                // An optional message is the last of its millisecond, so that the others keep their ordinals.
                spool.put(
                    &format!(
                        "{MESSAGES}{conversation}{ms:012x}{}{:03x}{:010x}",
                        u8::from(message.optional),
                        message.time.0 % 1000,
                        counts.messages
                    ),
                    &(place, &message),
                )?;
                counts.messages += 1;
                counts.reactions += message
                    .reactions
                    .iter()
                    .map(|it| it.users.len() as u64)
                    .sum::<u64>();
                counts.oldest_ms = Some(counts.oldest_ms.unwrap_or(ms).min(ms));
                counts.newest_ms = counts.newest_ms.max(Some(ms));
            }
        }
        Ok(())
    }

    /// Leaves out the roles and pins that the server cannot take.
    fn fit_to_server(&mut self, record: &mut Record) -> Result<(), Failure> {
        let is_complete = self.terms.is_complete();
        match record {
            Record::Group(group) if !is_complete => {
                self.counts.truncate("roles", &mut group.admins, 0)
            }
            Record::Message(message) if !is_complete => {
                self.counts
                    .leave_out("pins", usize::from(message.pinned_by.take().is_some()));
                // That server cannot replace a reaction, and would show both forms.
                for reaction in &mut message.reactions {
                    if let Some(earlier) = reaction.replaces.take() {
                        reaction.emoji = earlier;
                    }
                }
            }
            Record::Message(message) if message.pinned_by.is_some() => {
                let key = format!("{PINNED}{}", message.conversation());
                let mut pinned: BTreeSet<String> = self.spool.get(&key)?.unwrap_or_default();
                let id = message
                    .id
                    .as_ref()
                    .map_or_else(|| format!("\t{}", self.counts.messages), |it| it.0.clone());
                let is_new = pinned.insert(id);
                if pinned.len() > PINS {
                    message.pinned_by = None;
                    self.counts.leave_out("pins", 1);
                } else {
                    self.counts.pins += u64::from(is_new);
                    self.spool.put(&key, &pinned)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Keeps the part of a record whose rules only the server knows. A text has none beyond its length.
    fn keep_part(&mut self, place: &Place, record: &Record) -> Result<(), Failure> {
        let part = match record {
            Record::User(user) => json!({"user": user}),
            Record::Group(group) => {
                json!({"group": requests::group_request(group, EARLIEST.ms(), self.terms)})
            }
            Record::Message(Message {
                content: Some(content),
                ..
            }) if content["text"].is_null()
                || content.as_object().is_some_and(|it| it.len() > 1) =>
            {
                json!({"content": content})
            }
            _ => return Ok(()),
        };
        self.parts += 1;
        let key = format!("{PARTS}{:010x}", self.parts);
        self.spool.put(&key, &(place, part)).map(drop)
    }

    /// Notes a user whom the source has deactivated, for good or until a time.
    pub(super) fn ban(
        &mut self,
        user: &Name,
        reason: &str,
        until: Option<Time>,
    ) -> Result<(), Failure> {
        let ban = Ban {
            user: user.clone(),
            reason: reason.to_owned(),
            duration_seconds: until.and_then(|it| {
                it.0.saturating_sub(self.now.0)
                    .div_ceil(1_000_000)
                    .try_into()
                    .ok()
            }),
        };
        self.names.insert(user.clone());
        self.counts.bans += u64::from(self.spool.put(&format!("{BANS}{}", user.0), &ban)?);
        Ok(())
    }

    /// Lets the server validate the records, and names those that it would refuse.
    pub(super) async fn check_at_server(&mut self, api: &Api) -> Result<(), Failure> {
        let mut cursor = Cursor::<(Place, Value)>::new(PARTS);
        loop {
            let (mut places, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
            while parts.len() < BATCH
                && bytes < BATCH_BYTES
                && let Some((place, part)) = cursor.next(&self.spool)?
            {
                bytes += part.to_string().len();
                places.push(place);
                parts.push(part);
            }
            if parts.is_empty() {
                return Ok(());
            }
            let answer = requests::post(api, "/import/check", json!({"parts": parts})).await?;
            let faults = answer["faults"].as_array().cloned().unwrap_or_default();
            for (index, place) in places.iter().enumerate() {
                if let Some(fault) = faults.iter().find(|it| it["index"] == index) {
                    self.malformed(
                        place,
                        fault["error"]["message"].as_str().unwrap_or_default(),
                    )?;
                }
            }
        }
    }

    /// Names a malformed record. It fails once there are too many to go on.
    pub(super) fn malformed(&mut self, place: &Place, cause: &str) -> Result<(), Failure> {
        output::remark(&format!("{place}: {cause}"));
        self.errors += 1;
        if self.errors >= MAX_ERRORS {
            return Err(Failure::usage(format!(
                "the input has {MAX_ERRORS} or more errors, and nothing was imported"
            )));
        }
        Ok(())
    }

    /// Checks what needs the whole input, and fails if any record was malformed.
    pub(super) fn finish(mut self) -> Result<(Spool<'a>, Counts), Failure> {
        // A malformed group would otherwise be named again for its messages.
        let (of_groups, is_clean, mut from) =
            (format!("{MESSAGES}\t"), self.errors == 0, String::new());
        while is_clean
            && let Some((place, first)) = self.spool.first::<(Place, Message)>(&of_groups, &from)?
        {
            from = format!("{MESSAGES}{}z", first.conversation());
            let Name(id) = first.group.unwrap_or_default();
            if self.spool.get::<Value>(&format!("{GROUPS}{id}"))?.is_none() {
                self.malformed(
                    &place,
                    &format!("the input has no record of the type `group` for {id:?}"),
                )?;
            }
        }
        self.check_errors()?;
        let counts = &self.counts;
        if counts.users + counts.groups + counts.messages + counts.reads == 0 {
            return Err(Failure::usage("the input has no records"));
        }
        Ok((self.spool, self.counts))
    }

    /// Fails if any record so far was malformed.
    pub(super) fn check_errors(&self) -> Result<(), Failure> {
        match self.errors {
            0 => Ok(()),
            1 => Err(Failure::usage(
                "the input has an error, and nothing was imported",
            )),
            errors => Err(Failure::usage(format!(
                "the input has {errors} errors, and nothing was imported"
            ))),
        }
    }

    fn check_time(&self, time: Time) -> Checked {
        if !(EARLIEST..=self.now).contains(&time) {
            return Err("`time` is before 1980 or in the future".into());
        }
        Ok(())
    }

    fn check_target(&self, field: &str, user: Option<&Name>, group: &mut Option<Name>) -> Checked {
        match (user, group) {
            (Some(user), None) => check_names(field, [user]),
            (None, Some(group)) => {
                group.0.insert_str(0, &self.id_prefix);
                check_names("group", [&*group])
            }
            _ => Err(format!("set either `{field}` or `group`")),
        }
    }

    fn check_group(&self, group: &mut Group) -> Checked {
        group.id.0.insert_str(0, &self.id_prefix);
        check_names("id", [&group.id])?;
        check_names("name", [&Name(group.name.clone())])?;
        check_names("owner", [&group.owner])?;
        check_names("members", &group.members)?;
        group.admins.retain(|it| *it != group.owner);
        at_most("admins", group.admins.len(), "users", MAX_ADMINS)?;
        if !group.admins.iter().all(|it| group.members.contains(it)) {
            return Err("each of `admins` must be one of `members`".into());
        }
        at_most(
            "custom",
            group.custom.as_ref().map_or(0, String::len),
            "bytes",
            GROUP_CUSTOM_BYTES,
        )?;
        group.members.push(group.owner.clone());
        group.members.sort_unstable();
        group.members.dedup();
        match group.members.len() {
            count if group.channel => {
                at_most("members", count, "users", self.terms.channel_members)?
            }
            count => at_most("members", count, "users", self.terms.group_members)
                .map_err(|it| it + ": set `channel`")?,
        }
        group.time.map_or(Ok(()), |it| self.check_time(it))
    }

    fn check_message(&self, message: &mut Message) -> Checked {
        check_names("from", [&message.from])?;
        self.check_target("to", message.to.as_ref(), &mut message.group)?;
        self.check_time(message.time)?;
        // Many sources give a root its own id as its thread.
        message
            .thread
            .take_if(|root| message.id.as_ref() == Some(root));
        check_names("mentions", &message.mentions)?;
        at_most(
            "mentions",
            message.mentions.len(),
            "users",
            self.terms.mentions,
        )?;
        at_most("reactions", message.reactions.len(), "emoji", REACTIONS)?;
        let users = || message.reactions.iter().flat_map(|it| &it.users);
        check_names("reactions.users", users())?;
        at_most("reactions", users().count(), "users", MAX_REACTIONS)?;
        check_names("pinned_by", &message.pinned_by)?;
        if message.to.as_ref().is_some_and(|to| {
            users()
                .chain(&message.pinned_by)
                .any(|it| it != to && *it != message.from)
        }) {
            return Err("only its two users can react to a direct message, or pin it".into());
        }
        if message
            .reactions
            .iter()
            .flat_map(|it| it.replaces.iter().chain([&it.emoji]))
            .any(|it| it.is_empty() || it.len() > EMOJI_BYTES || it.contains(char::is_control))
        {
            return Err(format!(
                "`reactions.emoji` must have 1 to {EMOJI_BYTES} bytes without control characters"
            ));
        }
        let content = match (message.text.take(), message.content.take()) {
            (Some(text), None) | (None, Some(Value::String(text))) => json!({"text": text}),
            (None, Some(content)) => content,
            _ => return Err("set either `text` or `content`".into()),
        };
        let parts = content.as_object().into_iter().flatten();
        let mut kinds =
            parts.filter(|(name, _)| !["fields", "more_files"].contains(&name.as_str()));
        match kinds.next().filter(|_| kinds.next().is_none()) {
            Some((kind, Value::String(text))) if kind == "text" && text.is_empty() => {
                return Err("the text is empty".into());
            }
            Some((kind, Value::String(text))) if kind == "text" => {
                // The limit includes the text's tag and length.
                let limit = self
                    .terms
                    .content_bytes
                    .saturating_sub(1 + prost::length_delimiter_len(text.len()));
                at_most("text", text.len(), "bytes", limit)
                    .map_err(|it| it + ": shorten or split it")?;
            }
            Some((kind, Value::Object(_))) if kind == "media" || kind == "custom" => {
                // The server checks the exact size. Base64 and the names of the fields add to it.
                at_most(
                    "content",
                    content.to_string().len(),
                    "bytes",
                    2 * self.terms.content_bytes,
                )?;
            }
            _ => return Err("`content` must have one of `text`, `media` and `custom`".into()),
        }
        message.content = Some(content);
        Ok(())
    }
}
