//! The interface between a host and its caller: settings and events go in, effects and status come out.

mod effects;
mod events;
pub(super) mod memory;
pub(super) mod settings;
mod status;
pub(super) mod throttled;

use chat_proto::ids::ShardId;

use crate::replication::replica::ReplicaError;

pub use effects::Effect;
pub use events::ToHost;
pub use settings::HostSettings;
pub use status::{Counters, ShardStatus, TransferStatus};

/// Why a shard cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// The host already has the shard.
    #[error("shard {0} is hosted by this thread already")]
    Twice(ShardId),
    /// Raft refuses the shard's log.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}
