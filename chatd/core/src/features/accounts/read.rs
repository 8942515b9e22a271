//! Reads profiles, devices and account data.

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, DeviceId, UserId},
    limits::EVENT_BATCH_BYTES,
};
use prost::Message as _;

use crate::access::{relations, sanctions};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::request::account::AccountRead;
use crate::schema::rows::account::{
    DataHead, Datum, DatumOf, DeviceName, ProfileFields, data_head_key, datum_key,
    datum_version_key, device_name_key, profile_fields_key,
};
use crate::schema::rows::erasure::load_erased;
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Device, Profile, Values as _};
use crate::schema::view::Stepped;

pub(crate) fn no_such_user() -> Refusal {
    Refusal::new(Code::NotFound, "no such user here")
}

/// Answers a read of an account.
pub(crate) fn read(store: &impl ReadRows, user: UserId, read: &AccountRead) -> Stepped<Body> {
    let page = match read {
        AccountRead::Profile { app } => {
            let page = profiles(store, app, &[user])?;
            (!page.profiles.is_empty()).then_some(Body::ProfilesPage(page))
        }
        AccountRead::Devices { app, current } => match owner(store, app, user)? {
            Some(_) => Some(Body::DevicesPage(devices(store, user, *current)?)),
            None => None,
        },
        AccountRead::Sanctions { app, now_ms } => {
            let owner = owner(store, app, user)?;
            let has_account = owner.is_some();
            // The caller has the id from a name or a list of this app, so an erased user is one of its own.
            let erased = load_erased(store, user)?.unwrap_or_default();
            let all = sanctions::in_app(user, &owner.unwrap_or_default(), &erased);
            let all = all.into_iter().flatten();
            let sanctions: Vec<_> = all.filter(|it| sanctions::holds(it, *now_ms)).collect();
            (has_account || !sanctions.is_empty()).then(|| {
                Body::SanctionsPage(frame::SanctionsPage {
                    sanctions,
                    ..Default::default()
                })
            })
        }
        AccountRead::Data {
            since_version,
            limit,
        } => {
            let page = data(store, user, *since_version, *limit as usize)?;
            Some(Body::AccountDataPage(page))
        }
    };
    Ok(page.ok_or_else(no_such_user)?)
}

pub(crate) fn shown_profile(owner: &Profile, fields: ProfileFields) -> frame::Profile {
    frame::Profile {
        user: owner.user,
        name: String::from_utf8_lossy(&owner.name).into_owned(),
        display_name: fields.display_name,
        avatar_url: fields.avatar_url,
        custom: fields.custom,
        version: fields.version,
    }
}

/// The profile row of a user, if the user exists in this app.
pub(crate) fn owner(
    store: &impl ReadRows,
    app: &str,
    user: UserId,
) -> Result<Option<Profile>, Unreadable> {
    let owner = relations::profile_in_app(store, app, user)?;
    let is_closed = relations::is_closed(store, user.key())?;
    Ok(owner.filter(|_| !is_closed))
}

/// The profiles of those users who exist in this app.
pub(crate) fn profiles(
    store: &impl ReadRows,
    app: &str,
    users: &[UserId],
) -> Result<frame::ProfilesPage, Unreadable> {
    let mut profiles = Vec::new();
    for user in users {
        if let Some(owner) = owner(store, app, *user)? {
            let fields = store.load(&profile_fields_key(*user))?;
            profiles.push(shown_profile(&owner, fields.unwrap_or_default()));
        }
    }
    Ok(frame::ProfilesPage { profiles })
}

pub(crate) fn shown_datum(of: DatumOf, datum: Datum) -> frame::AccountDatum {
    frame::AccountDatum {
        conversation: of.conversation,
        key: of.key,
        value: datum.value,
        version: datum.version,
    }
}

fn head(store: &impl ReadRows, user: UserId) -> Result<DataHead, Unreadable> {
    Ok(store.load(&data_head_key(user))?.unwrap_or_default())
}

/// A page with only the newest change, if there is one.
pub(crate) fn newest_datum(
    store: &impl ReadRows,
    user: UserId,
) -> Result<Option<frame::AccountDataPage>, Unreadable> {
    let before = head(store, user)?.version.checked_sub(1);
    before.map(|since| data(store, user, since, 1)).transpose()
}

/// The keys that changed after a version, in the order of their last change.
pub(crate) fn data(
    store: &impl ReadRows,
    user: UserId,
    since_version: u64,
    limit: usize,
) -> Result<frame::AccountDataPage, Unreadable> {
    let mut page = frame::AccountDataPage {
        version: head(store, user)?.version,
        ..Default::default()
    };
    if since_version >= page.version {
        return Ok(page);
    }
    let rows = store.range(&keys::headers(
        datum_version_key(user, since_version + 1),
        datum_version_key(user, u64::MAX),
        limit + 1,
    ))?;
    let mut bytes = 0;
    for (key, row) in &rows {
        let of: DatumOf = keys::decode(key, row)?;
        let key = datum_key(user, ConversationId(of.conversation), &of.key);
        let entry = shown_datum(of, store.load(&key)?.unwrap_or_default());
        // JSON needs up to twice the bytes of protobuf for an entry.
        bytes += 2 * entry.encoded_len() + 96;
        if let Some(last) = page.entries.last()
            && (page.entries.len() >= limit || bytes > EVENT_BATCH_BYTES)
        {
            (page.version, page.more) = (last.version, true);
            break;
        }
        page.entries.push(entry);
    }
    Ok(page)
}

/// The user's devices, the most recently seen first. The device limit bounds them.
pub(crate) fn devices(
    store: &impl ReadRows,
    user: UserId,
    current: DeviceId,
) -> Result<frame::DevicesPage, Unreadable> {
    let mut devices = Vec::new();
    let all = keys::all(user.key(), family::DEVICE, &[], usize::from(u16::MAX));
    for (key, row) in store.range(&all)? {
        let device = DeviceId(key.number(0));
        let name = store.load::<DeviceName>(&device_name_key(user, device))?;
        devices.push(frame::Device {
            device: device.0,
            name: name.unwrap_or_default().name,
            last_seen_ms: keys::decode::<Device>(&key, &row)?.seen_ms,
            current: device == current,
        });
    }
    devices.sort_by_key(|device| std::cmp::Reverse(device.last_seen_ms));
    Ok(frame::DevicesPage { devices })
}
