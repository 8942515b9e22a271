//! What a session and the daemon exchange about the hook before sending, and the reply to a read of reports.

use std::{
    collections::BTreeSet,
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use chat_proto::{error::Refusal, frame};

use super::rows::Reported;
use crate::codec::{codec_enum, codec_protobuf};

/// The apps that have a hook, as far as this node knows. A shard refuses a message that has missed its hook,
/// so a stale set lets nothing pass.
#[derive(Debug, Default)]
pub struct HookedApps {
    /// It saves the lock in a cluster without hooks.
    has_any: AtomicBool,
    apps: RwLock<BTreeSet<String>>,
}

impl HookedApps {
    /// Replaces the set.
    pub fn set(&self, apps: BTreeSet<String>) {
        let has_any = !apps.is_empty();
        *self.apps.write().unwrap_or_else(PoisonError::into_inner) = apps;
        self.has_any.store(has_any, Ordering::Release);
    }

    pub(super) fn has(&self, app: &str) -> bool {
        self.has_any.load(Ordering::Acquire)
            && self
                .apps
                .read()
                .unwrap_or_else(PoisonError::into_inner)
                .contains(app)
    }
}

/// What becomes of a message after its hook.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// It is sent as it is.
    Allow,
    /// It is sent with this content.
    Replace(frame::Content),
    /// It gets this error, unless an earlier attempt has committed it.
    Refuse(Refusal),
}

codec_enum!(Verdict {
    1 = Allow,
    2 = Replace(content),
    3 = Refuse(refusal),
});
codec_protobuf!(frame::Content, frame::Sanction);

/// Reports of one shard, by rising id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reports {
    /// The reports, without what erasures cover.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<ShownReport>,
    /// Further reports may follow the last one.
    #[prost(bool, tag = "2")]
    pub more: bool,
}

/// A report with its message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShownReport {
    /// The report.
    #[prost(message, required, tag = "1")]
    pub report: Reported,
    /// The content at the time of the report, unless its author has been erased.
    #[prost(message, optional, tag = "2")]
    pub content: Option<frame::Content>,
}
