//! The keys of the rows for blocking.

use chat_proto::ids::UserId;

use super::family;
use crate::replication::store::Key;

/// The first byte of the sub-key if the inbox's owner has blocked the user.
pub(crate) const BLOCKS: u8 = 0;
/// The first byte of the sub-key if the user has blocked the inbox's owner.
pub(crate) const BLOCKED_BY: u8 = 1;

pub(crate) fn key(owner: UserId, direction: u8, other: UserId) -> Key {
    let mut sub = [direction; 9];
    sub[1..].copy_from_slice(&other.0.to_be_bytes());
    Key::new(owner.key().0, family::BLOCK, &sub)
}
