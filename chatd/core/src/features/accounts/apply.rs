//! Applies changes of a user's account.

pub(crate) mod attach;
mod data;
mod devices;
mod profile;

use chat_proto::{
    error::Code,
    frame::{self, Body},
    ids::{DeviceId, UserId},
};

use super::check::check;
use super::read::no_such_user;
use crate::access::{Actor, UseInbox, authorize, hook, relations};
use crate::features::{mls, moderation};
use crate::schema::command::accounts::{Account, AccountChange};
use crate::schema::rows::erasure;
use crate::schema::rows::keys::{self, Profile, Values as _};
use crate::schema::settings::subscription::EventKind;
use crate::schema::view::{Stepped, Stop, View, refuse, user};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Answer, Notice};
use crate::shard::erased_names::{self, revoke_tokens};
use crate::shard::profile::{create_inbox, names};

pub(crate) fn apply(shard: &View<'_>, account: &Account, changes: &mut Changes) -> Stepped<()> {
    let user = user(account.user)?;
    shard.owns(user.key())?;
    let actor = Actor::new(UserId(account.actor()), &account.app);
    let permit = match authorize(shard, actor, UseInbox, user) {
        Err(stop) if relations::reveals_erasure(shard, &stop, &account.app, user)? => {
            return Err(unknown(account));
        }
        permit => permit?.0,
    };
    let Some(change) = &account.change else {
        return refuse(Code::InvalidArgument, "the request changes nothing");
    };
    check(change)?;
    if let AccountChange::Sanction(change) = change
        && shard.context.rules.keeps_sanctions_of_erased_users()
        && let Some(erased) = erasure::load_erased(shard, user)?
        && !shard.has(&keys::profile(user.key()))?
    {
        let page = moderation::apply::sanctions::of_erased_name(
            shard,
            &account.app,
            user,
            erased,
            change,
            changes,
        );
        changes.answer(permit, Answer::Account(Box::new(Body::SanctionsPage(page))));
        return Ok(());
    }
    let mut answer = Body::Done(frame::Done {});
    if shard.context.rules.has_privacy()
        && (!account.name.is_empty()
            || account.is_revocation() && shard.context.rules.omits_erased_names())
        && !shard.has(&keys::profile(user.key()))?
    {
        // A backend that revokes an erased user's access must not create the user again.
        let revokes_erased = match change {
            AccountChange::TokensNotBefore(unix_ms) => {
                revoke_tokens(shard, user, *unix_ms, changes)?
            }
            AccountChange::RevokeDevice(revoke) if erasure::load_erased(shard, user)?.is_some() => {
                devices::revoke(shard, user, revoke, changes).map(|()| true)?
            }
            _ => erased_names::claim_name(shard, user, changes).map(|()| false)?,
        };
        if revokes_erased {
            changes.answer(permit, Answer::Account(Box::new(answer)));
            return Ok(());
        }
    }
    let mut owner = open(shard, account, user, changes)?;
    match change {
        AccountChange::Profile(set) | AccountChange::CheckedProfile(set) => {
            // Only the server API names the user.
            let by_server = !account.name.is_empty();
            let is_unchecked = !by_server && account.public_texts().next().is_some();
            hook::check_verdict(
                shard,
                &account.app,
                None,
                is_unchecked.then_some(EventKind::BeforePublish),
            )?;
            let profiles = vec![profile::set(shard, &owner, set, by_server, changes)?];
            answer = Body::ProfilesPage(frame::ProfilesPage { profiles });
        }
        AccountChange::RevokeDevice(revoke) => devices::revoke(shard, user, revoke, changes)?,
        AccountChange::Sanction(change) => {
            answer = Body::SanctionsPage(moderation::apply::sanctions::in_app(
                shard, &mut owner, change, changes,
            )?);
        }
        AccountChange::UseToken(used) => {
            let device = DeviceId(used.device);
            if shard.has(&keys::device(user.key(), device))? {
                devices::record_token(shard, user, device, used.token, changes)?;
            }
        }
        AccountChange::Datum(set) => data::set(shard, user, set, changes)?,
        AccountChange::PutKeyPackages(put) => {
            answer =
                Body::KeyPackagesStored(mls::apply::key_packages::put(shard, user, put, changes)?);
        }
        AccountChange::ClaimKeyPackages(claim) => {
            answer = Body::KeyPackagesClaimed(mls::apply::key_packages::claim(
                shard, user, claim, changes,
            )?);
        }
        AccountChange::TokensNotBefore(unix_ms) => {
            let unix_ms = owner.tokens_not_before_ms.max(*unix_ms);
            owner.tokens_not_before_ms = unix_ms;
            changes.put(keys::profile(user.key()), &owner);
            let notice = AccountNotice::TokensNotBefore(unix_ms);
            changes.notice(Notice::Account(user, notice));
        }
    }
    changes.answer(permit, Answer::Account(Box::new(answer)));
    Ok(())
}

/// The refusal of a user who has no inbox in this app.
fn unknown(account: &Account) -> Stop {
    Stop::Refused(match account.change {
        Some(AccountChange::ClaimKeyPackages(_)) => mls::apply::key_packages::none_left(),
        _ => no_such_user(),
    })
}

/// Returns the user's profile row, and creates it if the command names the user.
fn open(
    shard: &View<'_>,
    account: &Account,
    user: UserId,
    changes: &mut Changes,
) -> Stepped<Profile> {
    let (app, name) = (&account.app, &account.name);
    if account.name.is_empty() {
        let stored = relations::profile_in_app(shard, app, user)?;
        return stored.ok_or_else(|| unknown(account));
    }
    let stored = shard.load::<Profile>(&keys::profile(user.key()))?;
    if !relations::owns_id(stored.as_ref(), app, name, user) || !names(app, name, user) {
        return refuse(
            Code::NameCollision,
            "this name's id belongs to another name already: choose another name",
        );
    }
    Ok(stored.unwrap_or_else(|| create_inbox(shard, user, app, name, changes)))
}
