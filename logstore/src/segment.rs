//! Segments: the immutable, sorted files that flushes and merges write. They are read through memory maps.
//!
//! | Module | Job |
//! | --- | --- |
//! | `builder` | Turns sorted rows into a file. |
//! | `sink` | Writes blocks, tables and the footer. |
//! | `runs` | Finds the segments of a shard that may hold a key. |
//! | `reader`, `cursor` | Read a key, a range or an inbox. |
//! | `batch` | Reads many keys or ranges in one pass. |
//! | `files`, `maps` | Open files, and keep a bounded number of them mapped. |
//! | `format` | Defines the formats, and the bounds in a summary. |
//! | `footer` | Encodes the header, the footer, the summary and the WAL's segment descriptor. |
//! | `table` | Stores sorted entries in indexed blocks: rows, postings, groups and inboxes. |
//! | `postings`, `inbox`, `filter` | Encode postings, inbox records and Bloom filters. |
//! | `block` | Wraps each block in a checksummed envelope. |
//! | `corruption` | Lists the files that are known to be corrupt. |
//! | `repair` | Rebuilds a corrupt header or footer from intact blocks. |
//!
//! `docs/internals/format.md` specifies the byte layout.

pub(crate) mod batch;
pub(crate) mod block;
pub(crate) mod builder;
pub(crate) mod corruption;
pub(crate) mod cursor;
pub(crate) mod encoding;
pub(crate) mod files;
pub(crate) mod filter;
pub(crate) mod footer;
pub(crate) mod format;
pub(crate) mod inbox;
mod maps;
pub(crate) mod postings;
mod prefixes;
pub(crate) mod reader;
pub(crate) mod repair;
pub(crate) mod runs;
pub(crate) mod sink;
pub(crate) mod table;

pub use block::{Compression, Kind};
pub use builder::SegmentOptions;
pub use files::{Part, ReadError, SegmentFiles};
pub use footer::{Name, SEGMENT_DIR, SegmentMeta};
pub use format::{Format, SubjectOf};
pub use maps::MapLimits;
pub use repair::Unrepairable;
