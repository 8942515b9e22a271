//! Tracks the health of the other nodes: heartbeats, the failure detector, partial partitions and
//! clock skew. It also collects their status for the admin API.

mod clock_skew;
pub(super) mod expiry;
pub(super) mod failure_detector;
pub(super) mod fan_out;
pub(super) mod footprints;
pub(super) mod heartbeat;
mod partial_partition;
pub(super) mod purge;
pub(super) mod replica_segments;
