//! The keys and values of the rows that hold a user's account.

use bytes::Bytes;
use chat_proto::ids::{ConversationId, DeviceId, UserId};
use chat_proto::limits::REVOKED_TOKENS;
use prost::Message;

use super::family::{DATUM, DATUM_VERSION, DEVICE_NAME, PROFILE_FIELDS, REVOKED_DEVICE, TOKENS};
use super::keys::Values;
use crate::replication::store::{Key, ReadRows, Unreadable};

/// The profile fields of a user.
#[must_use]
pub fn profile_fields_key(user: UserId) -> Key {
    Key::new(user.key().0, PROFILE_FIELDS, &[])
}

/// The tombstone of a revoked device.
#[must_use]
pub fn revoked_device_key(user: UserId, device: DeviceId) -> Key {
    Key::new(user.key().0, REVOKED_DEVICE, &device.0.to_be_bytes())
}

/// The tokens that a device has used.
pub(crate) fn device_tokens_key(user: UserId, device: DeviceId) -> Key {
    Key::new(user.key().0, TOKENS, &device.0.to_be_bytes())
}

/// The tokens that the user's revoked devices have used.
pub(crate) fn revoked_tokens_key(user: UserId) -> Key {
    Key::new(user.key().0, TOKENS, &[])
}

/// The name of a device.
#[must_use]
pub fn device_name_key(user: UserId, device: DeviceId) -> Key {
    Key::new(user.key().0, DEVICE_NAME, &device.0.to_be_bytes())
}

/// The counters of a user's account data.
#[must_use]
pub fn data_head_key(user: UserId) -> Key {
    Key::new(user.key().0, DATUM, &[])
}

/// One key of the account data. The key is hashed, because it may be longer than a sub-key.
#[must_use]
pub fn datum_key(user: UserId, conversation: ConversationId, key: &str) -> Key {
    let mut sub = [0; 24];
    sub[..8].copy_from_slice(&conversation.0.to_be_bytes());
    sub[8..].copy_from_slice(&blake3::hash(key.as_bytes()).as_bytes()[..16]);
    Key::new(user.key().0, DATUM, &sub)
}

/// The key that a version of the account data changed.
#[must_use]
pub fn datum_version_key(user: UserId, version: u64) -> Key {
    Key::new(user.key().0, DATUM_VERSION, &version.to_be_bytes())
}

/// The fields of a profile that can change.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ProfileFields {
    /// The name that clients show.
    #[prost(string, tag = "1")]
    pub display_name: String,
    /// The address of the user's picture.
    #[prost(string, tag = "2")]
    pub avatar_url: String,
    /// Text that only the app interprets.
    #[prost(string, tag = "3")]
    pub custom: String,
    /// Counts the changes.
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

/// The tombstone of a device.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RevokedDevice {
    /// When the device was revoked, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub revoked_ms: u64,
    /// The device has revoked itself, and nobody else has since.
    #[prost(bool, tag = "2")]
    pub is_sign_out: bool,
}

/// What is stored of a token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Token {
    /// When the token expires, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub expires_ms: u64,
    /// A hash of the token's signed part.
    #[prost(fixed64, tag = "2")]
    pub digest: u64,
}

/// A list of tokens, the one that expires last first.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Tokens {
    #[prost(message, repeated, tag = "1")]
    pub(crate) all: Vec<Token>,
    /// In the list of revoked tokens, the time of the latest revocation, in ms since 1970. Otherwise 0.
    #[prost(uint64, tag = "2")]
    pub(crate) revoked_ms: u64,
}

/// Whether the list in this row has a token.
pub(crate) fn lists_token(rows: &impl Values, key: &Key, token: Token) -> Result<bool, Unreadable> {
    let list = rows.load::<Tokens>(key)?;
    Ok(list.is_some_and(|it| it.all.contains(&token)))
}

/// How far a token's time of issue can be ahead of the clock when the token is accepted.
const ISSUED_AHEAD_MS: u64 = 5 * 60_000;

impl Tokens {
    /// Whether the list of revoked tokens covers a token. A full list has dropped those that expire first, so it stands for
    /// every token below its last one that may be older than the last revocation. No revocation can thus be pushed out.
    pub(crate) fn revokes(&self, token: Token, issued_ms: Option<u64>) -> bool {
        let last = self.all.get(REVOKED_TOKENS - 1);
        let is_newer = issued_ms.is_some_and(|it| it > self.revoked_ms + ISSUED_AHEAD_MS);
        self.all.contains(&token) || last.is_some_and(|it| token < *it) && !is_newer
    }
}

/// The tokens of a user's revoked devices.
pub(crate) fn load_revoked(rows: &impl Values, user: UserId) -> Result<Tokens, Unreadable> {
    Ok(rows.load(&revoked_tokens_key(user))?.unwrap_or_default())
}

/// The last notification of a device that has failed. It is not in the subscription, which a dead token deletes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PushFailure {
    /// The push service's answer, or why there was none.
    #[prost(string, tag = "1")]
    pub reason: String,
    /// When notifications began to fail for this reason, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    /// When a later one was accepted, or 0.
    #[prost(uint64, tag = "3")]
    pub recovered_ms: u64,
}

pub(crate) fn push_failure_key(user: UserId, device: DeviceId) -> Key {
    let name = device_name_key(user, device);
    Key::new(name.inbox, name.family, &[name.sub(), &[1]].concat())
}

/// The name that a device gave itself.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeviceName {
    /// The name from the latest HELLO that had one.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// The counters of a user's account data.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DataHead {
    /// The version of the newest change.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The number of keys that have a value.
    #[prost(uint32, tag = "2")]
    pub keys: u32,
    /// The rows of keys that were deleted up to this version are gone.
    #[prost(uint64, tag = "3")]
    pub forgotten_version: u64,
}

/// The value of one key. A deleted key keeps its row for a while, so that other devices learn of the deletion.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Datum {
    /// The value, or empty if the key was deleted.
    #[prost(bytes = "bytes", tag = "1")]
    pub value: Bytes,
    /// The version that set it.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// An index row that names the key which a version changed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DatumOf {
    /// The conversation, or 0 for the account.
    #[prost(fixed64, tag = "1")]
    pub conversation: u64,
    /// The key.
    #[prost(string, tag = "2")]
    pub key: String,
}

/// The row that says whether a user has muted a conversation.
#[must_use]
pub fn muted_key(user: UserId, conversation: ConversationId) -> Key {
    datum_key(user, conversation, "muted")
}

/// Whether a user has muted a conversation.
pub fn is_muted(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
) -> Result<bool, Unreadable> {
    is_set(store, user, conversation, "muted")
}

/// Whether a key of the account data has a value.
pub(crate) fn is_set(
    store: &impl ReadRows,
    user: UserId,
    conversation: ConversationId,
    key: &str,
) -> Result<bool, Unreadable> {
    let datum = store.load::<Datum>(&datum_key(user, conversation, key))?;
    Ok(datum.is_some_and(|it| !it.value.is_empty()))
}
