//! Reads the list of erasures from shard 0.

use chat_proto::{
    error::Refusal,
    ids::{InboxKey, ShardId},
};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::rpc::service::{self, Call, Reply};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, unexpected};

/// Makes a call whose reply is about erasures.
pub(crate) async fn call_erasure(
    caller: &Caller,
    shard: ShardId,
    call: Call,
) -> Result<Found, Refusal> {
    match caller.call(shard, call).await? {
        Reply::Erasure(found) => Ok(*found),
        _ => Err(unexpected()),
    }
}

/// Makes a read at the shard that owns a key.
pub(crate) async fn ask_home(
    caller: &Caller,
    key: InboxKey,
    query: Query,
) -> Result<Found, Refusal> {
    let call = Call::Read(service::Query::Erasure(query));
    match caller.call_home(key, call).await? {
        Reply::Erasure(found) => Ok(*found),
        _ => Err(unexpected()),
    }
}

/// An erasure as a backup keeps it. Fields may be added, but never changed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Listed {
    pub id: u64,
    pub(crate) app: String,
    pub user: u64,
    pub(crate) messages: bool,
    pub requested_ms: u64,
    pub(crate) deadline_ms: u64,
}

impl Listed {
    /// The user, if the erasure was requested at this time or later.
    pub(crate) fn user_since(&self, unix_ms: u64) -> Option<u64> {
        (self.requested_ms >= unix_ms).then_some(self.user)
    }
}

/// The erasures with an id of at least `from`, oldest first.
pub(crate) async fn list(caller: &Caller, from: u64) -> Result<Vec<Listed>, Refusal> {
    let mut all: Vec<Listed> = Vec::new();
    loop {
        let first = all.last().map_or(from, |last| last.id + 1);
        let limit = u32::MAX;
        let read = Call::Read(service::Query::Erasure(Query::Erasures { first, limit }));
        let page = call_erasure(caller, SYSTEM, read).await?.erasures;
        if page.is_empty() {
            return Ok(all);
        }
        all.extend(page.into_iter().map(|it| Listed {
            id: it.id,
            app: it.app,
            user: it.user,
            messages: it.messages,
            requested_ms: it.requested_ms,
            deadline_ms: it.deadline_ms,
        }));
    }
}
