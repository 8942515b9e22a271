//! The chat features, one folder each. A feature's commands are in `schema::command`, and its messages in `rpc`. It
//! has some of these files:
//!
//! | File | Job |
//! | --- | --- |
//! | `request.rs` | Serves the client's frames in its session. |
//! | `apply.rs`, `apply/` | Applies commands on every replica. No other file of a feature writes rows. |
//! | `rows.rs` | Builds the keys and defines the values of the rows that only this feature reads. |
//! | `read.rs` | Answers reads from the rows. |
//! | `leader.rs` | Keeps its soft state at a shard's leader. |

pub mod accounts;
pub mod app_move;
pub mod blocks;
pub mod channels;
pub mod directory;
pub mod erasure;
pub mod groups;
pub mod import;
pub mod media;
pub(crate) mod mentions;
pub mod messages;
pub mod mls;
pub mod moderation;
pub(crate) mod native_push;
pub mod operations;
pub mod permissions;
pub(crate) mod pins;
pub(crate) mod presence;
pub mod queues;
pub mod ranking;
pub mod receipts;
pub mod search;
pub(crate) mod support;
pub mod threads;
pub(crate) mod unread;
pub mod voice;
