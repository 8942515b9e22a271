//! A device's handle for encrypted conversations. Every call loads a conversation from the folder and
//! stores it before the next request, so a dropped future is no worse than a crash.

pub(crate) mod batches;
mod catch_up;
mod commits;
pub(crate) mod direct;
pub(crate) mod embedded;
mod finding;
mod groups;
mod opening;
mod packages;
mod peeking;
mod reading;
mod self_join;
mod sending;
mod voice;

use std::{
    mem::take,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use chat_client::Client;
use chat_wire::ids::{ClientId, GroupId};
use prost::Message as _;
use tokio::sync::Mutex;

use crate::{
    Entry, Error, Leaf,
    conversation::Conversation,
    entry,
    keys::Keys,
    storage::{Backend, Change, in_database},
    store::{Album, state_name},
};

const VOICE_LABEL: &[u8] = b"chatd voice v1";

/// How long a call waits for a group's newest event to reach the inbox. The event never appears if it has
/// expired, if the user has deleted it for themselves, or if a block has dropped it.
const INBOX_LAG: Duration = Duration::from_secs(5);

fn local_time_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The keys and the encrypted conversations of one device.
pub struct Device {
    client: Client,
    store: Backend,
    keys: Keys,
    /// It is held while the key packages change, because the handles of one database share them.
    packages_lock: Arc<Mutex<()>>,
    /// The operation that creates the next group, if the caller must know that group's id beforehand.
    next_creation: Option<ClientId>,
    patience: Duration,
    /// Whether `patience` also covers the wait until another device adds this one.
    waits_for_welcome: bool,
    key_update_interval: Duration,
}

impl std::fmt::Debug for Device {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Device")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl Device {
    /// The client, for everything that needs no keys, such as leaving a group.
    #[must_use]
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// The whole conversation as this device has stored it, oldest first, with edits and reactions applied.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn transcript(&self, group: GroupId) -> Result<Vec<Entry>, Error> {
        let entries = self.log(group)?.into_iter().map(|it| it.0);
        Ok(entry::fold(entries.collect(), self.client.user()))
    }

    pub(crate) fn log(&self, group: GroupId) -> Result<Vec<(Entry, Album)>, Error> {
        let log = self.load(group)?.state.log;
        self.store.folder()?.entries(group, &log, 0, log.bytes)
    }

    /// Sets how long a call waits for other devices: to be added by one, or to win against their commits.
    /// The default is 30 seconds.
    pub const fn set_patience(&mut self, patience: Duration) {
        (self.patience, self.waits_for_welcome) = (patience, true);
    }

    /// Sets how old the device's keys in a group may be before it replaces them, which it does when it
    /// next sends or receives a message there. The default is 7 days. Each device shortens the interval
    /// by up to a seventh, so that the devices of a group do not all commit at once.
    pub const fn set_key_update_interval(&mut self, interval: Duration) {
        self.key_update_interval = interval;
    }

    /// The devices that can read the conversation, as of the last processed event. Pass them to
    /// [`crate::safety_number`].
    ///
    /// # Errors
    /// [`Error::NotJoined`] or [`Error::Storage`].
    pub fn devices(&self, group: GroupId) -> Result<Vec<Leaf>, Error> {
        let conversation = self.load(group)?;
        let is_joined = conversation.is_joined();
        (is_joined.then_some(conversation.state.leaves)).ok_or(Error::NotJoined)
    }

    /// Derives a secret for push-to-talk from the MLS exporter, as of the last processed event. Returns the
    /// epoch with it. Every device in that epoch gets the same secret for the same context.
    ///
    /// # Errors
    /// [`Error::NotJoined`] or [`Error::Storage`].
    pub fn export_voice_secret(
        &self,
        group: GroupId,
        context: &[u8],
        length: usize,
    ) -> Result<(u64, Vec<u8>), Error> {
        let conversation = self.load(group)?;
        let secret = conversation.export(VOICE_LABEL, context, length)?;
        Ok((conversation.state.epoch, secret))
    }

    fn load(&self, group: GroupId) -> Result<Conversation, Error> {
        let state = self.store.read(Some(group))?.unwrap_or_default();
        Conversation::new(&self.keys, group, state)
    }

    /// Stores the new entries, the MLS state and the unsent data as one change.
    fn save(&self, conversation: &mut Conversation) -> Result<(), Error> {
        conversation.freeze(&self.keys)?;
        if take(&mut conversation.has_new_keys) {
            conversation.state.keys_ms = local_time_ms();
        }
        let (group, state) = (conversation.group, &mut conversation.state);
        let (entries, envelopes) = (&mut conversation.entries, &mut conversation.envelopes);
        match &self.store {
            Backend::Folder(store) => {
                let mut albums = envelopes.drain(..).map(|it| Album {
                    more_files: it.extras.more_files,
                });
                let with_album = |entry| (entry, albums.next().unwrap_or_default());
                let logged = Vec::from_iter(entries.drain(..).map(with_album));
                store.append(group, &mut state.log, &logged)?;
                store.write(&state_name(group), state)?;
            }
            Backend::Database(storage) => {
                let change = Change {
                    group: Some(group),
                    state: state.encode_to_vec(),
                    entries: entries
                        .iter()
                        .cloned()
                        .zip(envelopes.iter().cloned())
                        .collect(),
                    accepted: conversation.accepted.clone(),
                };
                storage.write(change).map_err(in_database)?;
            }
        }
        (*entries, *envelopes, conversation.accepted) = Default::default();
        Ok(())
    }

    /// Reads the key packages again, which another handle of the same database may have changed.
    fn reload_keys(&mut self) -> Result<(), Error> {
        if let Backend::Database(_) = self.store
            && let Some(secrets) = self.store.read(None)?
        {
            self.keys.secrets = secrets;
        }
        Ok(())
    }

    /// Whether the device should commit new keys for itself, even if the group's devices stay the same.
    fn is_update_due(&self, conversation: &Conversation) -> bool {
        let age = Duration::from_millis(local_time_ms().abs_diff(conversation.state.keys_ms));
        age >= self.keys.update_age(self.key_update_interval) || conversation.needs_new_epoch()
    }

    fn new_op(&self) -> Bytes {
        Bytes::copy_from_slice(&self.client.new_id().0)
    }

    fn now_s(&self) -> u64 {
        self.client.server_time_ms() / 1000
    }
}
