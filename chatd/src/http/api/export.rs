//! The route that exports a user's data as JSON lines. A response is one page, and its last line says
//! whether another follows, so a truncated export cannot be taken for a whole one.

use std::fmt;

use axum::{http::header, response::IntoResponse};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{DeviceId, GroupId, InboxKey, ShardId, UserId},
    limits::PAGE,
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{GroupRead, Read};
use chatd_core::rpc::service::erasure::{GroupOfUser, LogPlace, Query};
use chatd_core::schema::settings::subscription::Subscription;
use serde::Serialize;
use serde_json::{Value, json};

use super::access::{Access, USERS_EXPORT};
use super::error::Error;
use super::groups;
use super::input::{Context, unknown_cursor};
use super::users::{read_inbox, read_of, user_of};
use crate::shards::caller::unexpected;
use crate::workers::app_json::{Event, Id};

/// A page ends with the step that reaches this size.
const PAGE_BYTES: usize = 256 << 10;
/// The most steps of a page, each of which reads from a shard. A page has one more for each shard.
const PAGE_STEPS: usize = 64;

/// Where an export continues. A number is the last item that was written, or 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cursor {
    Files(u64),
    AccountData(u64),
    Blocks(u64),
    Groups(u64),
    /// The user's own messages in one channel.
    Channel(u64, u64),
    /// The user's reactions in one channel.
    Reactions(u64, u64),
    Inbox(u64),
    /// The user's imported messages in the groups of one shard.
    Imported(ShardId, LogPlace),
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files(after) => write!(f, "files.{after}"),
            Self::AccountData(after) => write!(f, "data.{after}"),
            Self::Blocks(after) => write!(f, "blocks.{after}"),
            Self::Groups(after) => write!(f, "groups.{after}"),
            Self::Channel(group, after) => write!(f, "{group}.{after}"),
            Self::Reactions(group, after) => write!(f, "reactions{group}.{after}"),
            Self::Inbox(after) => write!(f, "inbox.{after}"),
            Self::Imported(
                ShardId(shard),
                LogPlace {
                    created_ms,
                    group,
                    seq,
                },
            ) => write!(f, "imported.{shard}.{created_ms}.{group}.{seq}"),
        }
    }
}

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        if let Some(place) = text.strip_prefix("imported.") {
            let mut parts = place.splitn(4, '.');
            let mut number = || parts.next()?.parse::<u64>().ok();
            let shard = ShardId(u16::try_from(number()?).ok()?);
            let place = LogPlace {
                created_ms: number()?,
                group: number()?,
                seq: number()?,
            };
            return Some(Self::Imported(shard, place));
        }
        let (section, after) = text.split_once('.')?;
        let after = Id::parse(after)?.0;
        Some(match section {
            "files" => Self::Files(after),
            "data" => Self::AccountData(after),
            "blocks" => Self::Blocks(after),
            "groups" => Self::Groups(after),
            "inbox" => Self::Inbox(after),
            group => match group.strip_prefix("reactions") {
                Some(group) => Self::Reactions(Id::parse(group)?.0, after),
                None => Self::Channel(Id::parse(group)?.0, after),
            },
        })
    }
}

/// Exports a user's data as JSON lines. The last line has the type `end`, or the type `next` and the
/// `cursor` of the next page.
#[utoipa::path(get, path = "/users/{user}/export", tag = "erasures", security(("key" = ["users:export"])),
    params(("cursor" = Option<String>, Query, nullable = false, description = "The `cursor` in the last line of the previous page.")),
    responses((status = OK, description = "One JSON object on each line.", body = String, content_type = "application/x-ndjson")))]
pub(super) async fn export_user(
    Access(context): Access<USERS_EXPORT>,
) -> Result<impl IntoResponse, Error> {
    let user = context.user("user", context.name("user")?)?;
    let given = context.page(Cursor::parse)?.1;
    let mut cursor = given.or(Some(Cursor::Files(0)));
    let app = context.app.clone();
    let profile = read_of(&context, user, Read::Account(AccountRead::Profile { app })).await;
    let mut page = Export {
        context: &context,
        user,
        lines: String::new(),
    };
    let is_first = given.is_none();
    let mut unknown = None;
    match profile {
        Ok(profile) if is_first => page.line("profile", user_of(profile)?),
        Ok(_) => {}
        // The author of imported messages needs no account. Every page fails once the user is erased.
        Err(refusal) => {
            if refusal.code != Code::NotFound || page.is_erased().await? {
                return Err(refusal.into());
            }
            if is_first {
                (cursor, unknown) = (page.imported_after(ShardId(0)), Some(refusal));
            }
        }
    }
    let steps = PAGE_STEPS + context.api.caller.shards.map().len();
    for _ in 0..steps {
        match cursor {
            Some(from) if page.lines.len() < PAGE_BYTES => cursor = page.step(from).await?,
            _ => break,
        }
    }
    if let Some(refusal) = unknown.filter(|_| cursor.is_none() && page.lines.is_empty()) {
        return Err(refusal.into());
    }
    match cursor {
        Some(cursor) => page.line("next", json!({"cursor": cursor.to_string()})),
        None => page.line("end", json!({})),
    }
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], page.lines))
}

/// A page that is being written.
struct Export<'a> {
    context: &'a Context,
    user: UserId,
    lines: String,
}

impl Export<'_> {
    fn line(&mut self, kind: &str, fields: impl Serialize) {
        let mut line = json!(fields);
        line["type"] = kind.into();
        self.lines += &line.to_string();
        self.lines.push('\n');
    }

    /// Writes the items after a cursor, and returns the next cursor unless the export has ended.
    async fn step(&mut self, from: Cursor) -> Result<Option<Cursor>, Error> {
        let eraser = &self.context.api.eraser;
        let user = self.user;
        Ok(Some(match from {
            Cursor::Files(after) => self.files(after).await?,
            Cursor::AccountData(after) => self.account_data(after).await?,
            Cursor::Blocks(after) => self.blocks(after).await?,
            Cursor::Groups(after) => {
                let found = eraser.ask(Query::Groups { user, after }).await?;
                let Some(group) = found.groups.first() else {
                    return Ok(Some(Cursor::Inbox(0)));
                };
                let id = Id(group.group);
                let (name, url) = self.name_and_picture(group).await?;
                let mut fields = json!({"id": id, "name": name, "member": group.is_member});
                if !url.is_empty() {
                    fields["avatar_url"] = url.into();
                }
                self.line("group", fields);
                Cursor::Channel(group.group, 0)
            }
            Cursor::Channel(id, after) => {
                let group = GroupId(id);
                let found = eraser.ask(Query::Written { group, user, after }).await?;
                let last = found.events.last().map(|it| it.msg_id.cast_unsigned());
                self.events(found.events);
                let has_reactions = self
                    .context
                    .api
                    .caller
                    .check_feature(Feature::Backend)
                    .is_ok();
                match last {
                    Some(last) => Cursor::Channel(id, last),
                    None if has_reactions => Cursor::Reactions(id, 0),
                    None => Cursor::Groups(id),
                }
            }
            Cursor::Reactions(id, after) => {
                self.context.api.caller.check_feature(Feature::Backend)?;
                let group = GroupId(id);
                let found = eraser.ask(Query::Reacted { group, user, after }).await?;
                self.events(found.events);
                found
                    .next
                    .map_or(Cursor::Groups(id), |it| Cursor::Reactions(id, it.seq))
            }
            Cursor::Inbox(after) => {
                let found = eraser.ask(Query::Inbox { user, after }).await?;
                let Some(last) = found.events.last().map(|it| it.inbox_seq) else {
                    return Ok(self.imported_after(ShardId(0)));
                };
                self.events(found.events);
                Cursor::Inbox(last)
            }
            Cursor::Imported(shard, from) => return self.imported(shard, from).await,
        }))
    }

    /// The name and the picture that the user sees of a group. Only its home has those of a channel.
    async fn name_and_picture(&self, group: &GroupOfUser) -> Result<(String, String), Error> {
        if group.avatar_url.is_empty() && group.is_member {
            match groups::read_of(self.context, group.group, GroupRead::State).await {
                Ok(Body::GroupState(state)) if state.channel => {
                    return Ok((state.name, state.avatar_url));
                }
                Err(refusal) if refusal.code != Code::NotFound => return Err(refusal.into()),
                _ => {}
            }
        }
        Ok((group.name.clone(), group.avatar_url.clone()))
    }

    async fn is_erased(&self) -> Result<bool, Error> {
        let query = Query::User { user: self.user };
        let found = self.context.api.eraser.ask(query).await?;
        Ok(found.erased.is_some())
    }

    /// The start of the imported messages in the next shard, if there is one and the cluster can search it.
    fn imported_after(&self, shard: ShardId) -> Option<Cursor> {
        let caller = &self.context.api.caller;
        caller.check_feature(Feature::ImportedAuthors).ok()?;
        // In the order of the keys, a doubling skips nothing and repeats at most a part of one shard.
        let map = caller.map();
        let key = match shard {
            ShardId(0) => 0,
            _ => map.keys_of(shard).end().checked_add(1)?,
        };
        Some(Cursor::Imported(
            map.shard_of(InboxKey(key)),
            LogPlace::default(),
        ))
    }

    async fn imported(&mut self, shard: ShardId, from: LogPlace) -> Result<Option<Cursor>, Error> {
        let context = self.context;
        context.api.caller.check_feature(Feature::ImportedAuthors)?;
        if !context
            .api
            .caller
            .shards
            .map()
            .shards()
            .any(|it| it == shard)
        {
            return Err(unknown_cursor());
        }
        let app = Subscription::hash_of(&context.app);
        let user = self.user;
        let query = Query::Imported {
            shard,
            app,
            user,
            from,
        };
        let found = context.api.eraser.ask(query).await?;
        self.events(found.events);
        let next = found.next.map(|place| Cursor::Imported(shard, place));
        Ok(next.or_else(|| self.imported_after(shard)))
    }

    fn events(&mut self, events: Vec<frame::Event>) {
        for event in events.into_iter().filter(|event| !event.hidden) {
            self.line("event", Event::from(event));
        }
    }

    /// Writes a page of files, and the devices after the last one.
    async fn files(&mut self, after: u64) -> Result<Cursor, Error> {
        let media = self.context.api.eraser.media()?;
        let (files, next) = media.list(self.user, after).await?;
        for file in files {
            let fields = json!({
                "id": Id(file.id),
                "url": file.url,
                "name": file.name,
                "mime_type": file.mime_type,
                "size_bytes": file.size_bytes,
                "created_ms": file.created_ms,
                "finished": file.finished,
            });
            self.line("file", fields);
        }
        match next {
            Some(after) => Ok(Cursor::Files(after)),
            None => self.devices().await,
        }
    }

    async fn devices(&mut self) -> Result<Cursor, Error> {
        let app = self.context.app.clone();
        let current = DeviceId(0);
        let read = Read::Account(AccountRead::Devices { app, current });
        let Body::DevicesPage(page) = read_inbox(self.context, read).await? else {
            return Err(unexpected().into());
        };
        for device in page.devices {
            let id = Id(device.device);
            let seen_ms = device.last_seen_ms;
            let fields = json!({"id": id, "name": device.name, "last_seen_ms": seen_ms});
            self.line("device", fields);
        }
        Ok(Cursor::AccountData(0))
    }

    async fn account_data(&mut self, since_version: u64) -> Result<Cursor, Error> {
        let read = Read::Account(AccountRead::Data {
            since_version,
            limit: PAGE,
        });
        let Body::AccountDataPage(page) = read_inbox(self.context, read).await? else {
            return Err(unexpected().into());
        };
        for entry in page.entries.iter().filter(|it| !it.value.is_empty()) {
            let conversation = Id::nonzero(entry.conversation);
            let mut fields = json!({"conversation": conversation, "key": entry.key});
            match str::from_utf8(&entry.value) {
                Ok(text) => fields["value"] = text.into(),
                Err(_) => fields["value_base64"] = Value::from(STANDARD.encode(&entry.value)),
            }
            self.line("account_data", fields);
        }
        Ok(if page.more {
            Cursor::AccountData(page.version)
        } else {
            Cursor::Blocks(0)
        })
    }

    async fn blocks(&mut self, after: u64) -> Result<Cursor, Error> {
        let read = Read::Blocked {
            cursor: after.to_be_bytes().to_vec().into(),
            limit: PAGE,
        };
        let Body::BlockedPage(page) = read_inbox(self.context, read).await? else {
            return Err(unexpected().into());
        };
        for user in &page.users {
            self.line("block", json!({"id": Id(user.user), "name": user.name}));
        }
        let last = page.users.last().filter(|_| page.more);
        Ok(last.map_or(Cursor::Groups(0), |last| Cursor::Blocks(last.user)))
    }
}
