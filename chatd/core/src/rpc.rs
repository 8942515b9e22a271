//! What sessions, shards and nodes send to each other, its cost, and its encoding in the peer protocol.

pub mod backend_cost;
pub mod between_shards;
pub mod capacity;
pub mod cost;
pub mod page;
pub mod parts;
pub mod peer;
pub mod request;
pub mod restriction;
pub mod search;
pub mod service;
pub mod session;
pub mod unread;
pub mod verdict;
pub mod voice;
