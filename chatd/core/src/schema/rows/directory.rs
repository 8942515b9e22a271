//! The keys and values of the lists, and of a group's own id and data.

use chat_proto::ids::GroupId;

use super::family;
use super::group::Group;
use super::keys::{self, Profile};
use crate::replication::store::Key;
use crate::schema::settings::subscription::Subscription;

/// A list of an app. The number is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List {
    /// Every user who has an inbox.
    Users = 1,
    /// Every group and channel that is not deleted.
    Groups = 2,
    /// The users with a ban or a mute in the app that was not lifted. It may have ended.
    Sanctioned = 3,
}

/// A user or a group in a list. Lists are sorted by these fields, in descending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Entry {
    /// When the user or group was created, in ms since 1970.
    #[prost(uint64, tag = "1")]
    pub created_ms: u64,
    /// The id of the user or group.
    #[prost(fixed64, tag = "2")]
    pub id: u64,
}

/// A shard's part of a list.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Listed {
    /// The entries, newest first.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Entry>,
    /// The shard is still listing the users and groups from before feature level 4.
    #[prost(bool, tag = "2")]
    pub is_incomplete: bool,
}

pub(crate) fn key(app: u64, list: List, entry: Entry) -> Key {
    let sub = [app, list as u64, entry.created_ms, entry.id].map(u64::to_be_bytes);
    Key::new(keys::SHARD.0, family::DIRECTORY, sub.as_flattened())
}

fn hash_of(app: &[u8]) -> u64 {
    Subscription::hash_of(&String::from_utf8_lossy(app))
}

pub(crate) fn user_key(owner: &Profile, list: List) -> Key {
    key(
        hash_of(&owner.app),
        list,
        Entry {
            created_ms: owner.created_ms,
            id: owner.user,
        },
    )
}

pub(crate) fn group_entry_key(row: &Group) -> Key {
    key(
        hash_of(&row.app),
        List::Groups,
        Entry {
            created_ms: row.created_ms,
            id: row.group,
        },
    )
}

/// How far a shard has listed the users and groups from before feature level 4.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Scan {
    #[prost(fixed64, tag = "1")]
    pub(crate) through: u64,
}

pub(crate) fn scan_key() -> Key {
    keys::of_shard(family::DIRECTORY_SCAN, &[])
}

/// The app's own id and data of a group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Data {
    #[prost(string, tag = "1")]
    pub(crate) external_id: String,
    #[prost(string, tag = "2")]
    pub(crate) custom: String,
    /// A digest of the members with whom the group was created.
    #[prost(fixed64, tag = "3")]
    pub(crate) members: u64,
}

pub(crate) fn data_key(group: GroupId) -> Key {
    Key::new(group.key().0, family::GROUP_DATA, &[])
}
