//! The file of an export, and the position from which an interrupted one resumes. It gets its name when it is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::{fs, path::Path, path::PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    failure::{FAILED, Failure},
    output,
};

#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Position {
    /// The app and the address of its server API.
    source: String,
    /// The length of the file.
    bytes: u64,
    /// The number of the list, the cursor of its page, and the ids in that page which are exported.
    pub(super) list: usize,
    pub(super) cursor: String,
    pub(super) done: BTreeSet<String>,
    counts: BTreeMap<String, u64>,
}

pub(super) struct File {
    path: PathBuf,
    out: BufWriter<fs::File>,
    pub(super) position: Position,
    saved: Position,
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(FAILED, format!("cannot write {}: {error}", path.display()))
}

impl File {
    pub(super) fn open(path: &Path, source: &str) -> Result<Self, Failure> {
        if path == Path::new("-") {
            return Err(Failure::usage("an export cannot go to the standard output")
                .hint("name a new file"));
        }
        if path.exists() {
            return Err(
                Failure::usage(format!("{} exists", path.display())).hint("name a new file")
            );
        }
        let partial = beside(path, ".partial");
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
        let saved = fs::read(beside(path, ".position"))
            .ok()
            .and_then(|it| serde_json::from_slice::<Position>(&it).ok());
        if let Some(other) = saved.as_ref().filter(|it| it.source != source) {
            let taken = format!(
                "{} is an unfinished export of {}",
                partial.display(),
                other.source
            );
            return Err(
                Failure::usage(taken).hint("use the same --app and --api, or name a new file")
            );
        }
        let saved = saved.filter(|it| it.bytes <= length);
        if let Some(Position { bytes, .. }) = &saved {
            output::remark(&format!("resuming after {}", output::bytes(*bytes)));
        }
        let saved = saved.unwrap_or_else(|| Position {
            source: source.into(),
            ..Position::default()
        });
        let mut file = Self {
            path: path.into(),
            out: BufWriter::new(file),
            position: saved.clone(),
            saved,
        };
        file.roll_back()?;
        Ok(file)
    }

    /// Returns to the last saved position.
    pub(super) fn roll_back(&mut self) -> Result<(), Failure> {
        self.position = self.saved.clone();
        let cut = self
            .out
            .seek(SeekFrom::Start(self.saved.bytes))
            .and_then(|at| self.out.get_ref().set_len(at));
        cut.map_err(failed(&self.path))
    }

    /// Appends a record without its empty fields.
    pub(super) fn write(&mut self, mut record: Value) -> Result<(), Failure> {
        if let Value::Object(fields) = &mut record {
            fields.retain(|name, it| {
                !(it.is_null()
                    || *it == "" && name != "name"
                    || it.as_array().is_some_and(Vec::is_empty))
            });
        }
        writeln!(self.out, "{record}").map_err(failed(&self.path))
    }

    pub(super) fn count(&mut self, what: &str, count: u64) {
        *self.position.counts.entry(what.into()).or_default() += count;
    }

    pub(super) fn save(&mut self) -> Result<(), Failure> {
        let new = beside(&self.path, ".position.new");
        let mut save = || {
            self.out.flush()?;
            self.position.bytes = self.out.stream_position()?;
            fs::write(&new, serde_json::to_vec(&self.position)?)?;
            fs::rename(&new, beside(&self.path, ".position"))
        };
        save().map_err(failed(&self.path))?;
        self.saved = self.position.clone();
        Ok(())
    }

    /// Gives the file its name, and returns the counts.
    pub(super) fn finish(self) -> Result<BTreeMap<String, u64>, Failure> {
        let finish = || {
            self.out.get_ref().sync_all()?;
            fs::rename(beside(&self.path, ".partial"), &self.path)?;
            fs::remove_file(beside(&self.path, ".position"))
        };
        finish().map_err(failed(&self.path))?;
        Ok(self.position.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_resumes_only_from_the_same_app_and_address() {
        let folder = tempfile::tempdir().unwrap();
        let open = |source| File::open(&folder.path().join("shop.jsonl"), source).ok();
        let mut first = open("shop at a").unwrap();
        first.position.cursor = "next".into();
        assert!(first.save().is_ok());
        drop(first);
        assert!(open("shop at b").is_none());
        assert_eq!(open("shop at a").unwrap().position.cursor, "next");
    }
}
