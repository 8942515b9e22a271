//! The live view of a conversation or a thread.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Updates,
    diff::changes,
    render::Renderer,
    window::{END, GROWTH_ENTRIES, Window},
};
use crate::{
    conversation::{Conversation, Receipt},
    entry::Entry,
    error::{ChatError, Result},
    runtime::{Task, lock, spawn},
    shared::{Retries, Shared, Status},
    store::Db,
};

/// The time between the requests for new entries that a backlog holds back.
const READ_AHEAD_INTERVAL: Duration = Duration::from_millis(500);

changes!(TimelineChange, Entry, key);

/// What has changed in a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct TimelineUpdate {
    /// The steps to the current entries, of which the oldest is first. The first update has a reset.
    pub changes: Vec<TimelineChange>,
    /// The conversation, with its name and who is typing.
    pub conversation: Conversation,
    /// The message that began the thread, if this is one and the user can read it.
    pub root: Option<Entry>,
    /// The draft of this conversation or thread.
    pub draft: String,
    /// The marks of the other users. Those of a group need a connection.
    pub receipts: Vec<Receipt>,
    /// Whether `load_older` may add entries.
    pub has_older: bool,
    /// Whether `load_newer` may add entries. Otherwise new ones appear by themselves.
    pub has_newer: bool,
    /// Whether the view waits for the server. Its entries may be incomplete or outdated until then.
    pub is_loading: bool,
    /// Why the view cannot load, such as a missing network. It tries again by itself.
    pub error: Option<ChatError>,
    /// The messages that a backend is still writing.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub streams: Vec<crate::streamed::StreamedMessage>,
}

struct State {
    shared: Arc<Shared>,
    conversation: u64,
    window: Mutex<Window>,
}

/// It keeps the loader running for a timeline and its readers.
struct Open {
    state: Arc<State>,
    _loader: Task<()>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.state.shared.open_timelines.send_modify(|open| {
            if let Some(at) = open.iter().position(|it| *it == self.state.conversation) {
                open.remove(at);
            }
        });
    }
}

/// The entries of a conversation or a thread, followed by the user's last 500 queued messages. A conversation includes the
/// replies in its threads.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct Timeline(Arc<Open>);

impl Timeline {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        conversation: u64,
        thread: i64,
        around: Option<i64>,
    ) -> Self {
        let window = Window::new(thread, around.filter(|it| *it > 0).unwrap_or(END)).into();
        let state = Arc::new(State {
            shared: Arc::clone(shared),
            conversation,
            window,
        });
        shared
            .open_timelines
            .send_modify(|it| it.push(conversation));
        shared.store.notify();
        Self(Arc::new(Open {
            _loader: spawn(Arc::clone(&state).load()),
            state,
        }))
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Timeline {
    /// Adds 50 older entries to the view.
    pub fn load_older(&self) {
        self.0.state.change(Window::load_older);
    }

    /// Adds 50 newer entries to a view that was opened around a message.
    pub fn load_newer(&self) {
        self.0.state.change(Window::load_newer);
    }

    /// Starts a reader of the view's changes.
    #[must_use]
    pub fn updates(&self) -> TimelineUpdates {
        let open = Arc::clone(&self.0);
        TimelineUpdates(Updates::new(&self.0.state.shared, move |shared| {
            shared.store.read(|db| open.state.read(db))
        }))
    }
}

/// The changes of a timeline.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct TimelineUpdates(Updates<(Vec<Entry>, TimelineUpdate)>);

#[cfg_attr(feature = "ffi", uniffi::export)]
impl TimelineUpdates {
    /// Returns the stored entries at first, and then waits for a change. Returns nothing once the client is closed.
    /// A slow reader gets fewer and larger updates.
    pub async fn next(&self) -> Result<Option<TimelineUpdate>, ChatError> {
        self.0
            .next(|old, (entries, update)| TimelineUpdate {
                changes: TimelineChange::between(old.map(|it| &it.0[..]), entries),
                ..update.clone()
            })
            .await
    }
}

impl State {
    fn change(&self, change: impl FnOnce(&mut Window)) {
        change(&mut lock(&self.window));
        self.shared.store.notify();
    }

    fn read(&self, db: &Db<'_>) -> Result<(Vec<Entry>, TimelineUpdate)> {
        let renderer = Renderer::new(db, db.row(self.conversation)?);
        let (row, mut window) = (&renderer.row, lock(&self.window));
        let (contents, thread) = (window.contents(db, row)?, window.thread);
        let is_loading = window.missing(db, row)?.is_some() || db.is_decrypting(row)?;
        let error = match self.shared.status() {
            Status::Offline { error } | Status::Stopped { error } if is_loading => Some(error),
            _ => window.error.clone(),
        };
        drop(window);
        let mut receipts = Vec::from_iter(
            lock(&self.shared.signals)
                .receipts
                .get(&row.id)
                .into_iter()
                .flat_map(|it| it.values().cloned()),
        );
        receipts.extend((!row.is_group()).then_some(Receipt {
            user: row.id,
            delivered_up_to: row.peer_delivered,
            seen_up_to: row.peer_seen,
        }));
        receipts.retain(|it| it.user != db.me);
        let streams = lock(&self.shared.signals).streams.shown(row.id, thread);
        let update = TimelineUpdate {
            streams,
            changes: Vec::new(),
            conversation: renderer.conversation(&self.shared)?,
            root: renderer.by_id(thread)?,
            draft: db.draft(row.id, thread)?,
            receipts,
            has_older: contents.has_older,
            has_newer: contents.has_newer,
            is_loading,
            error,
        };
        let mut entries = renderer.entries(contents.entries)?;
        if !contents.has_newer {
            entries.extend(renderer.queued(thread, GROWTH_ENTRIES)?);
        }
        Ok((entries, update))
    }

    async fn load(self: Arc<Self>) {
        let mut retries = Retries::default();
        while self.shared.status() != Status::Closed {
            match self.load_next().await {
                Ok(()) => retries = Retries::default(),
                Err(error) => {
                    self.change(|it| it.error = Some(error));
                    sleep(retries.next_pause()).await;
                }
            }
        }
    }

    /// Reads one page, or waits for a change if the view needs none.
    async fn load_next(&self) -> Result<()> {
        let (link, store) = (self.shared.online().await, &self.shared.store);
        let (change, began) = (store.next_change(), Instant::now());
        let (thread, missing, ahead) = store.read(|db| {
            let (row, mut window) = (db.row(self.conversation)?, lock(&self.window));
            window.reach_end(db, &row)?;
            let is_behind_log = row.is_channel
                && link
                    .client
                    .state()
                    .channels
                    .get(&row.id)
                    .is_some_and(|it| *it < row.group_seq);
            let is_behind = is_behind_log || link.client.is_behind();
            if !is_behind {
                window.caught_up(db.last_id(&row)?);
            }
            let ahead = if is_behind && !db.is_decrypting(&row)? {
                window.ahead()
            } else {
                None
            };
            Ok((window.thread, window.missing(db, &row)?, ahead))
        })?;
        let Some((from, most)) = missing.or(ahead) else {
            if lock(&self.window).error.take().is_some() {
                store.notify();
            }
            change.await;
            return Ok(());
        };
        if thread != 0 && from == chat_client::HistoryFrom::Before(0) {
            link.reload(self.conversation, thread).await?;
        }
        let page = link.load(self.conversation, thread, from, most).await?;
        if let Some(page) = page.as_ref().filter(|_| thread == 0) {
            link.count_replies(self.conversation, page)
                .await
                .or_else(|error| if error.is_final() { Ok(()) } else { Err(error) })?;
        }
        self.change(|window| {
            window.error = None;
            page.into_iter().for_each(|it| window.add(from, it));
        });
        if missing.is_none() {
            sleep_until(began + READ_AHEAD_INTERVAL).await;
        }
        Ok(())
    }
}
