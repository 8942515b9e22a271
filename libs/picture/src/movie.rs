//! Blanks the metadata of an MP4 or MOV file in place. Nothing moves, because the file refers to its samples by their
//! offsets. Only the header with the sample tables is read into memory.

use std::{
    io::{self, Read, Seek, SeekFrom, Write},
    ops::Range,
};

use crate::boxes::{Part, Reader, blank_others, find, is_one_of};

const MAX_HEADER_BYTES: u64 = 64 << 20;
const MAX_BOXES: usize = 1_000_000;
/// The type of the box `uuid` that tells a player the projection of a 360-degree video (Spherical Video V1).
const SPHERICAL: [u8; 16] = 0xffcc_8263_f855_4a93_8814_587a_0252_1fdd_u128.to_be_bytes();

/// A box at the top level of the file.
struct TopBox {
    kind: [u8; 4],
    start: u64,
    content: Range<u64>,
}

fn malformed() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the video is malformed, so its metadata cannot be removed",
    )
}

/// Whether [`clean_movie`] applies to the file.
///
/// # Errors
/// If it cannot be read.
pub fn is_movie(file: &mut (impl Read + Seek)) -> io::Result<bool> {
    Ok(!top_boxes(file)?.is_empty())
}

/// Blanks the metadata of an MP4 or MOV file, such as its location, and leaves a file of another format unchanged.
///
/// # Errors
/// If it cannot be read or written, or with `InvalidData` if its metadata cannot be removed.
pub fn clean_movie(file: &mut (impl Read + Write + Seek)) -> io::Result<()> {
    let file_bytes = file.seek(SeekFrom::End(0))?;
    let mut budget_bytes = file_bytes;
    for part in top_boxes(file)? {
        let Range { start, end } = part.content;
        if part.kind == *b"moov" {
            if end - start > MAX_HEADER_BYTES {
                return Err(malformed());
            }
            let mut header = read(file, start..end)?;
            let blocks = gps_blocks(&header, file_bytes).unwrap_or_default();
            let mut samples = clean_header(&mut header, file_bytes).ok_or_else(malformed)?;
            // A tool that has moved the samples leaves the index pointing into them.
            for block in blocks {
                if read(file, block.start + 4..block.start + 12)? == b"freeGPS " {
                    samples.push(block);
                }
            }
            budget_bytes = spend(budget_bytes, &samples).ok_or_else(malformed)?;
            file.seek(SeekFrom::Start(start))?;
            file.write_all(&header)?;
            samples.into_iter().try_for_each(|it| zero(file, it))?;
        } else if !is_one_of(part.kind, "ftyp styp mdat moof mfra sidx ssix wide") {
            file.seek(SeekFrom::Start(part.start + 4))?;
            file.write_all(b"free")?;
            zero(file, start..end)?;
        }
    }
    Ok(())
}

fn read(file: &mut (impl Read + Seek), range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(range.start))?;
    file.take(range.end - range.start).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn zero(file: &mut (impl Write + Seek), range: Range<u64>) -> io::Result<()> {
    file.seek(SeekFrom::Start(range.start))?;
    io::copy(&mut io::repeat(0).take(range.end - range.start), file).map(drop)
}

/// Returns no box for another format. A box with an impossible size reaches to the end, which covers a file that is
/// cut short and the trailers that cameras append.
fn top_boxes(file: &mut (impl Read + Seek)) -> io::Result<Vec<TopBox>> {
    let file_bytes = file.seek(SeekFrom::End(0))?;
    let (mut boxes, mut start) = (Vec::new(), 0);
    while start + 8 <= file_bytes {
        let head = read(file, start..start + 16)?;
        let kind = *head
            .get(4..)
            .and_then(<[u8]>::first_chunk)
            .ok_or_else(malformed)?;
        // Canon's raw pictures have these boxes too, and cannot be decoded without their metadata.
        let is_raw = head.get(4..12) == Some(b"ftypcrx ");
        if start == 0 && (is_raw || !is_one_of(kind, "ftyp moov mdat wide free skip")) {
            break;
        }
        let (size, head_bytes) = match Reader::new(&head).long(4) {
            Some(1) => (Reader::new(&head[8..]).long(8), 16),
            size => (size, 8),
        };
        let size = size.filter(|it| *it >= head_bytes).unwrap_or(u64::MAX);
        let end = start.saturating_add(size).min(file_bytes);
        let content = end.min(start + head_bytes)..end;
        boxes.push(TopBox {
            kind,
            start,
            content,
        });
        if boxes.len() > MAX_BOXES {
            return Err(malformed());
        }
        start = end;
    }
    if !boxes.iter().any(|it| it.kind == *b"moov") {
        boxes.clear();
    }
    Ok(boxes)
}

/// Cleans the content of the box `moov`. Returns the ranges of the file that hold the samples of the metadata tracks,
/// in which action cameras and drones record their path, or nothing if the header is malformed.
pub(crate) fn clean_header(header: &mut [u8], file_bytes: u64) -> Option<Vec<Range<u64>>> {
    let original = &header.to_vec()[..];
    let movie = Reader::new(original).boxes()?;
    blank_times(header, find(original, &movie, *b"mvhd")?)?;
    blank_others(header, &movie, "mvhd trak mvex iods pssh");
    // The fragments of such a file refer to every track.
    let is_fragmented = find(original, &movie, *b"mvex").is_some();
    let mut samples = Vec::new();
    for part in movie.iter().filter(|it| it.kind == *b"trak") {
        let mut track = part.read(original).boxes()?;
        let media = find(original, &track, *b"mdia")?.boxes()?;
        let handler = find(original, &media, *b"hdlr")?.take(12)?;
        if !is_fragmented && matches!(&handler[8..], b"meta" | b"camm" | b"data") {
            let information = find(original, &media, *b"minf")?.boxes()?;
            let tables = find(original, &information, *b"stbl")?.boxes()?;
            samples.extend(chunks(original, &tables, file_bytes)?);
            part.blank(header);
            continue;
        }
        blank_times(header, find(original, &track, *b"tkhd")?)?;
        blank_times(header, find(original, &media, *b"mdhd")?)?;
        track.retain(|it| {
            it.kind != *b"uuid" || !original[it.content.clone()].starts_with(&SPHERICAL)
        });
        blank_others(header, &track, "tkhd tref trgr edts tapt mdia senc");
        blank_others(header, &media, "mdhd hdlr elng minf");
    }
    spend(file_bytes, &samples).map(|_| samples)
}

/// Returns what is left of the budget, if it covers the ranges. Ranges that overlap must not make the blanking slow.
fn spend(budget_bytes: u64, ranges: &[Range<u64>]) -> Option<u64> {
    let shorten = |rest: u64, it: &Range<u64>| rest.checked_sub(it.end - it.start);
    ranges.iter().try_fold(budget_bytes, shorten)
}

/// A Novatek dashcam lists the offset and the size of each block with a position, after a version and a count.
fn gps_blocks(header: &[u8], file_bytes: u64) -> Option<Vec<Range<u64>>> {
    let mut index = find(header, &Reader::new(header).boxes()?, *b"gps ")?;
    let count = index.take(4).and_then(|_| index.long(4))?;
    let block = |_| {
        let (start, length) = (index.long(4)?, index.long(4)?);
        Some(start.min(file_bytes)..(start + length).min(file_bytes))
    };
    Some((0..count).map_while(block).collect())
}

/// The header of a movie, a track or its media begins with the times of its creation and of its last change.
fn blank_times(header: &mut [u8], mut fields: Reader<'_>) -> Option<()> {
    let length = if fields.number(4)? >> 24 == 1 { 16 } else { 8 };
    let start = fields.rest.start;
    fields.take(length)?;
    header[start..start + length].fill(0);
    Some(())
}

/// Where the samples of a track are, within the file.
fn chunks(header: &[u8], tables: &[Part], file_bytes: u64) -> Option<Vec<Range<u64>>> {
    let table = |kind: &[u8; 4]| {
        let mut table = find(header, tables, *kind)?;
        table.take(4).map(|_| table)
    };
    let (mut offsets, offset_bytes) = match table(b"co64") {
        Some(offsets) => (offsets, 8),
        None => (table(b"stco")?, 4),
    };
    let (mut sizes, mut runs) = (table(b"stsz")?, table(b"stsc")?);
    let common_size = sizes.long(4)?;
    sizes.take(4).and(runs.take(4))?;
    // A run is its first chunk, the number of samples in each of its chunks, and their description.
    let (mut next_run, mut samples) = (runs.long(4), 0);
    let mut chunks = Vec::new();
    for chunk in 1..=offsets.long(4)? {
        if next_run == Some(chunk) {
            samples = runs.long(4)?;
            runs.take(4)?;
            next_run = runs.long(4);
        }
        let length = match common_size {
            0 => (0..samples).map(|_| sizes.long(4)).sum::<Option<u64>>()?,
            size => size * samples,
        };
        let start = offsets.long(offset_bytes)?;
        chunks.push(start.min(file_bytes)..start.saturating_add(length).min(file_bytes));
    }
    Some(chunks)
}
