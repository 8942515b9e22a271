//! The reads that cover the whole account or a whole group, whatever the views have loaded.

use std::sync::Arc;

use chat_client::{Code, RequestError, client::internal::detailed};
use chat_proto::frame::{self, Body};

use super::{Chat, reading::fetch};
use crate::{
    conversation::Conversation,
    entry::Entry,
    error::{ChatError, Result},
    finding::{MemberSearch, NameQuery},
    link::Link,
    runtime::run,
    shared::Shared,
    store::{jobs::Job, records::Stored},
    sync::{list::read_missing, names::refresh_names},
    views::{list::ConversationList, render::Renderer, unread::UnreadUpdates},
};

/// A thread in which the user takes part and has unread replies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct UnreadThread {
    /// The peer or the group.
    pub conversation: u64,
    /// The message that began it.
    pub root: i64,
    /// The replies above the user's read mark in the thread.
    pub unread: u64,
    /// The newest reply.
    pub last_reply: Option<Entry>,
}

/// A page of unread threads. It can be short or empty before the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct UnreadThreadPage {
    /// The one with the newest root comes first.
    pub items: Vec<UnreadThread>,
    /// The cursor of the next page, if there is one.
    pub next: Option<Vec<u8>>,
}

/// One user's reaction to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct Reactor {
    /// The user's id.
    pub user: u64,
    /// The name to show. It is empty until the device has read it.
    pub display_name: String,
    /// An emoji or a short name.
    pub emoji: String,
}

/// A page of the reactions to a message. It can be short or empty before the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct ReactorPage {
    /// They are in the order of user ids.
    pub items: Vec<Reactor>,
    /// The cursor of the next page, if there is one.
    pub next: Option<Vec<u8>>,
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// One conversation, or nothing if the user does not have it. It needs the server unless the conversation is stored.
    pub async fn conversation(&self, id: u64) -> Result<Option<Conversation>, ChatError> {
        let shared = Arc::clone(&self.shared);
        run(async move {
            let read = || {
                shared.store.read(|db| {
                    db.listed_row(id)?
                        .map(|row| Renderer::new(db, row).conversation(&shared))
                        .transpose()
                })
            };
            if read()?.is_none() {
                let link = shared.online_soon().await?;
                read_missing(&shared, &link, Vec::new(), &mut [id].into()).await?;
                let peer = read()?.and_then(|it| it.peer);
                refresh_names(&shared, &link, peer.into_iter().collect()).await?;
            }
            read()
        })
        .await
    }

    /// Opens a view of the conversations whose titles match, by the rules of `search`. It may lack some while it
    /// has `is_loading`.
    pub fn find_conversations(&self, query: &str) -> Result<ConversationList, ChatError> {
        Ok(ConversationList::new(
            &self.shared,
            Some(NameQuery::parse(query)?),
        ))
    }

    /// Begins to find the members of a group by their display names.
    #[must_use]
    pub fn member_search(&self, group: u64) -> MemberSearch {
        MemberSearch::new(&self.shared, group)
    }

    /// Starts a reader of the total of unread messages.
    #[must_use]
    pub fn unread_updates(&self) -> UnreadUpdates {
        UnreadUpdates::new(&self.shared)
    }

    /// A page of the unread threads of all conversations. It needs the server.
    pub async fn unread_threads(
        &self,
        cursor: Option<Vec<u8>>,
    ) -> Result<UnreadThreadPage, ChatError> {
        self.online(async move |link, shared| {
            // The answer may precede the marks that are still queued now.
            let jobs = shared.store.read(|db| db.jobs())?;
            let get = frame::UnreadThreadsGet {
                cursor: cursor.unwrap_or_default().into(),
                limit: link.page_entries(),
            };
            let Body::UnreadThreadsPage(page) = link.ask(Body::UnreadThreads(get)).await? else {
                return Err(RequestError::UnexpectedAnswer.into());
            };
            let authors = page
                .threads
                .iter()
                .filter_map(|it| Some(it.thread.as_ref()?.last_reply.as_ref()?.sender));
            refresh_names(&shared, &link, authors.collect()).await?;
            let mut items = Vec::new();
            for it in page.threads {
                items.extend(complete_thread(&shared, &link, it, &jobs).await?);
            }
            let next = page.more.then(|| page.next.to_vec());
            Ok(UnreadThreadPage { items, next })
        })
        .await
    }

    /// A page of those who have reacted to a message, with any emoji or with this one. It needs the server, unless
    /// the message is encrypted and stored.
    pub async fn reactors(
        &self,
        conversation: u64,
        message: i64,
        emoji: Option<String>,
        cursor: Option<Vec<u8>>,
    ) -> Result<ReactorPage, ChatError> {
        let shared = Arc::clone(&self.shared);
        let get = frame::ReactionsGet {
            conversation,
            msg_id: message,
            emoji: emoji.unwrap_or_default(),
            cursor: cursor.unwrap_or_default().into(),
            limit: 0,
        };
        run(async move {
            let page = read_reactions(&shared, get).await?;
            let items = shared.store.read(|db| {
                let named = |frame::Reactor { user, emoji }| {
                    let display_name = db.stored_name(user)?.unwrap_or_default();
                    Ok(Reactor {
                        user,
                        display_name,
                        emoji,
                    })
                };
                page.reactors.into_iter().map(named).collect()
            })?;
            let next = page.more.then(|| page.next.to_vec());
            Ok(ReactorPage { items, next })
        })
        .await
    }
}

/// A thread as this device shows it, unless nothing in it is unread here.
async fn complete_thread(
    shared: &Shared,
    link: &Link,
    listed: frame::UnreadThread,
    jobs: &[(i64, Job)],
) -> Result<Option<UnreadThread>> {
    let (id, thread) = (listed.conversation, listed.thread.unwrap_or_default());
    let last = Stored::of(detailed(thread.last_reply.unwrap_or_default()));
    let marks = jobs.iter().filter_map(|(_, job)| match *job {
        Job::MarkThread {
            conversation,
            root,
            seen_up_to,
        } if (conversation, root) == (id, thread.root) => Some(seen_up_to),
        _ => None,
    });
    let seen = marks.fold(thread.seen_up_to, i64::max);
    if (1..=seen).contains(&last.id()) {
        return Ok(None);
    }
    let row = link.known_row(id).await?;
    if row.is_encrypted {
        fetch(shared, id, last.id()).await?;
    }
    shared.store.read(|db| {
        let root = thread.root;
        let (unread, last) = match row.is_encrypted {
            true => (
                db.unread_replies(&row, root, seen)?,
                db.newest(&row, root, 0..=last.id(), 1)?.pop(),
            ),
            false => (thread.unread, Some(last).filter(|it| it.id() != 0)),
        };
        let last_reply = Renderer::new(db, row).entries(last)?.pop();
        Ok((unread > 0).then_some(UnreadThread {
            conversation: id,
            root,
            unread,
            last_reply,
        }))
    })
}

/// Asks the server, or in an encrypted group answers from the stored message. No request may then name those who
/// have reacted, which only the devices know.
async fn read_reactions(shared: &Shared, get: frame::ReactionsGet) -> Result<frame::ReactionsPage> {
    if !shared
        .store
        .read(|db| db.row(get.conversation))?
        .is_encrypted
    {
        let link = shared.online_soon().await?;
        if !link.known_row(get.conversation).await?.is_encrypted {
            let Body::ReactionsPage(page) = link.ask(Body::Reactions(get)).await? else {
                return Err(RequestError::UnexpectedAnswer.into());
            };
            refresh_names(
                shared,
                &link,
                page.reactors.iter().map(|it| it.user).collect(),
            )
            .await?;
            return Ok(page);
        }
    }
    let Some(mut stored) = fetch(shared, get.conversation, get.msg_id).await? else {
        return Err(ChatError::refused(
            Code::NotFound,
            "the conversation has no such message",
        ));
    };
    stored
        .reactors
        .retain(|it| get.emoji.is_empty() || it.emoji == get.emoji);
    stored.reactors.sort_by_key(|it| it.user);
    let reactors = stored.reactors.into_iter().map(|it| frame::Reactor {
        user: it.user,
        emoji: it.emoji,
    });
    Ok(frame::ReactionsPage {
        reactors: reactors.collect(),
        ..Default::default()
    })
}
