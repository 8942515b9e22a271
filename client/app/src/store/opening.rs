//! The client's directory, which only its owner can read.
//!
//! ```text
//! chat.db    the database, whose rollback journal keeps no deleted text and holds no lock between transactions
//! lock       locked while a client is connected, and not empty once the database exists
//! uploads/   the copies of files that wait for their upload
//! ```

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use aws_lc_rs::digest::{SHA256, digest};
use rusqlite::Connection;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use super::{Db, Store};
use crate::{
    error::{ChatError, Result},
    options::ChatOptions,
    runtime::lock,
};

/// The `user_version` of `schema.sql`.
const FORMAT: i64 = 1;
/// A client that was just dropped holds its lock until it has disconnected.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct Identity {
    user: u64,
    device: u64,
    secret_hash: Option<Vec<u8>>,
}

fn secret_hash(options: &ChatOptions) -> Option<Vec<u8>> {
    options
        .device_secret
        .as_ref()
        .map(|it| digest(&SHA256, it).as_ref().to_vec())
}

impl Identity {
    fn matches(&self, options: &ChatOptions) -> bool {
        (self.secret_hash.is_none() || self.secret_hash == secret_hash(options))
            && options.device.is_none_or(|it| it == self.device)
    }
}

pub(crate) struct Directory(pub(crate) PathBuf);

fn open_private(path: &Path) -> io::Result<File> {
    File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
}

impl Directory {
    pub(crate) fn uploads(&self) -> PathBuf {
        self.0.join("uploads")
    }

    pub(crate) fn upload(&self, id: u64, is_encrypted: bool) -> PathBuf {
        self.uploads().join(format!(
            "{id}.{}",
            if is_encrypted { "encrypted" } else { "plain" }
        ))
    }

    /// Writes the copy of a file durably, and returns its size.
    pub(crate) fn write_upload(
        &self,
        id: u64,
        is_encrypted: bool,
        mut source: impl io::Read,
    ) -> Result<u64> {
        let path = self.upload(id, is_encrypted);
        let written = tokio::task::block_in_place(|| {
            let mut file = File::create(&path)?;
            let bytes = io::copy(&mut source, &mut file)?;
            file.sync_all()?;
            File::open(self.uploads())?.sync_all().map(|()| bytes)
        });
        Ok(written.inspect_err(|_| drop(fs::remove_file(&path)))?)
    }

    /// A copy that cannot be removed now is removed when the directory is next opened.
    pub(crate) fn remove_upload(&self, id: u64) {
        for is_encrypted in [false, true] {
            drop(fs::remove_file(self.upload(id, is_encrypted)));
        }
    }

    /// Creates the directory if necessary. It is locked until the file is dropped.
    pub(crate) async fn lock(&self) -> Result<File> {
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(self.uploads());
        let file = created.and_then(|()| open_private(&self.0.join("lock")));
        let file = file.map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.0.display()))
        })?;
        for _ in 0..LOCK_ATTEMPTS {
            // `File::try_lock` always fails on Android.
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Err(Errno::WOULDBLOCK) => tokio::time::sleep(LOCK_PAUSE).await,
                locked => return Ok(locked.map(|()| file).map_err(io::Error::from)?),
            }
        }
        Err(ChatError::InUse {
            reason: format!(
                "another client has {} open: close or suspend it first",
                self.0.display()
            ),
        })
    }

    fn connect(&self, me: u64) -> Result<Store> {
        let connection = Connection::open(self.0.join("chat.db"))?;
        connection.set_prepared_statement_cache_capacity(64);
        connection.execute_batch(
            "PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON;
            PRAGMA secure_delete = ON; PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON;",
        )?;
        Ok(Store {
            connection: Some(connection).into(),
            journals: Vec::new().into(),
            changes: tokio::sync::watch::Sender::new(()),
            me,
        })
    }

    /// Opens or creates the database. Returns it with the device's number.
    pub(crate) fn open(
        &self,
        mut lock: &File,
        me: u64,
        options: &ChatOptions,
    ) -> Result<(Store, u64)> {
        let (has_existed, path) = (lock.metadata()?.len() > 0, self.0.join("chat.db"));
        // Closing a file would release the locks that SQLite holds on it elsewhere in this process.
        if !path.exists() {
            open_private(&path)?;
        }
        let store = self.connect(me)?;
        let device = store.write(|db| {
            let known = if !has_existed && db.number("PRAGMA user_version", ())? == Some(0) {
                db.sql.execute_batch(include_str!("schema.sql"))?;
                db.begin_scan()?;
                None
            } else {
                Some(self.identity(db)?)
            };
            db.sql.execute_batch(include_str!("names.sql"))?;
            let verdict: Vec<String> = db.column("PRAGMA integrity_check(outbox)", ())?;
            if verdict != ["ok"] {
                return Err(ChatError::corrupt(verdict.join("; ")));
            }
            self.remove_unused_uploads(db)?;
            identify(db, known, options)
        })?;
        if !has_existed {
            lock.write_all(b"chat.db\n")?;
        }
        Ok((store, device))
    }

    /// Opens an existing database without its lock. Returns it with the device's number.
    pub(crate) fn open_to_read(&self, me: u64, options: &ChatOptions) -> Result<(Store, u64)> {
        let unopened = || {
            ChatError::invalid(format!(
                "the app has not opened {} on this device",
                self.0.display()
            ))
        };
        if !self.0.join("chat.db").try_exists()? {
            return Err(unopened());
        }
        let store = self.connect(me)?;
        // A connection that is opened read-only could not roll back the transaction of an app that was killed.
        let identity = store.read(|db| {
            db.execute("PRAGMA query_only = ON", ())
                .and_then(|()| self.identity(db))
        })?;
        if identity.matches(options) {
            Ok((store, identity.device))
        } else {
            Err(unopened())
        }
    }

    fn identity(&self, db: &Db<'_>) -> Result<Identity> {
        let path = self.0.display();
        match db.number("PRAGMA user_version", ())?.unwrap_or(0) {
            FORMAT => {}
            0 => return Err(ChatError::corrupt("it is empty or missing")),
            format => {
                return Err(ChatError::Storage {
                    reason: format!(
                        "{path} has format {format}, which needs a newer version of the SDK"
                    ),
                });
            }
        }
        match db.setting::<Identity>("identity")? {
            Some(identity) if identity.user == db.me => Ok(identity),
            Some(_) => Err(ChatError::WrongUser {
                reason: format!(
                    "{path} belongs to another user or app: give each user a directory"
                ),
            }),
            None => Err(ChatError::corrupt("it names no user")),
        }
    }

    fn remove_unused_uploads(&self, db: &Db<'_>) -> Result<()> {
        let used = Vec::from_iter(db.unsent()?.into_iter().flat_map(|it| it.uploads));
        for file in fs::read_dir(self.uploads())? {
            let id = file?
                .path()
                .file_stem()
                .and_then(|it| it.to_str()?.parse().ok());
            if let Some(id) = id.filter(|it| !used.contains(it)) {
                self.remove_upload(id);
            }
        }
        Ok(())
    }

    /// Closes the database, and removes the client's files. Other files in the directory are the application's.
    pub(crate) fn erase(&self, store: &Store) -> Result<()> {
        lock(&store.connection).take();
        let removed =
            ["lock", "chat.db", "chat.db-journal"].map(|name| fs::remove_file(self.0.join(name)));
        for result in removed
            .into_iter()
            .chain([fs::remove_dir_all(self.uploads())])
        {
            result.or_else(|error| {
                if error.kind() == io::ErrorKind::NotFound {
                    Ok(())
                } else {
                    Err(error)
                }
            })?;
        }
        Ok(())
    }
}

/// Returns the device's number. A copy of another device's directory becomes a new device.
fn identify(db: &Db<'_>, known: Option<Identity>, options: &ChatOptions) -> Result<u64> {
    let device = if let Some(known) = known.filter(|it| it.matches(options)) {
        known.device
    } else {
        db.execute("DELETE FROM mls", ())?;
        db.change_all(|row| {
            row.decrypted_to = 0;
            row.ask_list();
            Ok(())
        })?;
        let unknown = ChatError::invalid(
            "the app was restored from a backup, and its earlier copy may have sent this",
        );
        for item in db.unsent()? {
            db.store_answer(item.number(), Err(unknown.clone()))?;
        }
        options
            .device
            .unwrap_or_else(|| rand::random_range(1..=u64::MAX))
    };
    db.set(
        "identity",
        &Identity {
            user: db.me,
            device,
            secret_hash: secret_hash(options),
        },
    )
    .map(|()| device)
}
