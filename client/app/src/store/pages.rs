//! Stores a page of history. It replaces its range of ids, because retention and erasure cause no events.

use std::{collections::HashSet, ops::RangeInclusive, sync::Arc};

use chat_client::DetailedEvent;
use chat_wire::frame::group_change::Kind;

use super::{
    Db, Journal,
    records::{Row, Stored},
};
use crate::{error::Result, runtime::lock};

/// What the device had when it asked for a page.
pub(crate) struct Request {
    row: Row,
    last_id: i64,
    journal: Arc<Journal>,
}

/// All that the server has of a conversation, or of one thread, in a range of ids.
pub(crate) struct Page {
    pub(crate) thread: i64,
    pub(crate) ids: RangeInclusive<i64>,
    /// The oldest comes first.
    pub(crate) events: Vec<DetailedEvent>,
    pub(crate) generation: u32,
}

impl Db<'_> {
    pub(crate) fn begin_request(&self, conversation: u64) -> Result<Request> {
        let journal = Arc::new(Journal {
            conversation,
            events: Vec::new().into(),
        });
        let mut journals = lock(&self.store.journals);
        journals.retain(|it| it.strong_count() > 0);
        journals.push(Arc::downgrade(&journal));
        let row = self.row(conversation)?;
        Ok(Request {
            last_id: self.last_id(&row)?.unwrap_or(0).max(row.decrypted_to),
            row,
            journal,
        })
    }

    /// Whether an answer is from the same history as the stored events. A restore of the cluster begins another.
    pub(super) fn is_generation(&self, generation: u32) -> Result<bool> {
        Ok(self.cursor()?.is_some_and(|it| it.generation == generation))
    }

    /// Returns the conversation's count of invalidations, or nothing if the page is outdated.
    pub(crate) fn store_page(&self, request: &Request, mut page: Page) -> Result<Option<u64>> {
        self.change(request.row.id, |row| {
            if row.invalidations != request.row.invalidations
                || !self.is_generation(page.generation)?
            {
                return Ok(None);
            }
            let events = Vec::from_iter(
                page.events
                    .drain(..)
                    .map(Stored::of)
                    .filter(|_| !row.is_deleted),
            );
            if events.iter().any(Stored::is_encrypted) {
                self.set_encrypted(row)?;
            }
            let later = Vec::from_iter(lock(&request.journal.events).drain(..).map(Stored::of));
            let present: HashSet<i64> = events.iter().chain(&later).map(Stored::id).collect();
            let first = events.first().map(Stored::id);
            // A history that begins with the user's addition says nothing about what a restore has lost before it.
            let is_rejoin = events
                .first()
                .is_some_and(|it| self.changes_me(it, [Kind::Created, Kind::Added]));
            for id in self.all_ids(row, page.thread, &page.ids)? {
                if !(present.contains(&id) || is_rejoin && id <= row.restored_to)
                    && let Some(old) = self.stored(row, id)?
                    && is_gone(row, request, &page, first, &old)
                {
                    self.discard(row, &old)?;
                    if row.unread > 0 && id > row.seen || self.last_id(row)? < Some(id) {
                        row.ask_list();
                    }
                }
            }
            for event in events {
                self.store_current(row, event)?;
            }
            for event in later.into_iter().filter(|it| {
                it.operation()
                    .is_some_and(|it| page.ids.contains(&it.target))
            }) {
                self.store_operation(row, event)?;
            }
            if page.thread == 0
                && page.ids.end().saturating_add(1) >= row.complete_from.unwrap_or(i64::MAX)
            {
                row.extend_to(*page.ids.start());
            }
            Ok(Some(row.invalidations))
        })
    }

    /// Stores a copy from an answer, unless the stored one includes more operations.
    pub(crate) fn store_current(&self, row: &mut Row, new: Stored) -> Result<()> {
        let version = (!row.is_unversioned(&new.entry.event)).then_some(new.entry.event.as_of_seq);
        self.store_copy(row, new, |row, old| {
            row.is_unversioned(&old.entry.event) || version >= Some(old.entry.event.as_of_seq)
        })
    }
}

/// Whether an entry that a page lacks must be dropped. `first` is the oldest entry of the page.
fn is_gone(row: &Row, request: &Request, page: &Page, first: Option<i64>, old: &Stored) -> bool {
    // A later page has stored it, which can overtake this one.
    if old.id() > request.last_id {
        return false;
    }
    if !row.is_encrypted {
        // A group's thread omits what a member has from an earlier membership.
        return page.thread == 0 || !row.is_group() || old.entry.event.inbox_seq == 0;
    }
    let begins_history = *page.ids.start() == 0;
    match old.id() {
        _ if page.thread != 0 => false,
        // These can only expire.
        id if id <= row.restored_to => begins_history && first.map_or(row.is_listed, |it| it > id),
        id if old.notice().is_some() => begins_history && first.is_none_or(|it| it > id),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChatOptions, store::directory::Directory};

    #[tokio::test(flavor = "multi_thread")]
    async fn events_that_overtake_a_page_win() -> Result<()> {
        let event = |id: i64, what: &str| {
            let json = format!(
                r#"{{"conversation": 7, "sender": 7, "inboxSeq": {id}, "msgId": {id}, {what}}}"#
            );
            DetailedEvent::new(serde_json::from_str(&json).unwrap(), Default::default())
        };
        let message = |id| event(id, r#""message": {"content": {"text": "old"}}"#);
        let folder = tempfile::tempdir()?;
        let directory = Directory(folder.path().into());
        let (store, _) = directory.open(
            &directory.lock().await?,
            1,
            &ChatOptions::new("", String::new()),
        )?;
        store.write(|db| {
            db.store_cursor(&Default::default())?;
            let request = db.begin_request(7)?;
            db.store_event(event(
                3,
                r#""operation": {"target": 1, "edited": {"content": {"text": "new"}}}"#,
            ))?;
            db.store_event(event(4, r#""operation": {"target": 2, "deleted": {}}"#))?;
            db.store_event(message(5))?;
            // So does a later page.
            db.change(7, |row| db.store_current(row, Stored::of(message(6))))?;
            db.store_page(
                &request,
                Page {
                    thread: 0,
                    ids: 0..=i64::MAX,
                    events: vec![message(1), message(2)],
                    generation: 0,
                },
            )?;
            let stored = db.newest(&db.row(7)?, 0, 0..=i64::MAX, 9)?;
            assert_eq!(
                Vec::from_iter(stored.iter().map(|it| (it.id(), it.entry.event.as_of_seq))),
                [(6, 0), (5, 0), (1, 3)]
            );
            Ok(())
        })
    }
}
