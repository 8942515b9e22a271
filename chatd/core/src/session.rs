//! The state machine of one device's session, from HELLO to GOAWAY. It validates the client's frames,
//! routes requests to shards and encodes their answers. The connection's task steps it.
//!
//! ```text
//! HELLO ─▶ Authenticate ─▶ Attach ─▶ WELCOME, RESUMED or GAP ─▶ events, requests … ─▶ over
//! ```
//! An idle attached session holds a few hundred bytes. The state for requests in flight is allocated with
//! the first request and freed with the last.
//!
//! A session survives leader changes: it attaches to the new leader and retries its unanswered requests.

mod admission;
mod answers;
mod app_rate_limiter;
pub(crate) mod check;
mod description;
mod doubling;
pub(crate) mod exchange;
mod handshake;
pub(crate) mod hook;
mod inputs;
pub(crate) mod interface;
pub(crate) mod listener;
pub(crate) mod order;
pub(crate) mod parts;
mod progress;
pub mod question;
pub(crate) mod rate_limiter;
pub mod resend;
mod restrictions;
mod retry;
pub(crate) mod sanctions;
mod scatter;
pub mod search_pager;
mod serving;
pub(crate) mod state;
mod usage;
pub(crate) mod voice;
pub(crate) mod vouching;
mod window;
pub(crate) mod work;

pub use app_rate_limiter::AppRateLimiter;
pub use check::{check_content, check_name};
pub use interface::{Input, Output, SessionSettings, VoiceOutput, WebPushSettings};
pub use parts::merge_pages;
pub use state::Session;
pub use usage::Used;

#[cfg(test)]
mod tests;
