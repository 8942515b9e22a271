//! Applies the commands of moderation, and what a session has decided about a message.

pub(crate) mod deletion;
pub(crate) mod reports;
pub(crate) mod sanctions;

use chat_proto::error::{Code, Refusal};

use super::command::Veto;
use crate::{
    features::queues::{self, command::EventKind},
    shard::view::{Stepped, View, refuse},
};

/// Refuses a new message or operation that its session has vetoed, or that has missed its app's hook.
pub(crate) fn admit(
    shard: &View<'_>,
    app: &str,
    veto: Option<&Veto>,
    needs_hook: bool,
) -> Stepped<()> {
    if let Some(veto) = veto {
        return Err(Refusal::from(veto).into());
    }
    let mut hooks = shard.settings().into_iter().flat_map(|it| &it.webhooks);
    if needs_hook
        && hooks.any(|it| it.events & EventKind::BeforeSend.bit() != 0)
        && !queues::apply::subscribers(shard, app, EventKind::BeforeSend).is_empty()
    {
        return refuse(
            Code::Unavailable,
            "this node does not know the app's hook yet: try again",
        );
    }
    Ok(())
}
