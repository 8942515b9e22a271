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
        postgres::{Postgres, Programs},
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
const POOL_CONNECTIONS: usize = 16;
const WARM_UP: Duration = Duration::from_secs(3);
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
    size: u64,
    text: Text,
    inboxes: usize,
    figures: &mut Figures,
) -> Result<()> {
    let started = Instant::now();
    let sql = bulk_load(size, text, inboxes);
    let system = Postgres::start(programs, POOL_CONNECTIONS, Some(&sql)).await?;
    eprintln!("PostgreSQL loaded {size} rows in {:.0?}", started.elapsed());
    let chat = system.service()?;
    let fill = Fill::new(text, inboxes, &[])?;
    figures.add(Side::Postgres, size, sends(&chat, size, &fill).await?);
    figures.add(Side::Postgres, size, reads::full_pages(&chat, size).await?);
    Ok(())
}

async fn sends(chat: &Chat, size: u64, fill: &Arc<Fill>) -> Result<Vec<(Figure, f64)>> {
    let measure = async {
        sleep(WARM_UP).await;
        let (before, started) = (Usage::of(chat.processes())?, Instant::now());
        let first = fill.acknowledged.load(Relaxed);
        sleep(MEASURED).await;
        let sends = fill.acknowledged.load(Relaxed) - first;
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
