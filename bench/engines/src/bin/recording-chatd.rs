//! A chatd that writes its storage operations, with all message texts, to the file that `TRACE` names.

use std::{
    env,
    fs::File,
    io::{BufWriter, Write as _},
    sync::{Mutex, MutexGuard, OnceLock},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use chat_node::observer::OBSERVER;
use chatd::{server, settings, telemetry::logging};
use clap::Parser as _;

const FLUSH_EVERY: Duration = Duration::from_millis(100);

static TRACE: OnceLock<Mutex<BufWriter<File>>> = OnceLock::new();

fn trace() -> MutexGuard<'static, BufWriter<File>> {
    TRACE.wait().lock().expect("no writer has failed")
}

fn main() -> Result<()> {
    let file = File::create(env::var_os("TRACE").context("TRACE names no file")?)?;
    TRACE.get_or_init(|| Mutex::new(BufWriter::with_capacity(1 << 20, file)));
    OBSERVER.get_or_init(|| {
        |shard, access| {
            let record = bench_engines::trace::encode(shard, access);
            trace().write_all(&record).expect("the trace is written");
        }
    });
    thread::spawn(|| {
        loop {
            thread::sleep(FLUSH_EVERY);
            trace().flush().expect("the trace is written");
        }
    });
    let settings = settings::load(&settings::flags::Flags::parse().sources(env::vars()))?;
    logging::start(&settings)?;
    tokio::runtime::Runtime::new()?.block_on(server::run(settings))
}
