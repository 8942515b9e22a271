//! Limits what one user may cost a shard: token buckets for users and devices, and fair queueing of
//! requests. The session's part is in `session/rate_limiter.rs`.

pub(super) mod fair_queue;
pub(super) mod user_rate_limiter;
