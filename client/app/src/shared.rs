//! The state that the application's handles share with the background work.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::{Notify, watch};

use crate::{
    conversation::{Presence, Receipt},
    error::{ChatError, Result},
    link::Link,
    options::ChatOptions,
    store::Store,
};

/// How long a call that needs the server waits for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a client's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Enum))]
#[non_exhaustive]
pub enum Status {
    /// The first attempt is under way.
    Connecting,
    /// The client is connected.
    Online,
    /// The client tries again by itself.
    Offline {
        /// What has failed, such as the network or a full disk.
        error: ChatError,
    },
    /// The client does not try again until `resume` is called.
    Stopped {
        /// The cause, such as a revoked device or a corrupt database.
        error: ChatError,
    },
    /// The client has no connection and holds no file lock until `resume` is called.
    Suspended,
    /// The client was dropped, or has signed out.
    Closed,
}

#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) status: Status,
    pub(crate) link: Option<Arc<Link>>,
    /// It rises with each connection.
    pub(crate) number: u64,
}

/// What the server reports and the database does not keep.
#[derive(Default)]
pub(crate) struct Signals {
    /// When the indicator of a conversation and a user ends.
    pub(crate) typing: BTreeMap<(u64, u64), Instant>,
    pub(crate) streams: crate::streamed::Streams,
    pub(crate) presence: HashMap<u64, Presence>,
    /// The members' marks in the groups that are followed.
    pub(crate) receipts: HashMap<u64, BTreeMap<u64, Receipt>>,
}

impl Signals {
    pub(crate) fn raise_marks(
        &mut self,
        group: u64,
        user: u64,
        delivered_up_to: i64,
        seen_up_to: i64,
    ) {
        if let Some(receipts) = self.receipts.get_mut(&group) {
            let receipt = receipts.entry(user).or_insert(Receipt {
                user,
                delivered_up_to,
                seen_up_to,
            });
            receipt.delivered_up_to = receipt.delivered_up_to.max(delivered_up_to);
            receipt.seen_up_to = receipt.seen_up_to.max(seen_up_to);
        }
    }
}

pub(crate) struct Shared {
    pub(crate) store: Arc<Store>,
    /// It replaces the one in `options`.
    pub(crate) proxy: Mutex<Option<String>>,
    pub(crate) mode: watch::Sender<Mode>,
    /// It ends the session, with the messages that wait in it for a connection.
    pub(crate) restarts: Notify,
    /// The calls that wait until all work is finished.
    pub(crate) finishers: AtomicU32,
    /// Counts the calls of `suspend`, each of which ends the waiting calls.
    pub(crate) suspensions: AtomicU32,
    /// An earlier device of this directory has yet to be revoked.
    pub(crate) has_sign_outs: AtomicBool,
    /// This client has begun its own sign-out.
    pub(crate) is_signing_out: AtomicBool,
    /// The server has refused the last update of the recovery archive, so nobody waits for the next.
    pub(crate) is_archive_refused: AtomicBool,
    pub(crate) options: ChatOptions,
    pub(crate) name: String,
    pub(crate) device: u64,
    pub(crate) connection: watch::Sender<Connection>,
    pub(crate) signals: Mutex<Signals>,
    pub(crate) followed_users: watch::Sender<Vec<u64>>,
    /// The conversation of each open timeline, the newest last.
    pub(crate) open_timelines: watch::Sender<Vec<u64>>,
    pub(crate) account_changed: Notify,
    /// It is held while the blocks are read or changed, so that an older list cannot undo a change.
    pub(crate) blocks_lock: tokio::sync::Mutex<()>,
    pub(crate) recovery_lock: tokio::sync::Mutex<()>,
}

impl Shared {
    pub(crate) fn status(&self) -> Status {
        self.connection.borrow().status.clone()
    }

    pub(crate) fn set_status(&self, status: Status) {
        tracing::info!(?status, "the status has changed");
        self.connection.send_modify(|it| {
            it.number += u64::from(status == Status::Online);
            it.status = status;
        });
        self.store.notify();
    }

    /// The options with the proxy of the current network.
    pub(crate) fn current_options(&self) -> ChatOptions {
        let proxy = crate::runtime::lock(&self.proxy).clone();
        ChatOptions {
            proxy,
            ..self.options.clone()
        }
    }

    /// Whether the app is about to stop, so that nothing should be put off.
    pub(crate) fn is_finishing(&self) -> bool {
        self.finishers.load(Ordering::Relaxed) > 0
            || matches!(*self.mode.borrow(), Mode::Suspend(_))
    }

    /// Waits until a client that is being suspended has released its lock, or is resumed.
    pub(crate) async fn until_suspended(&self) {
        let mut mode = self.mode.subscribe();
        tokio::select! {
            _ = self.until(|it| matches!(it.status, Status::Suspended | Status::Closed)) => {}
            _ = mode.wait_for(|it| *it == Mode::Run) => {}
        }
    }

    /// The session, even if it is not connected now.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        self.connection.borrow().link.clone()
    }

    pub(crate) async fn until(&self, holds: impl Fn(&Connection) -> bool) -> Connection {
        let mut changes = self.connection.subscribe();
        changes
            .wait_for(holds)
            .await
            .expect("this value has the sender")
            .clone()
    }

    /// Waits for a connection after the one with this number, and updates the number.
    pub(crate) async fn connected_after(&self, number: &mut u64) -> Arc<Link> {
        let after = *number;
        let connection = self
            .until(|it| it.status == Status::Online && it.number > after && it.link.is_some())
            .await;
        *number = connection.number;
        connection.link.expect("the condition has checked it")
    }

    pub(crate) async fn online(&self) -> Arc<Link> {
        self.connected_after(&mut 0).await
    }

    /// Waits until the queued ciphertexts of a conversation are decrypted, up to this one.
    pub(crate) async fn decrypted(&self, conversation: u64, id: i64) -> Result<()> {
        loop {
            let change = self.store.next_change();
            if self.store.read(|db| {
                db.row(conversation)
                    .and_then(|row| Ok(row.decrypted_to >= id || !db.is_decrypting(&row)?))
            })? {
                return Ok(());
            }
            self.online_soon().await?;
            change.await;
        }
    }

    /// The connection for a call that a user waits for.
    pub(crate) async fn online_soon(&self) -> Result<Arc<Link>> {
        let settled =
            self.until(|it| !matches!(it.status, Status::Connecting | Status::Offline { .. }));
        drop(tokio::time::timeout(CONNECT_TIMEOUT, settled).await);
        match (self.status(), self.link()) {
            (Status::Online, Some(link)) => Ok(link),
            (Status::Offline { error } | Status::Stopped { error }, _) => Err(error),
            (Status::Closed, _) => Err(ChatError::Closed),
            (Status::Suspended, _) => Err(ChatError::offline(
                "the client is suspended: resume it first",
            )),
            _ => Err(ChatError::offline("the server has not answered yet")),
        }
    }
}

/// The pauses of background work that fails.
#[derive(Default)]
pub(crate) struct Retries(u32);

impl Retries {
    pub(crate) fn next_pause(&mut self) -> Duration {
        self.0 = self.0.saturating_add(1);
        chat_client::Backoff::default().pause(self.0, rand::random())
    }

    /// Returns the value of a success. It pauses after a failure, unless that ends the session.
    pub(crate) async fn check<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if !error.ends_session() => {
                tracing::debug!(%error, "a background request has failed, and is repeated");
                tokio::time::sleep(self.next_pause()).await;
                Ok(None)
            }
            result => {
                self.0 = 0;
                result.map(Some)
            }
        }
    }
}

/// What the application wants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Run,
    /// Unfinished work goes on until this time.
    Suspend(tokio::time::Instant),
    Close,
}
