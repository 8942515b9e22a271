//! Validates and submits a client's requests for devices, profiles and account data.

use chat_proto::{error::Refusal, frame, ids::UserId, limits::PROFILES_A_REQUEST};

use crate::base::level::Feature;
use crate::replication::router;
use crate::rpc::cost;
use crate::rpc::parts::PartRead;
use crate::rpc::request::account::AccountRead;
use crate::rpc::request::{Read, Request, ToShard};
use crate::rpc::session::Identity;
use crate::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use crate::session::exchange::{Exchange, Served};
use crate::session::parts::Received;
use crate::session::sanctions::check_not_muted;
use crate::session::work::{Pending, Waiting};
use crate::session::{check, hook};

/// Serves PROFILE_SET, DEVICE_REVOKE or ACCOUNT_DATA_SET.
pub(crate) fn change(ex: &mut Exchange<'_>, change: AccountChange) -> Served {
    ex.begin(Feature::Accounts)?;
    submit(ex, ex.user(), change, 0)
}

/// Validates, admits and submits a change of an account in the app of the session's user.
pub(crate) fn submit(
    ex: &mut Exchange<'_>,
    user: UserId,
    change: AccountChange,
    surcharge: u32,
) -> Served {
    super::check::check(&change)?;
    let account = Box::new(Account {
        app: ex.identity().app.clone(),
        user: user.0,
        name: String::new(),
        change: Some(change),
    });
    if account.public_texts().next().is_some() && ex.session.has(Feature::PublicTexts) {
        check_not_muted(ex.session, ex.now)?;
    }
    let is_profile = matches!(account.change, Some(AccountChange::Profile(_)));
    let (shard, origin) = (router::of_user(&ex.session.map, user), ex.origin());
    let request = Request::Account { origin, account };
    let units = cost::account(request.describe().units).saturating_add(surcharge);
    let to = ToShard::new(&ex.session.map, shard, request);
    if !is_profile {
        return ex.ask_for(units, to);
    }
    ex.admit()?;
    hook::submit_request(ex, Pending::new(units, Waiting::Other), to);
    Ok(())
}

/// Serves DEVICE_REVOKE.
pub(crate) fn revoke(ex: &mut Exchange<'_>, frame: frame::DeviceRevoke) -> Served {
    let revoke = RevokeDevice {
        device: frame.device,
        even_unknown: false,
        is_sign_out: frame.device == ex.session.device.0 && ex.session.has(Feature::DeviceTokens),
        tokens: Vec::new(),
    };
    change(ex, AccountChange::RevokeDevice(revoke))
}

/// Serves DEVICES.
pub(crate) fn devices(ex: &mut Exchange<'_>) -> Served {
    let (app, current) = (ex.identity().app.clone(), ex.session.device);
    read(ex, AccountRead::Devices { app, current })
}

/// Serves ACCOUNT_DATA.
pub(crate) fn data(ex: &mut Exchange<'_>, get: frame::AccountDataGet) -> Served {
    let (since_version, limit) = (get.since_version, ex.page_limit(get.limit));
    read(
        ex,
        AccountRead::Data {
            since_version,
            limit,
        },
    )
}

fn read(ex: &mut Exchange<'_>, read: AccountRead) -> Served {
    ex.begin(Feature::Accounts)?;
    let to = ex.to_inbox(Read::Account(read));
    ex.ask_for(cost::account(to.request.describe().units), to)
}

/// Serves PROFILES, by asking the shard of each user.
pub(crate) fn profiles(ex: &mut Exchange<'_>, get: &frame::ProfilesGet) -> Served {
    ex.begin(Feature::Accounts)?;
    let users = users_of(get, ex.identity())?;
    ex.admit()?;
    ex.start(Pending::new(cost::profiles(users.len()), Waiting::Other));
    let reads = PartRead::of_profiles(&ex.session.map, users);
    let received = Received::Profiles(Vec::new());
    ex.session.scatter(ex.now, ex.req, received, reads, ex.out);
    Ok(())
}

/// The distinct users whom PROFILES names. A request without any names the client's own user.
fn users_of(get: &frame::ProfilesGet, identity: &Identity) -> Result<Vec<UserId>, Refusal> {
    check::count(
        "users",
        get.users.len() + get.names.len(),
        PROFILES_A_REQUEST,
    )?;
    let by_id = get.users.iter().map(|id| check::one_user("users", *id));
    let by_name = get.names.iter().map(|name| {
        check::name("names", name)?;
        Ok(UserId::of(&identity.app, name))
    });
    let mut users = by_id.chain(by_name).collect::<Result<Vec<_>, _>>()?;
    users.sort_unstable();
    users.dedup();
    if users.is_empty() {
        users.push(identity.user);
    }
    Ok(users)
}
