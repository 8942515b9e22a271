//! Push-to-talk. One speaker holds the [`Floor`] of a conversation and sends 20 ms packets of Opus, which
//! reach every [`Listener`]. The crate `chat-voice` makes and plays such packets.
//!
//! Live audio may be lost. A speaker therefore also records the burst and sends it as a media message.

mod cipher;
mod floor;
mod listener;

pub use cipher::{KEY_BYTES, key_context};
pub use floor::{Floor, FloorError};
pub use listener::{Heard, Listener};
