//! Webhooks and push notifications, which leave a shard through durable queues, and the keys of the server
//! API.

pub(crate) mod apply;
pub mod lane;
pub(crate) mod leader;
pub(crate) mod read;
pub(crate) mod request;

#[cfg(test)]
mod tests;
