//! Validates a change of an account. The session, the server API and the state machine all do that.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    limits::{
        ACCOUNT_DATA_KEY_BYTES, ACCOUNT_DATA_VALUE_BYTES, AVATAR_URL_BYTES, DISPLAY_NAME_BYTES,
        PROFILE_CUSTOM_BYTES,
    },
};

use crate::features::mls;
use crate::schema::command::accounts::AccountChange;
use crate::schema::command::sanction;

/// Validates the fields of a change.
///
/// # Errors
/// A refusal that names the invalid field.
pub fn check(change: &AccountChange) -> Result<(), Refusal> {
    match change {
        AccountChange::Profile(set) | AccountChange::CheckedProfile(set) => profile(set),
        AccountChange::Datum(set) => datum(set),
        AccountChange::RevokeDevice(revoke) if revoke.device == 0 => Err(Refusal::new(
            Code::InvalidArgument,
            "`device` is missing: name a device that DEVICES lists",
        )),
        AccountChange::Sanction(change) => sanction::check_reason(&change.reason),
        AccountChange::PutKeyPackages(put) => mls::apply::key_packages::check_put(put),
        AccountChange::RevokeDevice(_)
        | AccountChange::ClaimKeyPackages(_)
        | AccountChange::UseToken(_)
        | AccountChange::TokensNotBefore(_) => Ok(()),
    }
}

pub(crate) fn profile(set: &frame::ProfileSet) -> Result<(), Refusal> {
    let invalid = |message: String| Err(Refusal::new(Code::InvalidArgument, message));
    let fields: [(_, _, _, &[char]); 3] = [
        ("displayName", &set.display_name, DISPLAY_NAME_BYTES, &[]),
        ("avatarUrl", &set.avatar_url, AVATAR_URL_BYTES, &[]),
        (
            "custom",
            &set.custom,
            PROFILE_CUSTOM_BYTES,
            &['\t', '\n', '\r'],
        ),
    ];
    for (field, text, limit, allowed) in fields {
        let text = text.as_deref().unwrap_or_default();
        if text.len() > limit {
            let long = format!("`{field}` has {} bytes; the limit is {limit}", text.len());
            return Err(Refusal::new(Code::LimitExceeded, long));
        }
        if text.contains(|it: char| it.is_control() && !allowed.contains(&it)) {
            return invalid(format!("`{field}` must not contain control characters"));
        }
    }
    // Other users' clients load this address, so schemes such as `javascript:` are refused.
    let url = set.avatar_url.as_deref().unwrap_or_default();
    let scheme = url.split_once("://").map(|it| it.0.to_ascii_lowercase());
    if !url.is_empty() && !matches!(scheme.as_deref(), Some("http" | "https")) {
        return invalid("`avatarUrl` must begin with https:// or http://, or be empty".into());
    }
    Ok(())
}

pub(crate) fn datum(set: &frame::AccountDataSet) -> Result<(), Refusal> {
    let key = &set.key;
    if key.is_empty() || key.len() > ACCOUNT_DATA_KEY_BYTES || key.contains(char::is_control) {
        return Err(Refusal::new(
            Code::InvalidArgument,
            format!(
                "`key` must have 1 to {ACCOUNT_DATA_KEY_BYTES} bytes without control characters"
            ),
        ));
    }
    let bytes = set.value.len();
    if bytes > ACCOUNT_DATA_VALUE_BYTES {
        return Err(Refusal::new(
            Code::LimitExceeded,
            format!("`value` has {bytes} bytes; the limit is {ACCOUNT_DATA_VALUE_BYTES}"),
        ));
    }
    Ok(())
}
