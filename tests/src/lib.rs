//! Tests over the whole system, and what they are made of: the real conversations
//! ([`dataset`]), the [`replay`] that plays them, the [`checker`] that believes nobody,
//! real processes to try them on ([`node`]), a bare [`socket`] to speak to them, and the [`history`] of an inbox
//! for whoever knows nothing of chat.

pub mod chatter;
pub mod checker;
pub mod cluster;
pub mod dataset;
pub mod disk;
pub mod history;
pub mod network;
pub mod node;
pub mod port;
pub mod python;
pub mod replay;
pub mod skip;
pub mod socket;
pub mod token;
