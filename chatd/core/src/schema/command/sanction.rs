//! The part of a command that bans or mutes a user.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::UserId,
    limits::REASON_BYTES,
};

/// Bans or mutes a user, or lifts that. It is a part of a change of a group or of an account.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SanctionChange {
    /// True for a ban, and false for a mute.
    #[prost(bool, tag = "1")]
    pub ban: bool,
    /// Ends the ban or the mute.
    #[prost(bool, tag = "2")]
    pub lift: bool,
    /// The duration, counted from the time of the command. 0 means no end.
    #[prost(uint32, tag = "3")]
    pub duration_seconds: u32,
    /// The reason that the user is told.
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
