//! Reads the boxes of the ISO base media file format (ISO/IEC 14496-12), which HEIF, AVIF, MP4 and MOV files share.

use std::ops::Range;

/// A box, with its offsets in the bytes that were read.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) kind: [u8; 4],
    start: usize,
    pub(crate) content: Range<usize>,
}

impl Part {
    /// Turns the box into padding of the same size.
    pub(crate) fn blank(&self, bytes: &mut [u8]) {
        bytes[self.start + 4..self.start + 8].copy_from_slice(b"free");
        bytes[self.content.clone()].fill(0);
    }

    pub(crate) fn read<'a>(&self, bytes: &'a [u8]) -> Reader<'a> {
        Reader {
            bytes,
            rest: self.content.clone(),
        }
    }
}

/// Reads big-endian numbers and boxes. Each method returns nothing if it would pass the end.
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    pub(crate) rest: Range<usize>,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            rest: 0..bytes.len(),
        }
    }

    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.rest.clone())?.get(..length)?;
        self.rest.start += length;
        Some(taken)
    }

    pub(crate) fn long(&mut self, length: usize) -> Option<u64> {
        let append = |sum: u64, byte: &u8| Some(sum.checked_mul(256)? + u64::from(*byte));
        self.take(length)?.iter().try_fold(0, append)
    }

    pub(crate) fn number(&mut self, length: usize) -> Option<usize> {
        self.long(length)?.try_into().ok()
    }

    pub(crate) fn boxes(mut self) -> Option<Vec<Part>> {
        let mut boxes = Vec::new();
        while self.rest.len() >= 8 {
            let start = self.rest.start;
            let (size, kind) = (self.number(4)?, self.take(4)?.try_into().ok()?);
            let end = match size {
                0 => self.rest.end,
                1 => start.checked_add(self.number(8)?)?,
                _ => start.checked_add(size)?,
            };
            let content = self.rest.start..end;
            self.take(end.checked_sub(content.start)?)?;
            boxes.push(Part {
                kind,
                start,
                content,
            });
        }
        Some(boxes)
    }
}

/// Reads the first box of this kind.
pub(crate) fn find<'a>(bytes: &'a [u8], boxes: &[Part], kind: [u8; 4]) -> Option<Reader<'a>> {
    Some(boxes.iter().find(|it| it.kind == kind)?.read(bytes))
}

/// Blanks the boxes whose kinds are not among the names in `kept`.
pub(crate) fn blank_others(bytes: &mut [u8], boxes: &[Part], kept: &str) {
    for part in boxes.iter().filter(|it| !is_one_of(it.kind, kept)) {
        part.blank(bytes);
    }
}

/// `names` are separated by spaces.
pub(crate) fn is_one_of(kind: [u8; 4], names: &str) -> bool {
    names.split(' ').any(|it| it.as_bytes() == kind)
}
