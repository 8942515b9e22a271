//! A device whose state and messages are in an application's database.

use std::sync::Arc;

use chat_client::{Client, DetailedEvent, Extras, HistoryFrom};
use chat_wire::{
    frame::{self, event::What},
    ids::{ClientId, GroupId},
    limits::PAGE,
};

use super::Device;
use crate::{
    Entry, Error,
    conversation::OwnMessage,
    entry::{Reactors, apply},
    keys::Keys,
    plaintext,
    storage::{Backend, Envelope, Storage},
};

/// A handle of such a device. Handles may work at the same time, but never on the same group.
#[derive(Debug)]
pub struct Embedded(pub Device);

impl Embedded {
    /// Reads the device's keys, or creates and stores them. It makes no request.
    pub fn open(client: Client, storage: Arc<dyn Storage>) -> Result<Self, Error> {
        let device = Device::with_store(client, Backend::Database(storage), "the database")?;
        device.store.write_keys(&device.keys.secrets)?;
        Ok(Self(device))
    }

    /// Another handle of the same device.
    #[must_use]
    pub fn handle(&self) -> Self {
        let device = &self.0;
        Self(Device {
            client: device.client.clone(),
            store: device.store.clone(),
            keys: Keys::new(device.keys.secrets.clone()),
            packages_lock: Arc::clone(&device.packages_lock),
            ..*device
        })
    }

    /// Sets the operation from which the id of the next new group is derived.
    pub const fn create_next_with(&mut self, op_id: ClientId) {
        self.0.next_creation = Some(op_id);
    }

    /// Processes the messages and changes among these events, and reads those before them that it lacks. A restore of
    /// the cluster may have given the places of the events up to `restored_to` to others.
    pub async fn follow(
        &mut self,
        group: GroupId,
        events: Vec<DetailedEvent>,
        restored_to: i64,
    ) -> Result<(), Error> {
        let (mut conversation, device) = (self.0.load(group)?, &mut self.0);
        let before = conversation.state.msg_id;
        for it in events {
            let is_across_restore = restored_to > 0
                && (conversation.state.msg_id..it.event.msg_id).contains(&restored_to);
            match &it.event.what {
                Some(What::Operation(_)) | None => {}
                // The call that has processed a request to be added may have been interrupted.
                Some(What::GroupChange(change)) if it.event.msg_id <= conversation.state.msg_id => {
                    conversation.is_join_wanted |=
                        change.mls.as_ref().is_some_and(|it| it.commit.is_empty());
                }
                _ if it.event.msg_id <= conversation.state.msg_id => {}
                _ if it.event.group_seq == conversation.state.group_seq + 1
                    && !is_across_restore =>
                {
                    device.process_detailed(&mut conversation, it)?
                }
                _ => device.catch_up(&mut conversation).await?,
            }
        }
        device.keep(&mut conversation).await?;
        match device.respond(&mut conversation, before).await {
            // Reading has succeeded, and the next message that is sent here reports the refusal.
            Err(error) if error.code().is_some() => Ok(()),
            responded => responded,
        }
    }

    /// Decrypts a message above the stored state, with the edits in its page. It stores nothing and only reads.
    pub async fn peek(
        mut self,
        group: GroupId,
        msg_id: i64,
    ) -> Result<Option<(Entry, Envelope)>, Error> {
        let (mut conversation, device) = (self.0.load(group)?, &mut self.0);
        let mut next = Some(conversation.state.msg_id);
        while let Some(after) = next.filter(|it| *it < msg_id) {
            (conversation.entries, conversation.envelopes) = Default::default();
            let page = device
                .client
                .history_with_details(group.into(), HistoryFrom::After(after), PAGE)
                .await?;
            for event in page.items {
                device.process_detailed(&mut conversation, event)?;
            }
            next = page.next;
        }
        let mut entries = conversation.entries.into_iter().zip(conversation.envelopes);
        let Some((mut target, mut envelope)) = entries.find(|it| {
            it.0.event.msg_id == msg_id && !matches!(it.0.event.what, Some(What::Operation(_)))
        }) else {
            return Ok(None);
        };
        let mut reactors = Reactors::new();
        for (entry, Envelope { extras, .. }) in entries {
            if matches!(&entry.event.what, Some(What::Operation(it)) if it.target == msg_id)
                && apply(&mut target, &mut reactors, entry, device.client.user())
            {
                envelope.extras = extras;
            }
        }
        Ok(Some((target, envelope)))
    }

    /// Sends a plaintext that has its id. After an error without a refusal, the caller must repeat this plaintext
    /// before any other, unless the storage has meanwhile been told that it was accepted.
    pub async fn send(
        &mut self,
        group: GroupId,
        plaintext: frame::MlsPlaintext,
        thread: i64,
        extras: Extras,
    ) -> Result<frame::Sent, Error> {
        plaintext::check(&plaintext)?;
        let (mut conversation, device) = (self.0.load(group)?, &mut self.0);
        let own = OwnMessage {
            plaintext,
            thread,
            extras,
            ..OwnMessage::default()
        };
        if conversation
            .state
            .unsent
            .as_ref()
            .is_none_or(|it| it.plaintext_id() != own.plaintext_id())
        {
            device.read_own(&mut conversation).await?;
            conversation.state.unsent = Some(own);
        }
        device.deliver_or_drop(&mut conversation).await
    }
}
