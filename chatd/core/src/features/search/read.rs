//! Fills a page of SEARCH from one log, as feature level 4 does, with the candidates of one scan after another.
//!
//! A page ends when it is full or has covered its bytes, and never where a scan has ended. Its cursor therefore
//! does not reveal whether a text that the user may not see has matched.

use chat_proto::{codec::Encoding, frame, ids::UserId};

use super::scan::{ROWS, Scan, Scanned, Scans};
use super::searcher::{Extent, Searcher};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::Space;
use crate::rpc::search::cursor::{Cursor, Source};
use crate::rpc::search::query::{Search, page_bytes};
use crate::schema::view::Stepped;

/// A page that is being filled.
#[derive(Clone, PartialEq)]
pub struct Searching {
    searcher: Searcher,
    search: Box<Search>,
    page: frame::SearchPage,
    space: Space,
    /// The position below which the log is still to be read.
    before: u64,
    bytes: usize,
    /// The candidates of the next scan. They double, so that many which are not shown take few scans.
    wanted: usize,
    /// The result of the last scan.
    pub(crate) scanned: Option<Result<Vec<Scanned>, Unreadable>>,
}

impl std::fmt::Debug for Searching {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.search.fmt(f)
    }
}

/// The outcome of a step.
pub(crate) enum Step {
    Done(frame::SearchPage),
    /// The search continues with the result of this scan.
    Scan(Box<Searching>, Scans),
}

impl Searching {
    pub(crate) fn new(
        user: UserId,
        app: String,
        search: Box<Search>,
        encoding: Encoding,
    ) -> Box<Self> {
        Box::new(Self {
            searcher: Searcher {
                user,
                app,
                conversation: search.filter.conversation,
            },
            bytes: page_bytes(&search.filter),
            before: search.cursor.before,
            wanted: search.limit as usize,
            search,
            page: frame::SearchPage::default(),
            space: Space::new(encoding),
            scanned: None,
        })
    }

    pub(crate) const fn user(&self) -> UserId {
        self.searcher.user
    }

    /// Takes the results of the last scan. Each step authorizes the user again.
    pub(crate) fn step(mut self: Box<Self>, rows: &impl ReadRows) -> Stepped<Step> {
        let (cursor, limit) = (self.search.cursor, self.search.limit as usize);
        let Extent {
            prefix,
            first,
            end,
            access,
        } = self.searcher.extent(rows, cursor.source)?;
        let (start, mut is_full) = (self.before.min(end).max(first), false);
        self.before = start;
        if let Some(scanned) = self.scanned.take().transpose()?.and_then(|mut it| it.pop()) {
            let (mut floor, mut reached) = (scanned.floor, scanned.reached.unwrap_or(0));
            for candidate in scanned.candidates {
                let Some(event) =
                    self.searcher
                        .show(rows, cursor.source, access.as_ref(), candidate)?
                else {
                    continue;
                };
                let fits = self.space.take(&event);
                self.page.events.extend(fits.then_some(event));
                is_full = !fits || self.page.events.len() == limit;
                if is_full {
                    (floor, reached) = (candidate.position + u64::from(!fits), candidate.id.0);
                    break;
                }
            }
            self.before = floor.min(start).max(first);
            if scanned.bytes > 0 {
                self.page.reached = reached;
            }
            self.bytes = self.bytes.saturating_sub(scanned.bytes);
        }
        if matches!(cursor.source, Source::Edits(_)) {
            // Edits are in the order of their messages, so any of the rest can be newer.
            self.page.reached = i64::MAX;
        } else {
            self.page.scanned += start - self.before;
            self.page.remaining = self.before - first;
        }
        self.page.more = self.before > first;
        if self.page.more && !is_full && self.bytes > 0 {
            let scan = Scan {
                listed: None,
                prefix,
                first,
                before: self.before,
                bytes: self.bytes,
                wanted: self.wanted,
            };
            self.wanted = ROWS.min(2 * self.wanted);
            let scans = Scans {
                filter: self.search.filter.clone(),
                scans: vec![scan],
                bytes: self.bytes,
            };
            return Ok(Step::Scan(self, scans));
        }
        self.page.next = Cursor {
            before: self.before,
            ..cursor
        }
        .encode();
        if cursor == Cursor::of(Source::Inbox) || cursor.source == Source::Groups {
            let logs = self.searcher.list_logs(rows, cursor.before)?;
            self.page.others = logs.into_iter().map(Cursor::encode).collect();
        }
        Ok(Step::Done(self.page))
    }
}
