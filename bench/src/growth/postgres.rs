//! PostgreSQL behind the gateway at one size of `bench growth`. Its rows are bulk-loaded in SQL.

use std::{
    fmt::Write as _,
    hash::{DefaultHasher, Hasher as _},
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use chat_wire::frame::{Content, content};
use prost::Message as _;
use tokio::time::sleep;

use super::{
    figures::{Figure, Figures, Side},
    reads,
};
use crate::{
    compare::{
        postgres::{Layout, Postgres, Programs},
        system::System as _,
    },
    loads::{
        fill::{self, Fill, READER_MESSAGES, READERS_PER_SENDER, SENDERS},
        text::Text,
    },
    service::{Chat, Service as _},
    stored::parse_size,
    usage::Usage,
};

const SCHEMA: &str = include_str!("../../gateway/src/schema.sql");
const INBOX_TABLES: &str = include_str!("../../gateway/src/inbox_tables.sql");
const INBOX_INDEXES: &str = include_str!("../../gateway/src/inbox_indexes.sql");
const POOL_CONNECTIONS: usize = 16;
/// With the default settings, a longer one would move a checkpoint into the window.
const WARM_UP: Duration = Duration::from_secs(3);
/// The first change of a page after a checkpoint logs the whole page, which this keeps out of the window.
const TUNED_WARM_UP: Duration = Duration::from_secs(20);
const MEASURED: Duration = Duration::from_secs(10);

/// The options of `bench growth` that concern PostgreSQL.
#[derive(clap::Args)]
#[group(id = "postgres-options")]
pub(super) struct Plan {
    /// Also measures PostgreSQL behind the gateway at this size, which must be one of `--sizes`.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    postgres: Option<u64>,
    /// A built gateway. Without it, Cargo builds `bench/gateway`.
    #[arg(long, value_name = "PATH", requires = "postgres")]
    gateway: Option<PathBuf>,
}

impl Plan {
    /// Checks the options and finds the programs, so that a mistake shows before the long run.
    pub(super) fn programs(&self, sizes: &[u64]) -> Result<Option<(Programs, u64)>> {
        let Some(size) = self.postgres else {
            return Ok(None);
        };
        ensure!(
            sizes.contains(&size),
            "--postgres {size} is not one of --sizes {sizes:?}"
        );
        Ok(Some((Programs::find(self.gateway.as_deref())?, size)))
    }
}

pub(super) async fn measure(
    programs: &Programs,
    side: Side,
    size: u64,
    text: Text,
    inboxes: usize,
    figures: &mut Figures,
) -> Result<()> {
    let started = Instant::now();
    let (mut sql, mut layout, mut warm_up) =
        (bulk_load(size, text, inboxes), Layout::OneRow, WARM_UP);
    if side == Side::PostgresInboxes {
        (sql, layout, warm_up) = (sql + &into_inboxes(), Layout::Inboxes, TUNED_WARM_UP);
    }
    let system = Postgres::start(programs, layout, POOL_CONNECTIONS, Some(&sql)).await?;
    eprintln!("{side} loaded {size} messages in {:.0?}", started.elapsed());
    let chat = system.service()?;
    let fill = Fill::new(text, inboxes, &[])?;
    figures.add(side, size, sends(&chat, size, &fill, warm_up).await?);
    figures.add(side, size, reads::full_pages(&chat, size).await?);
    Ok(())
}

async fn sends(
    chat: &Chat,
    size: u64,
    fill: &Arc<Fill>,
    warm_up: Duration,
) -> Result<Vec<(Figure, f64)>> {
    let measure = async {
        sleep(warm_up).await;
        let (before, started) = (Usage::of(chat.processes())?, Instant::now());
        let first = fill.counts.acknowledged.load(Relaxed);
        sleep(MEASURED).await;
        let sends = fill.counts.acknowledged.load(Relaxed) - first;
        let rate = sends as f64 / started.elapsed().as_secs_f64();
        let cost = Usage::of(chat.processes())?.each_since(&before, sends);
        Ok(vec![
            (Figure::SendCpu, cost.cpu_us),
            (Figure::SendRate, rate),
        ])
    };
    tokio::select! {
        measured = measure => measured,
        ended = fill.run(chat, size..u64::MAX) => bail!("the load has ended: {ended:?}"),
    }
}

/// The SQL that stores what [`Fill`] would have sent. Each line is one transaction. The indexes are
/// dropped for the load and then built from the gateway's own definitions.
fn bulk_load(size: u64, text: Text, inbox_count: usize) -> String {
    let [senders, inboxes, readers] = [
        fill::sender_names(),
        fill::inbox_names(inbox_count),
        fill::reader_names(size),
    ]
    .map(|names| id_array(&names));
    let content = Content {
        kind: Some(content::Kind::Text(text.sample(0))),
    };
    let mut hex = String::new();
    for byte in content.encode_to_vec() {
        write!(hex, "{byte:02x}").expect("a String grows");
    }
    let gap = size / SENDERS as u64 / READER_MESSAGES;
    let load = format!(
        "DO $$ DECLARE c record; adds text[] := '{{}}'; statement text; BEGIN
           FOR c IN SELECT conname, pg_get_constraintdef(oid) AS definition FROM pg_constraint
                    WHERE conrelid = 'messages'::regclass AND contype IN ('p', 'u') LOOP
             EXECUTE format('ALTER TABLE messages DROP CONSTRAINT %I', c.conname);
             adds := adds || format('ALTER TABLE messages ADD %s', c.definition);
           END LOOP;
           INSERT INTO messages (id, inbox, sender, ts_ms, client_id, content)
           SELECT n + 1,
             CASE WHEN n / {SENDERS} % {gap} = 0 AND n / {SENDERS} / {gap} < {READER_MESSAGES}
               THEN ({readers})[1 + n % {SENDERS} * {READERS_PER_SENDER}
                                + n / {SENDERS} / {gap} % {READERS_PER_SENDER}]
               ELSE ({inboxes})[1 + floor(random() * {inbox_count})] END,
             ({senders})[1 + n % {SENDERS}], n, int8send(n) || int8send(n), '\\x{hex}'::bytea
           FROM (SELECT generate_series(0::bigint, {size} - 1) AS n) AS numbers;
           FOREACH statement IN ARRAY adds LOOP EXECUTE statement; END LOOP;
           PERFORM setval('messages_id_seq', {size});
         END $$;"
    );
    // A table that is created and filled in one transaction needs no WAL. The vacuum keeps
    // autovacuum out of the measurement.
    let load = format!("{SCHEMA} {load}").replace('\n', " ");
    format!("{load}\nVACUUM (FREEZE, ANALYZE) messages;\n")
}

/// The SQL that moves the loaded messages into the layout with inboxes.
fn into_inboxes() -> String {
    let load = format!(
        "SET work_mem = '1GB';
         {INBOX_TABLES}
         INSERT INTO events
         SELECT owner, seq, peer, sender, ts_ms, client_id, content FROM messages JOIN (
           SELECT id, owner, peer, row_number() OVER (PARTITION BY owner ORDER BY id) AS seq
           FROM messages, LATERAL (VALUES (inbox, sender), (sender, inbox)) AS sides (owner, peer)
         ) AS numbered USING (id) ORDER BY id;
         INSERT INTO heads SELECT inbox, max(seq) FROM events GROUP BY 1;
         INSERT INTO conversations
         SELECT inbox, peer, max(seq), count(*) FILTER (WHERE inbox <> sender) FROM events GROUP BY 1, 2;
         TRUNCATE messages;
         {INBOX_INDEXES}"
    );
    format!("{}\nVACUUM (FREEZE, ANALYZE);\n", load.replace('\n', " "))
}

/// The users' ids as the gateway computes them, as an SQL array.
fn id_array(names: &[String]) -> String {
    let id = |name: &String| {
        let mut hasher = DefaultHasher::new();
        hasher.write(name.as_bytes());
        hasher.finish().cast_signed().to_string()
    };
    let ids: Vec<_> = names.iter().map(id).collect();
    format!("'{{{}}}'::bigint[]", ids.join(","))
}
