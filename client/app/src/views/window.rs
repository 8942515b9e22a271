//! The part of a history that a timeline shows, and the pages that it needs from the server. Stored entries are shown
//! at once, and each is read again when it enters the window.

use chat_client::HistoryFrom;

use crate::{
    error::{ChatError, Result},
    link::Loaded,
    store::{
        Db,
        records::{Row, Stored},
    },
};

pub(super) const PAGE_ENTRIES: u32 = 50;
/// New entries push the oldest ones out of a window only beyond this many.
pub(super) const GROWTH_ENTRIES: u32 = 500;
/// The anchor of a window that follows new entries.
pub(super) const END: i64 = i64::MAX;

#[derive(Default)]
pub(super) struct Window {
    pub(super) thread: i64,
    /// The window has `older` entries up to this id, and `newer` ones above it.
    anchor: i64,
    older: u32,
    newer: u32,
    /// The oldest entry that was shown, and that the server has confirmed.
    kept_from: Option<i64>,
    /// How many entries were last shown up to the anchor, and above it.
    older_shown: u32,
    newer_shown: u32,
    /// The range that this window has read from the server.
    checked: Option<Loaded>,
    pub(super) error: Option<ChatError>,
}

pub(super) struct Contents {
    /// The oldest comes first.
    pub(super) entries: Vec<Stored>,
    pub(super) has_older: bool,
    pub(super) has_newer: bool,
}

fn count<T>(items: &[T]) -> u32 {
    u32::try_from(items.len()).unwrap_or(u32::MAX)
}

impl Window {
    pub(super) fn new(thread: i64, anchor: i64) -> Self {
        let newer = if anchor == END { 0 } else { PAGE_ENTRIES / 2 };
        Self {
            thread,
            anchor,
            older: PAGE_ENTRIES - newer,
            newer,
            ..Self::default()
        }
    }

    pub(super) fn load_older(&mut self) {
        self.older = self.older.max(self.older_shown + PAGE_ENTRIES);
    }

    pub(super) fn load_newer(&mut self) {
        self.newer = self.newer.max(self.newer_shown + PAGE_ENTRIES);
    }

    fn checked(&mut self, row: &Row) -> Option<(i64, i64)> {
        self.checked
            .take_if(|it| it.invalidations != row.invalidations);
        self.checked.as_ref().map(|it| (it.low, it.high))
    }

    /// The ids around the anchor between which the stored history has no gap.
    fn complete(&mut self, db: &Db<'_>, row: &Row) -> Result<(i64, i64)> {
        let complete_from = row.complete_from.or(db.last_id(row)?);
        Ok(
            match (
                self.checked(row).unwrap_or((self.anchor, self.anchor)),
                complete_from,
            ) {
                ((low, high), Some(from)) if high >= from => (low.min(from), END),
                (range, _) => range,
            },
        )
    }

    /// The ids above the anchor. A window that reaches the newest entry follows new ones from then on.
    pub(super) fn reach_end(&mut self, db: &Db<'_>, row: &Row) -> Result<Vec<i64>> {
        if self.anchor == END {
            return Ok(Vec::new());
        }
        let (_, high) = self.complete(db, row)?;
        let mut ids = db.oldest_ids(row, self.thread, self.anchor + 1..=high, self.newer + 1)?;
        let is_checked = self.checked.as_ref().is_some_and(|it| it.high == END);
        if high == END && is_checked && count(&ids) <= self.newer {
            (self.anchor, self.older, self.newer) = (END, self.older + count(&ids), 0);
        }
        ids.truncate(self.newer as usize);
        Ok(ids)
    }

    pub(super) fn contents(&mut self, db: &Db<'_>, row: &Row) -> Result<Contents> {
        let newer = self.reach_end(db, row)?;
        let ((low, high), checked) = (self.complete(db, row)?, self.checked(row));
        let top = newer.last().copied().unwrap_or(self.anchor);
        self.newer_shown = count(&newer);
        let kept_from = self.kept_from.unwrap_or(END);
        let kept = db.oldest_ids(
            row,
            self.thread,
            kept_from..=self.anchor,
            self.older + GROWTH_ENTRIES,
        )?;
        let wanted = self.older.max(count(&kept)) + self.newer_shown;
        // A thread is read from its end, so what is stored of it is rarely incomplete.
        let bottom = if self.thread == 0 { low } else { 0 };
        let mut entries = db.newest(row, self.thread, bottom..=top, wanted + 1)?;
        let has_older = count(&entries) > wanted || low > self.thread;
        entries.truncate(wanted as usize);
        entries.reverse();
        self.older_shown = count(&entries) - self.newer_shown;
        if let (Some(first), Some((low, _))) = (entries.first(), checked)
            && first.id() >= low
        {
            self.kept_from = Some(first.id());
        }
        Ok(Contents {
            entries,
            has_older,
            has_newer: self.anchor != END && (high != END || db.last_id(row)? > Some(top)),
        })
    }

    /// The next page to read, with the number of entries that the window lacks there.
    pub(super) fn missing(&mut self, db: &Db<'_>, row: &Row) -> Result<Option<(HistoryFrom, u32)>> {
        let Some((low, high)) = self.checked(row) else {
            return Ok(Some((
                HistoryFrom::Before(self.anchor.checked_add(1).unwrap_or(0)),
                self.older,
            )));
        };
        let lacking = |ids, wanted| {
            Result::<u32>::Ok(wanted - count(&db.oldest_ids(row, self.thread, ids, wanted)?))
        };
        let older = if low == 0 {
            0
        } else {
            lacking(low..=self.anchor, self.older)?
        };
        let newer = if high == END || self.anchor == END {
            0
        } else {
            lacking(self.anchor + 1..=high, self.newer)?
        };
        Ok(match (older, newer) {
            (0, 0) => None,
            _ if db.is_decrypting(row)? => None,
            // The pages of an encrypted group also hold edits and reactions.
            (0, _) => Some((HistoryFrom::After(high), newer.max(PAGE_ENTRIES / 2))),
            _ => Some((HistoryFrom::Before(low), older.max(PAGE_ENTRIES / 2))),
        })
    }

    /// The page with the entries that a backlog may hold back.
    pub(super) fn ahead(&self) -> Option<(HistoryFrom, u32)> {
        let checked = self.checked.as_ref().filter(|it| it.high == END)?;
        Some((
            HistoryFrom::After(checked.newest.unwrap_or(checked.low)),
            PAGE_ENTRIES,
        ))
    }

    /// Records that nothing holds back the events up to this entry.
    pub(super) fn caught_up(&mut self, newest: Option<i64>) {
        if let Some(checked) = self.checked.as_mut().filter(|it| it.high == END) {
            checked.newest = checked.newest.max(newest);
        }
    }

    /// Adds a stored page to the range that was read.
    pub(super) fn add(&mut self, from: HistoryFrom, page: Loaded) {
        self.checked = match self
            .checked
            .take()
            .filter(|it| it.invalidations == page.invalidations)
        {
            // More than a page is new, so the window begins again at the end.
            Some(old)
                if old.high == END && page.high != END && matches!(from, HistoryFrom::After(_)) =>
            {
                self.kept_from = None;
                None
            }
            Some(old) => Some(Loaded {
                low: old.low.min(page.low),
                high: old.high.max(page.high),
                newest: old.newest.max(page.newest),
                ..old
            }),
            None => Some(page)
                .filter(|it| it.high == self.anchor && matches!(from, HistoryFrom::Before(_))),
        };
    }
}
