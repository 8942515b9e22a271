//! Chooses the commands of the next entry, within its limits of bytes and rows and the WAL's free space.

use super::queue::{MAX_PIGGYBACKED, Queue, Queued};
use crate::replication::store::ShardStore;
use crate::runtime::interface::HostSettings;
use crate::runtime::storage::wal_space::WalSpace;
use crate::runtime::work::{Estimator, Joins};
use crate::schema::command::BatchBuilder;

/// The size of an entry, or of a part of one.
#[derive(Clone, Copy, Default)]
struct Size {
    bytes: usize,
    rows: usize,
}

/// An entry that is not proposed yet.
pub(super) struct Draft<'a, S> {
    pub(super) batch: BatchBuilder,
    pub(super) taken: Vec<Queued>,
    /// The estimated rows of the background commands.
    pub(super) own_rows: usize,
    pub(super) joins: Vec<Joins>,
    pub(super) uses_reserve: bool,
    rows: usize,
    most: Size,
    estimator: Estimator<'a, S>,
}

impl<'a, S: ShardStore> Draft<'a, S> {
    /// Starts an empty entry. `joins` are the joins in the entries in flight.
    pub(crate) fn new(
        batch: BatchBuilder,
        store: &'a S,
        settings: &HostSettings,
        joins: Vec<Joins>,
    ) -> Self {
        let bytes = settings.entry_bytes;
        let rows = settings.entry_rows();
        Self {
            batch,
            taken: Vec::new(),
            own_rows: 0,
            joins: Vec::new(),
            uses_reserve: false,
            rows: 0,
            most: Size { bytes, rows },
            estimator: Estimator::new(store, rows, joins),
        }
    }

    /// Takes commands from both queues. Background commands begin only within `free_rows`.
    pub(super) fn fill(
        &mut self,
        asked: &mut Queue,
        own: &mut Queue,
        free_rows: usize,
        wal_space: &WalSpace,
    ) {
        let mut kept = Size::default();
        if !own.commands.is_empty() {
            (kept.bytes, kept.rows) = (self.most.bytes / 4, self.most.rows / 2);
        }
        if let Some(first) = asked.commands.front().filter(|it| !it.begins()) {
            self.take_piggybacked(own, first, kept, wal_space);
        }
        self.take_asked(asked, kept, wal_space);
        if !self.uses_reserve {
            self.take_own(own, free_rows, wal_space);
        }
    }

    /// Takes lingering commands as long as they fit into `kept` together with the first request, so that they never
    /// displace it.
    fn take_piggybacked(
        &mut self,
        own: &mut Queue,
        first: &Queued,
        kept: Size,
        wal_space: &WalSpace,
    ) {
        let first_bytes = self.batch.bytes_with(&first.command, &first.body);
        while self.taken.len() < MAX_PIGGYBACKED
            && let Some(next) = own.commands.front().filter(|it| it.lingers())
        {
            let Size { bytes, rows } = self.size_with(next);
            let bytes = bytes + first_bytes;
            if bytes > kept.bytes || rows > kept.rows || !wal_space.fits_beside_requests(bytes) {
                break;
            }
            self.take(own, rows);
        }
    }

    /// Takes as many requests as leave `kept` free, or one oversized command.
    fn take_asked(&mut self, asked: &mut Queue, kept: Size, wal_space: &WalSpace) {
        while !self.batch.is_full()
            && let Some(next) = asked.commands.front()
        {
            let Size { bytes, rows } = self.size_with(next);
            let is_first = self.batch.is_empty();
            let asked_rows = rows - self.own_rows;
            let has_request = self.rows > self.own_rows;
            if !is_first && bytes > self.most.bytes - kept.bytes
                || has_request && asked_rows > self.most.rows - kept.rows
            {
                break;
            }
            if self.uses_reserve || !wal_space.fits(bytes) {
                if !(is_first || self.uses_reserve) || !next.begins() {
                    break;
                }
                self.uses_reserve = true;
            }
            self.take(asked, rows);
        }
    }

    /// Fills the entry with background commands, leaving WAL space for the next requests. The first one may have any
    /// number of rows, or a large one would starve.
    fn take_own(&mut self, own: &mut Queue, free_rows: usize, wal_space: &WalSpace) {
        while !self.batch.is_full()
            && self.own_rows < free_rows
            && let Some(next) = own.commands.front()
        {
            let Size { bytes, rows } = self.size_with(next);
            let is_long = !self.batch.is_empty() && bytes > self.most.bytes
                || self.own_rows > 0 && rows > self.most.rows;
            if is_long || !wal_space.fits_beside_requests(bytes) {
                break;
            }
            self.take(own, rows);
        }
    }

    fn size_with(&mut self, next: &Queued) -> Size {
        Size {
            bytes: self.batch.bytes_with(&next.command, &next.body),
            rows: self.rows + self.estimator.rows(&next.command),
        }
    }

    /// Moves the first command of a queue into the entry. `rows` is the entry's estimate including that command.
    fn take(&mut self, queue: &mut Queue, rows: usize) {
        let queued = queue.pop().expect("it was looked at");
        if !queued.is_asked() {
            self.own_rows += rows - self.rows;
        }
        self.rows = rows;
        self.joins.extend(self.estimator.add(&queued.command));
        self.batch.push(&queued.command, &queued.body);
        self.taken.push(queued);
    }
}
