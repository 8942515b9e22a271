//! Sends the records of the spool to the server API: bans, users, groups, messages, and then read marks.

use std::{collections::BTreeSet, fmt, time::Duration};

use futures_util::future::join_all;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    existing,
    plan::{self, BANS, GROUPS, MAX_REACTIONS, MESSAGES, PARENTS, READS, REFUSED, USERS},
    record::{Ban, Group, Message, Name, Place, Read, User},
    requests::{
        BATCH, BATCH_BYTES, RETRIES, Terms, call, group_request, key_of_message, next_stamp, post,
    },
    spool::{Cursor, Spool},
    time::Time,
};
use crate::{
    failure::{FAILED, Failure, USAGE},
    output,
    server_api::{Api, encode},
};

/// About the most reactions in a request, each of which takes longer than a message.
const BATCH_REACTIONS: usize = MAX_REACTIONS / 10;
const GROUPS_AT_ONCE: usize = 16;
/// The most refused records that are named.
const MAX_NAMED: u64 = 20;

/// What the server has done.
#[derive(Default, Serialize)]
pub(super) struct Done {
    stored: u64,
    duplicates: u64,
    pub(super) refused: u64,
    replies_without_parent: u64,
    /// Optional messages for which an earlier import has left no place.
    passed_over: u64,
    messages_of_refused_groups: u64,
    erased_users: u64,
    messages_of_erased_users: u64,
    groups_with_more_access: u64,
    /// The pins and reactions that are not stored, because their message is not or their user was erased.
    #[serde(skip)]
    pub(super) lost_pins: usize,
    #[serde(skip)]
    pub(super) lost_reactions: usize,
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "stored {} messages, and found {} stored already",
            self.stored, self.duplicates
        )?;
        for (count, kind) in [
            (
                self.passed_over,
                "messages that an earlier import passed over",
            ),
            (
                self.messages_of_refused_groups,
                "messages of refused groups",
            ),
            (self.erased_users, "erased users"),
            (self.messages_of_erased_users, "messages of erased users"),
        ] {
            if count > 0 {
                write!(f, "; {count} {kind} are left out")?;
            }
        }
        if self.groups_with_more_access > 0 {
            write!(
                f,
                "; {} groups keep more access than their records give, because those set `replace` to false",
                self.groups_with_more_access
            )?;
        }
        match self.replies_without_parent {
            0 => Ok(()),
            count => write!(
                f,
                "; {count} replies have no earlier parent in the input, and are plain messages"
            ),
        }
    }
}

/// The items of the next request.
#[derive(Default)]
struct Batch {
    /// Each with whether it is optional.
    items: Vec<(Place, Value, bool)>,
    bytes: usize,
    reactions: usize,
}

struct Upload<'a> {
    api: &'a Api,
    terms: Terms,
    /// The first reply takes the place of a thread's missing root.
    replaces_roots: bool,
    erased: BTreeSet<Name>,
    bar: &'a ProgressBar,
    done: Done,
    batch: Batch,
}

/// Where the upload is in a conversation.
struct Position {
    conversation: String,
    /// The newest message.
    last: Message,
    /// Its time and ordinal at the server.
    stamp: (u64, u16),
    /// The ids of the messages with its time. Exports that overlap have a message twice.
    ids: BTreeSet<Name>,
}

pub(super) async fn run(
    api: &Api,
    terms: Terms,
    replaces_roots: bool,
    newest_ms: Option<u64>,
    erased: BTreeSet<Name>,
    mut spool: Spool<'_>,
    bar: &ProgressBar,
) -> Result<Done, Failure> {
    let mut upload = Upload {
        api,
        terms,
        replaces_roots,
        erased,
        bar,
        done: Done::default(),
        batch: Batch::default(),
    };
    // The bans come first, because a resumed Slack import bans no account that exists.
    let mut bans = Cursor::<Ban>::new(BANS);
    while let Some(ban) = bans.next(&spool)? {
        if !upload.erased.contains(&ban.user) {
            let path = format!("/users/{}/sanctions/ban", encode(&ban.user.0));
            let body = json!({"reason": ban.reason, "duration_seconds": ban.duration_seconds});
            call(api, "PUT", &path, Some(body)).await?;
        }
    }
    let mut users = Cursor::<(Place, User)>::new(USERS);
    while let Some((place, user)) = users.next(&spool)? {
        upload.push("users", place, json!(user), None).await?;
    }
    upload.flush("users").await?;
    upload.groups(&mut spool, newest_ms).await?;
    upload.messages(&mut spool).await?;
    let (mut cursor, mut reads, mut is_over) = (Cursor::<Read>::new(READS), Vec::new(), false);
    while !is_over {
        match cursor.next(&spool)? {
            Some(it) if is_refused(&spool, &plan::conversation(&it.user, it.with.as_ref(), it.group.as_ref()))? => {}
            Some(it) => reads.push(json!({"user": it.user, "conversation": recipient(it.with.as_ref(), it.group.as_ref()), "up_to_ms": it.time.ms()})),
            None => is_over = true,
        }
        if reads.len() == BATCH || is_over && !reads.is_empty() {
            post(
                api,
                "/import/reads",
                json!({"reads": std::mem::take(&mut reads)}),
            )
            .await?;
        }
    }
    Ok(upload.done)
}

impl Upload<'_> {
    fn refused(&mut self, place: &Place, cause: &str) {
        self.done.refused += 1;
        if self.done.refused <= MAX_NAMED {
            self.bar
                .suspend(|| output::remark(&output::clean(&format!("{place}: {cause}"))));
        }
    }

    /// The time of the input's newest message stands for that of the export.
    async fn groups(
        &mut self,
        spool: &mut Spool<'_>,
        newest_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let mut cursor = Cursor::<(Place, Group)>::new(GROUPS);
        loop {
            let mut pending = Vec::new();
            while pending.len() < GROUPS_AT_ONCE
                && let Some((place, group)) = cursor.next(spool)?
            {
                let messages = format!(
                    "{MESSAGES}{}",
                    plan::conversation(&group.id, None, Some(&group.id))
                );
                let first = spool
                    .first::<(Place, Message)>(&messages, "")?
                    .map(|it| it.1.time.ms() - 1);
                // A group without any time must still take every message of a later import.
                let created_ms = first
                    .into_iter()
                    .chain(group.time.map(Time::ms))
                    .min()
                    .unwrap_or(plan::EARLIEST.ms());
                // A record that only adds members has no age, nor do JSON Lines without any message.
                let as_of_ms = newest_ms
                    .or(self.replaces_roots.then_some(0))
                    .filter(|_| group.replace || first.is_some())
                    .map(|ms| ms.max(created_ms));
                let (api, terms) = (self.api, self.terms);
                pending.push(async move {
                    (
                        create(api, &group, created_ms, as_of_ms, terms).await,
                        place,
                        group.id,
                    )
                });
            }
            if pending.is_empty() {
                return Ok(());
            }
            for (created, place, id) in join_all(pending).await {
                match created {
                    Err(failure) if !failure.is_transient => {
                        self.refused(
                            &place,
                            &format!("{}; the group's messages are left out", failure.message()),
                        );
                        spool.put(
                            &format!("{REFUSED}{}", plan::conversation(&id, None, Some(&id))),
                            &true,
                        )?;
                    }
                    created => self.done.groups_with_more_access += u64::from(created?),
                }
            }
        }
    }

    async fn messages(&mut self, spool: &mut Spool<'_>) -> Result<(), Failure> {
        let (mut cursor, mut position) =
            (Cursor::<(Place, Message)>::new(MESSAGES), None::<Position>);
        while let Some((place, message)) = cursor.next(spool)? {
            let (conversation, ms) = (message.conversation(), message.time.ms());
            if let Some(ended) = position.take_if(|it| it.conversation != conversation) {
                mark_as_read(spool, &ended)?;
            }
            if position.is_none() && is_refused(spool, &conversation)? {
                self.done.messages_of_refused_groups += 1;
                self.count_losses(&json!(message), false);
                self.bar.inc(1);
                continue;
            }
            let same_time = position.as_mut().filter(|it| it.last.time == message.time);
            if same_time
                .zip(message.id.as_ref())
                .is_some_and(|(it, id)| it.ids.contains(id))
            {
                self.done.duplicates += 1;
                self.bar.inc(1);
                continue;
            }
            let stamp = next_stamp(position.as_ref().map(|it| it.stamp), ms);
            self.recall_root(spool, &message).await?;
            let item = self.item(spool, &conversation, stamp.0, stamp.1, &message)?;
            self.push_message(spool, place, item, &message).await?;
            let mut ids = position
                .filter(|it| it.last.time == message.time)
                .map(|it| it.ids)
                .unwrap_or_default();
            ids.extend(message.id.clone());
            position = Some(Position {
                conversation,
                last: message,
                stamp,
                ids,
            });
        }
        if let Some(ended) = position {
            mark_as_read(spool, &ended)?;
        }
        self.flush("messages").await
    }

    /// Looks at the server for the root of a Slack reply if the export lacks it. A Slack message's id is its time.
    async fn recall_root(&self, spool: &mut Spool<'_>, reply: &Message) -> Result<(), Failure> {
        let root = reply.thread.as_ref().filter(|_| self.replaces_roots);
        let Some(root) = root.and_then(|it| it.0.parse().ok()).map(Time) else {
            return Ok(());
        };
        let key = format!("{PARENTS}{}{}", reply.conversation(), root.0);
        if spool.get::<Value>(&key)?.is_some_and(|it| !it.is_null()) {
            return Ok(());
        }
        let group = reply.group.as_ref().map(|id| format!("{GROUPS}{}", id.0));
        let group = group.map(|key| spool.get::<(Place, Group)>(&key));
        let owner = group.transpose()?.flatten().map(|it| it.1.owner);
        let reader = owner.as_ref().unwrap_or(&reply.from);
        if let Some(stamp) = existing::find_root(self.api, reader, reply, root).await? {
            spool.put(&key, &stamp)?;
        }
        Ok(())
    }

    fn is_erased(&self, name: &Value) -> bool {
        name.as_str()
            .is_some_and(|it| self.erased.contains(&Name(it.into())))
    }

    /// Counts the pin and the reactions of a message that the server has not taken.
    fn count_losses(&mut self, item: &Value, is_stored: bool) {
        let is_lost = |user: &&Value| user.is_string() && (!is_stored || self.is_erased(user));
        let reactions = item["reactions"].as_array().into_iter().flatten();
        let users = reactions.filter_map(|it| it["users"].as_array()).flatten();
        let (reactions, is_pin_lost) =
            (users.filter(is_lost).count(), is_lost(&&item["pinned_by"]));
        self.done.lost_reactions += reactions;
        self.done.lost_pins += usize::from(is_pin_lost);
    }

    /// Adds a message to the batch. An optional one with replies is sent alone, so that they know whether it exists.
    async fn push_message(
        &mut self,
        spool: &mut Spool<'_>,
        place: Place,
        item: Value,
        message: &Message,
    ) -> Result<(), Failure> {
        let id = message.id.as_ref().filter(|_| message.optional);
        match id.map(|id| format!("{PARENTS}{}{}", message.conversation(), id.0)) {
            Some(key) if spool.get::<Value>(&key)?.is_some() => {
                self.flush("messages").await?;
                let before = self.done.passed_over;
                self.push("messages", place, item, Some(message)).await?;
                self.flush("messages").await?;
                if self.done.passed_over > before {
                    spool.put(&key, &Value::Null)?;
                }
                Ok(())
            }
            _ => self.push("messages", place, item, Some(message)).await,
        }
    }

    /// A message as the server API takes it. If it has replies, its stamp and its thread are kept for them.
    fn item(
        &mut self,
        spool: &mut Spool<'_>,
        conversation: &str,
        ts_ms: u64,
        ordinal: u16,
        message: &Message,
    ) -> Result<Value, Failure> {
        let mut item = json!({"from": message.from, "ts_ms": ts_ms, "ordinal": ordinal});
        let key_of = |id: &Name| format!("{PARENTS}{conversation}{}", id.0);
        let earlier = |id: Option<&Name>| -> Result<Option<Value>, Failure> {
            let found = id.map(|id| spool.get::<Value>(&key_of(id))).transpose()?;
            Ok(found.flatten().filter(|it| !it.is_null()))
        };
        let (parent, root) = (
            earlier(message.reply_to.as_ref())?,
            earlier(message.thread.as_ref())?,
        );
        if let Some(root) = &root {
            // Threads do not nest, so a reply to a reply joins that reply's thread.
            item["thread"] = root.get("thread").unwrap_or(root).clone();
        } else if let Some(id) = message.thread.as_ref().filter(|_| self.replaces_roots) {
            spool.put(&key_of(id), &item)?;
        }
        if let Some(key) = message.id.as_ref().map(key_of)
            && spool.get::<Value>(&key)?.is_some()
        {
            spool.put(&key, &item)?;
        }
        match parent.or(root) {
            Some(it) => {
                item["reply_to"] =
                    json!({"from": it["from"], "ts_ms": it["ts_ms"], "ordinal": it["ordinal"]});
            }
            None if message.reply_to.is_some() || message.thread.is_some() => {
                self.done.replies_without_parent += 1;
            }
            None => {}
        }
        item["key"] = key_of_message(message, ordinal).into();
        item["to"] = recipient(message.to.as_ref(), message.group.as_ref());
        item["content"] = json!(message.content);
        item["mentions"] = json!(message.mentions);
        item["reactions"] = json!(message.reactions);
        if let Some(user) = &message.pinned_by {
            item["pinned_by"] = json!(user);
        }
        Ok(item)
    }

    async fn push(
        &mut self,
        list: &str,
        place: Place,
        item: Value,
        message: Option<&Message>,
    ) -> Result<(), Failure> {
        let reactions: usize =
            message.map_or(0, |it| it.reactions.iter().map(|it| it.users.len()).sum());
        let (bytes, batch) = (item.to_string().len(), &self.batch);
        if batch.items.len() == BATCH
            || batch.bytes + bytes > BATCH_BYTES
            || batch.reactions + reactions > BATCH_REACTIONS
        {
            self.flush(list).await?;
        }
        self.batch.bytes += bytes;
        self.batch.reactions += reactions;
        self.batch
            .items
            .push((place, item, message.is_some_and(|it| it.optional)));
        Ok(())
    }

    /// Sends the batch of `users` or `messages`, and repeats the items that can still succeed, in their order.
    async fn flush(&mut self, list: &str) -> Result<(), Failure> {
        let (mut open, mut retries) = (std::mem::take(&mut self.batch).items, 0);
        let (is_users, mut parts) = (list == "users", Vec::new());
        while !open.is_empty() {
            let mut body = json!({list: open.iter().map(|it| &it.1).collect::<Vec<_>>()});
            if is_users {
                body["skip_erased"] = true.into();
            }
            let (sent, mut cause, mut is_limited) = (open.len(), String::new(), false);
            match post(
                self.api,
                if is_users {
                    "/users"
                } else {
                    "/import/messages"
                },
                body,
            )
            .await
            {
                // One item makes the whole request invalid. Halving it finds that item.
                Err(invalid) if invalid.code == USAGE && sent > 1 => {
                    parts.push(open.split_off(sent / 2))
                }
                Err(invalid) if invalid.code == USAGE => {
                    let item = open.remove(0);
                    self.count_losses(&item.1, false);
                    self.refused(&item.0, invalid.message())
                }
                answer => {
                    let answer = answer?;
                    for (at, item) in std::mem::take(&mut open).into_iter().enumerate() {
                        let (result, error) = (
                            &answer["results"][at]["result"],
                            &answer["results"][at]["error"],
                        );
                        let message = error["message"]
                            .as_str()
                            .unwrap_or("the server's answer lacks this record");
                        if error["retryable"] == true {
                            cause = format!("{}: {message}", item.0);
                            is_limited |= error["code"] == "RATE_LIMITED";
                            open.push(item);
                            continue;
                        }
                        // The server answers for a message that an erasure covers as for a duplicate.
                        let is_erased = result["duplicate"] == true
                            && (self.is_erased(&item.1["from"])
                                || self.is_erased(&item.1["to"]["user"]));
                        let lost = &error["lost"];
                        self.count_losses(
                            &item.1,
                            !result.is_null() && !is_erased || !lost.is_null(),
                        );
                        let reactions = lost["reactions"]
                            .as_u64()
                            .and_then(|it| usize::try_from(it).ok());
                        self.done.lost_reactions += reactions.unwrap_or(0);
                        self.done.lost_pins += usize::from(lost["pin"] == true);
                        match (result.is_null(), is_users) {
                            (true, true) if error["code"] == "NOT_FOUND" => {
                                self.done.erased_users += 1
                            }
                            (true, _) if item.2 && error["code"] == "CONFLICT" => {
                                self.done.passed_over += 1
                            }
                            (true, _) => self.refused(&item.0, message),
                            (_, true) => {}
                            _ if is_erased => self.done.messages_of_erased_users += 1,
                            _ if result["duplicate"] == true => self.done.duplicates += 1,
                            _ => self.done.stored += 1,
                        }
                        self.bar.inc((!is_users).into());
                    }
                }
            }
            retries = if open.len() < sent {
                0
            } else if is_limited {
                1
            } else {
                retries + 1
            };
            if retries > RETRIES {
                return Err(Failure::new(FAILED, output::clean(&cause)));
            } else if retries > 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            } else if open.is_empty() {
                open = parts.pop().unwrap_or_default();
            }
        }
        Ok(())
    }
}

/// Creates or updates a group. Returns whether a record with `"replace": false` has left it with further readers.
async fn create(
    api: &Api,
    group: &Group,
    created_ms: u64,
    as_of_ms: Option<u64>,
    terms: Terms,
) -> Result<bool, Failure> {
    let (mut body, mut state) = (group_request(group, created_ms, terms), Value::Null);
    let all = &group.members;
    for (at, members) in all.chunks(BATCH).enumerate() {
        body["members"] = json!(members);
        if terms.is_complete() {
            let admins: Vec<_> = group
                .admins
                .iter()
                .filter(|it| members.contains(it))
                .collect();
            body["admins"] = json!(admins);
            body["as_of_ms"] = json!(as_of_ms);
            if group.replace {
                // The members are sorted, so the ranges of all requests cover every name once.
                let start = if at == 0 { "" } else { members[0].0.as_str() };
                body["replace"] = json!({"start": start, "end": all.get((at + 1) * BATCH)});
            }
        }
        state = post(api, "/import/groups", body.clone()).await?;
    }
    let has_others = state["members"].as_u64() > Some(all.len() as u64);
    let is_wider =
        body["permissions"]["open"] != true && (has_others || state["permissions"]["open"] == true);
    if is_wider && group.replace && !terms.is_complete() {
        let wider = "the group exists and gives more access than its source: upgrade the server, or import into a new group with --id-prefix";
        return Err(Failure::new(FAILED, wider));
    }
    Ok(is_wider && !group.replace)
}

fn is_refused(spool: &Spool<'_>, conversation: &str) -> Result<bool, Failure> {
    Ok(spool
        .get::<bool>(&format!("{REFUSED}{conversation}"))?
        .is_some())
}

fn recipient(user: Option<&Name>, group: Option<&Name>) -> Value {
    group.map_or_else(|| json!({"user": user}), |id| json!({"external_id": id}))
}

/// Marks a conversation as read for those of its users who have no record that says otherwise.
fn mark_as_read(
    spool: &mut Spool<'_>,
    Position { last, stamp, .. }: &Position,
) -> Result<(), Failure> {
    let readers = match (&last.group, &last.to) {
        (Some(id), _) => {
            let group = spool.get::<(Place, Group)>(&format!("{GROUPS}{}", id.0))?;
            group
                .into_iter()
                .flat_map(|(_, it)| it.members)
                .map(|it| (it, None))
                .collect()
        }
        (None, to) => vec![
            (last.from.clone(), to.clone()),
            (to.clone().unwrap_or_default(), Some(last.from.clone())),
        ],
    };
    for (user, with) in readers {
        let read = Read {
            user,
            with,
            group: last.group.clone(),
            time: Time(stamp.0 * 1000),
        };
        if spool.get::<Value>(&read.key())?.is_none() {
            spool.put(&read.key(), &read)?;
        }
    }
    Ok(())
}
