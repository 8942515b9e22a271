//! Decides what an app's policy and a group's permissions allow a user. The server API is bound by neither.

use chat_proto::{
    error::Code,
    frame::Allowed,
    ids::{MsgId, UserId},
};

use crate::{
    features::{
        erasure::rows::erased,
        groups::rows::{Group, Member},
        messages::command::Send,
        permissions::rows::{Right, policy, restricted_bit},
        queues::command::Subscription,
    },
    rows::family,
    shard::{
        keys::{self, Values, values::Named},
        view::{Stepped, View, refuse},
    },
};

/// For this long after its commit, a message may still be on its way to its author's inbox.
const IN_TRANSIT_MS: u64 = 5_000;

/// Refuses a user whose app has reserved a right for its backend.
pub(crate) fn check_right(shard: &View<'_>, app: &str, right: Right) -> Stepped<()> {
    if !shard.context.rules.has_permissions()
        || policy(shard, Subscription::hash_of(app))?.allows(right)
    {
        return Ok(());
    }
    refuse(
        Code::NotAllowed,
        match right {
            Right::StartDirect => "in this app only the backend starts a conversation",
            Right::CreateGroups => "in this app only the backend creates groups",
            Right::CreateChannels => "in this app only the backend creates channels",
            Right::Upload => "this app does not allow uploads",
            Right::SetDisplayName => "in this app only the backend sets `displayName`",
            Right::SetAvatarUrl => "in this app only the backend sets `avatarUrl`",
            Right::SetCustom => "in this app only the backend sets `custom`",
        },
    )
}

/// Whether only the backend starts the direct conversations of an app. For most apps no row is read.
fn restricts_direct(shard: &View<'_>, app: &str) -> Stepped<bool> {
    let restricted = shard.settings().map_or(0, |it| it.restricted_apps);
    if restricted == 0 {
        return Ok(false);
    }
    let app = Subscription::hash_of(app);
    Ok(restricted & restricted_bit(app) != 0 && !policy(shard, app)?.allows(Right::StartDirect))
}

/// Refuses a direct message in such an app, unless the receiver's inbox has the conversation already.
/// Returns true if the message is one with which the backend opens a conversation.
pub(crate) fn check_direct(shard: &View<'_>, send: &Send) -> Stepped<bool> {
    let is_restricted = restricts_direct(shard, &send.app)?;
    if !is_restricted || send.by_server {
        return Ok(is_restricted);
    }
    let (sender, inbox) = (UserId(send.sender), UserId(send.to).key());
    let named = shard.load::<Named>(&keys::conversation(inbox, sender.into()))?;
    let received = shard.range(&keys::newest_posting(
        inbox,
        family::INCOMING,
        sender.into(),
    ))?;
    let received = received.first().map(|(key, _)| key.number(8).cast_signed());
    // A new account does not inherit the conversations of an erased one with its name.
    let account = erased(shard, sender)?.unwrap_or_default();
    let mut since = named.map(|it| it.since_id).into_iter().chain(received);
    if send.sender == send.to || since.any(|id| !account.covers(id)) {
        return Ok(false);
    }
    if send.after_is_vouched
        && MsgId(send.after).unix_ms().abs_diff(shard.context.ts_ms) < IN_TRANSIT_MS
    {
        let early = "the receiver's inbox does not have this conversation yet: try again";
        return refuse(Code::Unavailable, early);
    }
    check_right(shard, &send.app, Right::StartDirect).map(|()| false)
}

/// Refuses a member whose role is below the one that a group asks for. Roles rise with their numbers.
pub(super) fn check_role(member: &Member, allowed: Allowed, action: &str) -> Stepped<()> {
    let who = match allowed {
        _ if member.role >= i32::from(allowed) => return Ok(()),
        Allowed::Unspecified | Allowed::Members => "members",
        Allowed::Admins => "admins and owners",
        Allowed::Owners => "owners",
        Allowed::Backend => "the app's backend",
    };
    refuse(
        Code::NotAllowed,
        format!("your role in this group does not allow it: only {who} may {action}"),
    )
}

/// Refuses a member who may not send, edit or speak in a group.
pub(crate) fn check_post(row: &Group, member: &Member) -> Stepped<()> {
    check_role(member, row.permissions().post(), "post")
}
