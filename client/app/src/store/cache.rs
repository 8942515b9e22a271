//! The table of cached files. A file leaves the cache with its message, or when newer ones need its space.

use std::{fs, path::PathBuf};

use super::{Db, files::StoredFile, records::Stored};
use crate::{error::Result, runtime::now_ms};

/// The message that names a file. `message` is its id, or the key of its outbox item. An avatar has none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Owner {
    pub(crate) conversation: u64,
    pub(crate) message: i64,
}

impl Db<'_> {
    /// The path of a file, if all of it is in the cache.
    pub(crate) fn cached_path(&self, name: &str) -> Result<Option<PathBuf>> {
        let found = self.number("SELECT 1 FROM cached WHERE name = ? AND is_whole", [name])?;
        Ok(found.map(|_| self.store.directory.cached(name)))
    }

    /// Records a use of a file, or the beginning of its download.
    pub(crate) fn use_cached(
        &self,
        name: &str,
        owner: Owner,
        bytes: u64,
        is_whole: bool,
    ) -> Result<()> {
        // The message may have gone during the download.
        let needs_check = owner.conversation != 0;
        let values = (
            name,
            owner.conversation.cast_signed(),
            owner.message,
            bytes.cast_signed(),
            now_ms(),
            is_whole,
            needs_check,
        );
        self.execute("REPLACE INTO cached VALUES (?, ?, ?, ?, ?, ?, ?)", values)
    }

    /// Gives the files of an outbox item to the message that it has become, or the other way round.
    pub(super) fn move_cached(&self, conversation: u64, from: i64, to: i64) -> Result<()> {
        let sql = "UPDATE cached SET message = ?3 WHERE conversation = ?1 AND message = ?2";
        self.execute(sql, [conversation.cast_signed(), from, to])
    }

    pub(crate) fn remove_cached(&self, name: &str) -> Result<()> {
        // The file goes first, because a row without a file only causes another download.
        self.store.directory.remove_cached(name);
        self.execute("DELETE FROM cached WHERE name = ?", [name])
    }

    /// Removes the files that were used longest ago until the rest fits, apart from those in use.
    pub(crate) fn trim_cache(&self, most_bytes: u64) -> Result<()> {
        let sql = "SELECT name FROM (SELECT name, sum(bytes) OVER (ORDER BY used_ms DESC, name) AS total FROM cached) WHERE total > ?";
        let names: Vec<String> =
            self.column(sql, [i64::try_from(most_bytes).unwrap_or(i64::MAX)])?;
        let unused = names
            .iter()
            .filter(|it| !self.store.transfers.is_in_use(it));
        unused.into_iter().try_for_each(|it| self.remove_cached(it))
    }

    pub(crate) fn unchecked_files(&self) -> Result<Vec<String>> {
        self.column("SELECT name FROM cached WHERE needs_check LIMIT 100", ())
    }

    /// Removes a file unless its message still names it.
    pub(crate) fn check_cached(&self, name: &str) -> Result<()> {
        let column = |column| {
            self.number(
                &format!("SELECT {column} FROM cached WHERE name = ?"),
                [name],
            )
        };
        let (Some(conversation), Some(message)) = (column("conversation")?, column("message")?)
        else {
            return Ok(());
        };
        let stored = match message {
            ..0 => self.outbox_item(-message)?.map(|it| it.stored),
            _ => self.stored(&self.row(conversation.cast_unsigned())?, message)?,
        };
        let files = stored
            .as_ref()
            .filter(|it| !it.entry.event.deleted)
            .map(Stored::files)
            .unwrap_or_default();
        let is_it = |file: &StoredFile| file.cache_name() == name;
        if files
            .iter()
            .any(|it| is_it(it) || it.thumbnail().as_ref().is_some_and(is_it))
        {
            return self.execute("UPDATE cached SET needs_check = 0 WHERE name = ?", [name]);
        }
        self.remove_cached(name)
    }

    /// Removes the files without a row, and the rows without a file, which a crash can leave.
    pub(super) fn reconcile_cache(&self) -> Result<()> {
        let directory = &self.store.directory;
        let mut names = std::collections::HashSet::<String>::from_iter(
            self.column("SELECT name FROM cached", ())?,
        );
        for file in fs::read_dir(directory.cache())? {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            if !names.contains(name.trim_suffix(super::directory::PARTIAL)) {
                drop(fs::remove_file(file.path()));
            }
        }
        names.retain(|it| !directory.cached(it).exists() && !directory.partial(it).exists());
        names.iter().try_for_each(|it| self.remove_cached(it))
    }
}
