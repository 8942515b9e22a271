//! Makes requests in the name of the server.

use bytes::Bytes;
use chat_proto::{error::Refusal, limits::Limits};
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::{Origin, ToSession};
use chatd_core::runtime::dispatch::acting::Actor;

use crate::shards::caller::Caller;
use crate::workers::erasure::SERVER_NAME;

pub(super) fn new_op_id() -> Bytes {
    uuid::Uuid::now_v7().into_bytes().to_vec().into()
}

/// Submits the request that `build` makes in the server's name.
pub(super) async fn as_server(
    caller: &Caller,
    app: &str,
    build: impl Fn(Actor<'_>, Origin) -> Result<ToShard, Refusal>,
) -> Result<ToSession, Refusal> {
    let (map, limits, level) = (
        caller.map(),
        Limits::default(),
        caller.shards.peers().level(),
    );
    let actor = || Actor::new(app, SERVER_NAME, &limits, &map, level);
    caller.request(|origin| build(actor(), origin)).await
}
