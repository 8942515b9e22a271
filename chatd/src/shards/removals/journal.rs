//! The file in the data directory that keeps the removals until the backup destination has them. It has a line of JSON for each.

use std::{
    fs,
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
};

use anyhow::{Context as _, Result};

use super::Removal;
use crate::base::private_dir::PrivateDir;

const FILE: &str = "REMOVALS_WAITING";
const MAX_BYTES: u64 = 256 << 20;

pub(super) struct Journal(PrivateDir);

fn lines(removals: Vec<Removal>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for mut removal in removals {
        // No erasure reaches this file.
        removal.clear_texts();
        serde_json::to_writer(&mut bytes, &removal)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

impl Journal {
    /// Also returns the removals that an earlier run has left.
    pub(super) fn open(data: &Path) -> Result<(Self, Vec<Removal>)> {
        let folder = PrivateDir::open(data)?;
        let bytes = folder.read(FILE, MAX_BYTES)?.unwrap_or_default();
        // A crash can leave a part of the last write, whose removals nobody was told of. A lost block reads as zeros.
        let whole = bytes.split_inclusive(|it| *it == b'\n');
        let whole = whole.take_while(|it| it.ends_with(b"\n") && !it.contains(&0));
        let left = whole.map(serde_json::from_slice).collect::<Result<_, _>>();
        let left =
            left.with_context(|| format!("{} is corrupt: delete it", data.join(FILE).display()))?;
        Ok((Self(folder), left))
    }

    pub(super) fn replace(&self, removals: Vec<Removal>) -> Result<()> {
        if !removals.is_empty() {
            return Ok(self.0.replace(FILE, &lines(removals)?)?);
        }
        // If the file stays, the next start stores its removals again, without effect.
        match fs::remove_file(self.0.path().join(FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Adds removals to a file that [`Self::replace`] has written.
    pub(super) fn append(&self, removals: Vec<Removal>) -> Result<()> {
        let mut file = self.0.open_or_create(FILE)?;
        file.seek(SeekFrom::End(0))?;
        file.write_all(&lines(removals)?)?;
        Ok(file.sync_data()?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Subject;
    use super::*;

    #[test]
    fn a_write_that_a_crash_has_cut_short_loses_no_earlier_removal() {
        let data = tempfile::tempdir().unwrap();
        let key = |id| vec![Removal::new("", Subject::ApiKey(id), false)];
        for rest in [&b"{\"subj"[..], b"\0\0\0ect\"}\n"] {
            let (journal, _) = Journal::open(data.path()).unwrap();
            journal.replace(key(1)).unwrap();
            journal.append(key(2)).unwrap();
            let file = fs::File::options()
                .append(true)
                .open(data.path().join(FILE));
            file.unwrap().write_all(rest).unwrap();
            let left = Journal::open(data.path()).unwrap().1.into_iter();
            assert!(left.map(|it| it.subject).eq([1, 2].map(Subject::ApiKey)));
        }
    }
}
