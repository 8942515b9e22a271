//! Creates and changes groups of every kind. All of these calls need the server.

use chat_client::NewGroup;
use chat_e2ee::internal::Embedded;
use chat_wire::{
    ids::{GroupId, UserId},
    limits::AVATAR_URL_BYTES,
};
use tokio::sync::OwnedMutexGuard;

use super::{Chat, check_name};
use crate::{
    error::{ChatError, Result},
    finding::{name_members, read_members},
    group::{EncryptionInfo, GroupInfo, GroupKind, MemberPage, Role},
    link::Link,
    views::render::group_kind,
};

/// More would not fit into a frame.
const MAX_NAMED_USERS: usize = 1_024;

fn check_count(users: usize) -> Result<()> {
    if users > MAX_NAMED_USERS {
        return Err(ChatError::invalid(format!(
            "one call names at most {MAX_NAMED_USERS} users"
        )));
    }
    Ok(())
}

fn check_names(names: &[String]) -> Result<()> {
    check_count(names.len())?;
    names.iter().try_for_each(|it| check_name(it))
}

/// Locks the group that the device creates next, because its first event can arrive before the answer.
async fn lock_new_group(link: &Link) -> Result<OwnedMutexGuard<Embedded>> {
    let op_id = link.client.new_id();
    let mut device = link
        .lock_group(GroupId::of(link.client.user(), op_id).0)
        .await?;
    device.0.publish_key_packages().await?;
    device.create_next_with(op_id);
    Ok(device)
}

async fn lock_encrypted(link: &Link, group: u64) -> Result<OwnedMutexGuard<Embedded>> {
    if !link.known_row(group).await?.is_encrypted {
        return Err(ChatError::invalid("the conversation is not encrypted"));
    }
    link.lock_group(group).await
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Creates a group with the users of these login names, and returns its id. For an encrypted group, each of them
    /// must have connected with encryption before. It needs the server.
    pub async fn create_group(
        &self,
        name: &str,
        members: Vec<String>,
        kind: GroupKind,
    ) -> Result<u64, ChatError> {
        check_name(name).and(check_names(&members))?;
        let mut group = NewGroup::new(name, members);
        group.channel = kind == GroupKind::Channel;
        self.online(async move |link, _| {
            Ok(match kind {
                GroupKind::Encrypted => {
                    lock_new_group(&link)
                        .await?
                        .0
                        .create_group(&group.name, &group.members)
                        .await?
                        .0
                }
                _ => link.client.group_create_with(group).await?.state.group,
            })
        })
        .await
    }

    /// Finds or creates the encrypted conversation with a user, and returns its id. It needs the server.
    pub async fn encrypted_direct(&self, user: &str) -> Result<u64, ChatError> {
        check_name(user)?;
        let user = user.to_owned();
        self.online(async move |link, shared| {
            let group = lock_new_group(&link).await?.0.direct(&user).await?.0;
            shared
                .store
                .write(|db| db.change(group, |row| db.set_encrypted(row)))
                .map(|()| group)
        })
        .await
    }

    /// Adds users by their login names. It needs the server.
    pub async fn add_members(&self, group: u64, users: Vec<String>) -> Result<(), ChatError> {
        check_names(&users)?;
        self.online(async move |link, _| {
            if link.known_row(group).await?.is_encrypted {
                return Ok(link
                    .lock_group(group)
                    .await?
                    .0
                    .add_members(GroupId(group), &users)
                    .await?);
            }
            Ok(link
                .client
                .group_add(GroupId(group), users)
                .await
                .map(drop)?)
        })
        .await
    }

    /// Removes members. It needs the server.
    pub async fn remove_members(&self, group: u64, users: Vec<u64>) -> Result<(), ChatError> {
        check_count(users.len())?;
        let users = Vec::from_iter(users.into_iter().map(UserId));
        self.online(async move |link, _| {
            if link.known_row(group).await?.is_encrypted {
                return Ok(link
                    .lock_group(group)
                    .await?
                    .0
                    .remove_members(GroupId(group), &users)
                    .await?);
            }
            Ok(link
                .client
                .group_remove(GroupId(group), users)
                .await
                .map(drop)?)
        })
        .await
    }

    /// Renames a group. It needs the server.
    pub async fn rename_group(&self, group: u64, name: &str) -> Result<(), ChatError> {
        check_name(name)?;
        let name = name.to_owned();
        self.online(async move |link, _| {
            Ok(link
                .client
                .group_rename(GroupId(group), name)
                .await
                .map(drop)?)
        })
        .await
    }

    /// Sets a group's picture, or removes it with an empty URL. It is never encrypted. It needs the server.
    pub async fn set_group_avatar(&self, group: u64, url: &str) -> Result<(), ChatError> {
        if url.len() > AVATAR_URL_BYTES {
            return Err(ChatError::invalid(format!(
                "the URL of a picture has at most {AVATAR_URL_BYTES} bytes"
            )));
        }
        let url = url.to_owned();
        self.online(async move |link, _| {
            link.client.group_set_avatar(GroupId(group), url).await?;
            Ok(())
        })
        .await
    }

    /// Gives a member another role. It needs the server.
    pub async fn set_role(&self, group: u64, user: u64, role: Role) -> Result<(), ChatError> {
        self.online(async move |link, _| {
            Ok(link
                .client
                .group_role(GroupId(group), UserId(user), role.to_frame())
                .await
                .map(drop)?)
        })
        .await
    }

    /// The id of the group to which the app's backend has given this id of its own.
    #[must_use]
    pub fn group_id(&self, external_id: &str) -> u64 {
        GroupId::of_external(
            self.shared.options.app.as_deref().unwrap_or("default"),
            external_id,
        )
        .0
    }

    /// Joins an open group. It needs the server.
    pub async fn join_group(&self, group: u64) -> Result<(), ChatError> {
        self.online(async move |link, _| {
            Ok(link.client.group_join(GroupId(group)).await.map(drop)?)
        })
        .await
    }

    /// Leaves a group. It needs the server.
    pub async fn leave_group(&self, group: u64) -> Result<(), ChatError> {
        self.online(async move |link, _| {
            Ok(link.client.group_leave(GroupId(group)).await.map(drop)?)
        })
        .await
    }

    /// Describes a group. It needs the server.
    pub async fn group(&self, group: u64) -> Result<GroupInfo, ChatError> {
        let details = self
            .online(async move |link, _| Ok(link.client.group_details(GroupId(group)).await?))
            .await?;
        let state = details.state;
        Ok(GroupInfo {
            id: group,
            kind: group_kind(state.epoch > 0, state.channel),
            member_count: state.members,
            my_role: Role::of(state.my_role()),
            name: state.name,
            external_id: details.external_id,
            custom: details.custom,
            avatar_url: details.avatar_url,
        })
    }

    /// A page of a group's members. It needs the server.
    pub async fn members(
        &self,
        group: u64,
        cursor: Option<Vec<u8>>,
    ) -> Result<MemberPage, ChatError> {
        let cursor = cursor.unwrap_or_default();
        self.online(async move |link, shared| read_members(&shared, &link, group, cursor).await)
            .await
    }

    /// Who can read an encrypted group, as of its last decrypted event. It needs the server.
    pub async fn encryption(&self, group: u64) -> Result<EncryptionInfo, ChatError> {
        self.online(async move |link, shared| {
            let device = lock_encrypted(&link, group).await?;
            let (leaves, others) = (
                device.0.devices(GroupId(group))?,
                device.0.unreadable_by(GroupId(group)).await?,
            );
            Ok(EncryptionInfo {
                safety_number: chat_e2ee::safety_number(&leaves),
                devices: leaves.iter().map(|it| it.user).collect(),
                unreadable_by: name_members(&shared, &link, &others).await?,
            })
        })
        .await
    }

    /// Gives all devices of an encrypted group new keys, as its admin. This helps if no device has the keys any more.
    /// It needs the server.
    pub async fn reset_encryption(&self, group: u64) -> Result<(), ChatError> {
        self.online(async move |link, _| {
            Ok(lock_encrypted(&link, group)
                .await?
                .0
                .reset(GroupId(group))
                .await?)
        })
        .await
    }
}
