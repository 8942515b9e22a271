//! Searches all files of a node for a text, also inside the compressed blocks of segments. It reads the
//! format of `docs/internals/format.md` itself, so it also sees rows and files that the engine would skip.

use std::{collections::BTreeSet, fs, io::ErrorKind, path::Path};

/// Where a text was found: the folder below the data directory, or `compressed`.
pub(crate) type Places = BTreeSet<String>;

const PAGE: &[u8] = &[0; 4096];
const HEADER_BYTES: usize = 32;
const ENVELOPE_BYTES: usize = 40;

/// The places of each text. A file that is deleted during the search holds nothing.
pub(crate) fn search<const N: usize>(data: &Path, texts: [&str; N]) -> [Places; N] {
    let mut found = texts.map(|_| Places::new());
    let mut pending = vec![data.to_owned()];
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
            continue;
        }
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.unwrap(),
        };
        let folder = path.strip_prefix(data).unwrap().iter().next().unwrap();
        let mut look = |bytes: &[u8], place: &str| {
            let bytes = String::from_utf8_lossy(bytes);
            for (text, places) in texts.iter().zip(&mut found) {
                if bytes.contains(text) {
                    places.insert(place.to_owned());
                }
            }
        };
        // Most of a new WAL file is zeros, and an unoptimized search is slow.
        let used = bytes.chunks(PAGE.len()).rposition(|page| page != PAGE);
        let used = used.map_or(0, |last| bytes.len().min((last + 1) * PAGE.len()));
        look(&bytes[..used], folder.to_str().unwrap());
        if bytes.starts_with(b"LGSTSEG") {
            let is_finished = path.extension().is_some_and(|it| it == "seg");
            let blocks = decompress(&bytes, |content| look(content, "compressed"));
            assert!(
                !is_finished || blocks == number(&bytes, bytes.len() - 84),
                "the search has skipped blocks of {}",
                path.display()
            );
        }
    }
    found
}

fn number(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

/// Passes the content of each compressed block to `look`, and returns the number of all blocks.
fn decompress(file: &[u8], mut look: impl FnMut(&[u8])) -> usize {
    let (mut rest, mut blocks) = (file.get(HEADER_BYTES..).unwrap_or_default(), 0);
    while rest.len() >= ENVELOPE_BYTES
        && number(rest, 8) == blocks
        && let Some(stored) = rest.get(ENVELOPE_BYTES..ENVELOPE_BYTES + number(rest, 12))
    {
        match rest[1] {
            0 => {}
            1 => look(&lz4_flex::block::decompress(stored, number(rest, 16)).unwrap()),
            2 => look(&zstd::bulk::decompress(stored, number(rest, 16)).unwrap()),
            codec => panic!("the search cannot read codec {codec}"),
        }
        (rest, blocks) = (&rest[ENVELOPE_BYTES + stored.len()..], blocks + 1);
    }
    blocks
}
