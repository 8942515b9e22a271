//! Decides what an app's policy and a group's permissions allow a user. The server API is bound by neither.

use chat_proto::{
    error::Code,
    frame::Allowed,
    ids::{MsgId, UserId},
};

use crate::base::level::Feature;
use crate::base::rules::Rules;
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::family;
use crate::schema::rows::group::{Group, Member};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::keys::{self, Values};
use crate::schema::rows::policy::{Right, load_policy, restricted_bit};
use crate::schema::rows::settings::has_feature;
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, refuse};

/// The time after its commit during which a message may still be on its way to its author's inbox.
const IN_TRANSIT_MS: u64 = 5_000;

/// Refuses a user whose app has reserved a right for its backend.
pub(super) fn check_right(
    rows: &impl Values,
    rules: Rules,
    app: &str,
    right: Right,
) -> Stepped<()> {
    if !rules.has_permissions() || load_policy(rows, Subscription::hash_of(app))?.allows(right) {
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
    Ok(restricted & restricted_bit(app) != 0
        && !load_policy(shard, app)?.allows(Right::StartDirect))
}

/// The inputs that decide whether a SEND may start a direct conversation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirectSend<'a> {
    pub(crate) shard: &'a View<'a>,
    pub(crate) by_server: bool,
    /// The message's `after`, if its session has vouched for it.
    pub(crate) after: Option<MsgId>,
}

/// Refuses a direct message in an app that restricts direct conversations, unless the receiver's inbox has the
/// conversation already. Returns true if the message is one with which the backend opens a conversation.
pub(super) fn check_direct(
    send: DirectSend<'_>,
    app: &str,
    sender: UserId,
    receiver: UserId,
) -> Stepped<bool> {
    let (shard, inbox) = (send.shard, receiver.key());
    let is_restricted = restricts_direct(shard, app)?;
    if !is_restricted || send.by_server {
        return Ok(is_restricted);
    }

    let named = shard.load::<Named>(&keys::conversation(inbox, sender.into()))?;
    let received = shard.range(&keys::newest_posting(
        inbox,
        family::INCOMING,
        sender.into(),
    ))?;
    let received = received.first().map(|(key, _)| key.number(8).cast_signed());
    // A new account does not inherit the conversations of an erased one with its name.
    let account = load_erased(shard, sender)?.unwrap_or_default();
    let mut since = named.map(|it| it.since_id).into_iter().chain(received);
    if sender == receiver || since.any(|id| !account.covers(id)) {
        return Ok(false);
    }
    if send
        .after
        .is_some_and(|it| it.unix_ms().abs_diff(shard.context.ts_ms) < IN_TRANSIT_MS)
    {
        let early = "the receiver's inbox does not have this conversation yet: try again";
        return refuse(Code::Unavailable, early);
    }
    check_right(shard, shard.context.rules, app, Right::StartDirect).map(|()| false)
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
pub(super) fn check_post(row: &Group, member: &Member) -> Stepped<()> {
    check_role(member, row.permissions().post(), "post")
}

/// The lowest role that may mute, ban, and delete the messages of others.
pub(super) fn find_moderators(rows: &impl Values, group: &Group) -> Stepped<Allowed> {
    let it = group.permissions();
    let is_run_by_backend =
        [it.add(), it.remove(), it.rename(), it.manage()] == [Allowed::Backend; 4];
    Ok(match it.moderate() {
        Allowed::Unspecified if is_run_by_backend && has_feature(rows, Feature::PublicTexts)? => {
            Allowed::Backend
        }
        allowed => allowed.max(Allowed::Admins),
    })
}
