//! The part of a command that carries its session's refusal.

use chat_proto::error::{Code, Refusal};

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
