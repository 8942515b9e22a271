//! Writes the blocks, tables and footer of a segment file, for flushes and merges.

use super::{
    block::{self, Codec, Compression, Kind, Salt},
    encoding::put_varint,
    filter,
    footer::{self, FilterPlace, Footer, Name, Section, SegmentMeta, Summary},
    format::Format,
    table::Page,
};
use crate::storage::File;
use std::{collections::VecDeque, io, sync::Arc};

/// What is written to the file at once.
const WRITE_BYTES: usize = 1 << 20;

/// Writes a table: its blocks, then its index.
pub(crate) struct Table {
    kind: Kind,
    page: Page,
    index: Vec<(Vec<u8>, u32, u64)>,
    weight: u64,
    cut_weight: u64,
}

impl Table {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            page: Page::default(),
            index: Vec::new(),
            weight: 0,
            cut_weight: 0,
        }
    }

    pub(crate) fn add(
        &mut self,
        sink: &mut Sink,
        key: &[u8],
        value: &[u8],
        weight: u64,
    ) -> io::Result<()> {
        self.page.add(key, value);
        self.weight += weight;
        if self.page.is_full(sink.format.block_bytes()) {
            self.cut(sink)
        } else {
            Ok(())
        }
    }

    /// Writes a block that a [`DeferredTable`] has built.
    pub(crate) fn add_block(&mut self, sink: &mut Sink, block: DeferredBlock) -> io::Result<()> {
        assert!(self.page.is_empty(), "a table takes entries or blocks");
        let number = sink.block(self.kind, &block.content)?;
        self.index.push((block.first, number, self.weight));
        self.weight += block.weight;
        Ok(())
    }

    fn cut(&mut self, sink: &mut Sink) -> io::Result<()> {
        let number = self.page.finish(|content| sink.block(self.kind, content))?;
        self.index
            .push((self.page.first.clone(), number, self.cut_weight));
        self.cut_weight = self.weight;
        Ok(())
    }

    pub(crate) fn finish(mut self, sink: &mut Sink) -> io::Result<Section> {
        if !self.page.is_empty() {
            self.cut(sink)?;
        }
        let index = sink.next();
        let mut tops = Vec::new();
        let mut value = Vec::new();
        for (at, (key, number, weight)) in self.index.iter().enumerate() {
            value.clear();
            put_varint(&mut value, u64::from(*number));
            put_varint(&mut value, *weight);
            self.page.add(key, &value);
            if self.page.is_full(sink.format.block_bytes()) || at + 1 == self.index.len() {
                self.page
                    .finish(|content| sink.block(Kind::Index, content))?;
                tops.push(self.page.first.clone());
            }
        }
        let blocks = u32::try_from(self.index.len()).expect("fewer blocks than bytes");
        let first = self.index.first().map_or(index, |(_, number, _)| *number);
        Ok(Section {
            kind: self.kind,
            first,
            blocks,
            index,
            tops,
            weight: self.weight,
        })
    }
}

/// A table that is built in memory while another table is being written, because the blocks of a
/// table must have consecutive numbers.
pub(crate) struct DeferredTable {
    block_bytes: usize,
    page: Page,
    page_weight: u64,
    blocks: VecDeque<DeferredBlock>,
}

/// A complete block of a [`DeferredTable`].
pub(crate) struct DeferredBlock {
    first: Vec<u8>,
    pub(crate) content: Vec<u8>,
    weight: u64,
}

impl DeferredTable {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            block_bytes: format.block_bytes(),
            page: Page::default(),
            page_weight: 0,
            blocks: VecDeque::new(),
        }
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8], weight: u64) {
        self.page.add(key, value);
        self.page_weight += weight;
        if self.page.is_full(self.block_bytes) {
            self.cut();
        }
    }

    /// Takes the first block. No entry may be added afterwards.
    pub(crate) fn pop(&mut self) -> Option<DeferredBlock> {
        if !self.page.is_empty() {
            self.cut();
        }
        self.blocks.pop_front()
    }

    fn cut(&mut self) {
        self.blocks.push_back(DeferredBlock {
            content: self.page.finish(<[u8]>::to_vec),
            first: self.page.first.clone(),
            weight: std::mem::take(&mut self.page_weight),
        });
    }
}

/// A segment file that is being written.
pub(crate) struct Sink {
    file: Arc<dyn File>,
    salt: Salt,
    pub(crate) format: Format,
    compression: Compression,
    /// Whether some of the rows have been merged before.
    pub(crate) is_old: bool,
    buffer: Vec<u8>,
    written: u64,
    places: Vec<u8>,
    blocks: u32,
    digests: blake3::Hasher,
}

impl Sink {
    pub(crate) fn new(
        file: Arc<dyn File>,
        name: &Name,
        format: Format,
        compression: Compression,
    ) -> Self {
        Self {
            file,
            salt: name.salt(),
            format,
            compression,
            is_old: false,
            buffer: footer::header(name, format.version()).to_vec(),
            written: 0,
            places: Vec::new(),
            blocks: 0,
            digests: blake3::Hasher::new(),
        }
    }

    /// The number that the next block gets.
    pub(crate) fn next(&self) -> u32 {
        self.blocks
    }

    pub(crate) fn block(&mut self, kind: Kind, content: &[u8]) -> io::Result<u32> {
        let start = self.buffer.len();
        let number = self.blocks;
        let digest = block::seal(
            kind,
            &self.salt,
            number,
            content,
            self.codec(kind),
            &mut self.buffer,
        );
        self.digests.update(&digest);
        let len = u32::try_from(self.buffer.len() - start).expect("bounded by `seal`");
        self.places
            .extend_from_slice(&(self.written + start as u64).to_le_bytes());
        self.places.extend_from_slice(&len.to_le_bytes());
        self.blocks += 1;
        if self.buffer.len() >= WRITE_BYTES {
            self.write_out()?;
        }
        Ok(number)
    }

    /// Young runs are read most and soon merged, and the other tables are mostly random ids, so zstd would
    /// not repay its CPU there.
    fn codec(&self, kind: Kind) -> Codec {
        match (self.compression, self.format, kind) {
            (Compression::None, ..) | (.., Kind::Filter) => Codec::None,
            (_, Format::V2(_), Kind::Rows | Kind::Bodies) if self.is_old => Codec::Zstd,
            _ => Codec::Lz4,
        }
    }

    /// Writes a Bloom filter over the given hashes.
    pub(crate) fn filter(&mut self, hashes: &[u64]) -> io::Result<FilterPlace> {
        let (lines, pages) = filter::build(hashes);
        let first = self.next();
        for page in &pages {
            self.block(Kind::Filter, page)?;
        }
        Ok(FilterPlace { first, lines })
    }

    /// The bytes that have reached the file.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    fn write_out(&mut self) -> io::Result<()> {
        self.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the summary, the block table and the footer. The file is not synced.
    pub(crate) fn finish(&mut self, name: Name, summary: &Summary) -> io::Result<SegmentMeta> {
        self.block(Kind::Summary, &summary.encode())?;
        let places = self.written + self.buffer.len() as u64;
        self.buffer.extend_from_slice(&self.places);
        let hash = self.digests.finalize();
        let footer = Footer {
            version: summary.version(),
            name,
            blocks: self.blocks,
            places,
            places_crc: crc32fast::hash(&self.places),
            file_bytes: places + (self.places.len() + footer::FOOTER_BYTES) as u64,
            digest: *hash
                .as_bytes()
                .first_chunk()
                .expect("32 bytes have a first 16"),
        };
        self.buffer.extend_from_slice(&footer.encode());
        self.write_out()?;
        Ok(SegmentMeta {
            name,
            file_bytes: footer.file_bytes,
            rows: summary.rows.weight,
            postings: summary.postings.weight,
            min: summary.min,
            max: summary.max,
            highest_client_ms: summary.highest_client_ms,
            digest: footer.digest,
            shipped_with: None,
        })
    }
}
