//! Turns a user or a group of the server API into the records of an import.
//!
//! A direct message is taken from its recipient's history. It is therefore written once, and an import shows nobody a
//! message that a block has withheld.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Value, json};

use super::file::File;
use crate::server_api::{Api, encode, text};
use crate::{failure::Failure, output};

/// The counts of direct messages in the histories of their senders and of their recipients.
pub(super) const SENT: &str = "sent";
pub(super) const RECEIVED: &str = "received";
/// The earliest time of an import. Without a read mark, it would count every message as read.
const NOTHING_READ_MS: u64 = 315_619_200_000;
/// The most names that are remembered.
const MAX_NAMES: usize = 1_000_000;

pub(super) struct Exporter<'a> {
    api: &'a Api,
    pub(super) file: File,
    /// The names of users by id. An erased one has none.
    names: HashMap<String, Option<String>>,
    /// The ids of groups in the file, by their ids in the cluster.
    groups: HashMap<String, String>,
    progress: output::Progress,
}

/// Whose history is read.
#[derive(Clone, Copy)]
enum History<'a> {
    Direct { user: &'a Value, peer: &'a str },
    Group { id: &'a str, shares_earlier: bool },
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The id of a group in the file, which becomes its external id.
fn group_id(group: &Value) -> &str {
    let own = group["external_id"].as_str().filter(|it| !it.is_empty());
    own.or_else(|| group["id"].as_str()).unwrap_or_default()
}

impl<'a> Exporter<'a> {
    pub(super) fn new(api: &'a Api, file: File) -> Self {
        Self {
            api,
            file,
            names: HashMap::new(),
            groups: HashMap::new(),
            progress: output::Progress::new("messages"),
        }
    }

    fn remember(&mut self, id: &Value, name: Option<&str>) {
        if self.names.len() >= MAX_NAMES {
            self.names.clear();
            self.groups.clear();
        }
        self.names
            .insert(text(id), name.filter(|it| !it.is_empty()).map(String::from));
    }

    async fn get(&self, path: &str) -> Result<Value, Failure> {
        match self.api.call("GET", path, None).await {
            Err(failure) if failure.is_missing => Ok(Value::Null),
            other => other,
        }
    }

    /// A user's name. Without one, `what` counts as left out.
    async fn name(&mut self, id: &Value, what: &str) -> Result<Option<String>, Failure> {
        if !self.names.contains_key(&text(id)) {
            let user = self.get(&format!("/user-ids/{}", text(id))).await?;
            self.remember(id, user["name"].as_str());
        }
        let name = self.names[&text(id)].clone();
        self.file.count(
            &format!("{what} users without an account"),
            name.is_none().into(),
        );
        Ok(name)
    }

    pub(super) async fn user(&mut self, user: &Value) -> Result<(), Failure> {
        self.remember(&user["id"], user["name"].as_str());
        self.file.count("users", 1);
        self.file.write(json!({"type": "user", "name": user["name"], "display_name": user["display_name"], "avatar_url": user["avatar_url"], "custom": user["custom"]}))?;
        let list = format!("/users/{}/conversations", encode(&text(&user["name"])));
        for it in self.api.all(&list).await? {
            let (id, peer) = (text(&it["id"]), it["name"].as_str().unwrap_or_default());
            let seen = it["seen_ms"].as_u64().unwrap_or(NOTHING_READ_MS) * 1000 + 999;
            if it["kind"] == "direct" && self.name(&it["id"], "conversations with").await?.is_some()
            {
                self.history(&format!("{list}/{id}"), History::Direct { user, peer })
                    .await?;
                self.file.write(
                    json!({"type": "read", "user": user["name"], "with": peer, "time": seen}),
                )?;
            } else if it["kind"] != "direct" && it["encrypted"] != true {
                if !self.groups.contains_key(&id) {
                    let group = self.get(&format!("/groups/{id}")).await?;
                    self.groups.insert(id.clone(), group_id(&group).into());
                }
                if let Some(group) = self.groups.get(&id).filter(|it| !it.is_empty()) {
                    self.file.write(
                        json!({"type": "read", "user": user["name"], "group": group, "time": seen}),
                    )?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn group(&mut self, group: &Value) -> Result<(), Failure> {
        let path = format!("/groups/{}", text(&group["id"]));
        if group["encrypted"] == true {
            self.file.count("encrypted conversations", 1);
            return Ok(());
        }
        let members = self.api.all(&format!("{path}/members")).await?;
        members
            .iter()
            .for_each(|it| self.remember(&it["id"], it["name"].as_str()));
        let with = |role: &str| {
            Vec::from_iter(
                members
                    .iter()
                    .filter(|it| role.is_empty() || it["role"] == role)
                    .map(|it| &it["name"]),
            )
        };
        let (owners, id) = (with("owner"), group_id(group));
        let Some((owner, others)) = owners.split_first() else {
            self.file.count("groups without an owner", 1);
            return Ok(());
        };
        self.file.count(
            "roles of further owners, who become admins",
            others.len() as u64,
        );
        let sanctions = self.api.all(&format!("{path}/sanctions")).await?;
        self.file
            .count("bans and mutes in groups", sanctions.len() as u64);
        self.file.count("groups", 1);
        let shares_earlier = group["permissions"]["earlier_history"] == true;
        let oldest_ms = self
            .history(&path, History::Group { id, shares_earlier })
            .await?;
        let admins = [&with("admin"), others].concat();
        self.file.write(json!({
            "type": "group", "id": id, "name": group["name"], "owner": owner, "members": with(""), "admins": admins,
            "channel": group["channel"], "time": group["created_ms"].as_u64().unwrap_or(oldest_ms).min(oldest_ms),
            "custom": group["custom"], "avatar_url": group["avatar_url"], "permissions": group["permissions"],
        }))
    }

    /// Writes the messages below a path, and returns the time of the oldest event.
    async fn history(&mut self, path: &str, of: History<'_>) -> Result<u64, Failure> {
        let pins = self.api.all(&format!("{path}/pins")).await?;
        let (mut cursor, mut last_ms, mut micros) = (Some(String::new()), u64::MAX, 0_u64);
        let (mut has_joins, mut hides_earlier) = (false, false);
        while let Some(page) = self
            .api
            .page(&format!("{path}/messages"), &mut cursor)
            .await?
        {
            for event in &page {
                // The newest comes first, and the microseconds keep the order within a millisecond.
                let ms = event["ts_ms"].as_u64().unwrap_or_default();
                (micros, last_ms) = (
                    if ms == last_ms {
                        micros.saturating_sub(1)
                    } else {
                        999
                    },
                    ms,
                );
                has_joins |= event["change"]["kind"] == "added";
                let Some(mut record) = self.message(path, of, event).await? else {
                    continue;
                };
                hides_earlier |= has_joins
                    && matches!(
                        of,
                        History::Group {
                            shares_earlier: false,
                            ..
                        }
                    );
                if let Some(pin) = pins.iter().find(|it| it["id"] == event["id"]) {
                    record["pinned_by"] = self.name(&pin["pinned_by"], "pins by").await?.into();
                }
                record["time"] = (ms * 1000 + micros).into();
                self.file.write(record)?;
                self.file.count("messages", 1);
                self.progress.add(1);
            }
        }
        self.file.count(
            "join times of groups whose members will all read every message",
            hides_earlier.into(),
        );
        Ok(last_ms)
    }

    async fn message(
        &mut self,
        path: &str,
        of: History<'_>,
        event: &Value,
    ) -> Result<Option<Value>, Failure> {
        let (content, sender) = (&event["content"], &event["sender"]);
        if let History::Direct { user, peer } = of {
            let (is_own, is_to_self) = (sender["id"] == user["id"], user["name"] == peer);
            self.file.count(SENT, is_own.into());
            if is_own && !is_to_self {
                return Ok(None);
            }
            self.file.count(RECEIVED, 1);
        }
        let omitted = if !event["change"].is_null() {
            "notices of group changes"
        } else if event["deleted"] == true || !content["system"].is_null() {
            "placeholders of deleted messages"
        } else if content.is_null() {
            "encrypted messages"
        } else if sender["name"] == "" {
            "messages of erased users"
        } else {
            ""
        };
        if !omitted.is_empty() {
            self.file.count(omitted, 1);
            return Ok(None);
        }
        if self.name(&sender["id"], "messages of").await?.is_none() {
            return Ok(None);
        }
        let files = usize::from(!content["media"].is_null()) + array(&content["more_files"]).len();
        self.file
            .count("contents of files, whose URLs do not change", files as u64);
        let mut mentions = Vec::new();
        for id in array(&event["mentions"]) {
            mentions.extend(self.name(id, "mentions of").await?);
        }
        let mut record = json!({
            "type": "message", "id": event["id"], "from": sender["name"], "content": content, "reply_to": event["reply_to"],
            "thread": event["thread"], "mentions": mentions, "reactions": self.reactions(path, of, event).await?,
        });
        match of {
            History::Direct { user, .. } => record["to"] = user["name"].clone(),
            History::Group { id, .. } => record["group"] = id.into(),
        }
        Ok(Some(record))
    }

    async fn reactions(
        &mut self,
        path: &str,
        of: History<'_>,
        event: &Value,
    ) -> Result<Vec<Value>, Failure> {
        let counts = array(&event["reactions"]);
        let mut users = BTreeMap::<String, Vec<String>>::new();
        if let History::Direct { user, peer } = of {
            for it in counts {
                let is_own = it["mine"] == true;
                let names = users.entry(text(&it["emoji"])).or_default();
                names.extend(is_own.then(|| text(&user["name"])));
                names.extend((it["count"].as_u64() > Some(is_own.into())).then(|| peer.into()));
            }
        } else if !counts.is_empty() {
            let path = format!("{path}/messages/{}/reactions", text(&event["id"]));
            let reactors = match self.api.all(&path).await {
                Err(failure) if failure.is_missing => Vec::new(),
                other => other?,
            };
            for it in reactors {
                if let Some(name) = self.name(&it["user"], "reactions of").await? {
                    array(&it["reactions"])
                        .iter()
                        .for_each(|emoji| users.entry(text(emoji)).or_default().push(name.clone()));
                }
            }
        }
        let reaction = |it: &Value| {
            Some(json!({"emoji": it["emoji"], "users": users.remove(&text(&it["emoji"]))?}))
        };
        Ok(counts.iter().filter_map(reaction).collect())
    }
}
