//! Small tools that know nothing of shards: the time, token buckets, the binary codec, feature levels with their
//! rules, the policy for outbound addresses, and the injected bugs.

pub mod address;
pub(crate) mod bucket;
pub(crate) mod codec;
pub mod level;
pub(crate) mod pace;
pub mod plant;
pub mod rules;
pub mod time;
