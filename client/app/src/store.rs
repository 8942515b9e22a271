//! The SQLite database. Every change is one synced transaction, after which all who wait for a change read again.

pub(crate) mod account;
mod answers;
pub(crate) mod cache;
mod chunks;
mod ciphertexts;
mod conversations;
mod decrypted;
pub(crate) mod details;
pub(crate) mod directory;
mod events;
pub(crate) mod files;
pub(crate) mod jobs;
mod listing;
mod messages;
mod names;
mod opening;
mod outbox;
pub(crate) mod pages;
pub(crate) mod records;
mod renumbering;
mod restoring;
mod resubmitting;
mod scan;
mod servers;
mod transfers;
mod unsent;

use std::sync::{Mutex, Weak};

use chat_client::DetailedEvent;
use prost::Message;
use rusqlite::{
    Connection, Params, TransactionBehavior,
    types::{FromSql, FromSqlError, FromSqlResult, ValueRef},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{broadcast, watch},
    task::block_in_place,
};

use self::{directory::Directory, transfers::Transfers};

use crate::{
    error::{ChatError, Result},
    runtime::lock,
};

/// The events of a conversation that are stored while a page of its history is on its way.
pub(crate) struct Journal {
    conversation: u64,
    events: Mutex<Vec<DetailedEvent>>,
}

pub(crate) struct Store {
    /// It is gone once the user has signed out.
    connection: Mutex<Option<Connection>>,
    journals: Mutex<Vec<Weak<Journal>>>,
    changes: watch::Sender<()>,
    detail_changes: Mutex<std::collections::HashMap<u64, u64>>,
    /// The conversation and the id of each new message of another user.
    pub(crate) incoming: broadcast::Sender<(u64, i64)>,
    pub(crate) transfers: Transfers,
    pub(crate) directory: Directory,
    pub(crate) me: u64,
}

/// An open transaction.
pub(crate) struct Db<'a> {
    sql: &'a Connection,
    pub(crate) store: &'a Store,
    pub(crate) me: u64,
}

impl Store {
    pub(crate) fn read<T>(&self, work: impl FnOnce(&Db<'_>) -> Result<T>) -> Result<T> {
        self.transact(TransactionBehavior::Deferred, work)
    }

    pub(crate) fn write<T>(&self, work: impl FnOnce(&Db<'_>) -> Result<T>) -> Result<T> {
        self.transact(TransactionBehavior::Immediate, work)
    }

    fn transact<T>(
        &self,
        behavior: TransactionBehavior,
        work: impl FnOnce(&Db<'_>) -> Result<T>,
    ) -> Result<T> {
        let (mut work, mut result) = (Some(work), None);
        self.run_transaction(behavior, &mut |db| {
            result = work.take().map(|work| work(db)).transpose()?;
            Ok(())
        })?;
        Ok(result.expect("the work has run once"))
    }

    /// This is not generic, so that it is compiled only once.
    fn run_transaction(
        &self,
        behavior: TransactionBehavior,
        work: &mut dyn FnMut(&Db<'_>) -> Result<()>,
    ) -> Result<()> {
        block_in_place(|| {
            let mut connection = lock(&self.connection);
            let connection = connection.as_mut().ok_or(ChatError::Closed)?;
            let before = connection.total_changes();
            let transaction = connection.transaction_with_behavior(behavior)?;
            work(&Db {
                sql: &transaction,
                store: self,
                me: self.me,
            })?;
            transaction.commit()?;
            if connection.total_changes() != before {
                self.notify();
            }
            Ok(())
        })
    }

    /// Makes every later transaction fail with `Closed`.
    pub(crate) fn close(&self) {
        lock(&self.connection).take();
    }

    /// Wakes all who wait for a change. State outside the database announces its changes here too.
    pub(crate) fn notify(&self) {
        self.changes.send_replace(());
    }

    /// Resolves at the first change after this call.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.changes.subscribe();
        async move { changes.changed().await.unwrap_or(()) }
    }

    /// Reads after each change, until there is a result.
    pub(crate) async fn wait<T>(
        &self,
        mut read: impl FnMut(&Db<'_>) -> Result<Option<T>>,
    ) -> Result<T> {
        loop {
            let change = self.next_change();
            if let Some(found) = self.read(&mut read)? {
                return Ok(found);
            }
            change.await;
        }
    }
}

/// A value whose checksum is verified, because SQLite does not notice damage within a value.
struct Checked<T>(T);

fn with_checksum(value: &impl Message) -> Vec<u8> {
    let mut bytes = value.encode_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    bytes
}

impl<T: Message + Default> FromSql for Checked<T> {
    fn column_result(value: ValueRef<'_>) -> FromSqlResult<Self> {
        match value.as_blob()?.split_last_chunk() {
            Some((body, sum)) if crc32fast::hash(body).to_be_bytes() == *sum => {
                T::decode(body).map(Self).map_err(FromSqlError::other)
            }
            _ => Err(FromSqlError::Other("a record has a wrong checksum".into())),
        }
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    with_checksum(&serde_json::to_string(value).expect("the value has a JSON form"))
}

impl Db<'_> {
    fn execute(&self, sql: &str, params: impl Params) -> Result<()> {
        self.sql.prepare_cached(sql)?.execute(params)?;
        Ok(())
    }

    fn column<T: FromSql>(&self, sql: &str, params: impl Params) -> Result<Vec<T>> {
        let mut statement = self.sql.prepare_cached(sql)?;
        let values = statement.query_map(params, |row| row.get(0))?;
        Ok(values.collect::<Result<_, _>>()?)
    }

    /// The first value of a query, unless it has none or that is NULL.
    fn number(&self, sql: &str, params: impl Params) -> Result<Option<i64>> {
        Ok(self.column(sql, params)?.pop().flatten())
    }

    fn ids(&self, sql: &str) -> Result<Vec<u64>> {
        Ok(self
            .column(sql, ())?
            .into_iter()
            .map(i64::cast_unsigned)
            .collect())
    }

    fn bodies<T: Message + Default>(&self, sql: &str, params: impl Params) -> Result<Vec<T>> {
        Ok(self
            .column(sql, params)?
            .into_iter()
            .map(|Checked(it)| it)
            .collect())
    }

    /// The rows of a query for a number and a body.
    fn numbered<T: Message + Default>(
        &self,
        sql: &str,
        params: impl Params,
    ) -> Result<Vec<(i64, T)>> {
        let mut statement = self.sql.prepare_cached(sql)?;
        let rows = statement.query_map(params, |row| {
            Ok((row.get(0)?, row.get::<_, Checked<T>>(1)?.0))
        })?;
        Ok(rows.collect::<Result<_, _>>()?)
    }

    pub(crate) fn setting<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let json: Option<String> = self
            .bodies("SELECT body FROM settings WHERE name = ?", [name])?
            .pop();
        json.map_or(Ok(None), |it| {
            serde_json::from_str(&it).map_err(ChatError::corrupt)
        })
    }

    pub(crate) fn set(&self, name: &str, value: &impl Serialize) -> Result<()> {
        let sql = "INSERT INTO settings VALUES (?1, ?2) ON CONFLICT DO UPDATE SET body = ?2 WHERE body != ?2";
        self.execute(sql, (name, to_json(value)))
    }

    /// The position from which the session resumes.
    pub(crate) fn cursor(&self) -> Result<Option<chat_client::State>> {
        self.setting("cursor")
    }
}
