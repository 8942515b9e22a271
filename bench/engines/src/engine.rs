//! What a replay needs from a storage engine.

use anyhow::Result;
use chatd_core::replication::store::{Key, LogEntry, MergePlan, Range, Row, Write};

/// The memory that an engine may use, and whether it writes a WAL.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct Budget {
    /// The size of all memtables together. logstore follows the recorded flushes instead.
    #[arg(long)]
    pub(crate) memtable_bytes: usize,
    /// The size of all caches together.
    #[arg(long)]
    pub(crate) cache_bytes: usize,
    /// Writes a WAL, and syncs it.
    #[arg(long)]
    pub(crate) durable: bool,
}

/// An order and its conversation.
pub(crate) type Head = (u64, u64);

/// The methods mean what those of `ShardStore` do. The first argument is the shard.
pub(crate) trait Engine {
    fn append(&mut self, shard: u16, entries: Vec<LogEntry>) -> Result<()>;
    fn apply(&mut self, shard: u16, position: u64, writes: Vec<Write>) -> Result<()>;
    /// Syncs the WAL, if there is one.
    fn sync(&mut self) -> Result<()>;
    fn freeze(&mut self, shard: u16, position: u64) -> Result<()>;
    fn merge(&mut self, shard: u16, plan: &MergePlan) -> Result<()>;
    /// Waits for the flushes and merges that are due.
    fn drain(&mut self) -> Result<()>;
    fn get(&mut self, shard: u16, keys: &[Key]) -> Result<Vec<Option<Row>>>;
    fn range(&mut self, shard: u16, range: &Range) -> Result<Vec<(Key, Row)>>;
    fn count(&mut self, shard: u16, ranges: &[(Key, Key)]) -> Result<Vec<u64>>;
    fn groups(
        &mut self,
        shard: u16,
        inbox: u64,
        families: &[u8],
        before: Option<Head>,
        limit: usize,
    ) -> Result<Vec<Head>>;
}
