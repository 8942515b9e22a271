//! The command that lists older users and groups.

/// The command that lists users and groups which were created before feature level 4.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Backfill {
    /// The inbox keys to list. The leader searches for them, because the replicas may have dropped different rows.
    #[prost(fixed64, repeated, tag = "1")]
    pub inboxes: Vec<u64>,
    /// The highest inbox key that was searched.
    #[prost(fixed64, tag = "2")]
    pub through: u64,
}
