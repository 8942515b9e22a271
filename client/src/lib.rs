//! The Rust client library of chatd. It connects, resumes sessions, sends messages and acknowledges
//! events.
//!
//! [`Client::connect`] returns after WELCOME. A background task then maintains the session: it
//! reconnects with exponential backoff and jitter, resumes from the device's cursor, resends
//! unanswered messages in the order of each conversation, and drops duplicate events. The application
//! reads from [`Events`] and writes through [`Client`], which is cheap to clone.
//!
//! `cargo run -p chat-client --example hello`, beside a `chatd --dev`:
//!
#![doc = concat!("```no_run\n", include_str!("../examples/hello.rs"), "```")]
//!
//! # Bounds
//! [`Config::queue`] bounds the unanswered messages, and [`Client::send`] waits at that bound.
//! [`Config::event_buffer`] bounds the unread events, and the server holds back the rest.
//! [`client::MAX_REQUESTS`] bounds the unanswered requests, and further ones wait.
//!
//! # Limits
//! A client has one session. A second session of the same device ends the first
//! ([`ConnectError::Replaced`]). The client does not use 0-RTT.

pub mod admin;
mod arrivals;
mod backoff;
mod channel_item;
pub mod client;
mod config;
mod details;
mod driver;
mod endpoint;
mod error;
mod extras;
pub mod media;
mod options;
mod permissions;
mod queue;
mod session;
mod shared;
mod transport;
pub mod voice;
mod voice_hub;

pub use arrivals::{Connected, Events, Incoming, Signal, TransportKind};
pub use backoff::Backoff;
pub use chat_wire::{codec::Encoding, error::Code, frame, ids, overlay};
pub use client::{
    Client, GroupDetails, HistoryFrom, MentionsPage, NewGroup, Pending, PinnedMessage, Sanction,
    SanctionKind, SanctionTerms, SanctionsPage, Search, SearchProgress, SearchQuery, Statistics,
    Thread, ThreadPage,
};
pub use config::{Config, Content, Message, Queue, Start, State, Target, Token, Trust};
pub use details::{DetailedEvent, EventDetails, Page};
pub use endpoint::{Endpoint, EndpointError};
pub use error::{ConnectError, Moderated, Refused, RequestError, SendError};
pub use extras::Extras;
pub use options::Options;
pub use permissions::{Allowed, AppPermissions, GroupPermissions, PermissionsChange};
pub use queue::QueueError;
pub use transport::Network;
