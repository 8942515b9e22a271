//! Composes what a native notification shows. The sender's profile and the group are in other shards than the
//! recipient, so their names are read here, and kept briefly because a group's message notifies many.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use chat_proto::{
    frame::Body,
    ids::{ConversationId, UserId},
};
use chatd_core::access::queued::Item;
use chatd_core::replication::router;
use chatd_core::rpc::request::account::AccountRead;
use chatd_core::rpc::request::{GroupRead, Read, Request, ToShard};
use chatd_core::rpc::service::{Call, Query, Reply};
use serde_json::{Value, json};
use tokio::{sync::OnceCell, time::timeout};

use crate::base::clock;
use crate::shards::caller::Caller;
use crate::workers::erasure::SERVER_NAME;
use crate::workers::webhooks::payload;

/// For how long the names are kept.
const NAMES_KEPT_MS: u64 = 2_000;
/// A notification goes without a name or its badge rather than waiting longer for a shard.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// What a notification shows, and what it tells the app.
#[derive(Default)]
pub(in crate::workers::webhooks) struct Alert {
    /// The sender's display name, or else the login name. The server's own messages have a title instead.
    pub sender: String,
    /// The name of the group, unless the conversation is a direct one.
    pub group: Option<String>,
    pub body: String,
    pub badge: Option<u64>,
    /// The conversation as the recipient sees it.
    pub conversation: String,
    pub msg_id: String,
    pub sender_id: String,
}

impl Alert {
    /// With this id, iOS shows a notification once even if it is sent twice.
    pub(super) fn collapse_id(&self) -> String {
        format!("{}.{}", self.conversation, self.msg_id)
    }

    /// The fields for the app's own code. FCM takes only strings.
    pub(super) fn data(&self) -> Value {
        json!({"conversation": self.conversation, "msg_id": self.msg_id, "sender": self.sender_id})
    }
}

/// The name of a user or a group. Those who need it at the same time share one read.
type Name = Arc<OnceCell<Option<String>>>;

/// Composes alerts.
pub(super) struct Alerts {
    shows_text: bool,
    /// When the map was last emptied, and the names by id.
    names: Mutex<(u64, HashMap<u64, Name>)>,
}

impl Alerts {
    pub(super) fn new(shows_text: bool) -> Self {
        Self {
            shows_text,
            names: Mutex::default(),
        }
    }

    pub(super) async fn of(&self, caller: &Caller, item: &Item) -> Alert {
        let event = &item.event;
        let user = UserId(item.event.recipient);
        let badge = caller.call_home(user.key(), Call::Peek(Query::Badge { user }));
        let (sender, group, badge) = tokio::join!(
            self.name(caller, &item.app, event.sender),
            self.name(caller, &item.app, event.group),
            timeout(READ_TIMEOUT, badge)
        );
        let is_mention = event.inbox_seq == 0;
        let body = match &*event.preview {
            _ if is_mention => "Mentioned you",
            text if self.shows_text && !text.is_empty() => text,
            _ => "New message",
        };
        let (sender, group) = match sender {
            None if event.sender_name == SERVER_NAME => {
                (group.unwrap_or_else(|| "New message".to_owned()), None)
            }
            name => (name.unwrap_or_else(|| event.sender_name.clone()), group),
        };
        Alert {
            sender,
            group,
            body: body.to_owned(),
            badge: match badge {
                Ok(Ok(Reply::Count(count))) => Some(count + u64::from(is_mention)),
                _ => None,
            },
            conversation: payload::conversation(item).to_string(),
            msg_id: event.msg_id.to_string(),
            sender_id: event.sender.to_string(),
        }
    }

    /// A user's display name, or a group's name.
    pub(super) async fn name(&self, caller: &Caller, app: &str, id: u64) -> Option<String> {
        if id == 0 || app.is_empty() {
            return None;
        }
        let name = {
            let now_ms = clock::mono_ms();
            let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
            if now_ms.saturating_sub(names.0) >= NAMES_KEPT_MS {
                *names = (now_ms, HashMap::new());
            }
            Arc::clone(names.1.entry(id).or_default())
        };
        name.get_or_init(|| read_name(caller, app, ConversationId(id)))
            .await
            .clone()
    }
}

async fn read_name(caller: &Caller, app: &str, id: ConversationId) -> Option<String> {
    let map = caller.map();
    let answer = caller.frame(|origin| {
        let app = app.to_owned();
        let request = match id.group() {
            Some(group) => Request::ReadGroup {
                origin,
                user: UserId(0),
                app,
                group,
                read: GroupRead::State,
            },
            None => Request::Read {
                origin,
                user: UserId(id.0),
                read: Read::Account(AccountRead::Profile { app }),
            },
        };
        Ok(ToShard::new(
            &map,
            router::of_conversation(&map, id),
            request,
        ))
    });
    let name = match timeout(READ_TIMEOUT, answer).await.ok()?.ok()? {
        Body::ProfilesPage(mut page) => page.profiles.pop()?.display_name,
        // An encrypted group of two is how clients make an encrypted direct conversation.
        Body::GroupState(state) if state.epoch == 0 || state.members > 2 => state.name,
        _ => return None,
    };
    Some(name).filter(|name| !name.is_empty())
}
