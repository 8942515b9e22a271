//! Removes from a JPEG file what decoding does not need.

use image::metadata::Orientation;
use img_parts::jpeg::markers::{APP0, APP1, APP2, APP14, EOI, SOS};

use crate::EXIF_PREFIX;

/// The bytes with which a JPEG file starts.
pub(crate) const SIGNATURE: &[u8] = b"\xff\xd8\xff";

/// Phones append further pictures and videos with metadata of their own, so the file ends with its first picture.
/// Browsers skip stray bytes between segments and show a file that is cut short after the start of a scan, so both
/// are accepted. A file without a scan is refused.
pub(crate) fn strip(file: &[u8]) -> Option<Vec<u8>> {
    let (start, mut rest) = file.split_at_checked(2)?;
    let mut kept = start.to_vec();
    let (mut has_scan, mut is_in_scan) = (false, false);
    loop {
        let (before, next) = rest.split_at(next_marker(rest));
        if is_in_scan {
            kept.extend(before);
        }
        if next.starts_with(&[0xff, EOI]) {
            kept.extend([0xff, EOI]);
            break;
        }
        let Some((marker, data, after)) = split_segment(next) else {
            break;
        };
        if let Some(data) = needed(marker, data) {
            kept.extend([0xff, marker]);
            kept.extend(u16::try_from(data.len() + 2).ok()?.to_be_bytes());
            kept.extend(data);
        }
        is_in_scan = marker == SOS;
        has_scan |= is_in_scan;
        rest = after;
    }
    has_scan.then_some(kept)
}

/// Where the next segment or the end of the picture starts. Fill bytes, escaped bytes and restart markers start neither.
fn next_marker(bytes: &[u8]) -> usize {
    bytes
        .windows(2)
        .position(|pair| matches!(pair, [0xff, 0xc0..=0xcf | 0xd9..=0xfe]))
        .unwrap_or(bytes.len())
}

/// The marker and the data of the first segment, and the bytes after it.
fn split_segment(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[_, marker, high, low], rest) = bytes.split_first_chunk()?;
    let length = u16::from_be_bytes([high, low]).saturating_sub(2);
    let (data, after) = rest.split_at_checked(length.into())?;
    Some((marker, data, after))
}

/// Keeps of the optional segments only the JFIF header, the orientation, the colour profile and Adobe's colour transform.
fn needed(marker: u8, data: &[u8]) -> Option<Vec<u8>> {
    match marker {
        ..APP0 => Some(data.to_vec()),
        // The two zeros are the width and the height of the thumbnail.
        APP0 if data.len() >= 14 && data.starts_with(b"JFIF\0") => {
            Some([&data[..12], &[0, 0]].concat())
        }
        APP1 => {
            let orientation = Orientation::from_exif_chunk(data.strip_prefix(EXIF_PREFIX)?)?;
            Some([EXIF_PREFIX, &crate::orientation_only(orientation)?].concat())
        }
        APP2 if data.starts_with(b"ICC_PROFILE\0") => Some(data.to_vec()),
        APP14 if data.starts_with(b"Adobe") => Some(data.get(..12)?.to_vec()),
        _ => None,
    }
}
