//! The state of a split in the topology, and the shard counts that a split can reach.

/// The most shards after a split. A group's row lists the shards of its members, and holds about 1,300.
pub const MAX_SPLIT_SHARDS: u16 = 1024;

/// The stage of a doubling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    /// No split is running.
    Ended = 0,
    /// The map has not doubled yet, so the doubling can still be cancelled.
    Preparing = 1,
    /// The map has doubled, and some new shards do not serve yet.
    Splitting = 2,
    /// The replicas drop the rows that they no longer own.
    Trimming = 3,
}

/// A split, which doubles the shards until they reach a target.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitProgress {
    /// The number of shards at the end.
    #[prost(uint32, tag = "1")]
    pub target: u32,
    /// Rises with every stage, abort and new coordinator, and so outdates all earlier orders and reports.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// The stage of the current doubling.
    #[prost(enumeration = "Stage", tag = "3")]
    pub stage: i32,
    /// How many shards or replicas have finished the stage.
    #[prost(uint32, tag = "4")]
    pub done: u32,
    /// How many have to finish it, or 0 at its start.
    #[prost(uint32, tag = "5")]
    pub total: u32,
    /// What the stage waits for. After the end, it says why the split gave up, or is empty.
    #[prost(string, tag = "6")]
    pub reason: String,
}

impl SplitProgress {
    /// The start of the next attempt.
    pub(crate) fn next(&self, stage: Stage) -> Self {
        Self {
            target: self.target,
            attempt: self.attempt + 1,
            stage: stage.into(),
            ..Self::default()
        }
    }
}

/// The coordinator's command. The step from preparing to splitting doubles the map, and is final.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SplitStep {
    /// The step applies only at this revision of the topology.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The new state.
    #[prost(message, required, tag = "2")]
    pub next: SplitProgress,
}

/// The number of doublings from `count` shards to `target`.
///
/// # Errors
/// The cause and the remedy, if no split reaches the target.
pub fn doublings_to(count: u16, target: u32) -> Result<u32, String> {
    let counts = (1..u16::BITS).map(|doublings| u32::from(count) << doublings);
    let counts: Vec<_> = counts
        .filter(|it| *it <= u32::from(MAX_SPLIT_SHARDS))
        .collect();
    let cause = if target == u32::from(count) || counts.contains(&target) {
        return Ok((target / u32::from(count)).ilog2());
    } else if target < u32::from(count) {
        format!("the cluster has {count} shards, and their number cannot be lowered to {target}")
    } else if target > u32::from(MAX_SPLIT_SHARDS) {
        format!("a split ends with at most {MAX_SPLIT_SHARDS} shards, not {target}")
    } else {
        format!("doubling {count} shards never gives {target}")
    };
    if counts.is_empty() {
        return Err(format!("{cause}: keep the {count} shards"));
    }
    let counts: Vec<_> = counts.iter().map(u32::to_string).collect();
    Err(format!("{cause}: choose from {}", counts.join(", ")))
}
