//! Writes sorted rows as one segment file.
//!
//! Block and part boundaries depend only on counts of *uncompressed* bytes in key order, and never on time,
//! threads or hash order. The same rows therefore give the same blocks on every replica, and the same bytes
//! with the same build and settings.
//!
//! The file holds shared bodies, rows, postings, groups, inboxes, filters and the summary, in that order.
//! Each table is followed by its index.

use super::{
    block::{Compression, Kind},
    encoding::put_varint,
    files::ReadError,
    filter,
    footer::{Name, Section, SegmentMeta, Summary},
    format::{Bounds, Format},
    inbox::{self, NO_BLOCK, Record},
    postings,
    sink::{Sink, Table},
    table::BLOCK_BYTES,
};
use crate::{
    key::{Key, Shape},
    memtable::Seen,
    storage::File,
};
use std::{
    collections::{BTreeMap, HashSet},
    io,
    ops::Range,
    sync::Arc,
};

/// A body that several rows share is stored once if its copies would exceed this size.
const SHARED_BYTES: u64 = 1 << 10;

/// The settings for writing segments.
#[derive(Clone, Copy, Debug)]
pub struct SegmentOptions {
    /// How blocks are stored; nodes may differ in it. Default: LZ4.
    pub compression: Compression,
    /// Uncompressed bytes of keys, headers and bodies after which a flush begins
    /// another segment: equal on all replicas. Default: 64 MiB.
    pub target_bytes: u64,
}

impl Default for SegmentOptions {
    fn default() -> Self {
        Self {
            compression: Compression::default(),
            target_bytes: 64 << 20,
        }
    }
}

/// Why a segment could not be built.
#[derive(Debug)]
pub(crate) enum BuildError {
    Disk(io::Error),
    Read(ReadError),
}

impl From<io::Error> for BuildError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

impl From<ReadError> for BuildError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

pub(crate) type Rows<'a> = [(Key, Seen<'a>)];

/// Looks up the previous head of an inbox's hash chain in the older segments.
pub(crate) type Heads<'a> = dyn FnMut(u64) -> Result<Option<inbox::Head>, ReadError> + 'a;

/// Cuts the rows of a flush into the parts that become segments.
pub(crate) fn parts(rows: &Rows<'_>, target_bytes: u64) -> Vec<Range<usize>> {
    let row_bytes = |key: &Key, seen: &Seen<'_>| {
        (9 + key.sub().len() + seen.header().map_or(0, <[u8]>::len)) as u64
    };
    let body_bytes = |seen: &Seen<'_>| seen.body_ref().map_or(0, |body| u64::from(body.len));
    // Nearly always it is one part even if no body is shared, and none has to be remembered.
    let unshared = rows
        .iter()
        .map(|(key, seen)| row_bytes(key, seen) + body_bytes(seen));
    if !rows.is_empty() && unshared.sum::<u64>() < target_bytes {
        return std::iter::once(0..rows.len()).collect();
    }
    let mut parts = Vec::new();
    let (mut start, mut bytes) = (0, 0);
    let mut bodies = HashSet::new();
    for (index, (key, seen)) in rows.iter().enumerate() {
        bytes += row_bytes(key, seen);
        if let Some(body) = seen.body_ref().filter(|body| bodies.insert(*body)) {
            bytes += u64::from(body.len);
        }
        if bytes >= target_bytes {
            parts.push(start..index + 1);
            (start, bytes) = (index + 1, 0);
            bodies.clear();
        }
    }
    if start < rows.len() {
        parts.push(start..rows.len());
    }
    parts
}

/// Writes the whole segment into an empty file, unsynced. Gives its meta, and the
/// last inbox with the head of its chain if it has one.
///
/// # Panics
/// If there are no rows.
pub(crate) fn build(
    rows: &Rows<'_>,
    name: Name,
    options: &SegmentOptions,
    format: Format,
    heads: &mut Heads<'_>,
    file: Arc<dyn File>,
) -> Result<(SegmentMeta, Option<(u64, inbox::Head)>), BuildError> {
    let (Some((min, _)), Some((max, _))) = (rows.first(), rows.last()) else {
        unreachable!("a part of a flush has at least one row");
    };
    let mut sink = Sink::new(file, &name, format, options.compression);
    let (bodies, places) = write_bodies(&mut sink, rows)?;
    let mut bounds = Bounds::default();
    let (row_section, mut inboxes) = write_rows(&mut sink, rows, &places, &mut bounds, heads)?;
    let (posting_section, mut groups) = write_postings(&mut sink, rows, &mut inboxes, &mut bounds)?;
    groups.sort_unstable();
    let mut table = Table::new(Kind::Groups);
    let mut value = Vec::new();
    for (key, count) in &groups {
        value.clear();
        put_varint(&mut value, *count);
        table.add(&mut sink, key, &value, 1)?;
    }
    let group_section = table.finish(&mut sink)?;
    let mut table = Table::new(Kind::Inboxes);
    for (inbox, record) in &inboxes {
        table.add(&mut sink, &inbox.to_be_bytes(), &record.encode(), 1)?;
    }
    let inbox_section = table.finish(&mut sink)?;
    let hashes: Vec<_> = inboxes
        .keys()
        .map(|inbox| filter::hash(&inbox.to_be_bytes()))
        .collect();
    let inbox_filter = sink.filter(&hashes)?;
    let key_filter = sink.filter(&point_hashes(rows))?;
    let dedup = rows.iter().filter(|(key, _)| key.shape() == Shape::Dedup);
    let summary = Summary {
        bounds: bounds.stored_in(format),
        rows: row_section,
        postings: posting_section,
        groups: group_section,
        inboxes: inbox_section,
        inbox_filter,
        key_filter,
        bodies,
        min: *min,
        max: *max,
        highest_client_ms: dedup.map(|(key, _)| key.client_ms()).max(),
    };
    let meta = sink.finish(name, &summary)?;
    let last = inboxes.last_key_value();
    Ok((
        meta,
        last.and_then(|(inbox, record)| Some((*inbox, record.head?))),
    ))
}

/// The hashes for the filter of keys, which covers the rows that point reads may find absent.
fn point_hashes(rows: &Rows<'_>) -> Vec<u64> {
    let mut bytes = Vec::new();
    let points = rows
        .iter()
        .filter(|(key, _)| matches!(key.shape(), Shape::State | Shape::Dedup));
    points
        .map(|(key, _)| {
            bytes.clear();
            key.write(&mut bytes);
            filter::hash(&bytes)
        })
        .collect()
}

/// By the number of each shared body: its block of bodies, and its index in that block.
type BodyPlaces = Vec<Option<(u32, u32)>>;

/// Writes the bodies that several rows share, by group and order. Content of a
/// block: bodies · group u64, order u64, end u32 of each · their number u32.
fn write_bodies(sink: &mut Sink, rows: &Rows<'_>) -> Result<((u32, u32), BodyPlaces), BuildError> {
    // The uses of each number, and one of its rows.
    let mut uses: Vec<Option<(u64, Seen<'_>)>> = Vec::new();
    for (_, seen) in rows {
        if let Some(number) = seen.body_number() {
            uses.resize(uses.len().max(number + 1), None);
            uses[number].get_or_insert((0, *seen)).0 += 1;
        }
    }
    let mut places = vec![None; uses.len()];
    let with_ref = |(count, seen): (u64, _)| Some((Seen::body_ref(&seen)?, count, seen));
    let mut uses = Vec::from_iter(uses.into_iter().flatten().filter_map(with_ref));
    // One body can have several numbers. They are nearly in order already, which this sort makes use of.
    uses.sort_by_key(|(body, ..)| *body);
    let mut shared = Vec::from_iter(uses.chunk_by(|a, b| a.0 == b.0).filter(|of| {
        let count: u64 = of.iter().map(|(_, count, _)| count).sum();
        count > 1 && count * u64::from(of[0].0.len) > SHARED_BYTES
    }));
    shared.sort_unstable_by_key(|of| (of[0].0.group, of[0].0.order, of[0].0));
    let first = sink.next();
    let (mut content, mut table) = (Vec::new(), Vec::new());
    for (at, of) in shared.iter().enumerate() {
        let (body, _, seen) = &of[0];
        let slot = u32::try_from(table.len() / 20).expect("bodies of one block");
        for number in of.iter().filter_map(|(.., seen)| seen.body_number()) {
            places[number] = Some((sink.next() - first, slot));
        }
        content.extend_from_slice(&seen.body().expect("it was counted as a body"));
        let end = u32::try_from(content.len()).expect("a block is far below 4 GiB");
        table.extend_from_slice(&body.group.to_le_bytes());
        table.extend_from_slice(&body.order.to_le_bytes());
        table.extend_from_slice(&end.to_le_bytes());
        if content.len() >= BLOCK_BYTES || at + 1 == shared.len() {
            content.append(&mut table);
            content.extend_from_slice(&(slot + 1).to_le_bytes());
            sink.block(Kind::Bodies, &content)?;
            content.clear();
        }
    }
    Ok(((first, sink.next() - first), places))
}

/// The value of a row in the table of rows: what it is, its header, its body.
pub(crate) const DELETED: u8 = 0;
pub(crate) const NO_BODY: u8 = 1;
pub(crate) const INLINE_BODY: u8 = 2;
pub(crate) const SHARED_BODY: u8 = 3;

fn write_rows(
    sink: &mut Sink,
    rows: &Rows<'_>,
    places: &BodyPlaces,
    bounds: &mut Bounds,
    heads: &mut Heads<'_>,
) -> Result<(Section, BTreeMap<u64, Record>), BuildError> {
    let mut table = Table::new(Kind::Rows);
    let (mut bytes, mut value) = (Vec::new(), Vec::new());
    let mut records: Vec<(u64, Record)> = Vec::new();
    for (key, seen) in rows.iter().filter(|(key, _)| key.shape() != Shape::Posting) {
        if records.last().is_none_or(|(inbox, _)| *inbox != key.inbox) {
            records.push((key.inbox, Record::new(sink.next())));
        }
        let (_, record) = records.last_mut().expect("the inbox has a record");
        record.rows += 1;
        bounds.add(sink.format, key, seen.header());
        bytes.clear();
        key.write(&mut bytes);
        value.clear();
        if let Some(header) = seen.header() {
            let place = seen.body_number().and_then(|number| places[number]);
            let inline = if place.is_none() { seen.body() } else { None };
            value.push(match (&place, &inline) {
                (Some(_), _) => SHARED_BODY,
                (None, Some(_)) => INLINE_BODY,
                (None, None) => NO_BODY,
            });
            put_varint(&mut value, header.len() as u64);
            value.extend_from_slice(header);
            if let Some((block, slot)) = place {
                put_varint(&mut value, u64::from(block));
                put_varint(&mut value, u64::from(slot));
            }
            value.extend_from_slice(inline.as_deref().unwrap_or_default());
        } else {
            value.push(DELETED);
        }
        if key.shape() == Shape::Append {
            record.span(key.family, key.number(0));
            if key.family == inbox::CHAINED_FAMILY
                && sink.format.has_chains()
                && let Some(header) = seen.header()
            {
                if record.head.is_none() {
                    record.head = heads(key.inbox).map_err(BuildError::Read)?;
                }
                let body = seen.body();
                let previous = record.head.unwrap_or_default();
                record.head = Some(inbox::link(&previous, header, body.as_deref()));
            }
        }
        table.add(sink, &bytes, &value, 1)?;
    }
    Ok((table.finish(sink)?, records.into_iter().collect()))
}

type GroupKeys = Vec<([u8; postings::GROUP_KEY], u64)>;

fn write_postings(
    sink: &mut Sink,
    rows: &Rows<'_>,
    inboxes: &mut BTreeMap<u64, Record>,
    bounds: &mut Bounds,
) -> io::Result<(Section, GroupKeys)> {
    let group_of = |key: &Key| (key.inbox, key.family, key.number(0));
    let all: Vec<_> = rows
        .iter()
        .filter(|(key, _)| key.shape() == Shape::Posting)
        .collect();
    let mut table = Table::new(Kind::Postings);
    let mut groups = Vec::new();
    let (mut bytes, mut value) = (Vec::new(), Vec::new());
    for group in all.chunk_by(|(a, _), (b, _)| group_of(a) == group_of(b)) {
        let pairs: Vec<_> = group
            .iter()
            .map(|(key, seen)| (key.number(8), place(seen)))
            .collect();
        for (chunk, keys) in pairs
            .chunks(postings::CHUNK)
            .zip(group.chunks(postings::CHUNK))
        {
            bytes.clear();
            keys[0].0.write(&mut bytes);
            value.clear();
            postings::pack(chunk, &mut value);
            table.add(sink, &bytes, &value, chunk.len() as u64)?;
        }
        let (key, _) = group[group.len() - 1];
        bounds.add(sink.format, key, None);
        let count = group.len() as u64;
        groups.push((
            postings::group_key(key.inbox, key.family, key.number(8), key.number(0)),
            count,
        ));
        let record = inboxes
            .entry(key.inbox)
            .or_insert_with(|| Record::new(NO_BLOCK));
        record.postings += count;
    }
    Ok((table.finish(sink)?, groups))
}

fn place(seen: &Seen<'_>) -> u64 {
    let header = seen.header().and_then(|header| header.first_chunk::<8>());
    u64::from_be_bytes(*header.expect("the memtable checks the shape of postings"))
}
