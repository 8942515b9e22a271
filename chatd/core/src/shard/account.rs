//! Applies changes of a user's account, and answers the reads of it.

pub mod data;
pub(crate) mod devices;
pub(crate) mod profile;

use chat_wire::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::UserId,
};

use crate::{
    command::{Account, AccountChange},
    message::AccountRead,
    shard::{
        changes::Changes,
        effects::{AccountNotice, Answer, Notice},
        keys::{self, Profile},
        mls::key_packages,
        profile::names,
        view::{Stepped, Stop, View, refuse, user},
    },
    store::{ReadRows, Unreadable},
};

/// Validates the fields of a change.
///
/// # Errors
/// A refusal that names the invalid field.
pub fn check(change: &AccountChange) -> Result<(), Refusal> {
    match change {
        AccountChange::Profile(set) => profile::check(set),
        AccountChange::Datum(set) => data::check(set),
        AccountChange::RevokeDevice(revoke) if revoke.device == 0 => Err(Refusal::new(
            Code::InvalidArgument,
            "`device` is missing: name a device that DEVICES lists",
        )),
        AccountChange::PutKeyPackages(put) => key_packages::check_put(put),
        AccountChange::RevokeDevice(_)
        | AccountChange::ClaimKeyPackages(_)
        | AccountChange::TokensNotBefore(_) => Ok(()),
    }
}

pub(crate) fn apply(shard: &View<'_>, account: &Account, changes: &mut Changes) -> Stepped<()> {
    let user = user(account.user)?;
    shard.owns(user.key())?;
    super::erasure::check_open(shard, user.key())?;
    let Some(change) = &account.change else {
        return refuse(Code::InvalidArgument, "the request changes nothing");
    };
    check(change).map_err(Stop::Refused)?;
    let mut owner = open(shard, account, user, changes)?;
    let mut answer = Body::Done(frame::Done {});
    match change {
        AccountChange::Profile(set) => {
            let profiles = vec![profile::set(shard, &owner, set, changes)?];
            answer = Body::ProfilesPage(frame::ProfilesPage { profiles });
        }
        AccountChange::RevokeDevice(revoke) => devices::revoke(shard, user, revoke, changes)?,
        AccountChange::Datum(set) => data::set(shard, user, set, changes)?,
        AccountChange::PutKeyPackages(put) => {
            answer = Body::KeyPackagesStored(key_packages::put(shard, user, put, changes)?);
        }
        AccountChange::ClaimKeyPackages(claim) => {
            answer = Body::KeyPackagesClaimed(key_packages::claim(shard, user, claim, changes)?);
        }
        AccountChange::TokensNotBefore(unix_ms) => {
            let unix_ms = owner.tokens_not_before_ms.max(*unix_ms);
            owner.tokens_not_before_ms = unix_ms;
            changes.put(keys::profile(user.key()), &owner);
            let notice = AccountNotice::TokensNotBefore(unix_ms);
            changes.notice(Notice::Account(user, notice));
        }
    }
    changes.answer(Answer::Account(Box::new(answer)));
    Ok(())
}

/// Returns the user's profile row, and creates it if the command names the user.
fn open(
    shard: &View<'_>,
    account: &Account,
    user: UserId,
    changes: &mut Changes,
) -> Stepped<Profile> {
    let key = keys::profile(user.key());
    let stored = shard.read::<Profile>(&key)?;
    if account.name.is_empty() {
        let stored = stored.filter(|owner| owner.app == account.app.as_bytes());
        return stored.ok_or_else(|| match account.change {
            Some(AccountChange::ClaimKeyPackages(_)) => Stop::Refused(key_packages::none_left()),
            _ => Stop::Refused(no_such_user()),
        });
    }
    let is_new = stored.is_none();
    let owner = stored.unwrap_or_else(|| Profile {
        user: user.0,
        app: account.app.clone().into(),
        name: account.name.clone().into(),
        created_ms: shard.context.ts_ms,
        ..Profile::default()
    });
    let is_same = owner.app == account.app.as_bytes() && owner.name == account.name.as_bytes();
    if !is_same || !names(&account.app, &account.name, user) {
        return refuse(
            Code::NameCollision,
            "this name's id belongs to another name already: choose another name",
        );
    }
    if is_new {
        changes.put(key, &owner);
        changes.effects.reach.inboxes += 1;
    }
    Ok(owner)
}

fn no_such_user() -> Refusal {
    Refusal::new(Code::NotFound, "no such user here")
}

/// Answers a read of an account.
///
/// # Errors
/// [`Unreadable`] if a row cannot be read or verified.
pub(crate) fn read(
    store: &impl ReadRows,
    user: UserId,
    read: &AccountRead,
) -> Result<Result<Body, Refusal>, Unreadable> {
    let page = match read {
        AccountRead::Profile { app } => {
            let page = profile::page(store, app, &[user])?;
            (!page.profiles.is_empty()).then_some(Body::ProfilesPage(page))
        }
        AccountRead::Devices { app, current } => match profile::owner(store, app, user)? {
            Some(_) => Some(Body::DevicesPage(devices::page(store, user, *current)?)),
            None => None,
        },
        AccountRead::Data {
            since_version,
            limit,
        } => {
            let page = data::page(store, user, *since_version, *limit as usize)?;
            Some(Body::AccountDataPage(page))
        }
    };
    Ok(page.ok_or_else(no_such_user))
}
