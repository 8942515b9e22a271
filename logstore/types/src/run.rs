//! Runs of segments, and the plans that merge them.

/// The highest level that compaction and retention give a run. A segment's number has four bits for the
/// level.
pub const MAX_LEVEL: u8 = 15;

/// The highest level of any run. Each rewrite adds a level, and the number keeps its low four bits.
pub const MAX_REWRITTEN_LEVEL: u8 = 254;

/// Identifies a run, which is the output of one flush or one merge. Runs sort from oldest to newest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId {
    /// The highest log index whose writes are in this run or in an older one.
    pub position: u64,
    /// 0 for a flush. A merge has a higher level than the input whose position it takes.
    pub level: u8,
}

/// A run that a replica holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The identity, which is the same on every replica.
    pub id: RunId,
    /// The size of its files.
    pub bytes: u64,
    /// The number of its files.
    pub segments: u32,
    /// The latest time in the id of any of its dedup rows.
    pub highest_ms: Option<u64>,
}

/// Describes one merge. The output depends only on the plan and on the logical content of the
/// shard up to the newest input, so replicas write the same segments whenever they execute it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergePlan {
    /// Adjacent runs, oldest first. The list is never empty.
    pub inputs: Vec<RunId>,
    /// If this is set, the merge drops the rows of all append and posting families, and the dedup
    /// rows whose id is dated before this time. The caller has already hidden those rows.
    pub expire_ids_before_ms: Option<u64>,
}

impl MergePlan {
    /// The run that the merge writes. It takes the position of the newest input, so it sorts where
    /// the inputs did. `None` means that the plan is invalid: it has no inputs, they are out of
    /// order, or the newest one is at [`MAX_REWRITTEN_LEVEL`].
    #[must_use]
    pub fn output(&self) -> Option<RunId> {
        let newest = self.inputs.last()?;
        let is_ordered = self.inputs.is_sorted_by(|a, b| a.position < b.position);
        (is_ordered && newest.level < MAX_REWRITTEN_LEVEL).then(|| RunId {
            position: newest.position,
            level: newest.level + 1,
        })
    }
}
