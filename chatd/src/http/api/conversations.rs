//! The routes that read a user's conversations and unread counts, and the read of one conversation.

use axum::Json;
use bytes::Bytes;
use chat_proto::{
    codec::Encoding,
    error::Refusal,
    frame::{self, Body},
    ids::{ConversationId, UserId},
    limits::PAGE,
};
use chatd_core::base::level::Feature;
use chatd_core::rpc::parts::{ChannelList, Part, SortedPage};
use chatd_core::rpc::request::{ConversationRead, Read, Request, ToShard};
use chatd_core::rpc::session::ToSession;
use chatd_core::session::merge_pages;
use futures_util::future::try_join_all;
use serde::Serialize;
use utoipa::ToSchema;

use super::access::{Access, MESSAGES_READ};
use super::error::Error;
use super::input::{Context, Page, PageQuery};
use crate::shards::caller::unexpected;
use crate::workers::app_json::{Event, Id};

/// The most conversations whose unread messages one request adds up.
const MAX_COUNTED: u32 = 5_000;

/// The type of a conversation.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum ConversationKind {
    Direct,
    Group,
    Channel,
}

/// A conversation as one user sees it.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Conversation {
    /// The other user's id, or the group's.
    id: Id,
    kind: ConversationKind,
    /// The other user's name, or the group's.
    name: String,
    /// The group's picture, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    avatar_url: String,

    encrypted: bool,
    /// The messages of others that the user has not read.
    unread: u64,
    /// Those of them that mention the user, counted up to 100.
    mentions: u32,
    /// The time of the newest message that the user has read, in ms since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    seen_ms: Option<u64>,
    /// The newest message or change, unless all have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    last_event: Option<Event>,
}

/// The unread messages of a user, including those in muted conversations.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct Unread {
    messages: u64,
    /// The conversations that have any.
    conversations: u64,
    /// It is false if the user has more than the 5,000 newest conversations, which are counted with all channels.
    complete: bool,
    /// The messages that mention the user, counted up to 100 in each conversation.
    mentions: u64,
}

impl From<frame::Conversation> for Conversation {
    fn from(it: frame::Conversation) -> Self {
        Self {
            id: Id(it.conversation),
            kind: match ConversationId(it.conversation).group() {
                None => ConversationKind::Direct,
                Some(_) if it.channel => ConversationKind::Channel,
                Some(_) => ConversationKind::Group,
            },
            name: it.name,
            avatar_url: it.avatar_url,
            encrypted: it.encrypted,
            unread: it.unread,
            mentions: it.mentions,
            seen_ms: (it.seen_up_to > 0).then(|| chat_proto::ids::MsgId(it.seen_up_to).unix_ms()),
            last_event: it.last_event.map(|event| Event::from(*event)),
        }
    }
}

/// Lists a user's conversations, the one with the newest event first. A page may be short.
#[utoipa::path(get, path = "/users/{user}/conversations", tag = "messages", security(("key" = ["messages:read"])),
    params(PageQuery), responses((status = OK, description = "The conversations.", body = Page<Conversation>)))]
pub(super) async fn list_conversations(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Page<Conversation>>, Error> {
    let user = context.user("user", context.name("user")?)?;
    let (limit, cursor) = context.shard_page()?;
    let page = read(&context, user, cursor, limit).await?;
    Ok(Json(Page::of_shard(
        page.conversations,
        page.more,
        &page.next,
    )))
}

/// Counts a user's unread messages.
#[utoipa::path(get, path = "/users/{user}/unread", tag = "messages", security(("key" = ["messages:read"])),
    responses((status = OK, description = "The counts.", body = Unread)))]
pub(super) async fn count_unread(
    Access(context): Access<MESSAGES_READ>,
) -> Result<Json<Unread>, Error> {
    let user = context.user("user", context.name("user")?)?;
    let caller = &context.api.caller;
    if caller.check_feature(Feature::UnreadCounts).is_err() {
        return Ok(Json(count_pages(&context, user).await?));
    }
    let count = |_| count_once(&context, user);
    Ok(Json(caller.under_one_map(count).await?))
}

impl Unread {
    fn add(&mut self, conversations: &[frame::Conversation]) {
        for conversation in conversations {
            self.messages += conversation.unread;
            self.mentions += u64::from(conversation.mentions);
            self.conversations += u64::from(conversation.unread > 0);
        }
    }
}

/// Counts the inbox in one read, and each channel once.
async fn count_once(context: &Context, user: UserId) -> Result<Unread, Refusal> {
    let counts = Read::UnreadCounts { limit: MAX_COUNTED };
    let (inbox, Some(mut channels)) = read_inbox(context, user, counts).await? else {
        return Err(unexpected());
    };
    let mut unread = Unread {
        complete: !inbox.page.more,
        ..Unread::default()
    };
    unread.add(&inbox.page.conversations);
    let mut more = true;
    while more {
        more = false;
        // A cursor would skip a channel that gets a message meanwhile.
        for SortedPage { page, .. } in read_homes(context, user, &channels).await? {
            unread.add(&page.conversations);
            let is_counted = |id| page.conversations.iter().any(|it| it.conversation == id);
            channels.channels.retain(|(group, _)| !is_counted(group.0));
            more |= page.more;
        }
    }
    Ok(unread)
}

/// Adds up the pages of the list, for a cluster below feature level 7. A new event can move a conversation past the
/// cursor, so the sum is then not complete.
async fn count_pages(context: &Context, user: UserId) -> Result<Unread, Refusal> {
    let (mut unread, mut cursor, mut first_head) = (Unread::default(), Bytes::new(), None);
    for _ in 0..MAX_COUNTED / PAGE {
        let page = read(context, user, cursor, PAGE).await?;
        unread.add(&page.conversations);
        let is_unchanged = *first_head.get_or_insert(page.inbox_head) == page.inbox_head;
        if !page.more {
            unread.complete = is_unchanged;
            break;
        }
        cursor = page.next;
    }
    Ok(unread)
}

/// Reads the conversation in the request's path as the user in that path.
pub(super) async fn read_one(
    context: &Context,
    feature: Feature,
    read: ConversationRead,
) -> Result<Body, Error> {
    let caller = &context.api.caller;
    let map = context.api.caller.shards.map();
    caller.check_feature(feature)?;
    let actor = context.actor(context.name("user")?, &map);
    let conversation = ConversationId(context.id("conversation")?);
    let part = match caller
        .request(|origin| Ok(actor.read(conversation, read, origin)))
        .await?
    {
        ToSession::Answer { body, .. } => return Ok(body),
        ToSession::Part { part, .. } => *part,
        _ => return Err(unexpected().into()),
    };
    let Part::AskInbox(outline) = part else {
        return Err(unexpected().into());
    };
    let user = context.user("user", context.name("user")?)?;
    let read = Read::Outline(outline);
    Ok(caller
        .frame(|origin| Ok(ToShard::read_inbox(&map, origin, user, read.clone())))
        .await?)
}

/// A page of the inbox, merged with the entries that the homes of the user's channels have.
async fn read(
    context: &Context,
    user: UserId,
    cursor: Bytes,
    limit: u32,
) -> Result<frame::ConversationsPage, Refusal> {
    let once = |_| read_once(context, user, &cursor, limit);
    context.api.caller.under_one_map(once).await
}

async fn read_once(
    context: &Context,
    user: UserId,
    cursor: &Bytes,
    limit: u32,
) -> Result<frame::ConversationsPage, Refusal> {
    let cursor = cursor.clone();
    let (inbox, channels) =
        read_inbox(context, user, Read::Conversations { cursor, limit }).await?;
    let Some(channels) = channels else {
        return Ok(inbox.page);
    };
    let mut pages = vec![inbox];
    pages.extend(read_homes(context, user, &channels).await?);
    Ok(merge_pages(pages, limit as usize, Encoding::Proto))
}

/// The inbox's entries, with the query for the homes of the user's channels unless the page is complete.
async fn read_inbox(
    context: &Context,
    user: UserId,
    read: Read,
) -> Result<(SortedPage, Option<ChannelList>), Refusal> {
    let caller = &context.api.caller;
    let map = caller.shards.map();
    let answer = caller.request(|origin| Ok(ToShard::read_inbox(&map, origin, user, read.clone())));
    match answer.await? {
        ToSession::Answer {
            body: Body::ConversationsPage(page),
            ..
        } => {
            let orders = Vec::new();
            Ok((SortedPage { page, orders }, None))
        }
        ToSession::Part { part, .. } => match *part {
            Part::Inbox { page, channels } => Ok((page, Some(channels))),
            _ => Err(unexpected()),
        },
        _ => Err(unexpected()),
    }
}

async fn read_homes(
    context: &Context,
    user: UserId,
    channels: &ChannelList,
) -> Result<Vec<SortedPage>, Refusal> {
    let caller = &context.api.caller;
    let map = caller.shards.map();
    let epoch = map.epoch;
    let homes = channels.by_home(&map).into_iter().map(|(shard, read)| {
        caller.request(move |origin| {
            let app = context.app.clone();
            let read = read.clone();
            Ok(ToShard {
                shard,
                epoch,
                request: Request::ReadPart {
                    origin,
                    user,
                    app,
                    read,
                },
            })
        })
    });
    let mut pages = Vec::new();
    for answer in try_join_all(homes.collect::<Vec<_>>()).await? {
        if let ToSession::Part { part, .. } = answer
            && let Part::Channels(page) = *part
        {
            pages.push(page);
        }
    }
    Ok(pages)
}
