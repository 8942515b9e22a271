//! Sends messages. A ciphertext is stored with the MLS state before it leaves, and is replaced only after
//! the server has finally refused it, so no key is used twice and no message arrives twice.

use std::mem::take;

use chat_client::{Code, Pending, SendError, client::internal};
use chat_wire::{
    frame::{self, mls_plaintext::What},
    ids::{ClientId, GroupId},
};
use tokio::time::Instant;

use super::Device;
use crate::{
    Error, Plaintext,
    conversation::{Conversation, OwnMessage},
    plaintext,
};

/// The sent messages whose plaintext may wait in the state before the device reads their events.
const MAX_UNREAD_OWN: usize = 16;

impl Device {
    /// Encrypts and sends a message, an edit or a reaction, and returns when it is durable. If devices have
    /// come or gone, it first commits that. Like a plain message, it waits through a loss of the
    /// connection. Call [`Device::unreadable_by`] next, and tell the user who cannot read the message.
    ///
    /// # Errors
    /// [`Error`]. The message is not sent, unless the error is that the client has ended. In that case the
    /// next [`Device::sync`] or `send` for this group repeats it.
    pub async fn send(
        &mut self,
        group: GroupId,
        plaintext: Plaintext,
    ) -> Result<frame::Sent, Error> {
        plaintext::check(&plaintext.frame)?;
        let mut conversation = self.load(group)?;
        if conversation.state.unsent.is_some() {
            self.deliver(&mut conversation).await?;
        }
        self.read_own(&mut conversation).await?;
        conversation.state.unsent = Some(OwnMessage {
            thread: plaintext.thread,
            plaintext: plaintext.with_id(self.client.new_id()),
            ..OwnMessage::default()
        });
        self.deliver_or_drop(&mut conversation).await
    }

    /// Deletes a message for everyone.
    ///
    /// # Errors
    /// [`Error::Request`].
    pub async fn delete_for_everyone(
        &mut self,
        group: GroupId,
        msg_id: i64,
    ) -> Result<frame::Sent, Error> {
        Ok(self
            .client
            .delete_for_everyone(group.into(), msg_id)
            .await?)
    }

    /// Reads the events of the device's own messages if many wait in the state.
    pub(super) async fn read_own(&mut self, conversation: &mut Conversation) -> Result<(), Error> {
        if conversation.state.sent.len() >= MAX_UNREAD_OWN {
            self.catch_up(conversation).await?;
        }
        Ok(())
    }

    /// Like `deliver`. After a failure, the message stays only if the server may have accepted it.
    pub(super) async fn deliver_or_drop(
        &mut self,
        conversation: &mut Conversation,
    ) -> Result<frame::Sent, Error> {
        let sent = self.deliver(conversation).await;
        let unsent = &mut conversation.state.unsent;
        if unsent.take_if(|own| own.encrypted.is_none()).is_some() && conversation.state.epoch > 0 {
            self.save(conversation)?;
        }
        sent
    }

    /// The members who have no device in the group as of the last processed event. Right after
    /// [`Device::send`], they are those who will never be able to read that message.
    ///
    /// # Errors
    /// [`Error::Request`] or [`Error::Storage`].
    pub async fn unreadable_by(&self, group: GroupId) -> Result<Vec<frame::Member>, Error> {
        let leaves = self.load(group)?.state.leaves;
        let mut members = self.members(group).await?;
        members.retain(|member| leaves.iter().all(|leaf| leaf.user != member.user));
        Ok(members)
    }

    /// Sends the conversation's unsent message, and encrypts it again as often as the epoch changes.
    pub(super) async fn deliver(
        &mut self,
        conversation: &mut Conversation,
    ) -> Result<frame::Sent, Error> {
        let deadline = Instant::now() + self.patience;
        let mut updates = self.is_update_due(conversation);
        loop {
            if (conversation.state.unsent.as_ref()).is_some_and(|own| own.encrypted.is_none()) {
                if take(&mut updates) || !conversation.is_joined() {
                    self.repair_until(conversation, deadline).await?;
                }
                conversation.encrypt(self.client.new_id())?;
                self.save(conversation)?;
            }
            let answer = self.transmit(conversation).await;
            let state = &mut conversation.state;
            match answer.as_ref().map_err(Error::code) {
                Ok(sent) => {
                    conversation.accept(sent.msg_id);
                    let state = &mut conversation.state;
                    state.sent.retain(|own| own.msg_id > state.msg_id);
                }
                Err(Some(Code::StaleEpoch | Code::CommitNeeded)) => {
                    state.unsent.iter_mut().for_each(|own| own.encrypted = None);
                    if Instant::now() >= deadline {
                        return Err(Error::Behind);
                    }
                    self.repair_until(conversation, deadline).await?;
                    continue;
                }
                Err(Some(_)) => state.unsent = None,
                Err(None) => return answer,
            }
            self.save(conversation)?;
            return answer;
        }
    }

    async fn transmit(&self, conversation: &Conversation) -> Result<frame::Sent, Error> {
        let own = conversation
            .state
            .unsent
            .as_ref()
            .expect("the caller has stored a message");
        Ok(self.queue(conversation.group, own).await?.await?)
    }

    pub(super) async fn queue(
        &self,
        group: GroupId,
        own: &OwnMessage,
    ) -> Result<Pending, SendError> {
        let silent = match &own.plaintext.what {
            Some(What::Message(message)) => message.silent,
            _ => true,
        };
        let stored = ClientId::from_slice(&own.id).zip(own.encrypted.clone());
        let (id, encrypted) = stored.expect("the caller has stored a ciphertext");
        let mut send = internal::encrypted_send(own.thread, id, group, encrypted, silent);
        internal::declare(&mut send, &own.plaintext, &own.extras);
        internal::send(&self.client, id, send).await
    }
}
