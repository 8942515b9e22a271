//! The drivers, and the dispatch from them to the features. A shard thread steps a [`Host`], and a connection's task
//! calls [`step_session`].
//!
//! `host` drives the shards of `multi_raft`, and `leader` does the work of those that lead. The other folders hold the
//! state and the policy of one mechanism each.

pub mod app_move;
mod backpressure;
pub mod compaction;
mod cut;
mod delivery;
pub mod dispatch;
pub mod file_sweep;
mod host;
pub(crate) mod interface;
mod leader;
mod moves;
mod multi_raft;
pub(crate) mod outbox;
mod panic_context;
mod proposals;
mod rate_limit;
pub(crate) mod reads;
pub mod recovery;
mod refusals;
pub(crate) mod replica_state;
pub(crate) mod shared;
mod split;
pub(crate) mod state_machine;
mod storage;
mod timers;
mod work;

pub use dispatch::frames::step_session;
pub use host::Host;
pub use interface::memory::MemoryUse;
pub use interface::throttled::{Throttled, ThrottledConversations};
pub use interface::{
    Counters, Effect, HostError, HostSettings, ShardStatus, ToHost, TransferStatus,
};
pub use leader::settings::ChangeOutcome;
pub use leader::topology::TopologyOutcome;
pub use panic_context::{PanicContext, ShardPosition};
pub use reads::cold_reads::MAX_WARMING;
pub use refusals::refused;
pub use storage::wal_space::{ENTRY_COST, EntryCost, Returned, WalAllowance, largest_entry_bytes};
pub use timers::TICK_MS;

#[cfg(test)]
pub(crate) mod fixtures;
