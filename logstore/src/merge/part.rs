//! Writes one part of a merge's output from entries in key order.
//!
//! Rows go straight to the file. The blocks of a table must be consecutive, so shared bodies,
//! postings, group lists and inbox records follow when the part is closed.

use super::{MergeTarget, bodies::SharedBodies, inputs::InputRow};
use crate::{
    flush::UNFINISHED,
    key::{Key, Shape},
    segment::{
        Kind, Name, SegmentMeta,
        builder::{BuildError, DELETED, SHARED_BODY},
        encoding::{Input, put_varint},
        filter,
        footer::{Section, Summary},
        format::{Bounds, Format},
        inbox::{CHAINED_FAMILY, Head, NO_BLOCK, Record},
        postings,
        reader::Segment,
        sink::{DeferredTable, Sink, Table},
    },
    storage::{self, File, Storage},
};
use std::{io, mem, sync::Arc};

/// A part is synced at this interval, so that no single sync delays the WAL's syncs for long.
const SYNC_INTERVAL_BYTES: u64 = 4 << 20;

/// The bytes that a posting and an inbox record count towards the size of a part.
const POSTING_BYTES: u64 = 33;
const RECORD_BYTES: u64 = 48;

/// The tables in the order in which they are written.
const TABLES: [Kind; 4] = [Kind::Rows, Kind::Postings, Kind::Groups, Kind::Inboxes];

/// An unfinished part. Dropping it removes its temporary file.
pub(super) struct PartWriter {
    storage: Arc<dyn Storage>,
    name: Name,
    temporary_path: String,
    file: Arc<dyn File>,
    sink: Sink,
    synced_bytes: u64,
    /// The table that is being written, and those before it.
    table: Table,
    sections: Vec<Section>,
    bodies: SharedBodies,
    /// The first block of shared bodies, and their number.
    body_blocks: (u32, u32),
    postings: PostingTables,
    inboxes: DeferredTable,
    /// The record of the current inbox.
    record: Option<(u64, Record)>,
    inbox_hashes: Vec<u64>,
    key_hashes: Vec<u64>,
    /// The lowest and the highest key.
    keys: Option<(Key, Key)>,
    highest_client_ms: Option<u64>,
    bounds: Bounds,
    bytes: u64,
    value: Vec<u8>,
}

impl Drop for PartWriter {
    fn drop(&mut self) {
        // A finished part has been renamed. The next start removes what cannot be removed now.
        drop(self.storage.remove(&self.temporary_path));
    }
}

impl PartWriter {
    pub(super) fn create(target: &MergeTarget, number: usize) -> io::Result<Self> {
        let storage = target.files.storage.clone();
        let name = target.name(number);
        let temporary_path = format!("{}{UNFINISHED}", target.path(number));
        let file = storage::create_replacing(&*storage, &temporary_path)?;
        let mut sink = Sink::new(
            file.clone(),
            &name,
            target.format,
            target.options.compression,
        );
        sink.is_old = target.has_merged_input;
        Ok(Self {
            storage,
            name,
            temporary_path,
            sink,
            file,
            synced_bytes: 0,
            table: Table::new(Kind::Rows),
            sections: Vec::new(),
            bodies: SharedBodies::default(),
            body_blocks: (0, 0),
            postings: PostingTables::new(target.format),
            inboxes: DeferredTable::new(target.format),
            record: None,
            inbox_hashes: Vec::new(),
            key_hashes: Vec::new(),
            keys: None,
            highest_client_ms: None,
            bounds: Bounds::default(),
            bytes: 0,
            value: Vec::new(),
        })
    }

    /// The uncompressed size that decides where the part ends. Shared bodies do not count, because
    /// every further part would need its own copy of them.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn add_row(&mut self, key: &Key, row: &InputRow<'_>) -> Result<(), BuildError> {
        let block = self.sink.next();
        let record = self.record_of(key);
        if record.rows == 0 {
            record.block = block;
        }
        record.rows += 1;
        match key.shape() {
            Shape::Append => record.span(key.family, key.number(0)),
            Shape::Dedup => {
                self.highest_client_ms = self.highest_client_ms.max(Some(key.client_ms()));
                self.key_hashes.push(filter::hash(row.key));
            }
            Shape::State | Shape::Posting => self.key_hashes.push(filter::hash(row.key)),
        }
        let mut input = Input(row.value);
        let is_live = input.byte().is_some_and(|kind| kind != DELETED);
        let header = input.prefixed().filter(|_| is_live);
        self.bounds.add(self.sink.format, key, header);
        let mut value = row.value;
        if value.first() == Some(&SHARED_BODY) {
            let malformed = || row.segment.malformed(row.block);
            let (header, block, slot) = split_shared(value).ok_or_else(malformed)?;
            let place = self.bodies.place(row.segment, block, slot)?;
            let (block, slot) = place.ok_or_else(malformed)?;
            self.value.clear();
            self.value.extend_from_slice(header);
            put_varint(&mut self.value, block);
            put_varint(&mut self.value, u64::from(slot));
            value = &self.value;
        }
        self.bytes += (row.key.len() + value.len()) as u64;
        self.table.add(&mut self.sink, row.key, value, 1)?;
        Ok(self.sync_if_due()?)
    }

    pub(super) fn add_posting(&mut self, key: &Key, place: u64) {
        self.record_of(key).postings += 1;
        self.bytes += POSTING_BYTES;
        self.bounds.add(self.sink.format, key, None);
        self.postings.add(key, place);
    }

    /// Whether the part has chained rows of the current inbox.
    pub(super) fn has_events(&self, inbox: u64) -> bool {
        let record = self.record.as_ref();
        record.is_some_and(|(of, record)| *of == inbox && record.of(CHAINED_FAMILY).is_some())
    }

    /// Sets the chain head of the current inbox, or starts an inbox that has nothing else.
    pub(super) fn set_chain_head(&mut self, inbox: u64, head: Head) {
        let record = match &mut self.record {
            Some((current, record)) if *current == inbox => record,
            // Lookups pass over a segment whose key range does not cover the inbox.
            _ => self.record_of(&Key::first(inbox, CHAINED_FAMILY)),
        };
        record.head = Some(head);
    }

    /// Extends the key range to `key`, and returns the record of its inbox.
    fn record_of(&mut self, key: &Key) -> &mut Record {
        self.keys.get_or_insert((*key, *key)).1 = *key;
        if self.record.as_ref().map(|(inbox, _)| *inbox) != Some(key.inbox) {
            self.end_record();
            self.bytes += RECORD_BYTES;
        }
        let new = || (key.inbox, Record::new(NO_BLOCK));
        &mut self.record.get_or_insert_with(new).1
    }

    fn end_record(&mut self) {
        if let Some((inbox, record)) = self.record.take() {
            let key = inbox.to_be_bytes();
            self.inboxes.add(&key, &record.encode(), 1);
            self.inbox_hashes.push(filter::hash(&key));
        }
    }

    /// Ends the rows. [`write_deferred`](Self::write_deferred) writes the other tables.
    pub(super) fn close(&mut self) -> io::Result<()> {
        assert!(!self.is_closed(), "a part is closed once");
        self.end_record();
        self.postings.end_list();
        self.end_table()?;
        self.body_blocks.0 = self.sink.next();
        Ok(())
    }

    pub(super) fn is_closed(&self) -> bool {
        !self.sections.is_empty()
    }

    fn end_table(&mut self) -> io::Result<()> {
        let next = TABLES.get(self.sections.len() + 1).unwrap_or(&Kind::Rows);
        let table = mem::replace(&mut self.table, Table::new(*next));
        self.sections.push(table.finish(&mut self.sink)?);
        Ok(())
    }

    /// Writes one more block of a closed part and returns its size, or `None` if none is left.
    pub(super) fn write_deferred(&mut self) -> Result<Option<u64>, BuildError> {
        self.sync_if_due()?;
        if let Some(content) = self.bodies.pop()? {
            self.sink.block(Kind::Bodies, &content)?;
            self.body_blocks.1 += 1;
            return Ok(Some(content.len() as u64));
        }
        while let Some(kind) = TABLES.get(self.sections.len()) {
            let deferred = match kind {
                Kind::Postings => &mut self.postings.chunks,
                Kind::Groups => &mut self.postings.groups,
                _ => &mut self.inboxes,
            };
            if let Some(block) = deferred.pop() {
                let bytes = block.content.len() as u64;
                self.table.add_block(&mut self.sink, block)?;
                return Ok(Some(bytes));
            }
            self.end_table()?;
        }
        Ok(None)
    }

    /// Writes the filters and the footer, syncs the file and gives it its name. The returned handle
    /// unlinks the file when it is dropped, until the WAL may name it.
    pub(super) fn finish(&mut self, target: &MergeTarget) -> io::Result<Arc<Segment>> {
        let sections = <[Section; 4]>::try_from(mem::take(&mut self.sections));
        let [rows, postings, groups, inboxes] = sections.expect("all tables are written");
        let (min, max) = self.keys.unwrap_or((Key::first(0, 0), Key::first(0, 0)));
        let summary = Summary {
            rows,
            postings,
            groups,
            inboxes,
            inbox_filter: self.sink.filter(&self.inbox_hashes)?,
            key_filter: self.sink.filter(&self.key_hashes)?,
            bodies: self.body_blocks,
            min,
            max,
            highest_client_ms: self.highest_client_ms,
            bounds: self.bounds.stored_in(target.format),
        };
        let meta = SegmentMeta {
            shipped_with: target.path_suffix,
            ..self.sink.finish(self.name, &summary)?
        };
        self.file.sync()?;
        self.storage
            .rename(&self.temporary_path, &meta.path_in(target.key))?;
        let segment = Segment::new(meta, target.key, target.files.clone());
        segment.set_named(false);
        segment.set_highest_order(self.bounds.highest_order);
        Ok(segment)
    }

    fn sync_if_due(&mut self) -> io::Result<()> {
        if self.sink.written() - self.synced_bytes >= SYNC_INTERVAL_BYTES {
            self.synced_bytes = self.sink.written();
            self.file.sync()?;
        }
        Ok(())
    }
}

/// Splits the value of a row with a shared body into its kind and header, block and slot.
fn split_shared(value: &[u8]) -> Option<(&[u8], u64, usize)> {
    let mut input = Input(value);
    input.byte()?;
    input.prefixed()?;
    let header = &value[..value.len() - input.0.len()];
    Some((header, input.varint()?, input.count()?))
}

/// Builds the table of postings and the table of groups.
struct PostingTables {
    chunks: DeferredTable,
    groups: DeferredTable,
    /// The inbox and family of the current list.
    list: (u64, u8),
    /// The highest order, id and number of postings of each group of that list, by id.
    list_groups: Vec<(u64, u64, u64)>,
    /// The postings of the last group that are not in a chunk yet.
    chunk: Vec<(u64, u64)>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl PostingTables {
    fn new(format: Format) -> Self {
        Self {
            chunks: DeferredTable::new(format),
            groups: DeferredTable::new(format),
            list: (0, 0),
            list_groups: Vec::new(),
            chunk: Vec::new(),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    fn add(&mut self, key: &Key, place: u64) {
        let (group, order) = (key.number(0), key.number(8));
        if self.list != (key.inbox, key.family) {
            self.end_list();
            self.list = (key.inbox, key.family);
        }
        match self.list_groups.last_mut() {
            Some(last) if last.1 == group => *last = (order, group, last.2 + 1),
            _ => {
                self.end_chunk();
                self.list_groups.push((order, group, 1));
            }
        }
        self.chunk.push((order, place));
        if self.chunk.len() == postings::CHUNK {
            self.end_chunk();
        }
    }

    fn end_chunk(&mut self) {
        let (Some((order, _)), Some((_, group, _))) = (self.chunk.first(), self.list_groups.last())
        else {
            return;
        };
        self.key.clear();
        Key::posting(self.list.0, self.list.1, *group, *order).write(&mut self.key);
        self.value.clear();
        postings::pack(&self.chunk, &mut self.value);
        let weight = self.chunk.len() as u64;
        self.chunks.add(&self.key, &self.value, weight);
        self.chunk.clear();
    }

    fn end_list(&mut self) {
        self.end_chunk();
        self.list_groups.sort_unstable();
        for (order, group, count) in self.list_groups.drain(..).rev() {
            self.value.clear();
            put_varint(&mut self.value, count);
            let key = postings::group_key(self.list.0, self.list.1, order, group);
            self.groups.add(&key, &self.value, 1);
        }
    }
}
