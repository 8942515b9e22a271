//! The reply to a read of reports.

use chat_proto::frame;

use crate::schema::rows::moderation::Reported;

/// Reports of one shard, by rising id.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reports {
    /// The reports, without what erasures cover.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<ShownReport>,
    /// Further reports may follow the last one.
    #[prost(bool, tag = "2")]
    pub more: bool,
}

/// A report with its message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShownReport {
    /// The report.
    #[prost(message, required, tag = "1")]
    pub report: Reported,
    /// The content at the time of the report, unless its author has been erased.
    #[prost(message, optional, tag = "2")]
    pub content: Option<frame::Content>,
    /// The message's content now, if an edit has replaced the reported one.
    #[prost(message, optional, tag = "3")]
    pub current: Option<frame::Content>,
    /// The other versions that the same user has reported since.
    #[prost(message, repeated, tag = "4")]
    pub later: Vec<frame::Content>,
}
