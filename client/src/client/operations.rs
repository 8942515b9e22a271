//! The client's edits, deletions, reactions and blocks. Like other requests, each is retried across
//! reconnects until it is answered. Await one operation on a message before starting the next.

use bytes::Bytes;
use chat_proto::frame::{Body, Edit};
use chat_wire::{
    frame,
    ids::{ConversationId, UserId},
};

use super::requests::done;
use crate::{Client, Content, Extras, RequestError, Target, extras::join_content};

impl Client {
    async fn operate(&self, body: impl FnOnce(Bytes) -> Body) -> Result<frame::Sent, RequestError> {
        match self
            .ask(body(Bytes::copy_from_slice(&self.new_id().0)))
            .await?
        {
            Body::Sent(sent) => Ok(sent),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Replaces the content and the mentions of one's own message.
    ///
    /// # Errors
    /// [`RequestError`]: NOT_ALLOWED for another user's message, MESSAGE_DELETED for a deleted one.
    pub async fn edit(
        &self,
        conversation: ConversationId,
        msg_id: i64,
        content: Content,
        mentions: &[UserId],
    ) -> Result<frame::Sent, RequestError> {
        // A `Content` holds neither fields nor further files, so those of the message stay where it can have them.
        let old = self.message(conversation, msg_id).await?;
        let mut extras = old.map_or(Extras::NONE, |it| it.extras);
        match content {
            Content::Media(_) => {}
            Content::Text(_) => extras.more_files.clear(),
            Content::Custom { .. } => extras = Extras::NONE,
        }
        let edit = Edit {
            op_id: Bytes::new(),
            conversation: conversation.0,
            msg_id,
            content: Some(join_content(content.into_frame(), &extras)),
            mentions: mentions.iter().map(|user| user.0).collect(),
        };
        (self.operate(|op_id| Body::Edit(Edit { op_id, ..edit }))).await
    }

    /// Deletes one's own message, or as an admin any message of the group, for all who have it.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn delete_for_everyone(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<frame::Sent, RequestError> {
        self.delete(conversation.0, msg_id, true).await
    }

    /// Removes any message from one's own devices.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn delete_for_me(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<frame::Sent, RequestError> {
        self.delete(conversation.0, msg_id, false).await
    }

    async fn delete(
        &self,
        conversation: u64,
        msg_id: i64,
        for_everyone: bool,
    ) -> Result<frame::Sent, RequestError> {
        self.operate(|op_id| {
            Body::Delete(frame::Delete {
                op_id,
                conversation,
                msg_id,
                for_everyone,
            })
        })
        .await
    }

    /// Adds a reaction. Adding it again changes nothing.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn react(
        &self,
        conversation: ConversationId,
        msg_id: i64,
        emoji: impl Into<String>,
    ) -> Result<frame::Sent, RequestError> {
        self.reaction(conversation.0, msg_id, emoji.into(), false)
            .await
    }

    /// Takes a reaction back.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn unreact(
        &self,
        conversation: ConversationId,
        msg_id: i64,
        emoji: impl Into<String>,
    ) -> Result<frame::Sent, RequestError> {
        self.reaction(conversation.0, msg_id, emoji.into(), true)
            .await
    }

    async fn reaction(
        &self,
        conversation: u64,
        msg_id: i64,
        emoji: String,
        remove: bool,
    ) -> Result<frame::Sent, RequestError> {
        self.operate(|op_id| {
            Body::React(frame::React {
                op_id,
                conversation,
                msg_id,
                emoji,
                remove,
            })
        })
        .await
    }

    /// Blocks a user, whose direct messages are then dropped without an error.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn block(&self, user: impl Into<Target>) -> Result<(), RequestError> {
        self.set_blocked(user.into(), true).await
    }

    /// Unblocks a user. The messages that were dropped do not arrive.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn unblock(&self, user: impl Into<Target>) -> Result<(), RequestError> {
        self.set_blocked(user.into(), false).await
    }

    async fn set_blocked(&self, user: Target, blocked: bool) -> Result<(), RequestError> {
        let user = Some(user.to_frame());
        done(
            self.ask(Body::Block(frame::Block { user, blocked }))
                .await?,
        )
    }

    /// A page of the blocked users; an empty cursor for the first.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn blocked(
        &self,
        cursor: Bytes,
        limit: u32,
    ) -> Result<frame::BlockedPage, RequestError> {
        match self
            .ask(Body::Blocked(frame::BlockedGet { cursor, limit }))
            .await?
        {
            Body::BlockedPage(page) => Ok(page),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }
}
