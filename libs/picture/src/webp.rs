//! Removes from a WebP file what decoding does not need.

/// The flags by which a file announces its metadata.
const EXIF_FLAG: u8 = 0x08;
const XMP_FLAG: u8 = 0x04;
/// The position, size and duration with which the frame of an animation begins.
const FRAME_HEADER_BYTES: usize = 16;

/// The chunks that stay of a file or of a frame.
#[derive(Default)]
struct Kept {
    bytes: Vec<u8>,
    /// The size that they state, which is larger than `bytes` if the file is cut short. Browsers show such a file.
    stated_bytes: u32,
    has_pixels: bool,
    has_exif: bool,
}

impl Kept {
    fn push(&mut self, kind: &[u8], size: u32, data: &[u8]) -> Option<()> {
        self.bytes
            .extend([kind, &size.to_le_bytes(), data].concat());
        let padded = size.checked_add(8 + size % 2)?;
        self.stated_bytes = self.stated_bytes.checked_add(padded)?;
        Some(())
    }
}

pub(crate) fn strip(file: &[u8]) -> Option<Vec<u8>> {
    let ((_, _, content), _) = split_chunk(file)?;
    let mut kept = needed(content.get(4..)?, false)?;
    if kept.bytes.starts_with(b"VP8X") {
        let removed = if kept.has_exif { 0 } else { EXIF_FLAG };
        *kept.bytes.get_mut(8)? &= !(removed | XMP_FLAG);
    }
    let size = kept.stated_bytes.checked_add(4)?.to_le_bytes();
    kept.has_pixels
        .then(|| [&file[..4], &size, &file[8..12], &kept.bytes].concat())
}

/// The kind, the stated size and the padded data of a chunk.
type Chunk<'a> = (&'a [u8], u32, &'a [u8]);

/// The first chunk, and the bytes after it.
fn split_chunk(bytes: &[u8]) -> Option<(Chunk<'_>, &[u8])> {
    let (kind, rest) = bytes.split_at_checked(4)?;
    let (size, rest) = rest.split_first_chunk()?;
    let size = u32::from_le_bytes(*size);
    let padded = usize::try_from(size.saturating_add(size % 2)).ok()?;
    let (data, after) = rest.split_at(padded.min(rest.len()));
    Some(((kind, size, data), after))
}

fn needed(mut chunks: &[u8], is_frame: bool) -> Option<Kept> {
    let mut kept = Kept::default();
    while let Some(((kind, size, data), after)) = split_chunk(chunks) {
        match kind {
            b"VP8 " | b"VP8L" | b"VP8X" | b"ALPH" | b"ANIM" | b"ICCP" => {
                kept.push(kind, size, data)?;
            }
            b"ANMF" if !is_frame && data.len() >= FRAME_HEADER_BYTES => {
                let (header, inner) = data.split_at(FRAME_HEADER_BYTES);
                let frame = needed(inner, true)?;
                let size = frame.stated_bytes.checked_add(16)?;
                kept.push(kind, size, &[header, &frame.bytes].concat())?;
            }
            b"EXIF" if !is_frame => {
                if let Some(exif) = crate::orientation_in(data).and_then(crate::orientation_only) {
                    kept.push(kind, u32::try_from(exif.len()).ok()?, &exif)?;
                    kept.has_exif = true;
                }
            }
            _ => {}
        }
        kept.has_pixels |= matches!(kind, b"VP8 " | b"VP8L" | b"ANMF");
        chunks = after;
    }
    Some(kept)
}
