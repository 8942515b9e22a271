//! Removes from a GIF file what decoding does not need.

const EXTENSION: u8 = 0x21;
const FRAME: u8 = 0x2c;
const TRAILER: u8 = 0x3b;
/// The starts of the extensions with a frame's timing, the number of loops, and the colour profile.
const NEEDED: [&[u8]; 4] = [
    b"\x21\xf9",
    b"\x21\xff\x0bNETSCAPE2.0",
    b"\x21\xff\x0bANIMEXTS1.0",
    b"\x21\xff\x0bICCRGBG1012",
];

pub(crate) fn is_gif(start: &[u8]) -> bool {
    start.starts_with(b"GIF87a") || start.starts_with(b"GIF89a")
}

/// Browsers show a file that is cut short after the start of a frame, and end it at an unknown block.
pub(crate) fn strip(file: &[u8]) -> Option<Vec<u8>> {
    let (start, mut rest) = file.split_at_checked(13 + palette_bytes(*file.get(10)?))?;
    let (mut kept, mut has_frame) = (start.to_vec(), false);
    loop {
        // The header of a block is followed by pieces of data, each with its length, up to an empty one.
        let mut end = match rest {
            [EXTENSION, ..] => 2,
            [FRAME, ..] => 11 + rest.get(9).map_or(0, |it| palette_bytes(*it)),
            [] => break,
            _ => {
                kept.push(TRAILER);
                break;
            }
        };
        while let Some(&length @ 1..) = rest.get(end) {
            end += 1 + usize::from(length);
        }
        let (block, after) = rest.split_at(rest.len().min(end + 1));
        has_frame |= block[0] == FRAME;
        if block[0] == FRAME || NEEDED.iter().any(|it| block.starts_with(it)) {
            kept.extend(block);
        }
        rest = after;
    }
    has_frame.then_some(kept)
}

const fn palette_bytes(flags: u8) -> usize {
    if flags & 0x80 == 0 {
        0
    } else {
        6 << (flags & 7)
    }
}
