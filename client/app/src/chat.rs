//! The application's handle: its lifecycle and its views.

mod files;
mod groups;
pub(crate) mod lookups;
mod messages;
pub(crate) mod people;
pub(crate) mod push;
pub(crate) mod reading;
mod recovery;

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{
    error::{ChatError, Result},
    link::Link,
    options::ChatOptions,
    runtime::{RUNTIME, run},
    shared::{Connection, Shared, Status},
    store::{Db, opening::Directory},
    sync::{Mode, supervise},
    views::{StatusUpdates, list::ConversationList, timeline::Timeline},
};

/// One user's chat on this device. Dropping it disconnects, and ends its views.
///
/// A method that needs the server waits up to 10 seconds for a connection, and says so. All others work offline.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct Chat {
    shared: Arc<Shared>,
    mode: watch::Sender<Mode>,
}

impl Drop for Chat {
    fn drop(&mut self) {
        self.mode.send_replace(Mode::Close);
    }
}

fn check_name(name: &str) -> Result<()> {
    if name.is_empty()
        || name.len() > chat_wire::limits::NAME_BYTES
        || name.contains(char::is_control)
    {
        return Err(ChatError::invalid(
            "a name has 1 to 128 bytes without control characters",
        ));
    }
    Ok(())
}

impl Chat {
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Db<'_>, &Shared) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(&self.shared);
        run(async move { shared.store.read(|db| work(db, &shared)) }).await
    }

    async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Db<'_>, &Shared) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(&self.shared);
        run(async move { shared.store.write(|db| work(db, &shared)) }).await
    }

    async fn online<T: Send + 'static, F: Future<Output = Result<T>> + Send>(
        &self,
        work: impl FnOnce(Arc<Link>, Arc<Shared>) -> F + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(&self.shared);
        run(async move { work(shared.online_soon().await?, shared).await }).await
    }

    fn set_mode(&self, wanted: Mode) {
        self.mode.send_modify(|mode| {
            if *mode != Mode::Close {
                *mode = wanted;
            }
            if *mode == Mode::Run
                && matches!(
                    self.shared.status(),
                    Status::Suspended | Status::Stopped { .. }
                )
            {
                self.shared.set_status(Status::Connecting);
            }
        });
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Opens or creates the directory of the user with this login name, and connects in the background. It needs
    /// neither a network nor a token.
    #[cfg_attr(feature = "ffi", uniffi::constructor)]
    pub async fn open(
        directory: &str,
        user: &str,
        options: ChatOptions,
    ) -> Result<Self, ChatError> {
        check_name(user)?;
        drop(options.for_client(user, 0)?);
        if directory.is_empty() || options.device == Some(0) {
            return Err(ChatError::invalid(
                "the directory must not be empty, and the device must not be 0",
            ));
        }
        let (directory, name) = (Directory(std::path::absolute(directory)?), user.to_owned());
        run(async move {
            let lock = directory.lock().await?;
            let (store, device) = directory.open(&lock, options.user_id(&name), &options)?;
            let shared = Arc::new(Shared {
                store: store.into(),
                directory,
                options,
                name,
                device,
                connection: watch::Sender::new(Connection {
                    status: Status::Connecting,
                    link: None,
                    number: 0,
                }),
                signals: Default::default(),
                followed_users: Default::default(),
                open_timelines: Default::default(),
                account_changed: Default::default(),
                blocks_lock: Default::default(),
                recovery_lock: Default::default(),
            });
            let (mode, wanted) = watch::channel(Mode::Run);
            RUNTIME.spawn(supervise(Arc::clone(&shared), lock, wanted));
            Ok(Self { shared, mode })
        })
        .await
    }

    /// The id of this user.
    #[must_use]
    pub fn me(&self) -> u64 {
        self.shared.store.me
    }

    /// The id of the user with this login name.
    #[must_use]
    pub fn user_id(&self, name: &str) -> u64 {
        self.shared.options.user_id(name)
    }

    /// Starts a reader of the connection's status.
    #[must_use]
    pub fn status_updates(&self) -> StatusUpdates {
        StatusUpdates::new(&self.shared)
    }

    /// Opens a view of the first 50 conversations.
    #[must_use]
    pub fn conversations(&self) -> ConversationList {
        ConversationList::new(&self.shared, None)
    }

    /// Opens a view of a conversation's newest 50 entries.
    #[must_use]
    pub fn timeline(&self, conversation: u64) -> Timeline {
        Timeline::new(&self.shared, conversation, 0, None)
    }

    /// Opens a view of the 50 entries around a message, such as a search result.
    #[must_use]
    pub fn timeline_around(&self, conversation: u64, message: i64) -> Timeline {
        Timeline::new(&self.shared, conversation, 0, Some(message))
    }

    /// Opens a view of the newest 50 replies to a message.
    #[must_use]
    pub fn thread(&self, conversation: u64, root: i64) -> Timeline {
        Timeline::new(&self.shared, conversation, root.max(1), None)
    }

    /// Reports that the device has another network.
    pub fn network_changed(&self) {
        match (self.shared.link(), self.shared.status()) {
            (Some(link), _) => link.client.network_changed(),
            // This ends the pause between two sessions.
            (_, Status::Offline { .. }) => self.mode.send_modify(|_| ()),
            _ => {}
        }
    }

    /// Reports that the app runs again. The client connects at once, or checks its connection.
    pub fn resume(&self) {
        self.shared.link().inspect(|it| it.client.resume());
        self.set_mode(Mode::Run);
    }

    /// Sends the outbox for at most this long, disconnects within another second, and releases every file lock. Returns
    /// the number of items that are still queued. Views and the outbox go on working, and `resume` connects again.
    pub async fn suspend(&self, flush_ms: u32) -> Result<u32, ChatError> {
        self.set_mode(Mode::Suspend(
            Instant::now() + Duration::from_millis(flush_ms.into()),
        ));
        let mut mode = self.mode.subscribe();
        tokio::select! {
            _ = self.shared.until(|it| matches!(it.status, Status::Suspended | Status::Closed)) => {}
            _ = mode.wait_for(|it| *it == Mode::Run) => {}
        }
        self.read(|db, _| db.queued_count()).await
    }

    /// Revokes the device, and deletes its messages, keys and outbox. They are deleted even if the server cannot be
    /// reached. That is an error, and the user should then revoke the device from another one. Once it has begun, it
    /// goes on even if it is cancelled.
    pub async fn sign_out(&self) -> Result<(), ChatError> {
        if *self.mode.borrow() == Mode::Close {
            return Err(ChatError::Closed);
        }
        self.set_mode(Mode::Run);
        let (shared, mode) = (Arc::clone(&self.shared), self.mode.clone());
        let task = RUNTIME.spawn(async move {
            let revoked = async { Ok(shared.online_soon().await?.client.sign_out().await?) }.await;
            mode.send_replace(Mode::Close);
            shared.until(|it| it.status == Status::Closed).await;
            let _lock = shared.directory.lock().await?;
            shared.directory.erase(&shared.store).and(revoked)
        });
        task.await.unwrap_or(Err(ChatError::Closed))
    }
}
