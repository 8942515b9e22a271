//! Reads a shard's part of a list, and finds the users and groups that are not listed yet.

use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::schema::command::directory::Backfill;
use crate::schema::rows::directory::{self, Entry, List, Listed, Scan};
use crate::schema::rows::keys::{self, Values as _};

/// The inboxes and groups that one command lists.
const BACKFILL_INBOXES: usize = 256;

/// The newest entries below a cursor.
pub(crate) fn page(
    store: &impl ReadRows,
    app: u64,
    list: List,
    below: Option<Entry>,
    limit: usize,
) -> Result<Listed, Unreadable> {
    let highest = below.unwrap_or(Entry {
        created_ms: u64::MAX,
        id: u64::MAX,
    });
    let found = store.range(&Range {
        direction: Direction::Falling,
        ..keys::headers(
            directory::key(app, list, Entry::default()),
            directory::key(app, list, highest),
            limit + 1,
        )
    })?;
    let entries = found.iter().map(|(key, _)| Entry {
        created_ms: key.number(16),
        id: key.number(24),
    });
    Ok(Listed {
        entries: entries.filter(|it| *it != highest).take(limit).collect(),
        is_incomplete: store.has(&directory::scan_key())?,
    })
}

/// The next step in listing older users and groups, or `None` if nothing is left to do.
pub(crate) fn unlisted(store: &impl ReadRows) -> Result<Option<Backfill>, Unreadable> {
    let Some(Scan { mut through }) = store.load(&directory::scan_key())? else {
        return Ok(None);
    };
    let mut inboxes = Vec::new();
    while through < u64::MAX && inboxes.len() < BACKFILL_INBOXES {
        let next = keys::next_inbox(store, through)?;
        inboxes.extend(next);
        through = next.unwrap_or(u64::MAX);
    }
    Ok(Some(Backfill { inboxes, through }))
}
