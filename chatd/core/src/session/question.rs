//! What a session asks its app's hook.

use std::{
    collections::BTreeMap,
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use chat_proto::{
    frame,
    ids::{ClientId, ConversationId},
};

use crate::rpc::session::Identity;

/// A request that waits for its app's hook.
#[derive(Clone, Debug)]
pub struct Question {
    /// The request's number.
    pub req: u32,
    /// The author.
    pub sender: Identity,
    /// The id that the client chose. It is the same in a retry.
    pub id: ClientId,
    /// The receiver or the group, or 0 for a profile.
    pub to: ConversationId,
    /// The receiver's name, if the client gave it.
    pub to_name: Option<String>,
    /// The message that is edited or gets the reaction, or 0.
    pub target: i64,
    /// The content, the mentions and the other fields.
    pub message: frame::Message,
    /// The fields and texts of a request that is no message or edit.
    pub texts: Vec<(&'static str, String)>,
}

/// The apps that have a hook, as far as this node knows. A shard refuses a message that has missed its hook,
/// so a stale set lets nothing pass.
#[derive(Debug, Default)]
pub struct HookedApps {
    /// Whether any app has a hook. It saves taking the lock in a cluster without hooks.
    has_any: AtomicBool,
    /// Each app, and whether its hook has asked for the texts outside messages.
    apps: RwLock<BTreeMap<String, bool>>,
}

impl HookedApps {
    /// Replaces the set of apps that have a hook.
    pub fn set(&self, apps: BTreeMap<String, bool>) {
        let has_any = !apps.is_empty();
        *self.apps.write().unwrap_or_else(PoisonError::into_inner) = apps;
        self.has_any.store(has_any, Ordering::Release);
    }

    /// Whether an app's hook takes all texts, or `None` if the app has no hook.
    pub(crate) fn takes_texts(&self, app: &str) -> Option<bool> {
        self.has_any.load(Ordering::Acquire).then_some(())?;
        self.apps
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(app)
            .copied()
    }
}
