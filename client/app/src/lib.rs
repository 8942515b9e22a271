//! An offline-first client of chatd for apps, and the core of the Kotlin and Swift SDKs.
//!
//! A [`Chat`] keeps one user's conversations in SQLite. It opens without a network, queues what the user sends, and
//! has live views of the conversation list, timelines and threads. Plain and encrypted conversations have one API.
//! Its futures run on any executor, and dropping one cancels its call.
//!
//! `cargo run -p chat-app --example offline`, beside a `chatd --dev`:
//!
#![doc = concat!("```no_run\n", include_str!("../examples/offline.rs"), "```")]

mod chat;
mod conversation;
mod entry;
mod error;
mod finding;
mod group;
mod link;
mod options;
mod preview;
mod recovery;
mod runtime;
mod search;
mod shared;
mod store;
mod sync;
mod views;

pub use async_trait::async_trait;
pub use chat::{
    Chat,
    lookups::{Reactor, ReactorPage, UnreadThread, UnreadThreadPage},
    people::{DeviceInfo, Profile},
    push::PushProvider,
    reading::{Pin, ThreadPage, ThreadSummary},
};
pub use conversation::{Conversation, Flag, Presence, Receipt};
pub use entry::{
    Content, Entry, FileInfo, GroupNotice, NoticeKind, OutboxItem, OutgoingFile, Reaction,
    SendOptions,
};
pub use error::ChatError;
pub use finding::MemberSearch;
pub use group::{EncryptionInfo, GroupInfo, GroupKind, Member, MemberPage, Role};
pub use options::{ChainVerifier, ChatOptions, TokenSource};
pub use preview::preview;
pub use recovery::RecoveryStatus;
pub use search::{Search, SearchQuery};
pub use shared::Status;
pub use views::{
    StatusUpdates,
    list::{ConversationList, ListChange, ListUpdate, ListUpdates},
    timeline::{Timeline, TimelineChange, TimelineUpdate, TimelineUpdates},
    unread::{UnreadTotal, UnreadUpdates},
};

#[cfg(feature = "ffi")]
uniffi::setup_scaffolding!();
