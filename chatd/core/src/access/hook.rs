//! Enforces at a shard what a session and its app's hook have decided about a request.

use chat_proto::error::{Code, Refusal};

use crate::schema::command::veto::Veto;
use crate::schema::rows::policy::{Policy, load_policy};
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
    if let Some(kind) = missed_hook
        && !find_subscribers(shard, app, kind)?.is_empty()
    {
        return refuse(
            Code::Unavailable,
            "this node does not know the app's hook yet: try again",
        );
    }
    Ok(())
}

/// The queues of the endpoints that subscribe to a type of event in an app.
pub(crate) fn find_subscribers(shard: &View<'_>, app: &str, kind: EventKind) -> Stepped<Vec<u64>> {
    let is_wanted = |events: u32| events & kind.bit() != 0;
    let Some(settings) = shard.settings().filter(|it| {
        is_wanted(it.policy_events) || it.webhooks.iter().any(|hook| is_wanted(hook.events))
    }) else {
        return Ok(Vec::new());
    };
    let app = Subscription::hash_of(app);
    let policy = if is_wanted(settings.policy_events) {
        load_policy(shard, app)?
    } else {
        Policy::default()
    };
    let all = settings.webhooks.iter().chain(policy.subscriptions());
    let wanted = all.filter(|it| it.app == app && is_wanted(it.events));
    Ok(wanted.map(|it| it.queue).collect())
}
