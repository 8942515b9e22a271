//! Enforces at a shard what a session and its app's hook have decided about a request.

use chat_proto::error::{Code, Refusal};

use crate::schema::command::veto::Veto;
use crate::schema::settings::subscription::{EventKind, Subscription};
use crate::schema::view::{Stepped, View, refuse};

/// Refuses a new request that its session has vetoed, or that has missed its app's hook.
pub(crate) fn check_verdict(
    shard: &View<'_>,
    app: &str,
    veto: Option<&Veto>,
    missed_hook: Option<EventKind>,
) -> Stepped<()> {
    if let Some(veto) = veto {
        return Err(Refusal::from(veto).into());
    }
    let mut hooks = shard.settings().into_iter().flat_map(|it| &it.webhooks);
    if let Some(kind) = missed_hook
        && hooks.any(|it| it.events & kind.bit() != 0)
        && !find_subscribers(shard, app, kind).is_empty()
    {
        return refuse(
            Code::Unavailable,
            "this node does not know the app's hook yet: try again",
        );
    }
    Ok(())
}

/// The queues of the endpoints that subscribe to a type of event in an app.
pub(crate) fn find_subscribers(shard: &View<'_>, app: &str, kind: EventKind) -> Vec<u64> {
    let app = Subscription::hash_of(app);
    let all = shard.settings().into_iter().flat_map(|it| &it.webhooks);
    all.filter(|it| it.app == app && it.events & kind.bit() != 0)
        .map(|it| it.queue)
        .collect()
}
