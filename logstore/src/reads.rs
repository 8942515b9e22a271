//! Reads across the layers of a shard: the active memtable, the frozen memtables, and the segments from
//! newest to oldest. The newest layer that has a key decides, even if it holds a tombstone.
//!
//! A merged read keeps one cursor per layer, and the caller's `limit` bounds its result. A segment is not
//! read until the merge reaches the first key that its index reports. The newest page of an inbox therefore
//! reads only the newest segments, however many segments hold that inbox.

mod batch;
mod clamped;

use crate::{
    cache::BlockCache,
    erase::InboxFloors,
    filter::KeyFilter,
    hot::HotRows,
    key::{Key, Row, Shape},
    memtable::{Memtable, Seen},
    segment::{
        Format,
        cursor::{GroupCursor, Missing, RowCursor, Share},
        reader::Segment,
        runs,
    },
};
pub use crate::{key::Direction, memtable::Span, segment::ReadError};
use bytes::Bytes;
use std::{
    cell::RefCell,
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    sync::Arc,
};

/// One entry in the list of an inbox's conversations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupHead {
    /// The conversation.
    pub group: u64,
    /// Its highest order.
    pub order: u64,
    /// The posting family that has it; the posting tells where the row stands.
    pub family: u8,
}

/// A read-only memtable that waits to be flushed.
pub(crate) struct Frozen {
    pub(crate) table: Memtable,
    /// The highest position whose writes may be in it, and its term.
    pub(crate) position: u64,
    pub(crate) term: u64,
    pub(crate) format: Format,
}

impl Frozen {
    /// A memtable that is dropped instead of being flushed.
    pub(crate) fn discarded(table: Memtable, position: u64) -> Arc<Self> {
        Arc::new(Self {
            table,
            position,
            term: 0,
            format: Format::V1,
        })
    }
}

/// The immutable layers of a shard at one moment. Cheap to clone and to send to
/// another thread, for reads that may wait for the disk. It does not see what was
/// applied after the last freeze.
#[derive(Clone, Default)]
pub struct SegmentReader {
    /// Oldest first; newer than all segments.
    pub(crate) frozen: Vec<Arc<Frozen>>,
    /// Oldest first.
    pub(crate) segments: Arc<Vec<Arc<Segment>>>,
    pub(crate) generation: u64,
    /// Layers at or below this position show no append, posting or overlay rows.
    pub(crate) hidden_through: u64,
    pub(crate) floors: Arc<InboxFloors>,
    pub(crate) filter: Option<KeyFilter>,
}

impl SegmentReader {
    /// A number that changes whenever the list of layers does. Earlier reads are then only hints.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The same layers with a block cache of their own, for a scan that must not evict the shared one.
    #[must_use]
    pub fn with_own_cache(&self, bytes: usize) -> Self {
        let cache = Arc::new(BlockCache::new(bytes));
        self.with(|it| it.cache = Some(cache.clone()))
    }

    /// The same layers for a scan in the order of the keys. After each block that is not in memory, the disk reads `bytes` more.
    #[must_use]
    pub fn with_readahead(&self, bytes: u64) -> Self {
        self.with(|it| it.readahead = bytes)
    }

    fn with(&self, change: impl Fn(&mut Segment)) -> Self {
        let segments = self.segments.iter().map(|it| it.with(&change));
        Self {
            segments: Arc::new(segments.collect()),
            ..self.clone()
        }
    }

    /// Only the layers above the position `after` and up to `through`, as they were at the flush of `through`, when
    /// retention had reached `hidden_through`. The caller ensures that no merge has taken one of them since.
    #[must_use]
    pub fn between(&self, after: u64, through: u64, hidden_through: u64) -> Self {
        let is_within = |position| after < position && position <= through;
        let segments = self
            .segments
            .iter()
            .filter(|it| is_within(it.meta().name.position));
        let frozen = self.frozen.iter().filter(|it| is_within(it.position));
        Self {
            frozen: frozen.cloned().collect(),
            segments: Arc::new(segments.cloned().collect()),
            hidden_through,
            floors: Arc::new(self.floors.below(through)),
            ..self.clone()
        }
    }

    /// Its rows. Reads may wait for the disk.
    #[must_use]
    pub fn rows(&self) -> Rows<'_> {
        Rows {
            active: None,
            frozen: &self.frozen,
            segments: &self.segments,
            hot: None,
            hidden_through: self.hidden_through,
            floors: &self.floors,
            filter: self.filter.as_ref(),
        }
    }
}

/// A view of a shard's rows at one moment, over all or some of its layers. It comes from
/// [`Shard::rows`](crate::shard::Shard::rows), [`Shard::at_hand`](crate::shard::Shard::at_hand) or
/// [`SegmentReader::rows`]. The view from `at_hand` never blocks: a read that needs the disk fails with
/// [`ReadError::Cold`].
#[derive(Clone, Copy)]
pub struct Rows<'a> {
    pub(crate) active: Option<&'a Memtable>,
    pub(crate) frozen: &'a [Arc<Frozen>],
    pub(crate) segments: &'a [Arc<Segment>],
    /// Rows that were read or written lately.
    pub(crate) hot: Option<&'a RefCell<HotRows>>,
    /// Layers at or below this position show no append or posting rows.
    pub(crate) hidden_through: u64,
    pub(crate) floors: &'a InboxFloors,
    pub(crate) filter: Option<&'a KeyFilter>,
}

impl<'a> Rows<'a> {
    /// Newest first.
    fn memtables(self) -> impl Iterator<Item = &'a Memtable> {
        let frozen = self.frozen.iter().rev().map(|frozen| &frozen.table);
        self.active.into_iter().chain(frozen)
    }

    /// The segments whose keys overlap a range, newest first.
    fn segments(self, from: &Key, to: &Key) -> impl Iterator<Item = &'a Arc<Segment>> + use<'a> {
        runs::overlapping(self.segments, from, to)
    }

    /// Whether the key passes the filter, if there is one.
    fn owns(self, key: &Key) -> bool {
        self.filter.is_none_or(|filter| filter.keeps(key))
    }

    /// The layers in which the rows of a key's family are visible.
    fn showing(self, key: &Key) -> Self {
        if key.expires_with_run() {
            self.unexpired().of_inbox(key.inbox)
        } else {
            self.of_inbox(key.inbox)
        }
    }

    /// The layers above the floor of an inbox.
    fn of_inbox(self, inbox: u64) -> Self {
        self.floors.of(inbox).map_or(self, |it| self.above(it))
    }

    /// The layers above the retention floor.
    fn unexpired(self) -> Self {
        if self.hidden_through == 0 {
            return self;
        }
        Self {
            hidden_through: 0,
            ..self.above(self.hidden_through)
        }
    }

    fn above(self, floor: u64) -> Self {
        let is_hidden = |position| position <= floor;
        let frozen = self.frozen.partition_point(|it| is_hidden(it.position));
        let segments = self
            .segments
            .partition_point(|it| is_hidden(it.meta().name.position));
        Self {
            frozen: &self.frozen[frozen..],
            segments: &self.segments[segments..],
            ..self
        }
    }

    /// One row.
    ///
    /// # Errors
    /// If a block that may hold it is corrupt: that is not "absent".
    pub fn get(self, key: &Key) -> Result<Option<Row>, ReadError> {
        if !self.owns(key) {
            return Ok(None);
        }
        self.showing(key).get_visible(key)
    }

    fn get_visible(self, key: &Key) -> Result<Option<Row>, ReadError> {
        let hot = self.hot.filter(|_| HotRows::covers(key));
        let mut hot = hot.map(RefCell::borrow_mut);
        let cached = hot.as_mut().and_then(|hot| hot.get(key));
        if let Some(row) = cached.or_else(|| self.recent(key)) {
            return Ok(row);
        }
        let row = self.flushed(key)?;
        if let Some(mut hot) = hot {
            hot.insert(*key, row.as_ref());
        }
        Ok(row)
    }

    /// Looks up a key in the memtables. The outer `None` means that they lack it.
    fn recent(self, key: &Key) -> Option<Option<Row>> {
        let seen = self.memtables().find_map(|table| table.get(key))?;
        Some(seen.row())
    }

    /// What the segments say of a key.
    fn flushed(self, key: &Key) -> Result<Option<Row>, ReadError> {
        for segment in self.segments(key, key) {
            if let Some(row) = segment.get(key)? {
                return Ok(row);
            }
        }
        Ok(None)
    }

    /// [`Rows::range_within`], which walks over every key of the range.
    fn scan(
        self,
        from: &Key,
        to: &Key,
        direction: Direction,
        limit: usize,
        body_bytes: usize,
    ) -> Result<Vec<(Key, Row)>, ReadError> {
        let with_bodies = body_bytes > 0;
        let mut bytes = 0;
        let mut merge = Merge::new(direction);
        let is_one_family = (from.inbox, from.family) == (to.inbox, to.family);
        let layers = if is_one_family {
            self.showing(from)
        } else if from.inbox == to.inbox {
            self.of_inbox(from.inbox)
        } else {
            self
        };
        // A range over several families also reads hidden layers, which are the oldest ones.
        let mut visible_ages = 0;
        let visible_tables = layers.unexpired().memtables().count();
        for table in layers.memtables() {
            merge.add_older([Layer::new(table, from, to, direction)]);
            visible_ages = merge.ages.min(visible_tables);
        }
        let mut missing = layers.missing_in_memory(from, to, limit);
        for segment in layers.segments(from, to) {
            if missing.is_empty() {
                break;
            }
            match RowCursor::share(segment, from, to, direction, &mut missing)? {
                Share::Nothing => {}
                Share::Behind(key) => merge.add_older([Layer::Later { segment, key }]),
                Share::Unknown => {
                    let cursors = RowCursor::open(segment, from, to, direction)?;
                    merge.add_older(cursors.into_iter().map(Layer::Segment));
                }
            }
            if layers.hidden_through == 0 || segment.meta().name.position > layers.hidden_through {
                visible_ages = merge.ages;
            }
        }
        let (mut rows, mut last) = (Vec::new(), None);
        while rows.len() < limit
            && (!with_bodies || bytes < body_bytes)
            && let Some(Head {
                key, age, number, ..
            }) = merge.heads.pop()
        {
            let layer = &mut merge.layers[number];
            if let Layer::Later { segment, .. } = *layer {
                let cursors = RowCursor::open(segment, from, to, direction)?;
                merge.add(age, cursors.into_iter().map(Layer::Segment));
                continue;
            }
            // The newest layer that has a key comes first, and decides.
            if last.replace(key) != Some(key)
                && (age <= visible_ages || !key.expires_with_run())
                && self.owns(&key)
                && let Some(row) = layer.row(with_bodies)?
            {
                bytes += row.body.as_ref().map_or(0, Bytes::len);
                rows.push((key, row));
            }
            layer.advance()?;
            let next = layer.key();
            merge.head(next, age, number);
        }
        Ok(rows)
    }

    /// Looks at `limit` rows at most.
    fn missing_in_memory(self, from: &Key, to: &Key, limit: usize) -> Missing {
        let mut missing = Missing::new(from, to);
        if from.shape() == Shape::Append && (from.inbox, from.family) == (to.inbox, to.family) {
            let falling = self.memtables().flat_map(|it| it.range(from, to).rev());
            for (key, _) in falling.take(limit) {
                if !missing.found(key.number(0), key.number(0)) {
                    break;
                }
            }
        }
        missing
    }

    /// How many postings stand from `from` to `to`, both included and of the same
    /// inbox and family.
    ///
    /// # Errors
    /// If a block that must be looked into is corrupt.
    ///
    /// # Panics
    /// If the keys are not postings of one family of one inbox.
    pub fn count(self, from: &Key, to: &Key) -> Result<u64, ReadError> {
        assert!(
            from.shape() == Shape::Posting && to.family == from.family && to.inbox == from.inbox,
            "only postings of one family of one inbox are counted"
        );
        if !self.owns(from) {
            return Ok(0);
        }
        let layers = self.showing(from);
        let memory = layers
            .memtables()
            .map(|table| table.range(from, to).count() as u64);
        let mut count = memory.sum();
        for segment in layers.segments(from, to) {
            count += segment.count(from, to)?;
        }
        Ok(count)
    }

    /// The groups of an inbox by their highest order, the newest first: at most
    /// `limit`, those below `before` (order, group) of the last page. It reads the
    /// lists that segments keep, not the postings. A page costs the lists down to
    /// its end, so pages far down cost more. A segment whose postings are all older than the
    /// page is not read.
    ///
    /// # Errors
    /// If a block of the lists is corrupt.
    pub fn groups(
        self,
        inbox: u64,
        families: &[u8],
        before: Option<(u64, u64)>,
        limit: usize,
    ) -> Result<Vec<GroupHead>, ReadError> {
        let layers = self.unexpired().of_inbox(inbox);
        let mut lists = Vec::new();
        let is_own = |family: &u8| self.owns(&Key::first(inbox, *family));
        for family in families.iter().copied().filter(is_own) {
            lists.extend(
                layers
                    .memtables()
                    .map(|table| List::memory(table, inbox, family)),
            );
            for segment in layers.segments(&Key::first(inbox, family), &Key::last(inbox, family)) {
                lists.push(List::segment(segment, inbox, family));
            }
        }
        let mut seen = BTreeSet::new();
        let mut heads = Vec::new();
        while heads.len() < limit {
            // The lowest family of those that have the highest order; a list that has
            // ended takes no part.
            let next = lists.iter_mut().filter(|list| list.head.is_some());
            let next = next.max_by_key(|list| (list.head, Reverse(list.family)));
            let Some(list) = next else { break };
            let Some((order, group)) = list.head else {
                break;
            };
            let family = list.family;
            let is_estimate = matches!(list.rest, Groups::Unread { .. });
            list.advance()?;
            if is_estimate {
                continue;
            }
            let wanted = before.is_none_or(|before| (order, group) < before);
            if seen.insert(group) && wanted {
                heads.push(GroupHead {
                    group,
                    order,
                    family,
                });
            }
        }
        Ok(heads)
    }

    /// [`Rows::inboxes`] without the filter.
    fn spans(self, from: u64, to: u64, family: u8, limit: usize) -> Result<Vec<Span>, ReadError> {
        let mut spans = BTreeMap::<u64, Span>::new();
        let layers = self.unexpired();
        let memory = layers
            .memtables()
            .map(|table| Ok(table.spans(from, to, family, limit)));
        let sealed = layers
            .segments(&Key::first(from, family), &Key::last(to, family))
            .map(|segment| segment.spans(from, to, family, limit));
        for found in memory.chain(sealed) {
            for span in found? {
                let known = spans.entry(span.inbox).or_insert(span);
                known.first = known.first.min(span.first);
                known.last = known.last.max(span.last);
            }
        }
        Ok(spans.into_values().take(limit).collect())
    }
}

/// Merges the rows of several layers in key order.
struct Merge<'a> {
    layers: Vec<Layer<'a>>,
    heads: BinaryHeap<Head>,
    direction: Direction,
    /// Layers of higher ages are older; two of one segment hold different keys.
    ages: usize,
}

impl<'a> Merge<'a> {
    fn new(direction: Direction) -> Self {
        Self {
            layers: Vec::new(),
            heads: BinaryHeap::new(),
            direction,
            ages: 0,
        }
    }

    fn add_older(&mut self, layers: impl IntoIterator<Item = Layer<'a>>) {
        self.ages += 1;
        self.add(self.ages, layers);
    }

    fn add(&mut self, age: usize, layers: impl IntoIterator<Item = Layer<'a>>) {
        for layer in layers {
            self.head(layer.key(), age, self.layers.len());
            self.layers.push(layer);
        }
    }

    fn head(&mut self, key: Option<Key>, age: usize, number: usize) {
        let direction = self.direction;
        let head = key.map(|key| Head {
            key,
            age,
            number,
            direction,
        });
        self.heads.extend(head);
    }
}

/// A layer's next key. The merge takes the first key in its direction, and the newest layer among equal
/// keys.
#[derive(PartialEq, Eq)]
struct Head {
    key: Key,
    age: usize,
    /// The layer's place.
    number: usize,
    direction: Direction,
}

impl Ord for Head {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = match self.direction {
            Direction::Rising => other.key.cmp(&self.key),
            Direction::Falling => self.key.cmp(&other.key),
        };
        by_key.then((other.age, other.number).cmp(&(self.age, self.number)))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One layer's cursor in a merge of rows.
enum Layer<'a> {
    Memory {
        rows: Box<dyn Iterator<Item = (Key, Seen<'a>)> + 'a>,
        at: Option<(Key, Seen<'a>)>,
    },
    Segment(RowCursor),
    /// A segment without a row before `key`, which may be none of its rows.
    Later {
        segment: &'a Arc<Segment>,
        key: Key,
    },
}

impl<'a> Layer<'a> {
    fn new(table: &'a Memtable, from: &Key, to: &Key, direction: Direction) -> Self {
        let rows = table.range(from, to);
        let mut rows: Box<dyn Iterator<Item = _>> = match direction {
            Direction::Rising => Box::new(rows),
            Direction::Falling => Box::new(rows.rev()),
        };
        let at = rows.next();
        Self::Memory { rows, at }
    }

    fn key(&self) -> Option<Key> {
        match self {
            Self::Memory { at, .. } => at.as_ref().map(|(key, _)| *key),
            Self::Segment(cursor) => cursor.key(),
            Self::Later { key, .. } => Some(*key),
        }
    }

    fn row(&self, with_body: bool) -> Result<Option<Row>, ReadError> {
        match self {
            Self::Memory { at, .. } => {
                let row = at.as_ref().and_then(|(_, seen)| seen.row());
                let body = |row: &Row| row.body.clone().filter(|_| with_body);
                Ok(row.map(|row| Row {
                    body: body(&row),
                    ..row
                }))
            }
            Self::Segment(cursor) => cursor.row(with_body),
            Self::Later { .. } => Ok(None),
        }
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        match self {
            Self::Memory { rows, at } => *at = rows.next(),
            Self::Segment(cursor) => cursor.advance()?,
            Self::Later { .. } => {}
        }
        Ok(())
    }
}

/// One layer's list of the groups of an inbox, newest first.
struct List<'a> {
    family: u8,
    head: Option<(u64, u64)>,
    rest: Groups<'a>,
}

enum Groups<'a> {
    /// The list has not been opened, and its `head` is only an upper bound.
    Unread {
        segment: &'a Arc<Segment>,
        inbox: u64,
    },
    Memory(std::vec::IntoIter<(u64, u64)>),
    Segment(GroupCursor),
}

impl<'a> List<'a> {
    fn memory(table: &Memtable, inbox: u64, family: u8) -> Self {
        let groups = table.groups(inbox, family).into_iter();
        let mut rest: Vec<_> = groups.map(|(group, order)| (order, group)).collect();
        rest.sort_unstable_by(|a, b| b.cmp(a));
        let mut rest = rest.into_iter();
        Self {
            family,
            head: rest.next(),
            rest: Groups::Memory(rest),
        }
    }

    fn segment(segment: &'a Arc<Segment>, inbox: u64, family: u8) -> Self {
        let highest = segment.known_highest_order().unwrap_or(u64::MAX);
        Self {
            family,
            head: Some((highest, u64::MAX)),
            rest: Groups::Unread { segment, inbox },
        }
    }

    fn advance(&mut self) -> Result<(), ReadError> {
        if let Groups::Unread { segment, inbox } = self.rest
            && let Some(cursor) = GroupCursor::open(segment, inbox, self.family)?
        {
            self.rest = Groups::Segment(cursor);
        }
        self.head = match &mut self.rest {
            Groups::Unread { .. } => None,
            Groups::Memory(rest) => rest.next(),
            Groups::Segment(cursor) => cursor.next()?,
        };
        Ok(())
    }
}
