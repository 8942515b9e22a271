//! Serves PRESENCE_SUBSCRIBE and TYPING in a session.

use chat_proto::frame;

use crate::rpc::cost;
use crate::rpc::request::Request;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};
use crate::session::interface::Output;
use crate::session::sanctions::check_not_muted;
use crate::session::work::{Pending, Waiting};

/// Serves PRESENCE_SUBSCRIBE.
pub(crate) fn subscribe(ex: &mut Exchange<'_>, frame: &frame::PresenceSubscribe) -> Served {
    ex.begin(None)?;
    ex.admit()?;
    let limit = ex.session.settings.limits.presence_subscriptions;
    check::count("users", frame.users.len(), limit)?;
    let users = frame.users.iter().map(|id| check::one_user("users", *id));
    let mut users = users.collect::<Result<Vec<_>, _>>()?;
    users.sort_unstable();
    users.dedup();
    ex.session.progress.watches(&users);
    let pending = Pending::new(cost::presence(users.len()), Waiting::Other);
    let (origin, user) = (ex.origin(), ex.user());
    ex.ask(
        pending,
        ex.to_own_shard(Request::PresenceSubscribe {
            origin,
            user,
            users,
        }),
    );
    Ok(())
}

/// Forwards TYPING. Frames over the rate limit or from a muted user are dropped silently.
pub(crate) fn typing(ex: &mut Exchange<'_>, frame: frame::Typing) -> Served {
    let conversation = check::conversation(frame.conversation)?;
    if ex.session.passes(ex.now).is_ok() && check_not_muted(ex.session, ex.now).is_ok() {
        let group = conversation.group();
        let members = group.map_or(0, |group| ex.session.sizes.typed_to(group));
        ex.session.spend(ex.now, cost::typing(members));
        let (session, user, on) = (ex.session.id, ex.user(), frame.on);
        let to = ex.to_own_shard(Request::Typing {
            session,
            user,
            conversation,
            on,
        });
        ex.out.push(Output::Submit(to));
    }
    Ok(())
}
