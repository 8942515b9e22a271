//! Reads one page of an app from the runs of a cut, on a background thread. Inbox keys are hashes, so it visits the
//! inboxes of all apps.

mod owner;
pub(super) mod records;
mod section;
mod snapshot;

use chat_proto::ids::InboxKey;

use self::owner::Owner;
use self::section::Writer;
use self::snapshot::Snapshot;
use super::stages;
use crate::replication::store::{Key, ReadRows, Unreadable};
use crate::rpc::service::app_move::{Cursor, CutPage, PageRead};
use crate::schema::command::app_move::Stage;
use crate::schema::rows::app_move::OpenExport;
use crate::schema::rows::keys;
use crate::schema::settings::subscription::Subscription;

/// A page ends with the section at which its rows reach this length.
const PAGE_BYTES: usize = 512 << 10;
/// The most inboxes that a page visits.
const PAGE_INBOXES: usize = 2_048;

/// The scan of one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageScan {
    pub(super) read: PageRead,
    pub(super) export: OpenExport,
    /// The last inbox key of the cursor's range that this shard has.
    pub(super) last: u64,
}

/// The log indexes that select the runs of an export.
#[derive(Clone, Copy, Debug)]
pub struct CutRuns {
    /// The runs up to here are in an earlier export.
    pub since: u64,
    /// The runs up to here are the cut.
    pub through: u64,
    /// The runs up to here had expired at the cut.
    pub expired_through: u64,
}

impl PageScan {
    /// The runs that the scan reads.
    #[must_use]
    pub const fn runs(&self) -> CutRuns {
        CutRuns {
            since: self.export.since,
            through: self.export.position,
            expired_through: self.export.expired_through,
        }
    }

    /// Reads the page from `all` runs of the cut. It takes the history only from the `new` ones.
    pub(crate) fn run(
        &self,
        all: &impl ReadRows,
        new: &impl ReadRows,
    ) -> Result<CutPage, Unreadable> {
        let (rows, app) = (Snapshot::new(all), &self.read.app);
        let mut writer = Writer::new(&rows, new, Subscription::hash_of(app), self.export);
        let mut cursor = self.read.cursor.clone();
        cursor.inbox = cursor.inbox.max(keys::SHARD.0 + 1);
        if cursor.stage() == Stage::Reports {
            while self.read.compared_with.is_none() && !writer.reports(&mut cursor, self.last)? {
                if writer.len() >= PAGE_BYTES {
                    return Ok(writer.finish(Some(cursor)));
                }
            }
            cursor.set_stage(Stage::State);
        }
        for _ in 0..PAGE_INBOXES {
            let found = keys::next_inbox(&rows, cursor.inbox - 1)?;
            let Some(inbox) = found.filter(|it| *it <= self.last) else {
                return Ok(writer.finish(self.next_range()));
            };
            cursor.inbox = inbox;
            if let Some(owner) = Owner::find(&rows, app, InboxKey(inbox))? {
                writer.page.doubtful.extend(owner.doubt);
                if let Some(source) = self.read.compared_with {
                    writer
                        .page
                        .changed
                        .extend(owner.compare(&rows, source, &self.export)?);
                } else if !write_inbox(&mut writer, &owner, &mut cursor)? {
                    return Ok(writer.finish(Some(cursor)));
                }
            }
            if inbox == self.last {
                return Ok(writer.finish(self.next_range()));
            }
            cursor.inbox += 1;
            cursor.set_stage(Stage::State);
        }
        Ok(writer.finish(Some(cursor)))
    }

    /// The start of the keys that the next shard has.
    fn next_range(&self) -> Option<Cursor> {
        (self.last < self.read.cursor.last).then(|| Cursor {
            inbox: self.last + 1,
            last: self.read.cursor.last,
            ..Cursor::default()
        })
    }
}

/// Writes the sections of an inbox from the cursor on, and returns false if the page is full before their end.
fn write_inbox(
    writer: &mut Writer<'_, impl ReadRows, impl ReadRows>,
    owner: &Owner,
    cursor: &mut Cursor,
) -> Result<bool, Unreadable> {
    let first = cursor.stage();
    for stage in stages::OF_INBOX.into_iter().skip_while(|it| *it != first) {
        cursor.set_stage(stage);
        loop {
            if writer.len() >= PAGE_BYTES {
                return Ok(false);
            }
            let next = writer.section(owner, stage, Key::read(&cursor.from))?;
            cursor.from = next.as_ref().map(section::encode_key).unwrap_or_default();
            if next.is_none() {
                break;
            }
        }
    }
    Ok(true)
}
