//! Rebuilds the header, block table and footer of a segment file whose blocks are intact.
//!
//! These parts follow from the blocks and the WAL's descriptor: blocks are contiguous, each has a checksum
//! that covers its place, and the descriptor holds the digest of them all. If every block verifies and the
//! digest matches, the file is rebuilt byte for byte. If any block is corrupt, nothing is rebuilt, because
//! rows would be missing.

use super::{
    block::{self, Kind},
    files::Part,
    footer::{
        FOOTER_BYTES, Footer, HEADER_BYTES, PLACE_BYTES, SEGMENT_DIR, SegmentMeta, Summary, header,
    },
};
use crate::storage::{self, File, Storage};
use std::io;

/// Copied at once.
const PIECE: usize = 1 << 20;

/// Why a segment cannot be rebuilt from its own blocks.
#[derive(Debug, thiserror::Error)]
pub enum Unrepairable {
    /// A block is not what was written, or there are not all of them.
    #[error("{part}: {reason}")]
    Damaged {
        /// The part that cannot be made again.
        part: Part,
        /// The check that failed.
        reason: &'static str,
    },
    /// The file cannot be read, or its copy not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A segment whose blocks have all been verified.
pub(crate) struct Proven {
    /// Where the blocks end.
    end: u64,
    header: [u8; HEADER_BYTES],
    /// The rebuilt block table and footer.
    tail: Vec<u8>,
    /// Whether the file's header, block table and footer are already correct.
    pub(crate) is_whole: bool,
}

/// Reads every block of a segment from the first on.
///
/// # Errors
/// At the first block that is not what was written.
pub(crate) fn prove(
    storage: &dyn Storage,
    path: &str,
    meta: &SegmentMeta,
) -> Result<Proven, Unrepairable> {
    let file = storage.open(path)?;
    let len = file.len()?;
    let salt = meta.name.salt();
    let mut places = Vec::new();
    let mut digests = blake3::Hasher::new();
    let mut at = HEADER_BYTES as u64;
    let mut number: u32 = 0;
    let version = loop {
        let part = Part::Block(number);
        let damaged = |reason| Unrepairable::Damaged { part, reason };
        let bytes = read_block(&*file, at, len).ok_or_else(|| damaged("its beginning"))?;
        let opened = block::open(&salt, number, &bytes).map_err(damaged)?;
        let stored = u32::try_from(bytes.len()).map_err(|_| damaged("its length"))?;
        places.extend_from_slice(&at.to_le_bytes());
        places.extend_from_slice(&stored.to_le_bytes());
        digests.update(&opened.digest);
        at += u64::from(stored);
        number += 1;
        if opened.kind == Kind::Summary {
            let summary = Summary::decode(&opened.content);
            break summary.ok_or_else(|| damaged("its fields"))?.version();
        }
    };
    let (end, blocks) = (at, number);
    let digest = digests.finalize();
    let file_bytes = end + (places.len() + FOOTER_BYTES) as u64;
    if digest.as_bytes()[..16] != meta.digest || file_bytes != meta.file_bytes {
        return Err(Unrepairable::Damaged {
            part: Part::Footer,
            reason: "the blocks do not match the digest in the WAL",
        });
    }
    debug_assert_eq!(places.len(), blocks as usize * PLACE_BYTES);
    let footer = Footer {
        version,
        name: meta.name,
        blocks,
        places: end,
        places_crc: crc32fast::hash(&places),
        file_bytes,
        digest: meta.digest,
    };
    let mut tail = places;
    tail.extend_from_slice(&footer.encode());
    let header = header(&meta.name, version);
    let mut found = vec![0; HEADER_BYTES + tail.len()];
    let (head, rest) = found.split_at_mut(HEADER_BYTES);
    let read = file.read_at(head, 0)? + file.read_at(rest, end)?;
    let is_whole = len == file_bytes
        && read == found.len()
        && found[..HEADER_BYTES] == header
        && found[HEADER_BYTES..] == tail;
    Ok(Proven {
        end,
        header,
        tail,
        is_whole,
    })
}

/// The block that begins at a place; `None` if there are not so many bytes.
fn read_block(file: &dyn File, at: u64, len: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; block::HEADER_BYTES];
    if file.read_at(&mut bytes, at).ok()? < bytes.len() {
        return None;
    }
    let stored = u32::from_le_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
    // A length that cannot be is not given memory to.
    if at + bytes.len() as u64 + u64::from(stored) > len {
        return None;
    }
    bytes.resize(block::HEADER_BYTES + stored as usize, 0);
    (file.read_at(&mut bytes, at).ok()? == bytes.len()).then_some(bytes)
}

/// Writes the blocks with a rebuilt header and footer under a temporary name, and renames that over the
/// file. A crash leaves either the old file or the new one.
///
/// # Errors
/// Returns the disk's I/O error; the file is as it was then.
pub(crate) fn rebuild(storage: &dyn Storage, path: &str, proven: &Proven) -> io::Result<()> {
    let unfinished = format!("{path}.tmp");
    let from = storage.open(path)?;
    let to = storage::create_replacing(storage, &unfinished)?;
    to.write_at(&proven.header, 0)?;
    let mut at = HEADER_BYTES as u64;
    while at < proven.end {
        let left = usize::try_from(proven.end - at).unwrap_or(PIECE);
        let mut piece = vec![0; left.min(PIECE)];
        if from.read_at(&mut piece, at)? < piece.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(&piece, at)?;
        at += piece.len() as u64;
    }
    to.write_at(&proven.tail, proven.end)?;
    to.sync()?;
    storage.rename(&unfinished, path)?;
    storage.sync_dir(SEGMENT_DIR)
}
