//! The reports from which shard 0 divides the retention size.

/// What a shard stores.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShardSize {
    /// The size of the runs that have not expired, and of the state that has survived the others.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    /// The runs still hold rows of the other half of the last doubling.
    #[prost(bool, tag = "2")]
    pub is_untrimmed: bool,
}

/// A leader's request for its shard's share of the retention size.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SizeReport {
    /// The epoch of the shard's map.
    #[prost(uint32, tag = "1")]
    pub epoch: u32,
    /// The retention size that the shard has applied.
    #[prost(uint64, tag = "2")]
    pub limit_bytes: u64,
    /// The shard's size.
    #[prost(message, required, tag = "3")]
    pub size: ShardSize,
}

impl SizeReport {
    /// Whether the answer to one report also holds for the other.
    pub(crate) const fn has_same_basis(&self, other: &Self) -> bool {
        self.epoch == other.epoch
            && self.limit_bytes == other.limit_bytes
            && self.size.is_untrimmed == other.size.is_untrimmed
    }
}
