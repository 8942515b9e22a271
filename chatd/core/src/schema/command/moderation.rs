//! The command that resolves a report.

use crate::schema::rows::moderation::ReportId;

/// The command that deletes a report.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Resolve {
    /// The hash of the app.
    #[prost(fixed64, tag = "1")]
    pub app: u64,
    /// The report.
    #[prost(message, required, tag = "2")]
    pub id: ReportId,
}
