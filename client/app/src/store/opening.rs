//! Opens the database of a directory, and checks whose it is.

use std::{
    fs::{self, File},
    io::Write as _,
};

use aws_lc_rs::digest::{SHA256, digest};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::{
    Db, Store,
    directory::{Directory, open_private, thumbnail_id},
};
use crate::{
    error::{ChatError, Result},
    options::ChatOptions,
};

/// The `user_version` of `schema.sql`.
const FORMAT: i64 = 1;
/// A reader of incoming messages that is further behind misses the oldest.
const INCOMING_MESSAGES: usize = 1_024;
const ADDITIONS: &str = include_str!("additions.sql");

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

impl Directory {
    fn connect(&self, me: u64) -> Result<Store> {
        let connection = Connection::open(self.database())?;
        connection.set_prepared_statement_cache_capacity(128);
        connection.execute_batch(
            "PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = FULL; PRAGMA fullfsync = ON;
            PRAGMA secure_delete = ON; PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON;",
        )?;
        Ok(Store {
            connection: Some(connection).into(),
            journals: Vec::new().into(),
            detail_changes: std::sync::Mutex::default(),
            changes: tokio::sync::watch::Sender::new(()),
            incoming: tokio::sync::broadcast::Sender::new(INCOMING_MESSAGES),
            transfers: Default::default(),
            directory: self.clone(),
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
        let (has_existed, path) = (lock.metadata()?.len() > 0, self.database());
        self.create_folders()?;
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
            db.sql.execute_batch(ADDITIONS)?;
            let verdict: Vec<String> = db.column("PRAGMA integrity_check(outbox)", ())?;
            if verdict != ["ok"] {
                return Err(ChatError::corrupt(verdict.join("; ")));
            }
            self.reconcile_uploads(db)?;
            db.reconcile_cache()?;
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
        if !self.database().try_exists()? {
            return Err(unopened());
        }
        let store = self.connect(me)?;
        // A connection that is opened read-only could not roll back the transaction of an app that was killed.
        let identity = store.read(|db| {
            // A notification can arrive between an update of the app and its next start.
            if db
                .number("SELECT 1 FROM sqlite_schema WHERE name = 'cached'", ())?
                .is_none()
            {
                let tables = ADDITIONS
                    .split_inclusive(';')
                    .filter(|it| it.contains("CREATE TABLE") && !it.contains("EXISTS names"));
                db.sql.execute_batch(
                    &String::from_iter(tables).replace("CREATE TABLE", "CREATE TEMP TABLE"),
                )?;
            }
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

    /// Lists the items with uploads, which an earlier version has not done, and removes the copies that none needs.
    fn reconcile_uploads(&self, db: &Db<'_>) -> Result<()> {
        let mut used = Vec::new();
        for item in db.unsent()?.iter().filter(|it| !it.uploads.is_empty()) {
            db.list_uploads(item)?;
            used.extend(item.uploads.iter().flat_map(|&id| [id, thumbnail_id(id)]));
        }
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
}

/// Returns the device's number. A copy of another device's directory becomes a new device.
fn identify(db: &Db<'_>, known: Option<Identity>, options: &ChatOptions) -> Result<u64> {
    let device = if let Some(known) = known.filter(|it| it.matches(options)) {
        known.device
    } else {
        if db.mls_state(0)?.is_some() {
            tracing::warn!(
                "the option `device_secret` or `device` has changed, so this is a new device with new keys"
            );
        }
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
