//! The application's handle: its lifecycle and its views.

pub(crate) mod background;
mod downloads;
mod files;
mod groups;
pub(crate) mod lookups;
mod messages;
pub(crate) mod moderation;
mod outbox;
pub(crate) mod people;
pub(crate) mod push;
pub(crate) mod reading;
mod recovery;

use std::{fs::File, sync::Arc};

use tokio::{sync::watch, time::Instant};

use crate::{
    error::{ChatError, Result},
    finishing::{self, deadline},
    link::Link,
    options::ChatOptions,
    runtime::{RUNTIME, lock, run},
    shared::{Connection, Mode, Shared, Status},
    sign_out::{self, SignOuts},
    store::{Db, directory::Directory},
    sync::supervise,
    views::{
        StatusUpdates, incoming::IncomingMessages, list::ConversationList, timeline::Timeline,
    },
};

/// One user's chat on this device. Dropping it disconnects, and ends its views.
///
/// A method that needs the server waits up to 10 seconds for a connection, and says so. All others work offline.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct Chat {
    pub(crate) shared: Arc<Shared>,
}

impl Drop for Chat {
    fn drop(&mut self) {
        self.shared.mode.send_replace(Mode::Close);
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
    /// Opens the database of a locked directory, and starts the background work.
    fn start(
        directory: &Directory,
        lock: File,
        name: String,
        options: ChatOptions,
        mode: Mode,
    ) -> Result<Self> {
        let me = options.user_id(&name);
        let (store, device) = directory.open(&lock, me, &options)?;
        store.write(|db| SignOuts::take_over(db, device, &options))?;
        let shared = Arc::new(Shared {
            store: store.into(),
            has_sign_outs: SignOuts::has_due(directory, me, &options)?.into(),
            proxy: options.proxy.clone().into(),
            options,
            name,
            device,
            mode: watch::Sender::new(mode),
            connection: watch::Sender::new(Connection {
                status: Status::Connecting,
                link: None,
                number: 0,
            }),
            is_signing_out: Default::default(),
            restarts: Default::default(),
            finishers: Default::default(),
            suspensions: Default::default(),
            is_archive_refused: Default::default(),
            signals: Default::default(),
            followed_users: Default::default(),
            open_timelines: Default::default(),
            account_changed: Default::default(),
            blocks_lock: Default::default(),
            recovery_lock: Default::default(),
        });
        RUNTIME.spawn(supervise(Arc::clone(&shared), lock));
        Ok(Self { shared })
    }

    /// Opens a suspended client, unless the user has signed out.
    pub(crate) async fn open_for_work(
        directory: Directory,
        user: &str,
        options: ChatOptions,
    ) -> Result<Option<Self>> {
        let lock = directory.lock().await?;
        SignOuts::continue_erasing(&directory, &lock)?;
        if !directory.database().try_exists()? {
            return Ok(None);
        }
        // Other options must not make it a new device.
        drop(directory.open_to_read(options.user_id(user), &options)?);
        let chat = Self::start(
            &directory,
            lock,
            user.to_owned(),
            options,
            Mode::Suspend(Instant::now()),
        )?;
        finishing::register(&chat.shared, true);
        Ok(Some(chat))
    }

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
        self.shared.mode.send_modify(|mode| {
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
        self.shared.store.notify();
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
        if options.device == Some(0) {
            return Err(ChatError::invalid("the device must not be 0"));
        }
        let (directory, name) = (Directory::at(directory)?, user.to_owned());
        run(async move {
            finishing::end_background_client(&directory).await;
            let lock = directory.lock().await?;
            SignOuts::continue_erasing(&directory, &lock)?;
            let chat = Self::start(&directory, lock, name, options, Mode::Run)?;
            finishing::register(&chat.shared, false);
            Ok(chat)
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

    /// Starts a reader of other users' new messages.
    #[must_use]
    pub fn incoming_messages(&self) -> IncomingMessages {
        IncomingMessages::new(&self.shared)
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
            (_, Status::Offline { .. }) => self.shared.mode.send_modify(|_| ()),
            _ => {}
        }
    }

    /// Replaces the option `proxy`, because each network has its own. The client reconnects if it has changed.
    pub fn set_proxy(&self, proxy: Option<String>) -> Result<(), ChatError> {
        let options = ChatOptions {
            proxy,
            ..self.shared.options.clone()
        };
        drop(options.for_client(&self.shared.name, 0)?);
        if std::mem::replace(&mut *lock(&self.shared.proxy), options.proxy.clone()) != options.proxy
        {
            self.shared.restarts.notify_waiters();
        }
        Ok(())
    }

    /// Reports that the app runs again. The client connects at once, or checks its connection.
    pub fn resume(&self) {
        self.shared.link().inspect(|it| it.client.resume());
        self.set_mode(Mode::Run);
    }

    /// Works like `finish_work` for at most this long, disconnects within another second, and releases every file
    /// lock. Returns the number of items that are still queued. Views and the outbox go on working, and `resume`
    /// connects again. A running `finish_work` ends.
    pub async fn suspend(&self, flush_ms: u32) -> Result<u32, ChatError> {
        self.shared
            .suspensions
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        self.set_mode(Mode::Suspend(deadline(flush_ms)));
        self.shared.until_suspended().await;
        self.read(|db, _| db.queued_count()).await
    }

    /// Whether `finish_work` has something to do. Schedule background work if this holds after `suspend` or `sign_out`.
    pub async fn has_unfinished_work(&self) -> Result<bool, ChatError> {
        if *self.shared.mode.borrow() == Mode::Close {
            return SignOuts::has_due(
                &self.shared.store.directory,
                self.me(),
                &self.shared.options,
            );
        }
        self.read(finishing::has_work).await
    }

    /// Completes the outbox with its uploads, read marks, flags, push tokens, the recovery archive and a sign-out, for
    /// at most this long and another second. Returns whether all is done. A suspended client connects for that time, and
    /// an active one stays active.
    pub async fn finish_work(&self, budget_ms: u32) -> Result<bool, ChatError> {
        let (shared, deadline) = (Arc::clone(&self.shared), deadline(budget_ms));
        run(async move { finishing::finish(&shared, deadline).await }).await
    }

    /// Revokes the device, and deletes its messages, keys, files and outbox. It first cancels the uploads, and sends
    /// the rest of the outbox for at most 5 s. The data is deleted even if the server cannot
    /// be reached. That is an error, and `finish_work` or the next sign-in then revokes the device. A device whose number
    /// the token fixes only loses its push subscription and its keys. Once the call has begun, it goes on even if it is
    /// cancelled.
    ///
    /// With a recovery key it first updates the archive, before and after the outbox, for at most 15 s each. If that
    /// fails, the error is `Encryption`, and the device stays signed in with its messages. A revoked device always deletes
    /// its data.
    pub async fn sign_out(&self) -> Result<(), ChatError> {
        self.run_sign_out(false).await
    }

    /// Like `sign_out`, without the update of the recovery archive. The encrypted messages that it lacks are lost.
    pub async fn discard_and_sign_out(&self) -> Result<(), ChatError> {
        self.run_sign_out(true).await
    }
}

impl Chat {
    /// A task of its own goes on if the caller is cancelled.
    async fn run_sign_out(&self, discards: bool) -> Result<(), ChatError> {
        if *self.shared.mode.borrow() == Mode::Close {
            return Err(ChatError::Closed);
        }
        self.set_mode(Mode::Run);
        let shared = Arc::clone(&self.shared);
        let task = RUNTIME.spawn(async move { sign_out::sign_out(&shared, discards).await });
        task.await.unwrap_or(Err(ChatError::Closed))
    }
}
