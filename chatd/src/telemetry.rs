//! What a node reports about itself: metrics, logs, and the causes of refused clients.

pub mod logging;
pub(crate) mod metrics;
pub(crate) mod refusals;
