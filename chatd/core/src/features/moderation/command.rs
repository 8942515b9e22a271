//! The commands of moderation, and its parts of other commands.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::{ConversationId, GroupId, InboxKey, UserId},
    limits::REASON_BYTES,
};

/// Bans or mutes a user, or lifts that. It is a part of a change of a group or of an account.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SanctionChange {
    /// False for a mute.
    #[prost(bool, tag = "1")]
    pub ban: bool,
    /// Ends the ban or the mute.
    #[prost(bool, tag = "2")]
    pub lift: bool,
    /// It counts from the time of the command. With 0 there is no end.
    #[prost(uint32, tag = "3")]
    pub duration_seconds: u32,
    /// What the user is told.
    #[prost(string, tag = "4")]
    pub reason: String,
}

impl SanctionChange {
    /// The sanction that holds after a command of this time.
    pub(crate) fn result(
        &self,
        user: UserId,
        name: &str,
        since_ms: u64,
    ) -> Option<frame::Sanction> {
        (!self.lift).then(|| frame::Sanction {
            user: user.0,
            name: name.to_owned(),
            ban: self.ban,
            reason: self.reason.clone(),
            since_ms,
            until_ms: match self.duration_seconds {
                0 => 0,
                seconds => since_ms + u64::from(seconds) * 1000,
            },
        })
    }
}

/// Validates the reason of a report, a ban or a mute.
pub(crate) fn check_reason(reason: &str) -> Result<(), Refusal> {
    if reason.len() > REASON_BYTES
        || reason.contains(|it: char| it.is_control() && !it.is_ascii_whitespace())
    {
        let invalid =
            format!("`reason` has at most {REASON_BYTES} bytes, without control characters");
        return Err(Refusal::new(Code::InvalidArgument, invalid));
    }
    Ok(())
}

/// A session's refusal of a message or an operation. The shard answers with it only after deduplication, so
/// that a retry gets its first answer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Veto {
    #[prost(uint32, tag = "1")]
    code: u32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(uint32, optional, tag = "3")]
    retry_after_ms: Option<u32>,
}

impl From<Refusal> for Veto {
    fn from(
        Refusal {
            code,
            message,
            retry_after_ms,
        }: Refusal,
    ) -> Self {
        Self {
            code: code.number().into(),
            message,
            retry_after_ms,
        }
    }
}

impl From<&Veto> for Refusal {
    fn from(veto: &Veto) -> Self {
        Self {
            code: Code::from_number(veto.code).unwrap_or(Code::Rejected),
            message: veto.message.clone(),
            retry_after_ms: veto.retry_after_ms,
        }
    }
}

/// Names a report. A user has at most one for each message, so a repeated report changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ReportId {
    /// The reported message.
    #[prost(int64, tag = "1")]
    pub msg_id: i64,
    /// The user who reports.
    #[prost(fixed64, tag = "2")]
    pub reporter: u64,
    /// The group, or the author of a direct message.
    #[prost(fixed64, tag = "3")]
    pub conversation: u64,
}

impl ReportId {
    /// The key of the shard that has the message and stores the report.
    #[must_use]
    pub fn home(&self) -> InboxKey {
        let group = ConversationId(self.conversation).group();
        group.map_or(UserId(self.reporter).key(), GroupId::key)
    }
}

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
}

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
