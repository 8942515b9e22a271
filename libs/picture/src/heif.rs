//! Blanks the metadata of a HEIC or AVIF picture (ISO/IEC 23008-12). Nothing moves, because the file refers to its parts
//! by their offsets. The rotation and the colours are properties of the picture, and stay.

use crate::{
    boxes::{Reader, blank_others, find},
    movie,
};

/// The type of a file that starts with these bytes, if it is such a picture or a sequence of them.
pub(crate) fn mime_type(start: &[u8]) -> Option<&'static str> {
    match start.get(4..12)?.strip_prefix(b"ftyp")? {
        b"heic" | b"heix" | b"heim" | b"heis" | b"hevc" | b"hevx" => Some("image/heic"),
        b"mif1" | b"msf1" => Some("image/heif"),
        b"avif" | b"avis" => Some("image/avif"),
        _ => None,
    }
}

/// Returns nothing if the file is malformed.
pub(crate) fn strip(file: &[u8]) -> Option<Vec<u8>> {
    let mut cleaned = file.to_vec();
    let top = Reader::new(file).boxes()?;
    // Phones append videos with metadata of their own.
    blank_others(&mut cleaned, &top, "ftyp meta mdat moov");
    let sequence = find(file, &top, *b"moov");
    if let Some(header) = &sequence {
        for range in movie::clean_header(&mut cleaned[header.rest.clone()], file.len() as u64)? {
            cleaned[usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?].fill(0);
        }
    }
    match find(file, &top, *b"meta") {
        Some(meta) => blank_items(file, meta, &mut cleaned)?,
        None if sequence.is_some() => {}
        None => return None,
    }
    Some(cleaned)
}

fn blank_items(file: &[u8], mut meta: Reader<'_>, cleaned: &mut [u8]) -> Option<()> {
    meta.take(4)?;
    let meta = meta.boxes()?;
    let kept = "hdlr dinf pitm iinf iref iprp ipro iloc idat grpl";
    blank_others(cleaned, &meta, kept);

    let mut items = find(file, &meta, *b"iinf")?;
    let is_wide = items.number(4)? >> 24 > 0;
    items.take(if is_wide { 4 } else { 2 })?;
    let mut removed = std::collections::BTreeSet::new();
    for entry in items.boxes()? {
        let mut item = entry.read(file);
        let is_wide = item.number(4)? >> 24 > 2;
        let id = item.number(if is_wide { 4 } else { 2 })?;
        item.take(2)?;
        let at = item.rest.start;
        if matches!(item.take(4)?, b"Exif" | b"mime" | b"uri ") {
            cleaned[at..at + 4].copy_from_slice(b"free");
            removed.insert(id);
        }
    }

    let mut places = find(file, &meta, *b"iloc")?;
    let (version, sizes) = (places.number(4)? >> 24, places.number(2)?);
    let [offset_bytes, length_bytes, base_bytes, index_bytes] =
        [12, 8, 4, 0].map(|it| sizes >> it & 15);
    let id_bytes = if version < 2 { 2 } else { 4 };
    let mut budget = file.len();
    for _ in 0..places.number(id_bytes)? {
        let is_removed = removed.contains(&places.number(id_bytes)?);
        let method = places.number(if version > 0 { 2 } else { 0 })? & 15;
        places.take(2)?;
        let base = places.number(base_bytes)?;
        for _ in 0..places.number(2)? {
            places.take(if version > 0 { index_bytes } else { 0 })?;
            let (offset, length) = (places.number(offset_bytes)?, places.number(length_bytes)?);
            // Extents that overlap or are empty must not make this slow.
            budget = budget.checked_sub(if is_removed { length.max(1) } else { 1 })?;
            if is_removed {
                let within = match method {
                    0 if length > 0 => 0..file.len(),
                    1 if length > 0 => find(file, &meta, *b"idat")?.rest,
                    _ => return None,
                };
                let data = cleaned[within].get_mut(base.checked_add(offset)?..)?;
                data.get_mut(..length)?.fill(0);
            }
        }
    }
    Some(())
}
