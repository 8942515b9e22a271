//! The route that exports a user's data as JSON lines. A response is one page, and its last line says
//! whether another follows, so a truncated export cannot be taken for a whole one.

use std::fmt;

use axum::{http::header, response::IntoResponse};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_proto::{
    frame::{self, Body},
    ids::{DeviceId, GroupId, UserId},
    limits::PAGE,
};
use chatd_core::{
    features::{
        accounts::message::AccountRead,
        erasure::{self, message::Query},
    },
    request::Read,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    access::{Access, USERS_EXPORT},
    error::Error,
    input::Context,
    users::{read_inbox, user_of},
};
use crate::{
    app_json::{Event, Id},
    caller::unexpected,
};

/// A page ends with the step that reaches this size.
const PAGE_BYTES: usize = 256 << 10;
/// The most steps of a page, each of which reads from a shard.
const PAGE_STEPS: usize = 64;

/// Where an export continues. A number is the last item that was written, or 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cursor {
    Account,
    AccountData(u64),
    Blocks(u64),
    Groups(u64),
    /// The user's own messages in one channel.
    Channel(u64, u64),
    Inbox(u64),
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account => write!(f, "account.0"),
            Self::AccountData(after) => write!(f, "data.{after}"),
            Self::Blocks(after) => write!(f, "blocks.{after}"),
            Self::Groups(after) => write!(f, "groups.{after}"),
            Self::Channel(group, after) => write!(f, "{group}.{after}"),
            Self::Inbox(after) => write!(f, "inbox.{after}"),
        }
    }
}

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let (section, after) = text.split_once('.')?;
        let after = Id::parse(after)?.0;
        Some(match section {
            "data" => Self::AccountData(after),
            "blocks" => Self::Blocks(after),
            "groups" => Self::Groups(after),
            "inbox" => Self::Inbox(after),
            group => Self::Channel(Id::parse(group)?.0, after),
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
    let mut cursor = context.page(Cursor::parse)?.1.or(Some(Cursor::Account));
    let app = context.app.clone();
    // Every page fails once the user is erased.
    let profile =
        user_of(read_inbox(&context, Read::Account(AccountRead::Profile { app })).await?)?;
    let mut page = Export {
        context: &context,
        user,
        lines: String::new(),
    };
    if cursor == Some(Cursor::Account) {
        page.line("profile", profile);
    }
    for _ in 0..PAGE_STEPS {
        match cursor {
            Some(from) if page.lines.len() < PAGE_BYTES => cursor = page.step(from).await?,
            _ => break,
        }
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
        let (eraser, user) = (&self.context.api.eraser, self.user);
        Ok(Some(match from {
            Cursor::Account => {
                self.files().await?;
                self.devices().await?
            }
            Cursor::AccountData(after) => self.account_data(after).await?,
            Cursor::Blocks(after) => self.blocks(after).await?,
            Cursor::Groups(after) => {
                let found = erasure::procedure::ask(eraser, Query::Groups { user, after }).await?;
                let Some(group) = found.groups.first() else {
                    return Ok(Some(Cursor::Inbox(0)));
                };
                let (id, name) = (Id(group.group), &group.name);
                let fields = json!({"id": id, "name": name, "member": group.is_member});
                self.line("group", fields);
                Cursor::Channel(group.group, 0)
            }
            Cursor::Channel(id, after) => {
                let group = GroupId(id);
                let found =
                    erasure::procedure::ask(eraser, Query::Written { group, user, after }).await?;
                let last = found.events.last().map(|it| it.msg_id.cast_unsigned());
                self.events(found.events);
                last.map_or(Cursor::Groups(id), |last| Cursor::Channel(id, last))
            }
            Cursor::Inbox(after) => {
                let found = erasure::procedure::ask(eraser, Query::Inbox { user, after }).await?;
                let Some(last) = found.events.last().map(|it| it.inbox_seq) else {
                    return Ok(None);
                };
                self.events(found.events);
                Cursor::Inbox(last)
            }
        }))
    }

    fn events(&mut self, events: Vec<frame::Event>) {
        for event in events.into_iter().filter(|event| !event.hidden) {
            self.line("event", Event::from(event));
        }
    }

    async fn files(&mut self) -> Result<(), Error> {
        let media = self.context.api.eraser.media()?;
        for file in media.list(self.user).await? {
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
        Ok(())
    }

    async fn devices(&mut self) -> Result<Cursor, Error> {
        let (app, current) = (self.context.app.clone(), DeviceId(0));
        let read = Read::Account(AccountRead::Devices { app, current });
        let Body::DevicesPage(page) = read_inbox(self.context, read).await? else {
            return Err(unexpected().into());
        };
        for device in page.devices {
            let (id, seen_ms) = (Id(device.device), device.last_seen_ms);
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
