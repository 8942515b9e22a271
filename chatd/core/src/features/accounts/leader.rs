//! Tells a user's attached sessions about the state of the account and its changes.

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{SessionId, UserId},
};

use super::read;
use crate::access;
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::restriction::Restriction;
use crate::rpc::session::{Attach, ToSession};
use crate::schema::rows::erasure;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::shard::effects::AccountNotice;
use crate::shard::leader::LeaderContext;

/// Tells the user's sessions of a change. Returns those that the change ends, each with its error.
pub(crate) fn changed<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    user: UserId,
    notice: AccountNotice,
) -> Vec<(SessionId, Refusal)> {
    let sessions = cx.delivery.of_user(user);
    let message = match notice {
        AccountNotice::Revoked(device) => {
            let sessions = cx.delivery.of_device(user, device);
            return Vec::from_iter(sessions.map(|it| (it, access::revoked())));
        }
        AccountNotice::Erased => {
            let erased = Refusal::new(Code::BadToken, "this account was erased");
            return sessions.iter().map(|it| (*it, erased.clone())).collect();
        }
        AccountNotice::Banned(refusal) => {
            return sessions.iter().map(|it| (*it, refusal.clone())).collect();
        }
        AccountNotice::Mute(mute) => ToSession::Restriction(Restriction::Mute(mute)),
        // Only a session knows its current token, because REAUTH does not attach it again.
        AccountNotice::TokensNotBefore(unix_ms) => ToSession::TokensNotBefore(unix_ms),
        AccountNotice::Datum(entry) => {
            ToSession::Signal(Body::AccountDataPage(frame::AccountDataPage {
                version: entry.version,
                entries: vec![*entry],
                more: false,
            }))
        }
    };
    for session in sessions {
        cx.out.tell(*session, message.clone());
    }
    Vec::new()
}

/// Gives a session the token cutoff for its REAUTHs and the user's mute, before it can serve any request.
pub(crate) fn attaching<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    attach: &Attach,
) -> Result<(), Unreadable> {
    let (store, user, level) = (cx.store, attach.identity.user, cx.level);
    if !level.has(Feature::Accounts) {
        return Ok(());
    }
    let owner: Profile = store.load(&keys::profile(user.key()))?.unwrap_or_default();
    let erased = erasure::load_erased(store, user)?.unwrap_or_default();
    let unix_ms = owner.tokens_not_before_ms.max(erased.tokens_not_before_ms);
    if unix_ms > 0 {
        cx.out
            .tell(attach.session, ToSession::TokensNotBefore(unix_ms));
    }
    // A session that reattaches may have missed the end of a mute.
    let [_, mute] = access::sanctions::in_app(user, &owner, &erased);
    if mute.is_some() || attach.reattach.is_some() && level.has(Feature::Moderation) {
        let mute = Restriction::Mute(mute);
        cx.out.tell(attach.session, ToSession::Restriction(mute));
    }
    Ok(())
}

/// Gives a session that reattaches the newest account data, whose version shows its client whether it has
/// missed a change.
pub(crate) fn attached<S: ShardStore>(
    cx: &mut LeaderContext<'_, S>,
    attach: &Attach,
) -> Result<(), Unreadable> {
    if attach.reattach.is_some()
        && let Some(page) = read::newest_datum(cx.store, attach.identity.user)?
    {
        cx.out.tell(
            attach.session,
            ToSession::Signal(Body::AccountDataPage(page)),
        );
    }
    Ok(())
}
