//! The envelope of a block, which lets a reader verify the block's content and its place in its segment.
//!
//! ```text
//!  0  kind u8 · codec u8 (0 none, 1 LZ4, 2 zstd) · cipher u8 (0 none) · 0
//!  4  key id u32 (0)
//!  8  number of the block in its segment u32
//! 12  length of the stored bytes u32
//! 16  length of the content u32
//! 20  first 16 bytes of the BLAKE3 of the content
//! 36  CRC-32 of: salt of the segment · the 36 bytes above · the stored bytes
//! 40  the stored bytes
//! ```
//! The CRC covers the stored bytes, so a scrub needs no key. The digest covers the uncompressed content, so
//! replicas that compress differently can be compared. The CRC also covers the salt and the block number,
//! which detects a block that the disk wrote to the wrong place.

use std::cell::RefCell;
use zstd::zstd_safe::{self, CCtx, DCtx};

pub(crate) const HEADER_BYTES: usize = 40;

/// Higher levels gain little on blocks this small.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// A larger content length counts as corruption, before any memory is allocated for it. The largest block
/// holds one row with its header and inline body.
pub(crate) const MAX_CONTENT_BYTES: usize = 64 << 20;

pub(crate) type Digest = [u8; 16];

/// A segment's identity, which is mixed into the checksum of each of its blocks.
pub(crate) type Salt = [u8; 16];

/// The compression of stored blocks. It may differ between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// As they are.
    None,
    /// LZ4, where it makes a block smaller. In format 2, a merge of already merged rows uses zstd instead.
    #[default]
    Lz4,
}

/// How one block is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Codec {
    None = 0,
    Lz4 = 1,
    Zstd = 2,
}

impl Codec {
    /// Appends the compressed content. Returns false, and appends nothing, if that is not smaller.
    fn compress(self, content: &[u8], out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let stored = match self {
            Self::None => None,
            Self::Lz4 => {
                out.resize(
                    start + lz4_flex::block::get_maximum_output_size(content.len()),
                    0,
                );
                lz4_flex::block::compress_into(content, &mut out[start..]).ok()
            }
            Self::Zstd => COMPRESSOR.with_borrow_mut(|context| {
                out.resize(start + zstd_safe::compress_bound(content.len()), 0);
                context
                    .compress(&mut out[start..], content, ZSTD_LEVEL)
                    .ok()
            }),
        };
        let stored = stored.filter(|stored| *stored < content.len());
        out.truncate(start + stored.unwrap_or(0));
        stored.is_some()
    }
}

/// The type of a block's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Rows by key.
    Rows = 1,
    /// Bodies that several rows share.
    Bodies = 2,
    /// Postings by key, delta-coded.
    Postings = 3,
    /// The groups of each inbox, newest first.
    Groups = 4,
    /// What each inbox has in this segment.
    Inboxes = 5,
    /// A page of a filter.
    Filter = 6,
    /// First keys of blocks.
    Index = 7,
    /// Where everything is.
    Summary = 8,
}

impl Kind {
    pub(crate) fn read(number: u8) -> Option<Self> {
        use Kind::{Bodies, Filter, Groups, Inboxes, Index, Postings, Rows, Summary};
        let kinds = [
            Rows, Bodies, Postings, Groups, Inboxes, Filter, Index, Summary,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == number)
    }
}

pub(crate) fn digest(content: &[u8]) -> Digest {
    let hash = blake3::hash(content);
    *hash
        .as_bytes()
        .first_chunk()
        .expect("32 bytes have a first 16")
}

/// Appends a block to `out`.
pub(crate) fn seal(
    kind: Kind,
    salt: &Salt,
    number: u32,
    content: &[u8],
    codec: Codec,
    out: &mut Vec<u8>,
) -> Digest {
    assert!(
        content.len() <= MAX_CONTENT_BYTES,
        "a block of {} bytes",
        content.len()
    );
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let is_compressed = codec.compress(content, out);
    if !is_compressed {
        out.extend_from_slice(content);
    }
    let length = |len: usize| u32::try_from(len).expect("bounded above").to_le_bytes();
    let stored = length(out.len() - start - HEADER_BYTES);
    let digest = digest(content);
    let header = &mut out[start..start + HEADER_BYTES];
    header[0] = kind as u8;
    header[1] = if is_compressed { codec as u8 } else { 0 };
    header[8..12].copy_from_slice(&number.to_le_bytes());
    header[12..16].copy_from_slice(&stored);
    header[16..20].copy_from_slice(&length(content.len()));
    header[20..36].copy_from_slice(&digest);
    let crc = checksum(salt, &out[start..]);
    out[start + 36..start + 40].copy_from_slice(&crc.to_le_bytes());
    digest
}

/// A block that has been read and verified.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) kind: Kind,
    pub(crate) content: Vec<u8>,
    pub(crate) digest: Digest,
}

/// Verifies and decompresses a block, or returns the reason why it is corrupt.
pub(crate) fn open(salt: &Salt, number: u32, block: &[u8]) -> Result<Opened, &'static str> {
    let opened = open_by_crc(salt, number, block)?;
    if digest(&opened.content) != opened.digest {
        return Err("digest of the content");
    }
    Ok(opened)
}

/// The same without a check of the digest. The CRC detects any damage since the block was sealed.
pub(crate) fn open_by_crc(salt: &Salt, number: u32, block: &[u8]) -> Result<Opened, &'static str> {
    let Some((header, stored)) = block.split_first_chunk::<HEADER_BYTES>() else {
        return Err("it is shorter than a block header");
    };
    let word = |at: usize| {
        u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
    };
    if word(12) as usize != stored.len() {
        return Err("its length differs from that in the block table");
    }
    if word(36) != checksum(salt, block) {
        return Err("checksum of the stored bytes");
    }
    if word(8) != number {
        return Err("it has the wrong block number");
    }
    let kind = Kind::read(header[0]).ok_or("unknown kind of block: a newer version wrote it")?;
    if header[2] != 0 || word(4) != 0 {
        return Err("encrypted: a newer version wrote it");
    }
    let len = word(16) as usize;
    if len > MAX_CONTENT_BYTES {
        return Err("its content exceeds the maximum block size");
    }
    let content = match header[1] {
        0 => stored.to_vec(),
        1 => lz4_flex::block::decompress(stored, len).map_err(|_| "LZ4 cannot be decoded")?,
        2 => {
            let mut content = Vec::with_capacity(len);
            let decoded = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(&mut content, stored));
            decoded.map_err(|_| "zstd cannot be decoded")?;
            content
        }
        _ => return Err("unknown compression: a newer version wrote it"),
    };
    if content.len() != len {
        return Err("length of the content");
    }
    let digest = *header[20..].first_chunk().expect("it is within the header");
    Ok(Opened {
        kind,
        content,
        digest,
    })
}

fn checksum(salt: &Salt, block: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(salt);
    crc.update(&block[..36]);
    crc.update(&block[HEADER_BYTES..]);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: Salt = [7; 16];

    fn sealed(content: &[u8], codec: Codec) -> Vec<u8> {
        let mut out = Vec::new();
        seal(Kind::Rows, &SALT, 3, content, codec, &mut out);
        out
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_noticed() {
        for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
            let block = sealed(&b"the same words again and again ".repeat(6), codec);
            for at in 0..block.len() {
                for bit in 0..8 {
                    let mut flipped = block.clone();
                    flipped[at] ^= 1 << bit;
                    let opened = open_by_crc(&SALT, 3, &flipped);
                    assert!(opened.is_err(), "bit {bit} of byte {at}");
                }
                assert!(open_by_crc(&SALT, 3, &block[..at]).is_err(), "cut at {at}");
            }
        }
    }

    #[test]
    fn content_that_changed_before_its_crc_was_computed_fails_the_digest() {
        let mut block = sealed(b"content", Codec::None);
        block[HEADER_BYTES] ^= 1;
        let crc = checksum(&SALT, &block);
        block[36..40].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(open(&SALT, 3, &block).err(), Some("digest of the content"));
    }

    #[test]
    fn a_block_of_another_place_or_segment_is_refused() {
        let block = sealed(b"content", Codec::None);
        assert_eq!(open(&SALT, 3, &block).unwrap().content, b"content");
        assert!(open(&SALT, 4, &block).is_err());
        assert!(open(&[8; 16], 3, &block).is_err());
    }

    #[test]
    fn compression_changes_the_bytes_and_not_the_digest() {
        let content = b"abcd".repeat(1000);
        for codec in [Codec::Lz4, Codec::Zstd] {
            let (mut plain, mut packed) = (Vec::new(), Vec::new());
            let first = seal(Kind::Rows, &SALT, 0, &content, Codec::None, &mut plain);
            let second = seal(Kind::Rows, &SALT, 0, &content, codec, &mut packed);
            assert_eq!(first, second);
            assert!(packed.len() < plain.len() / 10 && packed[1] == codec as u8);
            assert_eq!(open(&SALT, 0, &packed).unwrap().content, content);
        }
    }

    #[test]
    fn what_does_not_shrink_is_stored_as_it_is() {
        let content: Vec<u8> = (0..=255).collect();
        assert_eq!(
            sealed(&content, Codec::Lz4).len(),
            content.len() + HEADER_BYTES
        );
    }
}
