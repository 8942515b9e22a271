//! Creates encrypted groups, changes their members and resets them.

use bytes::Bytes;
use chat_wire::{
    frame::{self, Role, target::To},
    ids::{GroupId, UserId},
    limits::{ENCRYPTED_GROUP_DEVICES, NAME_BYTES, PAGE},
};
use tokio::time::Instant;

use super::Device;
use crate::{Error, store::state_name};

impl Device {
    /// Creates an encrypted group with all devices of these users and of the creator, who is its owner.
    ///
    /// # Errors
    /// [`Error::NoKeyPackage`] if one of the users has never used encryption, or another [`Error`].
    pub async fn create_group(&mut self, name: &str, members: &[String]) -> Result<GroupId, Error> {
        let add_members = self.others(members);
        let mut additions = self.claim_named(&add_members).await?;
        additions.extend(self.claim(To::User(self.client.user().0), vec![]).await?);
        let op_id = self
            .next_creation
            .take()
            .unwrap_or_else(|| self.client.new_id());
        let request = frame::MlsCommit {
            op_id: Bytes::copy_from_slice(&op_id.0),
            name: name.to_owned(),
            add_members,
            ..Default::default()
        };
        let group = GroupId::of(self.client.user(), op_id);
        let mut conversation = self.load(group)?;
        conversation.prepare(&self.keys, request, additions, self.now_s())?;
        self.save(&mut conversation)?;
        match self.submit(&mut conversation, Instant::now()).await {
            Ok(true) => Ok(group),
            lost => {
                if conversation.state.commit.is_none()
                    && !conversation.is_joined()
                    && let Ok(folder) = self.store.folder()
                {
                    folder.remove(&state_name(group))?;
                }
                Err(lost.err().unwrap_or(Error::Behind))
            }
        }
    }

    /// Finds or creates the encrypted conversation with one user. It is a group of two owners.
    ///
    /// # Errors
    /// [`Error::NoKeyPackage`] if the user has never used encryption, or another [`Error`].
    pub async fn direct(&mut self, peer: &str) -> Result<GroupId, Error> {
        if let Some(group) = self.find_direct(peer).await? {
            return Ok(group);
        }
        let mut names = [self.client.name(), peer.to_owned()];
        names.sort_unstable();
        let name = direct_name(&names[0], &names[1]);
        let group = self.create_group(&name, &[peer.to_owned()]).await?;
        for member in self.members(group).await? {
            if member.role() != Role::Owner {
                (self
                    .client
                    .group_role(group, UserId(member.user), Role::Owner))
                .await?;
            }
        }
        Ok(group)
    }

    /// The encrypted conversation with one user, if there is one. If both have created one at the same
    /// time, both choose the one with the lower id.
    ///
    /// # Errors
    /// [`Error::Request`].
    pub async fn find_direct(&self, peer: &str) -> Result<Option<GroupId>, Error> {
        let own = self.client.name();
        // The TypeScript SDK sorts by UTF-16 unit, and names the user once in notes to oneself.
        let spellings = [direct_name(&own, peer), direct_name(peer, &own)];
        let mut found = self.conversations().await?;
        found.retain(|it| spellings.contains(&it.name) || own == peer && it.name == own);
        found.sort_unstable_by_key(|it| it.conversation);
        for group in found.into_iter().map(|it| GroupId(it.conversation)) {
            let members = match self.members(group).await {
                Err(error) if error.code() == Some(chat_client::Code::NotMember) => continue,
                members => members?,
            };
            let names: Vec<_> = members.into_iter().map(|it| it.name).collect();
            if self.others(&names) == self.others(&[peer.to_owned()]) {
                return Ok(Some(group));
            }
        }
        Ok(None)
    }

    /// The user's encrypted conversations, newest first.
    ///
    /// # Errors
    /// [`Error::Request`].
    pub async fn conversations(&self) -> Result<Vec<frame::Conversation>, Error> {
        let (mut all, mut cursor) = (Vec::new(), Bytes::new());
        loop {
            let page = self.client.conversations(cursor, PAGE).await?;
            all.extend(page.conversations.into_iter().filter(|it| it.encrypted));
            if !page.more {
                return Ok(all);
            }
            cursor = page.next;
        }
    }

    /// All members of a group.
    ///
    /// # Errors
    /// [`Error::Request`].
    pub async fn members(&self, group: GroupId) -> Result<Vec<frame::Member>, Error> {
        let (mut all, mut cursor) = (Vec::new(), Bytes::new());
        loop {
            let page = self.client.members(group, cursor, PAGE).await?;
            all.extend(page.members);
            if !page.more {
                return Ok(all);
            }
            cursor = page.next;
        }
    }

    /// Adds users with all their devices, as an admin. They cannot read earlier messages.
    ///
    /// # Errors
    /// [`Error::NoKeyPackage`] if one of the users has never used encryption, or another [`Error`].
    pub async fn add_members(&mut self, group: GroupId, names: &[String]) -> Result<(), Error> {
        let wanted = frame::MlsCommit {
            add_members: self.others(names),
            ..Default::default()
        };
        self.commit(group, wanted).await.map(drop)
    }

    /// Removes members with all their devices, as an admin. They cannot read later messages.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn remove_members(&mut self, group: GroupId, users: &[UserId]) -> Result<(), Error> {
        let wanted = frame::MlsCommit {
            remove_members: users.iter().map(|user| user.0).collect(),
            ..Default::default()
        };
        self.commit(group, wanted).await.map(drop)
    }

    /// Replaces this device's keys in a group, which locks out anyone who has copied the old ones. Returns
    /// the epoch that the commit starts.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn update_keys(&mut self, group: GroupId) -> Result<u64, Error> {
        self.commit(group, frame::MlsCommit::default()).await
    }

    /// Replaces the MLS group with a new one of all members' devices, as an admin. This recovers a group
    /// after an invalid commit, or when no device has its keys. Messages that were read stay readable.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn reset(&mut self, group: GroupId) -> Result<(), Error> {
        let (mut conversation, deadline) = (self.load(group)?, Instant::now() + self.patience);
        loop {
            self.submit(&mut conversation, deadline).await?;
            let epoch = self.listed_devices(group).await?.epoch;
            self.reach(&mut conversation, epoch, deadline).await?;
            let mut additions = Vec::new();
            for member in self.members(group).await? {
                additions.extend(self.claim(To::User(member.user), vec![]).await?);
            }
            additions.truncate(ENCRYPTED_GROUP_DEVICES - 1);
            let request = frame::MlsCommit {
                op_id: self.new_op(),
                group: group.0,
                epoch,
                reset: true,
                ..Default::default()
            };
            conversation.prepare(&self.keys, request, additions, self.now_s())?;
            self.save(&mut conversation)?;
            if self.submit(&mut conversation, deadline).await? {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::Behind);
            }
        }
    }

    /// The distinct names other than the user's own, sorted.
    fn others(&self, names: &[String]) -> Vec<String> {
        let (own, mut others) = (self.client.name(), names.to_vec());
        others.retain(|name| *name != own);
        others.sort_unstable();
        others.dedup();
        others
    }
}

fn direct_name(first: &str, second: &str) -> String {
    let mut name = format!("{first} & {second}");
    while name.len() > NAME_BYTES {
        name.pop();
    }
    name
}
