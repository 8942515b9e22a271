//! Removes from a PNG file what decoding does not need.

use img_parts::png::PngChunk;

use crate::boxes::is_one_of;

/// The bytes with which a PNG file starts.
pub(crate) const SIGNATURE: &[u8] = b"\x89PNG\r\n";
/// The chunks with the pixels, their colours and density, and the frames of an animation. `CgBI` marks Apple's variant.
const NEEDED: &str =
    "IHDR PLTE IDAT IEND tRNS cHRM gAMA iCCP sBIT sRGB cICP mDCV cLLI pHYs acTL fcTL fdAT CgBI";

/// Browsers show a file that is cut short after the start of its pixels, or that has a wrong checksum in an optional
/// chunk, so both are accepted.
pub(crate) fn strip(file: &[u8]) -> Option<Vec<u8>> {
    let (start, mut rest) = file.split_at_checked(8)?;
    let (mut kept, mut has_pixels) = (start.to_vec(), false);
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((&kind, _)) = after.split_first_chunk::<4>()
    {
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (chunk, after) = rest.split_at(length.saturating_add(12).min(rest.len()));
        if is_one_of(kind, NEEDED) {
            kept.extend(chunk);
        } else if kind == *b"eXIf"
            && let Some(exif) = crate::orientation_in(&chunk[8..]).and_then(crate::orientation_only)
        {
            kept.extend(PngChunk::new(kind, exif).encoder().bytes());
        }
        has_pixels |= kind == *b"IDAT";
        rest = if kind == *b"IEND" { &[] } else { after };
    }
    has_pixels.then_some(kept)
}
