//! The gateway's tables and SQL statements. Each statement is prepared, takes one round trip and is its own
//! transaction.
//!
//! In the default layout a message is one row, even in a group. Its id comes from a single sequence, so no send waits for
//! another's lock. Known limit: ids may commit out of order, and a cursor then skips a message. [`inboxes`] is the other layout.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use deadpool_postgres::{Manager, Pool};
use futures_util::future::try_join_all;
use tokio_postgres::{Config, NoTls, Row, error::SqlState, types::ToSql};

use crate::{
    frames::{Event, Payload},
    inboxes,
};

const SCHEMA: &str = include_str!("schema.sql");
const READY_WITHIN: Duration = Duration::from_secs(120);
/// The most messages that one statement reads or writes.
pub const BATCH: usize = 512;

#[derive(Clone)]
pub struct Database {
    pool: Pool,
    /// Whether it has the layout of [`inboxes`].
    has_inboxes: bool,
}

/// The numbers of a stored message: at the receiver, and at the sender if a copy was just written there.
pub type Stored = (i64, Option<i64>);

impl Database {
    /// Waits for the server, and opens all connections.
    pub async fn open(socket_folder: &str, connections: usize, has_inboxes: bool) -> Result<Self> {
        let mut config = Config::new();
        config.host_path(socket_folder).user("postgres");
        // Each statement has one good plan, the scan of an index: planning it again is waste.
        config.options(
            "-c plan_cache_mode=force_generic_plan -c enable_seqscan=off \
             -c enable_bitmapscan=off -c enable_sort=off -c jit=off",
        );
        let pool = Pool::builder(Manager::new(config, NoTls))
            .max_size(connections)
            .build()?;
        let started = Instant::now();
        while pool.get().await.is_err() && started.elapsed() < READY_WITHIN {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        pool.get().await?.batch_execute(SCHEMA).await?;
        if has_inboxes {
            pool.get().await?.batch_execute(inboxes::SCHEMA).await?;
        }
        try_join_all((0..connections).map(|_| pool.get())).await?;
        Ok(Self { pool, has_inboxes })
    }

    /// The numbers of the messages, once all are on the disk. A retry gets that of the first attempt.
    pub async fn insert(
        &self,
        receivers: &[i64],
        sender: i64,
        ts_ms: i64,
        messages: &[Payload],
    ) -> Result<Vec<Stored>> {
        let is_retry = |error: &anyhow::Error| {
            let error = error.downcast_ref::<tokio_postgres::Error>();
            error.and_then(tokio_postgres::Error::code) == Some(&SqlState::UNIQUE_VIOLATION)
        };
        match self.insert_all(receivers, sender, ts_ms, messages).await {
            Err(error) if is_retry(&error) => {}
            stored => return stored,
        }
        let mut stored = Vec::new();
        for (receiver, message) in receivers.chunks(1).zip(messages.chunks(1)) {
            let found = self
                .query(inboxes::FIND, &[&sender, &message[0].client_msg_id])
                .await?;
            match found.first() {
                Some(first) => stored.push((first.get(0), None)),
                None => stored.extend(self.insert_all(receiver, sender, ts_ms, message).await?),
            }
        }
        Ok(stored)
    }

    async fn insert_all(
        &self,
        receivers: &[i64],
        sender: i64,
        ts_ms: i64,
        messages: &[Payload],
    ) -> Result<Vec<Stored>> {
        let sql = "INSERT INTO messages (inbox, sender, ts_ms, client_id, content)
            SELECT inbox, $2, $3, client_id, content
            FROM unnest($1::bigint[], $4::bytea[], $5::bytea[]) AS sent (inbox, client_id, content)
            ON CONFLICT (sender, client_id) DO UPDATE SET ts_ms = messages.ts_ms RETURNING id";
        let (sql, copies) = if self.has_inboxes {
            ensure!(
                !receivers.contains(&sender),
                "this layout takes no message to its sender"
            );
            (inboxes::INSERT, 2)
        } else {
            (sql, 1)
        };
        let (ids, contents): (Vec<_>, Vec<_>) = messages
            .iter()
            .map(|it| (&it.client_msg_id, &it.content))
            .unzip();
        let rows = self
            .query(sql, &[&receivers, &sender, &ts_ms, &ids, &contents])
            .await?;
        let stored = |of: &[Row]| (of[0].get(0), of.get(1).map(|copy| copy.get(0)));
        Ok(rows.chunks(copies).map(stored).collect())
    }

    pub async fn pending(&self, inbox: i64, after: i64) -> Result<Vec<Event>> {
        let sql = "SELECT id, sender, ts_ms, client_id, content, sender FROM messages
            WHERE inbox = $1 AND id > $2 ORDER BY id LIMIT $3";
        let sql = if self.has_inboxes {
            inboxes::PENDING
        } else {
            sql
        };
        let rows = self.query(sql, &[&inbox, &after, &(BATCH as i64)]).await?;
        Ok(rows.iter().map(event).collect())
    }

    /// The newest messages of a direct conversation. The default layout has only those of the peer.
    pub async fn page(&self, inbox: i64, peer: i64, limit: i64) -> Result<Vec<Event>> {
        let sql = "SELECT id, sender, ts_ms, client_id, content, sender FROM messages
            WHERE inbox = $1 AND sender = $2 ORDER BY id DESC LIMIT $3";
        let sql = if self.has_inboxes { inboxes::PAGE } else { sql };
        let rows = self.query(sql, &[&inbox, &peer, &limit]).await?;
        Ok(rows.iter().map(event).collect())
    }

    pub async fn cursor(&self, inbox: i64, device: i64) -> Result<Option<i64>> {
        let sql = "SELECT id FROM cursors WHERE inbox = $1 AND device = $2";
        let rows = self.query(sql, &[&inbox, &device]).await?;
        Ok(rows.first().map(|row| row.get(0)))
    }

    /// Without a sync: if it is lost, messages only come again.
    pub async fn move_cursor(&self, inbox: i64, device: i64, id: i64) -> Result<()> {
        let sql = "INSERT INTO cursors VALUES ($1, $2, $3)
            ON CONFLICT (inbox, device) DO UPDATE SET id = $3
            RETURNING set_config('synchronous_commit', 'off', true)";
        self.query(sql, &[&inbox, &device, &id]).await.map(drop)
    }

    pub async fn create_group(&self, members: &[i64]) -> Result<i64> {
        ensure!(!self.has_inboxes, "this layout has no groups");
        let sql = "INSERT INTO groups (members) VALUES ($1) RETURNING id";
        Ok(self.query(sql, &[&members]).await?[0].get(0))
    }

    pub async fn groups(&self) -> Result<Vec<(i64, Vec<i64>)>> {
        let rows = self.query("SELECT id, members FROM groups", &[]).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    async fn query(&self, sql: &str, values: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>> {
        // Boxed, so that an idle session does not carry the state of a query.
        Box::pin(async {
            let client = self.pool.get().await?;
            let statement = client.prepare_cached(sql).await?;
            Ok(client.query(&statement, values).await?)
        })
        .await
    }
}

fn event(row: &Row) -> Event {
    Event {
        inbox_seq: row.get(0),
        conversation: row.get(5),
        sender: row.get(1),
        ts_ms: row.get(2),
        message: Some(Payload {
            client_msg_id: row.get(3),
            content: row.get(4),
        }),
    }
}
