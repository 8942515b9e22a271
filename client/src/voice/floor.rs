//! The speaker's side: requesting the floor, sending packets and releasing it.

use bytes::Bytes;
use chat_proto::frame::Body;
use chat_wire::{
    frame::{self, floor::End},
    ids::{ConversationId, UserId},
    limits::{VOICE_PACKET_BYTES, VOICE_SALT_BYTES},
};

use super::cipher::{Cipher, KEY_BYTES};
use crate::{Client, RequestError, shared::Command};

/// Why the floor was not granted, or why a packet was not sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FloorError {
    /// Somebody else holds the floor.
    #[error("{name} is speaking: try again when the floor is free")]
    Busy {
        /// The speaker.
        speaker: UserId,
        /// The speaker's name.
        name: String,
    },
    /// The grant has ended.
    #[error("the floor is no longer held, because {}", explain(*.0))]
    Ended(End),
    /// The packet, with its authentication tag if it is encrypted, has this many bytes.
    #[error(
        "a packet of audio has {0} bytes, and the limit is {VOICE_PACKET_BYTES}: use a lower bit rate"
    )]
    TooLarge(usize),
    /// The floor was requested for an encrypted group, and has no key.
    #[error("the audio of an encrypted group needs a key: call `Floor::encrypt_with` first")]
    NoKey,
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
}

const fn explain(end: End) -> &'static str {
    match end {
        End::Released => "it was released",
        End::Silent => "no audio reached the server for two seconds",
        End::TimeLimit => "a grant lasts 60 seconds at most",
        End::None | End::Lost | End::NotHeld => {
            "the connection, the server's leader or the conversation's members have changed"
        }
    }
}

/// The right to speak in a conversation. Dropping it releases the floor.
#[derive(Debug)]
pub struct Floor {
    client: Client,
    grant: frame::Floor,
    next_seq: u32,
    cipher: Option<Cipher>,
    is_released: bool,
}

impl Client {
    /// Requests the floor of a conversation. A session holds one floor at a time.
    ///
    /// # Errors
    /// [`FloorError::Busy`] with the current speaker, or [`FloorError::Request`].
    pub async fn request_floor(&self, conversation: ConversationId) -> Result<Floor, FloorError> {
        self.floor_for(conversation, 0, Bytes::new()).await
    }

    /// Requests the floor of an encrypted group that is in this epoch. The caller then passes the key of
    /// the grant to [`Floor::encrypt_with`].
    ///
    /// # Errors
    /// As [`Client::request_floor`].
    pub async fn request_encrypted_floor(
        &self,
        group: ConversationId,
        epoch: u64,
    ) -> Result<Floor, FloorError> {
        let salt: [u8; VOICE_SALT_BYTES] = rand::random();
        self.floor_for(group, epoch, salt.to_vec().into()).await
    }

    async fn floor_for(
        &self,
        conversation: ConversationId,
        epoch: u64,
        salt: Bytes,
    ) -> Result<Floor, FloorError> {
        let request = frame::FloorRequest {
            conversation: conversation.0,
            epoch,
            salt: salt.clone(),
        };
        let Body::Floor(grant) = self.ask(Body::FloorRequest(request)).await? else {
            return Err(RequestError::UnexpectedAnswer.into());
        };
        if !grant.mine {
            let (speaker, name) = (UserId(grant.speaker), grant.speaker_name);
            return Err(FloorError::Busy { speaker, name });
        }
        Ok(Floor {
            client: self.clone(),
            // The key must depend on the speaker's own salt, whatever the server has echoed.
            grant: frame::Floor {
                epoch,
                salt,
                ..grant
            },
            next_seq: 0,
            cipher: None,
            is_released: false,
        })
    }
}

impl Floor {
    /// The grant, for [`super::key_context`].
    #[must_use]
    pub const fn grant(&self) -> &frame::Floor {
        &self.grant
    }

    /// Encrypts all further packets with this key, which must serve no other grant.
    pub fn encrypt_with(&mut self, key: &[u8; KEY_BYTES]) {
        self.cipher = Some(Cipher::new(key));
    }

    /// Sends the next packet without waiting. The caller sends one every 20 ms. A packet is dropped if
    /// the connection is behind.
    ///
    /// # Errors
    /// [`FloorError::Ended`], [`FloorError::TooLarge`] or [`FloorError::NoKey`].
    pub fn send(&mut self, packet: Bytes) -> Result<(), FloorError> {
        match self.client.voice_hub().end_of(&self.grant) {
            End::None => {}
            end => return Err(FloorError::Ended(end)),
        }
        let seq = self.next_seq;
        let data = match &self.cipher {
            Some(cipher) => cipher.seal(seq, &packet),
            None if self.grant.salt.is_empty() => packet,
            None => return Err(FloorError::NoKey),
        };
        if data.len() > VOICE_PACKET_BYTES {
            return Err(FloorError::TooLarge(data.len()));
        }
        self.next_seq = seq
            .checked_add(1)
            .ok_or(FloorError::Ended(End::TimeLimit))?;
        self.client.try_command(Command::Voice(frame::Voice {
            conversation: self.grant.conversation,
            term: self.grant.term,
            grant: self.grant.grant,
            seq,
            data,
        }));
        Ok(())
    }

    /// Releases the floor, and returns when it is free.
    ///
    /// # Errors
    /// [`RequestError`]. The server then frees the floor after two seconds without audio.
    pub async fn release(mut self) -> Result<(), RequestError> {
        self.is_released = true;
        if self.client.voice_hub().end_of(&self.grant) == End::None {
            self.client.ask(self.release_frame()).await?;
        }
        Ok(())
    }

    const fn release_frame(&self) -> Body {
        Body::FloorRelease(frame::FloorRelease {
            conversation: self.grant.conversation,
            term: self.grant.term,
            grant: self.grant.grant,
        })
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        if !self.is_released {
            self.client.request_unawaited(self.release_frame());
        }
    }
}
