//! What a session asks its app's hook.

use chat_proto::{
    frame,
    ids::{ClientId, ConversationId},
};

use crate::message::Identity;

/// A message or an edit that waits for its app's hook.
#[derive(Clone, Debug)]
pub struct Question {
    /// The request's number.
    pub req: u32,
    /// The author.
    pub sender: Identity,
    /// The id that the client chose. It is the same in a retry.
    pub id: ClientId,
    /// The receiver or the group.
    pub to: ConversationId,
    /// The receiver's name, if the client gave it.
    pub to_name: Option<String>,
    /// The message that is edited, or 0.
    pub target: i64,
    /// The content, the mentions and the other fields.
    pub message: frame::Message,
}
