//! The file of an unfinished export, and the position from which it resumes. It gets its name when it is complete.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, BufWriter, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::file::{Checksum, End, Header, Totals};
use crate::failure::{FAILED, Failure};

/// How far an export has come.
#[derive(Deserialize, Serialize)]
pub(super) struct Position {
    /// The id of the export at its cluster.
    pub(super) id: String,
    /// The server API at which it began.
    pub(super) address: String,
    pub(super) header: Header,
    /// The cut that the export continues.
    pub(super) since: Option<String>,
    pub(super) parts: Vec<Part>,
    pub(super) totals: Totals,
    pub(super) checksum: Checksum,
    /// The length of the file.
    pub(super) bytes: u64,
}

/// A range of the app's users and groups.
#[derive(Deserialize, Serialize)]
pub(super) struct Part {
    /// The next page, unless the part has ended.
    pub(super) cursor: Option<String>,
    /// The files of the last page whose contents are not written yet.
    pub(super) files: VecDeque<Upload>,
}

/// An uploaded file.
#[derive(Deserialize, Serialize)]
pub(super) struct Upload {
    pub(super) address: String,
    pub(super) name: String,
    pub(super) mime_type: String,
    pub(super) size_bytes: u64,
    /// Where its next piece begins.
    #[serde(default)]
    pub(super) offset: u64,
}

pub(super) struct Partial {
    path: PathBuf,
    out: BufWriter<fs::File>,
}

impl Partial {
    /// Opens the unfinished file of a path, with its last saved position.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<Position>), Failure> {
        if path == Path::new("-") {
            return Err(Failure::usage("an export cannot go to the standard output")
                .hint("name a new file"));
        }
        if path.exists() {
            return Err(
                Failure::usage(format!("{} exists", path.display())).hint("name a new file")
            );
        }
        let partial = path.with_added_extension("partial");
        let mut options = fs::File::options();
        let file = options
            .create(true)
            .write(true)
            .mode(0o600)
            .open(&partial)
            .map_err(failed(&partial))?;
        file.try_lock()
            .map_err(|_| Failure::usage(format!("another export writes {}", partial.display())))?;
        let length = file.metadata().map_err(failed(&partial))?.len();
        let saved = fs::read(path.with_added_extension("position")).ok();
        let saved = saved.and_then(|it| serde_json::from_slice::<Position>(&it).ok());
        let (path, out) = (path.into(), BufWriter::with_capacity(1 << 20, file));
        Ok((Self { path, out }, saved.filter(|it| it.bytes <= length)))
    }

    /// Drops what follows a position.
    pub(super) fn truncate(&mut self, bytes: u64) -> Result<(), Failure> {
        let cut = self
            .out
            .seek(SeekFrom::Start(bytes))
            .and_then(|at| self.out.get_ref().set_len(at));
        cut.map_err(failed(&self.path))
    }

    pub(super) fn write(&mut self, position: &mut Position, line: &[u8]) -> Result<(), Failure> {
        position.checksum.add(line);
        position.bytes += line.len() as u64 + 1;
        let written = self
            .out
            .write_all(line)
            .and_then(|()| self.out.write_all(b"\n"));
        written.map_err(failed(&self.path))
    }

    pub(super) fn write_json(
        &mut self,
        position: &mut Position,
        line: &impl Serialize,
    ) -> Result<(), Failure> {
        self.write(
            position,
            &serde_json::to_vec(line).map_err(io::Error::from)?,
        )
    }

    pub(super) fn save(&mut self, position: &Position) -> Result<(), Failure> {
        let mut save = || {
            self.out.flush()?;
            self.out.get_ref().sync_data()?;
            let folder = self.path.parent().filter(|it| !it.as_os_str().is_empty());
            let mut new = tempfile::NamedTempFile::new_in(folder.unwrap_or(Path::new(".")))?;
            new.write_all(&serde_json::to_vec(position)?)?;
            Ok(new
                .persist(self.path.with_added_extension("position"))
                .map(drop)?)
        };
        save().map_err(failed(&self.path))
    }

    /// Writes the last line, and gives the file its name.
    pub(super) fn finish(mut self, position: &mut Position) -> Result<(), Failure> {
        let (totals, checksum) = (position.totals.clone(), position.checksum);
        self.write_json(position, &End { totals, checksum })?;
        let mut finish = || {
            self.out.flush()?;
            self.out.get_ref().sync_all()?;
            fs::rename(self.path.with_added_extension("partial"), &self.path)?;
            fs::remove_file(self.path.with_added_extension("position"))
        };
        finish().map_err(failed(&self.path))
    }

    /// Removes a file that has nothing to resume.
    pub(super) fn remove_if_empty(self) {
        if self.out.get_ref().metadata().is_ok_and(|it| it.len() == 0) {
            drop(fs::remove_file(self.path.with_added_extension("partial")));
        }
    }
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure + use<> {
    let path = path.to_owned();
    move |error| Failure::new(FAILED, format!("cannot write {}: {error}", path.display()))
}
