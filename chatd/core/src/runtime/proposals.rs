//! Queues a leader's commands, batches them into log entries, and tracks who waits for each.

pub(super) mod batching;
mod draft;
pub(super) mod queue;
pub(super) mod throttle;
