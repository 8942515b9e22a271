//! Ranks a user's newest conversations by how likely the user is to write to each one next.
//!
//! The model is linear, with a softmax over the candidates, and sees only message times and counts. Shard
//! leaders turn sends after a pause into samples. Each node trains on the samples of the shards that it
//! leads, stores the result in shard 0, and hands its leaders the current weights.

pub mod activity;
pub(crate) mod apply;
pub mod evaluation;
pub mod features;
pub mod model;
pub mod read;
pub(crate) mod sampler;

#[cfg(test)]
mod tests;
