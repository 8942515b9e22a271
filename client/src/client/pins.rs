//! Pins and unpins messages, and lists the pinned ones.

use chat_proto::{
    capability::Capability,
    frame::{self, Body, content::Kind, event::What},
};
use chat_wire::{
    frame::Sent,
    ids::{ConversationId, UserId},
};

use crate::{Client, DetailedEvent, RequestError};

/// A pinned message.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PinnedMessage {
    /// The message as it is now.
    pub message: DetailedEvent,
    /// The user who pinned it.
    pub pinned_by: UserId,
    /// When it was pinned, in ms since 1970.
    pub pinned_ms: u64,
}

impl Client {
    /// Pins a message for everyone in its conversation.
    ///
    /// # Errors
    /// [`RequestError`]: NOT_ALLOWED without the group's permission `pin`, LIMIT_EXCEEDED beyond 50 pins,
    /// and UNSUPPORTED if the server has no pins.
    pub async fn pin(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<Sent, RequestError> {
        self.set_pinned(conversation, msg_id, true).await
    }

    /// Unpins a message.
    ///
    /// # Errors
    /// [`RequestError`], as for [`Client::pin`].
    pub async fn unpin(
        &self,
        conversation: ConversationId,
        msg_id: i64,
    ) -> Result<Sent, RequestError> {
        self.set_pinned(conversation, msg_id, false).await
    }

    async fn set_pinned(
        &self,
        conversation: ConversationId,
        msg_id: i64,
        pinned: bool,
    ) -> Result<Sent, RequestError> {
        let pin = Body::Pin(frame::Pin {
            op_id: self.new_op(),
            conversation: conversation.0,
            msg_id,
            remove: !pinned,
        });
        match self.ask_with(Capability::Pins, pin).await? {
            Body::Sent(sent) => Ok(sent),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// All pinned messages of a conversation, the newest message first.
    ///
    /// # Errors
    /// [`RequestError`], with UNSUPPORTED if the server has no pins.
    pub async fn pins(
        &self,
        conversation: ConversationId,
    ) -> Result<Vec<PinnedMessage>, RequestError> {
        let (mut pins, mut before) = (Vec::new(), 0);
        loop {
            let get = Body::Pins(frame::PinsGet {
                conversation: conversation.0,
                before,
            });
            let Body::PinsPage(page) = self.ask_with(Capability::Pins, get).await? else {
                return Err(RequestError::UnexpectedAnswer);
            };
            for pin in page.pins {
                // The group's home also has the encrypted messages that a block has kept from the user.
                let message = match pin.event.filter(|it| !is_encrypted(it)) {
                    Some(event) => Some(DetailedEvent::from_frame(event)),
                    None => self.message(conversation, pin.msg_id).await?,
                };
                pins.extend(message.map(|message| PinnedMessage {
                    message,
                    pinned_by: UserId(pin.pinned_by),
                    pinned_ms: pin.pinned_ms,
                }));
            }
            if !page.more {
                return Ok(pins);
            }
            before = page.next;
        }
    }
}

fn is_encrypted(event: &frame::Event) -> bool {
    let Some(What::Message(message)) = &event.what else {
        return false;
    };
    (message.content.as_ref()).is_some_and(|it| matches!(it.kind, Some(Kind::Encrypted(_))))
}
