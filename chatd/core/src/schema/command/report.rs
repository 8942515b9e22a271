//! The command that stores a report.

use crate::schema::rows::moderation::ReportId;

/// The command that stores a report. Its body is the message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Report {
    /// The reporter's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// Who reports which message.
    #[prost(message, required, tag = "2")]
    pub id: ReportId,
    /// The reporter's name.
    #[prost(string, tag = "3")]
    pub reporter_name: String,
    /// What the reporter objects to.
    #[prost(string, tag = "4")]
    pub reason: String,
    /// The message as the reporter's inbox has it. The body then is that copy.
    #[prost(message, optional, tag = "5")]
    pub(crate) seen: Option<Seen>,
    /// The addresses of the uploaded files that the message names. The leader adds them.
    #[prost(string, repeated, tag = "6")]
    pub(crate) files: Vec<String>,
    /// The leader has found the report, and the body adds a later version of the message to it.
    #[prost(bool, tag = "7")]
    pub(crate) adds_version: bool,
    /// The revision of the stored report that the leader has read, or 0 if it found none.
    #[prost(uint32, tag = "8")]
    pub(crate) revision: u32,
}

/// What a report needs of a message beside its content.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Seen {
    #[prost(fixed64, tag = "1")]
    pub(crate) author: u64,
    #[prost(string, tag = "2")]
    pub(crate) author_name: String,
    #[prost(uint64, tag = "3")]
    pub(crate) edited_ms: u64,
}
