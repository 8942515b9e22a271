//! Keeps an encrypted archive of the decrypted messages on the server, and restores it. `docs/apps/recovery.md` has
//! the format.

mod chunk;
pub(crate) mod key;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};

use chat_client::{Code, HistoryFrom, media::Upload};
use chat_wire::{frame::MediaReference, ids::ConversationId, media::Address};
use key::Key;
pub(crate) use schedule::{
    awaits_own_messages, back_up_regularly, has_key, is_incomplete, is_outdated,
    may_become_incomplete,
};

use crate::{
    error::{ChatError, Result},
    link::Link,
    shared::Shared,
    store::records::Stored,
};

/// The value of the account with the key's id, and the start of the names of the chunks.
const ACCOUNT_KEY: &str = "recovery";
/// The settings with the key, the files that this device may have uploaded, and the chunks that it has restored.
const KEY: &str = "recovery_key";
const FILES: &str = "recovery_files";
const RESTORED: &str = "recovery_restored";
/// The setting with the number that is added to those of this installation's chunks.
const FIRST_NUMBER: &str = "recovery_first_number";
/// The setting with the number of verifications in a row that could not download each file.
const FAILED_DOWNLOADS: &str = "recovery_failed_downloads";
/// After this many, a file is replaced, whatever its error says.
const MAX_FAILED_DOWNLOADS: u32 = 3;
/// After this many downloads in a row have failed for a passing reason, the store is taken to be down.
const MAX_FAILURES_IN_A_ROW: u32 = 3;

/// Whether encrypted messages are archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Enum))]
#[non_exhaustive]
pub enum RecoveryStatus {
    /// The user has no recovery key.
    Off,
    /// The user has a key that this device does not know.
    NeedsKey,
    /// This device archives its messages.
    On,
}

/// The archive as the account data describes it, while no other call of this client changes it.
pub(crate) struct Archive<'a> {
    shared: &'a Shared,
    link: &'a Link,
    key_id: Option<String>,
    /// The value of each chunk, by its name.
    index: BTreeMap<String, String>,
    /// This device's key, if that is the account's.
    key: Option<Key>,
    _lock: tokio::sync::MutexGuard<'a, ()>,
}

fn address(value: &str) -> Option<Address> {
    Address::of_url(value.split_once(' ')?.1)
}

impl<'a> Archive<'a> {
    pub(crate) async fn read(shared: &'a Shared, link: &'a Link) -> Result<Self> {
        let lock = shared.recovery_lock.lock().await;
        let entries = link
            .client
            .account_data(0)
            .await?
            .entries
            .into_iter()
            .filter(|it| it.conversation == 0);
        let mut index = BTreeMap::from_iter(
            entries.map(|it| (it.key, String::from_utf8_lossy(&it.value).into_owned())),
        );
        index
            .retain(|name, value| name.split('.').next() == Some(ACCOUNT_KEY) && !value.is_empty());
        let key_id = index.remove(ACCOUNT_KEY);
        let key = shared.store.write(|db| {
            let key = db.setting::<Key>(KEY)?.filter(|it| Some(it.id()) == key_id);
            db.set(KEY, &key).map(|()| key)
        })?;
        Ok(Self {
            shared,
            link,
            key_id,
            index,
            key,
            _lock: lock,
        })
    }

    pub(crate) const fn status(&self) -> RecoveryStatus {
        match (&self.key_id, &self.key) {
            (None, _) => RecoveryStatus::Off,
            (_, None) => RecoveryStatus::NeedsKey,
            _ => RecoveryStatus::On,
        }
    }

    async fn set(&self, name: &str, value: String) -> Result<()> {
        Ok(self
            .link
            .client
            .set_account_data(ConversationId(0), name, value)
            .await?)
    }

    pub(crate) async fn create_key(&self) -> Result<Key> {
        match (self.key, &self.key_id) {
            // The user may not have seen the result of the first call.
            (Some(key), _) => return Ok(key),
            (_, Some(_)) => {
                return Err(ChatError::invalid(
                    "the user already has a recovery key: restore with it, or delete its archive first, which loses the encrypted messages that no device has",
                ));
            }
            _ => {}
        }
        // A key would be useless without media storage, quota or the permission to upload.
        self.upload(vec![0]).await?;
        self.delete_unused_files().await?;
        let key = Key::random();
        self.shared.store.write(|db| db.set(KEY, &key))?;
        self.set(ACCOUNT_KEY, key.id()).await.map(|()| key)
    }

    /// The file goes first, so that an interruption leaves none that the index lacks.
    async fn remove(&mut self, name: &str) -> Result<()> {
        let Some(value) = self.index.remove(name) else {
            return Ok(());
        };
        self.link
            .client
            .delete_files(address(&value).as_slice())
            .await?;
        self.set(name, String::new()).await
    }

    pub(crate) async fn delete(mut self) -> Result<()> {
        self.set(ACCOUNT_KEY, String::new()).await?;
        self.key_id = None;
        self.remove_outdated().await?;
        self.shared.store.write(|db| db.set(KEY, &None::<Key>))
    }

    /// Removes the chunks of earlier keys, and the files of interrupted backups.
    async fn remove_outdated(&mut self) -> Result<()> {
        for (name, value) in self.index.clone() {
            if self.key_id.as_ref().is_none_or(|id| !value.starts_with(id)) {
                self.remove(&name).await?;
            }
        }
        self.delete_unused_files().await
    }

    /// Returns the file's URL.
    async fn upload(&self, bytes: Vec<u8>) -> Result<String> {
        let id = rand::random_range(1..=u64::MAX);
        self.change_files(|it| it.insert(id))?;
        Ok(self
            .link
            .client
            .upload(Upload::bytes(bytes, "application/octet-stream").id(id))
            .await?
            .url)
    }

    fn own_files(&self) -> Result<BTreeSet<u64>> {
        Ok(self
            .shared
            .store
            .read(|db| db.setting(FILES))?
            .unwrap_or_default())
    }

    /// Makes the next backup replace the own files that cannot be read. Returns whether all can. A restored cluster may
    /// list a file whose bytes it has lost, so each is downloaded.
    pub(crate) async fn verify_files(&self) -> Result<bool> {
        let (store, own) = (&self.shared.store, self.own_files()?);
        let mut failed: BTreeMap<u64, u32> = store
            .read(|db| db.setting(FAILED_DOWNLOADS))?
            .unwrap_or_default();
        failed.retain(|id, _| own.contains(id));
        let (mut outcome, mut in_a_row) = (Ok(true), 0);
        for value in self.index.values() {
            let (Some(key), Some(file)) =
                (self.key, address(value).filter(|it| own.contains(&it.id)))
            else {
                continue;
            };
            let failures = failed.remove(&file.id).unwrap_or(0) + 1;
            match self.download(key, value).await {
                Ok(_) => in_a_row = 0,
                Err(error) if error.is_final() || failures >= MAX_FAILED_DOWNLOADS => {
                    self.change_files(|it| it.remove(&file.id))?;
                    outcome = outcome.and(Ok(false));
                }
                Err(error) => {
                    failed.insert(file.id, failures);
                    (outcome, in_a_row) = (Err(error), in_a_row + 1);
                }
            }
            if in_a_row == MAX_FAILURES_IN_A_ROW {
                break;
            }
        }
        store
            .write(|db| db.set(FAILED_DOWNLOADS, &failed))
            .and(outcome)
    }

    async fn download(&self, key: Key, value: &str) -> Result<Vec<Stored>> {
        let url = value.split_once(' ').unwrap_or_default().1.to_owned();
        let file = self
            .link
            .client
            .download(&MediaReference {
                url,
                ..MediaReference::default()
            })
            .await?;
        key.open(&file)
            .and_then(|it| chunk::decode(&it))
            .ok_or_else(|| ChatError::invalid("the file is damaged"))
    }

    fn change_files(&self, change: impl FnOnce(&mut BTreeSet<u64>) -> bool) -> Result<()> {
        self.shared.store.write(|db| {
            let mut files = db.setting(FILES)?.unwrap_or_default();
            change(&mut files);
            db.set(FILES, &files)
        })
    }

    async fn delete_unused_files(&self) -> Result<()> {
        let used = BTreeSet::from_iter(self.index.values().filter_map(|it| Some(address(it)?.id)));
        for id in &self.own_files()? - &used {
            match self.link.client.media_delete(id).await {
                Err(error) if error.code() == Some(Code::Unsupported) => {}
                deleted => deleted?,
            }
            self.change_files(|it| it.remove(&id))?;
        }
        Ok(())
    }

    /// Uploads the chunks that have changed, or that the index lacks.
    pub(crate) async fn back_up(mut self) -> Result<()> {
        self.remove_outdated().await?;
        let key = self.key.ok_or_else(|| {
            ChatError::invalid("this device has no recovery key: create one, or restore with it")
        })?;
        let (store, own, key_id) = (&self.shared.store, self.own_files()?, key.id());
        let (base, mut names) = (self.first_number()?, BTreeSet::new());
        for number in 1..=store.read(|db| db.last_chunk())? {
            let name = format!("{ACCOUNT_KEY}.{}.{}", self.shared.device, base + number);
            names.insert(name.clone());
            let changes = store.read(|db| db.chunk_changes(number))?;
            // After a restore of the cluster, the index can name an earlier file.
            if changes == 0
                && self
                    .index
                    .get(&name)
                    .and_then(|it| address(it))
                    .is_some_and(|it| own.contains(&it.id))
            {
                continue;
            }
            let messages = store.read(|db| db.chunk_messages(number))?;
            if messages.is_empty() {
                self.remove(&name).await?;
            } else {
                let value = format!(
                    "{key_id} {}",
                    self.upload(key.seal(chunk::encode(messages))).await?
                );
                self.set(&name, value.clone()).await?;
                if let Some(old) = self.index.insert(name, value).as_deref().and_then(address) {
                    self.change_files(|it| it.insert(old.id))?;
                }
                self.delete_unused_files().await?;
            }
            store.write(|db| db.chunk_uploaded(number, changes))?;
        }
        self.remove_adopted(&names).await
    }

    /// An earlier installation may have had the same device number, and its chunks must not be replaced.
    fn first_number(&self) -> Result<i64> {
        self.shared.store.write(|db| {
            let base = db
                .setting(FIRST_NUMBER)?
                .unwrap_or_else(|| rand::random_range(0..1 << 50));
            db.set(FIRST_NUMBER, &base).map(|()| base)
        })
    }

    /// Removes the restored chunks of devices that are gone. This device's own chunks have their messages now.
    async fn remove_adopted(&mut self, own: &BTreeSet<String>) -> Result<()> {
        let mut restored: BTreeMap<String, String> = self
            .shared
            .store
            .read(|db| db.setting(RESTORED))?
            .unwrap_or_default();
        restored.retain(|name, value| self.index.get(name) == Some(value) && !own.contains(name));
        if !restored.is_empty() {
            for it in self
                .link
                .client
                .devices()
                .await?
                .iter()
                .filter(|it| !it.current)
            {
                restored
                    .retain(|name, _| !name.starts_with(&format!("{ACCOUNT_KEY}.{}.", it.device)));
            }
        }
        if !restored.is_empty() && !self.verify_files().await? {
            return Err(ChatError::offline(
                "a file of the archive cannot be read: the next backup replaces it",
            ));
        }
        for name in restored.keys() {
            self.remove(name).await?;
        }
        Ok(())
    }

    /// Returns the number of messages that have become readable.
    pub(crate) async fn restore(mut self, key: Key) -> Result<u64> {
        let reason = match &self.key_id {
            Some(id) if *id == key.id() => None,
            Some(_) => {
                Some("the recovery key is wrong: check it for a typing error, or for a newer key")
            }
            None => Some("the user has no recovery key, so there is nothing to restore"),
        };
        if let Some(reason) = reason {
            return Err(ChatError::WrongKey {
                reason: reason.to_owned(),
            });
        }
        let (mut count, mut groups, mut damaged) = (0, BTreeSet::new(), BTreeMap::new());
        self.index.retain(|_, value| value.starts_with(&key.id()));
        let mut in_a_row = 0;
        for (name, value) in &self.index {
            match self.restore_chunk(key, value, &mut groups).await {
                Ok(restored) => (count, in_a_row) = (count + restored, 0),
                Err(error) => {
                    in_a_row += u32::from(!error.is_final());
                    if error.ends_session() || in_a_row == MAX_FAILURES_IN_A_ROW {
                        return Err(error);
                    }
                    damaged.insert(name.clone(), error);
                }
            }
        }
        self.index.retain(|name, _| !damaged.contains_key(name));
        self.shared.store.write(|db| {
            db.set(KEY, &key)
                .and_then(|()| db.set(RESTORED, &self.index))
        })?;
        match damaged.values().next() {
            Some(cause) if count == 0 && !cause.is_final() => Err(cause.clone()),
            Some(cause) => Err(ChatError::Encryption {
                reason: format!(
                    "{count} messages are restored, but {} parts of the archive cannot be read, which another attempt may repair: {cause}",
                    damaged.len()
                ),
            }),
            None => Ok(count),
        }
    }

    /// Reads a group's whole history, so that the device knows of every deletion, expiry and erasure until now.
    async fn read_history(&self, group: u64) -> Result<()> {
        let mut after = 0;
        while after < i64::MAX {
            if let Some(page) = self
                .link
                .load(group, 0, HistoryFrom::After(after), u32::MAX)
                .await?
            {
                self.shared
                    .decrypted(group, page.newest.unwrap_or(0))
                    .await?;
                after = page.high;
            }
        }
        Ok(())
    }

    /// `groups` are those whose history this device has read by now.
    async fn restore_chunk(
        &self,
        key: Key,
        value: &str,
        groups: &mut BTreeSet<u64>,
    ) -> Result<u64> {
        let (store, messages) = (&self.shared.store, self.download(key, value).await?);
        let mut by_group = BTreeMap::<u64, Vec<_>>::new();
        for it in messages {
            by_group
                .entry(it.entry.event.conversation)
                .or_default()
                .push(it);
        }
        let mut count = 0;
        for (group, messages) in by_group {
            if !groups.contains(&group) {
                self.read_history(group).await?;
                groups.insert(group);
            }
            count += store.write(|db| db.restore_messages(group, messages))?;
        }
        Ok(count)
    }
}
