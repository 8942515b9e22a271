//! The lines of an export that are no records of the history import, and the checksum over all lines.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::failure::Failure;

/// The version of the format. Its rows are those of this feature level.
pub(super) const FORMAT: u32 = 7;

pub(super) type Counts = BTreeMap<String, u64>;

/// The first line.
#[derive(Clone, Deserialize, Serialize)]
#[serde(tag = "type", rename = "export")]
pub(crate) struct Header {
    pub(super) format: u32,
    pub(super) app: String,
    /// The time of the cut, in ms since 1970.
    pub(super) time: u64,
    pub(super) cut: String,
    pub(super) rights: Value,
    /// What the operator has to create again.
    pub(super) not_moved: Vec<String>,
}

/// What an export has and lacks.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Totals {
    pub(super) counts: Counts,
    pub(super) left_out: Counts,
    /// What an import of only the records would lack too.
    pub(super) only_in_rows: Counts,
}

impl Totals {
    pub(super) fn add(&mut self, other: Self) {
        let sums = [&mut self.counts, &mut self.left_out, &mut self.only_in_rows];
        for (sums, counts) in
            sums.into_iter()
                .zip([other.counts, other.left_out, other.only_in_rows])
        {
            for (what, count) in counts.into_iter().filter(|it| it.1 > 0) {
                *sums.entry(what).or_default() += count;
            }
        }
    }

    pub(super) fn count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// The counts that a summary shows.
    pub(super) fn shown(&self) -> [(&'static str, u64); 4] {
        ["users", "groups", "messages", "files"].map(|it| (it, self.count(it)))
    }
}

/// The last line.
#[derive(Deserialize, Serialize)]
#[serde(tag = "type", rename = "end")]
pub(super) struct End {
    #[serde(flatten)]
    pub(super) totals: Totals,
    pub(super) checksum: Checksum,
}

/// A hash of the lines before the last, without their line ends.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Checksum([u8; 32]);

impl Checksum {
    pub(super) fn add(&mut self, line: &[u8]) {
        self.0 = blake3::keyed_hash(&self.0, line).into();
    }
}

impl From<Checksum> for String {
    fn from(checksum: Checksum) -> Self {
        blake3::Hash::from(checksum.0).to_string()
    }
}

impl TryFrom<String> for Checksum {
    type Error = blake3::HexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self(blake3::Hash::from_hex(text)?.into()))
    }
}

/// Whether a line is of this type. The checksum ensures that the lines are as the export has written them.
pub(super) fn has_type(line: &[u8], name: &str) -> bool {
    let rest = line
        .strip_prefix(br#"{"type":""#)
        .and_then(|it| it.strip_prefix(name.as_bytes()));
    rest.is_some_and(|it| it.starts_with(b"\""))
}

/// Whether a line of an export is no record of the history import.
pub(crate) fn is_for_nodes(line: &[u8]) -> bool {
    ["export", "rows", "file", "end"]
        .iter()
        .any(|it| has_type(line, it))
}

/// The lines of a file that are not empty, without the space around them.
pub(super) struct Lines<'a> {
    path: &'a Path,
    input: Box<dyn BufRead>,
    line: Vec<u8>,
}

impl<'a> Lines<'a> {
    pub(super) fn open(path: &'a Path) -> Result<Self, Failure> {
        let file = std::fs::File::open(path).map_err(|it| unreadable(path, &it))?;
        let text = encoding_rs_io::DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(file);
        Ok(Self {
            path,
            input: Box::new(std::io::BufReader::with_capacity(1 << 20, text)),
            line: Vec::new(),
        })
    }

    pub(super) fn next(&mut self) -> Result<Option<&[u8]>, Failure> {
        loop {
            self.line.clear();
            let mut limited = std::io::Read::take(&mut self.input, 16 << 20);
            match limited
                .read_until(b'\n', &mut self.line)
                .map_err(|it| unreadable(self.path, &it))?
            {
                0 => return Ok(None),
                _ if self.line.trim_ascii().is_empty() => {}
                _ => return Ok(Some(self.line.trim_ascii())),
            }
        }
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::usage(format!("{}: {error}", path.display()))
}

/// The first line of a file, if `chatctl export` has written it.
pub(crate) fn read_header(path: &Path) -> Result<Option<Header>, Failure> {
    // A pipe can be read only once, so it is left to the history import.
    if !path.is_file() {
        return Ok(None);
    }
    let first = Lines::open(path)?
        .next()?
        .and_then(|it| serde_json::from_slice::<Value>(it).ok());
    let Some(first) = first.filter(|it| it["type"] == "export") else {
        return Ok(None);
    };
    if first["format"].as_u64() > Some(FORMAT.into()) {
        let newer = format!(
            "{} is an export of format {}, which needs a newer chatctl",
            path.display(),
            first["format"]
        );
        return Err(Failure::usage(newer));
    }
    serde_json::from_value(first)
        .map(Some)
        .map_err(|_| changed(path))
}

fn changed(path: &Path) -> Failure {
    Failure::usage(format!("{} has changed since its export, or is damaged", path.display()))
        .hint("copy or export it again; to import edited records, remove the lines of the types export, rows, file and end")
}

/// Reads a whole export, and returns its totals if it is as it was written.
pub(super) fn verify(path: &Path) -> Result<Totals, Failure> {
    let (mut lines, mut checksum) = (Lines::open(path)?, Checksum::default());
    while let Some(line) = lines.next()? {
        if has_type(line, "end") {
            let end = serde_json::from_slice::<End>(line)
                .ok()
                .filter(|it| it.checksum == checksum);
            let is_last = lines.next()?.is_none();
            return end
                .filter(|_| is_last)
                .map(|it| it.totals)
                .ok_or_else(|| changed(path));
        }
        checksum.add(line);
    }
    Err(Failure::usage(format!(
        "{} lacks its end, or a tool has reformatted it",
        path.display()
    ))
    .hint("copy it again, or let its export finish"))
}
