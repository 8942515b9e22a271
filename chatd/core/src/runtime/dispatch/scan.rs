//! The kinds of scan. A scan reads too many rows for a shard's thread, so a background thread runs it.

use crate::features::app_move::page::PageScan;
use crate::features::search;
use crate::replication::store::{Key, ReadRows, Row, Unreadable};
use crate::rpc::service::app_move::CutPage;

/// A scan of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// The scan that finds the candidates for a page of SEARCH.
    Search(search::scan::Scans),
    /// The scan of a page of an export.
    Cut(PageScan),
}

/// The result of a [`Scan`].
#[derive(Clone, Debug, PartialEq)]
pub enum Scanned {
    /// The candidates for a page of SEARCH.
    Search(Vec<search::scan::Scanned>),
    /// A page of an export.
    Cut(Box<CutPage>),
}

/// The rows of a scan in the active memtable, for each of its logs.
pub type Newest = Vec<Vec<(Key, Row)>>;

impl Scan {
    /// Copies the scan's rows from the memtable that no other thread can see.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read.
    pub fn newest(&self, memtable: &impl ReadRows) -> Result<Newest, Unreadable> {
        match self {
            Self::Search(scan) => scan.newest(memtable),
            Self::Cut(_) => Ok(Newest::new()),
        }
    }

    /// Scans the [newest](Self::newest) rows together with the `older` ones. For a cut, those are its
    /// [runs](PageScan::runs), and `unexported` are the ones among them that no earlier export has.
    ///
    /// # Errors
    /// [`Unreadable`] if a row cannot be read or verified.
    pub fn run(
        &self,
        newest: Newest,
        older: &impl ReadRows,
        unexported: &impl ReadRows,
    ) -> Result<Scanned, Unreadable> {
        match self {
            Self::Search(scan) => scan.run(newest, older).map(Scanned::Search),
            Self::Cut(scan) => Ok(Scanned::Cut(Box::new(scan.run(older, unexported)?))),
        }
    }
}
