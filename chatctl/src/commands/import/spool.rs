//! A sorted map of JSON values in a temporary file.

use std::{collections::VecDeque, fmt::Display};

use redb::{Database, ReadableTable as _, Table, TableDefinition, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};

use crate::failure::{FAILED, Failure};

const CACHE_BYTES: usize = 32 << 20;
/// A cursor reads ahead until it has this many bytes.
const AHEAD_BYTES: usize = 256 << 10;

fn failed(error: impl Display) -> Failure {
    Failure::new(FAILED, format!("the import's temporary file: {error}")).hint(
        "it needs up to ten times the size of the input: set TMPDIR to a folder with more space",
    )
}

/// The file, which has no name and so disappears with the process. Its one transaction never commits.
pub(super) struct File {
    transaction: WriteTransaction,
    _database: Database,
}

impl File {
    pub(super) fn create() -> Result<Self, Failure> {
        let named = tempfile::NamedTempFile::new().map_err(failed)?;
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(named.path())
            .map_err(failed)?;
        Ok(Self {
            transaction: database.begin_write().map_err(failed)?,
            _database: database,
        })
    }

    pub(super) fn spool(&self) -> Result<Spool<'_>, Failure> {
        self.transaction
            .open_table(TableDefinition::new("spool"))
            .map(Spool)
            .map_err(failed)
    }
}

pub(super) struct Spool<'a>(Table<'a, &'static str, &'static str>);

impl Spool<'_> {
    /// Returns whether the key is new.
    pub(super) fn put(&mut self, key: &str, value: &impl Serialize) -> Result<bool, Failure> {
        let value = serde_json::to_string(value).map_err(failed)?;
        Ok(self.0.insert(key, &*value).map_err(failed)?.is_none())
    }

    pub(super) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Failure> {
        let value = self.0.get(key).map_err(failed)?;
        value
            .map(|it| serde_json::from_str(it.value()))
            .transpose()
            .map_err(failed)
    }

    /// The first value whose key has the prefix, and is not below `from`.
    pub(super) fn first<T: DeserializeOwned>(
        &self,
        prefix: &str,
        from: &str,
    ) -> Result<Option<T>, Failure> {
        let entry = self
            .0
            .range(from.max(prefix)..)
            .map_err(failed)?
            .next()
            .transpose()
            .map_err(failed)?;
        let entry = entry.filter(|(key, _)| key.value().starts_with(prefix));
        entry
            .map(|(_, it)| serde_json::from_str(it.value()))
            .transpose()
            .map_err(failed)
    }
}

/// Reads the values whose keys have a prefix, in their order. The spool can be written meanwhile.
pub(super) struct Cursor<T> {
    prefix: String,
    from: String,
    ahead: VecDeque<T>,
}

impl<T: DeserializeOwned> Cursor<T> {
    pub(super) fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            from: prefix.to_owned(),
            ahead: VecDeque::new(),
        }
    }

    pub(super) fn next(&mut self, spool: &Spool<'_>) -> Result<Option<T>, Failure> {
        if self.ahead.is_empty() {
            let (from, mut bytes) = (self.from.clone(), 0);
            for entry in spool.0.range(&*from..).map_err(failed)? {
                let (key, value) = entry.map_err(failed)?;
                if bytes >= AHEAD_BYTES || !key.value().starts_with(&self.prefix) {
                    break;
                }
                bytes += value.value().len();
                self.from = format!("{}\0", key.value());
                self.ahead
                    .push_back(serde_json::from_str(value.value()).map_err(failed)?);
            }
        }
        Ok(self.ahead.pop_front())
    }
}
