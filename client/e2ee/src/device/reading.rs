//! Takes events from the application, and gives it the decrypted log of a conversation.

use std::mem::take;

use chat_client::{Code, DetailedEvent};
use chat_wire::{
    frame::{self, content, event::What, operation},
    ids::{ConversationId, GroupId},
};
use tokio::time::Instant;

use super::{Device, INBOX_LAG};
use crate::{
    Entry, Error,
    conversation::Conversation,
    store::{Album, Log, state_name},
};

/// How often a device asks by itself to be added before it has success. Each request costs the group a
/// commit.
const MAX_AUTOMATIC_JOINS: u32 = 3;

fn is_encrypted(event: &frame::Event) -> bool {
    match &event.what {
        Some(What::GroupChange(change)) => change.mls.is_some(),
        Some(What::Message(message)) => matches!(
            message.content.as_ref().and_then(|it| it.kind.as_ref()),
            Some(content::Kind::Encrypted(_))
        ),
        _ => false,
    }
}

impl Device {
    /// Handles an event from the inbox, and returns whether it belongs to an encrypted conversation.
    /// [`Device::take_new`] then has the decrypted entries.
    ///
    /// # Errors
    /// [`Error`]. The next call for the group catches up.
    pub async fn receive(&mut self, event: &frame::Event) -> Result<bool, Error> {
        if self.is_renewal_due() {
            // The event must be handled even if this fails, and the next one tries again.
            drop(self.publish_key_packages().await);
        }
        let group = ConversationId(event.conversation).group();
        let folder = self.store.folder()?;
        let is_ours = |group: &GroupId| is_encrypted(event) || folder.has(&state_name(*group));
        let Some(group) = group.filter(is_ours) else {
            return Ok(false);
        };
        let mut conversation = self.load(group)?;
        let before = conversation.state.msg_id;
        match &event.what {
            Some(What::Operation(operation)) => {
                if matches!(operation.kind, Some(operation::Kind::Deleted(_))) {
                    self.erase(&mut conversation, operation.target)?;
                }
            }
            // Only its position is left of an event of a deleted group.
            None if event.hidden => {}
            _ if event.msg_id <= before => {}
            _ if event.group_seq == conversation.state.group_seq + 1 => {
                let detailed = DetailedEvent::new(event.clone(), Default::default());
                self.process_detailed(&mut conversation, detailed)?;
                self.keep(&mut conversation).await?;
            }
            _ => self.catch_up(&mut conversation).await?,
        }
        self.respond(&mut conversation, before).await?;
        Ok(true)
    }

    /// Processes all events of an encrypted group up to now, and sends what an earlier process left unsent.
    ///
    /// # Errors
    /// [`Error`], also for a group that is not encrypted.
    pub async fn sync(&mut self, group: GroupId) -> Result<(), Error> {
        let mut conversation = self.load(group)?;
        let before = conversation.state.msg_id;
        let state = self.client.group(group).await;
        if state.as_ref().is_ok_and(|state| state.epoch == 0) {
            return Err(Error::invalid("the group is not encrypted"));
        }
        self.catch_up(&mut conversation).await?;
        match state {
            Ok(state) => {
                let deadline = Instant::now() + INBOX_LAG;
                let has_all = |it: &Conversation| {
                    it.state.group_seq.max(it.state.awaited_seq) >= state.group_seq
                };
                if !self.wait_for(&mut conversation, deadline, has_all).await? {
                    conversation.state.awaited_seq = state.group_seq;
                    self.save(&mut conversation)?;
                }
            }
            Err(error) if error.code() == Some(Code::NotMember) => {}
            Err(error) => return Err(error.into()),
        }
        self.respond(&mut conversation, before).await?;
        if conversation.is_joined() && conversation.state.unsent.is_some() {
            self.deliver(&mut conversation).await?;
        }
        Ok(())
    }

    /// The entries that no earlier call has returned, with edits and reactions as entries of their own.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn take_new(&mut self, group: GroupId) -> Result<Vec<Entry>, Error> {
        let mut conversation = self.load(group)?;
        let log = &mut conversation.state.log;
        let entries = self
            .store
            .folder()?
            .entries(group, log, log.taken_bytes, log.bytes)?;
        if !entries.is_empty() {
            log.taken_bytes = log.bytes;
            self.save(&mut conversation)?;
        }
        Ok(entries.into_iter().map(|it| it.0).collect())
    }

    /// Rewrites the log without the plaintext of a deleted message and of its edits.
    fn erase(&self, conversation: &mut Conversation, msg_id: i64) -> Result<(), Error> {
        let (group, old) = (conversation.group, conversation.state.log);
        let mut new = Log {
            number: old.number + 1,
            ..Log::default()
        };
        for (from, to) in [(0, old.taken_bytes), (old.taken_bytes, old.bytes)] {
            let mut entries = self.store.folder()?.entries(group, &old, from, to)?;
            entries.retain(
                |it| !matches!(&it.0.event.what, Some(What::Operation(op)) if op.target == msg_id),
            );
            for (entry, album) in entries.iter_mut().filter(|it| it.0.event.msg_id == msg_id) {
                *album = Album::default();
                // The server must not be able to hide a change of devices.
                if !matches!(entry.event.what, Some(What::GroupChange(_))) {
                    (entry.event.what, entry.attachment) = (None, None);
                    (entry.event.deleted, entry.problem) = (true, None);
                }
            }
            new.taken_bytes = new.bytes;
            self.store.folder()?.append(group, &mut new, &entries)?;
        }
        conversation.state.log = new;
        self.save(conversation)?;
        self.store.folder()?.remove_log(group, old.number)
    }

    /// Acts on the events after `before`: adds a device that has asked, updates the keys, or asks to be added.
    pub(super) async fn respond(
        &mut self,
        conversation: &mut Conversation,
        before: i64,
    ) -> Result<(), Error> {
        let state = &conversation.state;
        let may_ask = state.msg_id != before && state.asked < MAX_AUTOMATIC_JOINS;
        let updates = take(&mut conversation.has_message) && self.is_update_due(conversation);
        let responded = match conversation.is_joined() {
            true if take(&mut conversation.is_join_wanted) || updates => {
                self.repair(conversation).await
            }
            false if may_ask => self.ask_to_join(conversation).await,
            _ => Ok(()),
        };
        match responded {
            // Reading has succeeded. The next message that is sent here reports these conditions.
            Err(Error::NotJoined | Error::Diverged | Error::Behind) => Ok(()),
            Err(error) if matches!(error.code(), Some(Code::NotMember | Code::NotFound)) => Ok(()),
            other => other,
        }
    }
}
