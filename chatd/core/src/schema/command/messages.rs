//! The command that sends a message, and the outbox entry of its sent copy.

use bytes::Bytes;

use super::veto::Veto;
use crate::base::level::Feature;

/// The command that sends a message to a user or a group. The content is in the command's body.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Send {
    /// The sender's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The user who sends the message.
    #[prost(fixed64, tag = "2")]
    pub sender: u64,
    /// The sender's name.
    #[prost(string, tag = "3")]
    pub sender_name: String,
    /// The client message id, 16 bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub client_id: Bytes,
    /// A user id or group id: the conversation as the sender sees it.
    #[prost(fixed64, tag = "5")]
    pub to: u64,
    /// The receiver's name, if the client named one: its inbox may be created.
    #[prost(string, optional, tag = "6")]
    pub to_name: Option<String>,
    /// The highest message id that the sender has seen, or 0.
    #[prost(int64, tag = "7")]
    pub after: i64,
    /// The client id of the preceding message in flight, or empty.
    #[prost(bytes = "bytes", tag = "8")]
    pub previous: Bytes,
    /// Digest of the decoded fields content, to, reply_to, mentions, silent.
    #[prost(fixed64, tag = "9")]
    pub digest: u64,
    /// The error code if the session found the message over a limit, otherwise 0. A limit may have been
    /// lowered since the first attempt, so such a SEND is still deduplicated. It has no body, and is
    /// refused with this error unless it is a retry.
    #[prost(uint32, tag = "10")]
    pub exceeded_limit: u32,
    /// The sender's session knows that the server has assigned an id at least as high as `after`.
    #[prost(bool, tag = "11")]
    pub after_is_vouched: bool,
    /// The epoch in which the content was encrypted, if it is. It is absent until the cluster is
    /// finalized.
    #[prost(uint64, optional, tag = "44")]
    pub epoch: Option<u64>,
    /// The server API sends the message, so no permission applies. It is false before feature level 4.
    #[prost(bool, tag = "70")]
    pub by_server: bool,
    /// The session has applied the app's hook or the sender's mute.
    #[prost(bool, tag = "71")]
    pub is_checked: bool,
    /// The session's refusal. Such a SEND has no body.
    #[prost(message, optional, boxed, tag = "72")]
    pub veto: Option<Box<Veto>>,
    /// The body names a thread.
    #[prost(bool, tag = "73")]
    pub is_in_thread: bool,
    /// The mentioned users who block the sender, whose mentions do not count. It needs feature level 6.
    #[prost(fixed64, repeated, tag = "90")]
    pub blockers: Vec<u64>,
}

impl Send {
    /// The newest feature that the command needs, unless every level has it.
    pub(crate) fn feature(&self) -> Option<Feature> {
        let permissions = self.by_server.then_some(Feature::Permissions);
        let moderation = self.is_checked.then_some(Feature::Moderation);
        (!self.blockers.is_empty())
            .then_some(Feature::Backend)
            .or(moderation)
            .or(self.is_in_thread.then_some(Feature::Threads))
            .or(permissions)
            .or(self.epoch.map(|_| Feature::Encryption))
    }
}

/// An outbox entry that records a user's own message in that user's inbox.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SentCopy {
    /// The sender, whose inbox gets the sent copy.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// The sender's app.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The sender's name.
    #[prost(string, tag = "3")]
    pub sender_name: String,
    /// The receiver: the conversation as the sender sees it.
    #[prost(fixed64, tag = "4")]
    pub conversation: u64,
    /// The receiver's name.
    #[prost(string, tag = "5")]
    pub conversation_name: String,
    /// The message's id.
    #[prost(int64, tag = "6")]
    pub msg_id: i64,
    /// An earlier account of the receiver was erased, so the conversation's name is stored again.
    #[prost(bool, tag = "60")]
    pub renews_name: bool,
}
