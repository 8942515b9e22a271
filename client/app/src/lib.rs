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
mod details;
mod direct;
mod entry;
mod error;
mod finding;
mod finishing;
mod group;
mod link;
mod logging;
mod options;
mod permissions;
mod preview;
mod recovery;
mod runtime;
mod search;
mod shared;
mod sign_out;
mod store;
mod stream;
mod streamed;
mod sync;
mod views;

pub use async_trait::async_trait;
pub use chat::background::finish_work;
pub use chat::{
    Chat,
    lookups::{Reactor, ReactorPage, UnreadThread, UnreadThreadPage},
    moderation::{Sanction, SanctionKind, SanctionPage},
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
pub use logging::{LogLevel, LogSink, set_logger};
pub use options::{ChainVerifier, ChatOptions, ProxySource, TokenSource};
pub use permissions::{Allowed, AppPermissions, Permissions, PermissionsChange};
pub use preview::preview;
pub use recovery::RecoveryStatus;
pub use search::{Search, SearchQuery};
pub use shared::Status;
pub use stream::{ByteStream, OutgoingStream};
pub use streamed::StreamedMessage;
pub use views::{
    StatusUpdates,
    incoming::IncomingMessages,
    list::{ConversationList, ListChange, ListUpdate, ListUpdates},
    timeline::{Timeline, TimelineChange, TimelineUpdate, TimelineUpdates},
    unread::{UnreadTotal, UnreadUpdates},
};

#[cfg(feature = "ffi")]
uniffi::setup_scaffolding!();
