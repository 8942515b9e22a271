//! The command that starts a device's session.

use crate::schema::rows::account::Token;

/// The command that starts a device's session. It creates the inbox and the device if they are new.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attach {
    /// The app that the token names.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The token's `sub`.
    #[prost(string, tag = "2")]
    pub name: String,
    /// `UserId::of(app, name)`.
    #[prost(fixed64, tag = "3")]
    pub user: u64,
    /// The device that begins a session.
    #[prost(fixed64, tag = "4")]
    pub device: u64,
    /// The cursor the device resumes from, if it resumes.
    #[prost(uint64, optional, tag = "5")]
    pub resume_seq: Option<u64>,
    /// The generation that the device last saw, or 0 if it is unknown.
    #[prost(uint32, tag = "6")]
    pub generation: u32,
    /// The user's devices that have a session now. They are evicted last.
    #[prost(fixed64, repeated, tag = "7")]
    pub present: Vec<u64>,
    /// When the token was issued, in ms since 1970. It is absent until the cluster is finalized.
    #[prost(uint64, optional, tag = "25")]
    pub issued_ms: Option<u64>,
    /// The device's name, or empty to keep it. It is empty until the cluster is finalized.
    #[prost(string, tag = "26")]
    pub device_name: String,
    /// The session counts for presence. It is false before feature level 4.
    #[prost(bool, tag = "40")]
    pub foreground: bool,
    /// The session's token, if another device could present it. It is absent before feature level 7.
    #[prost(message, optional, tag = "100")]
    pub token: Option<Token>,
}
