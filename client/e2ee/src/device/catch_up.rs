//! Brings a conversation up to date.
//!
//! A conversation keeps its own cursor and reads HISTORY from there. It therefore depends neither on the
//! inbox cursor nor on the application passing on every event.

use std::{mem::take, time::Duration};

use chat_client::{DetailedEvent, HistoryFrom};
use chat_wire::frame::{self, Body, event::What};
use tokio::time::Instant;

use super::Device;
use crate::{Error, conversation::Conversation, storage::Envelope};

const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

impl Device {
    /// Asks the other devices to add this one, at most once in an epoch.
    pub(super) async fn ask_to_join(&self, conversation: &mut Conversation) -> Result<(), Error> {
        let state = &mut conversation.state;
        if state.asked > 0 && state.asked_epoch == state.epoch {
            return Ok(());
        }
        let join = frame::MlsJoin {
            op_id: self.new_op(),
            group: conversation.group.0,
            epoch: state.epoch,
        };
        self.client.request(Body::MlsJoin(join)).await?;
        (state.asked_epoch, state.asked) = (state.epoch, state.asked.saturating_add(1));
        self.save(conversation)
    }

    pub(super) async fn catch_up(&mut self, conversation: &mut Conversation) -> Result<(), Error> {
        loop {
            let before = conversation.state.msg_id;
            let (group, from) = (conversation.group.into(), HistoryFrom::After(before));
            let page = self.client.history_with_details(group, from, 0).await?;
            for event in page.items {
                self.process_detailed(conversation, event)?;
            }
            if let Some(next) = page.next {
                // A page omits the messages that the user has deleted for themselves.
                conversation.state.msg_id = conversation.state.msg_id.max(next);
            }
            if conversation.state.msg_id != before {
                self.keep(conversation).await?;
            }
            if page.next.is_none() {
                return Ok(());
            }
        }
    }

    pub(super) fn process_detailed(
        &mut self,
        conversation: &mut Conversation,
        detailed: DetailedEvent,
    ) -> Result<(), Error> {
        let what = &detailed.event.what;
        if let Some(What::GroupChange(_)) = what {
            self.reload_keys()?;
        }
        let mut envelope = Envelope {
            thread: detailed.details.thread,
            is_silent: matches!(what, Some(What::Message(message)) if message.silent),
            ..Envelope::default()
        };
        // Of the extras that the server states, only a picture counts.
        envelope.extras = conversation
            .process(&self.keys, detailed.event)
            .unwrap_or_default();
        envelope.extras.avatar_url = detailed.extras.avatar_url;
        conversation
            .envelopes
            .resize(conversation.entries.len(), envelope);
        Ok(())
    }

    /// Reads events until the condition holds or the deadline passes. Returns whether it holds.
    pub(super) async fn wait_for(
        &mut self,
        conversation: &mut Conversation,
        deadline: Instant,
        is_done: impl Fn(&Conversation) -> bool,
    ) -> Result<bool, Error> {
        let mut pause = FIRST_PAUSE;
        while !is_done(conversation) {
            self.catch_up(conversation).await?;
            if is_done(conversation) || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
        Ok(is_done(conversation))
    }

    /// Stores processed events, and only then deletes and replaces the key packages that they used.
    pub(super) async fn keep(&mut self, conversation: &mut Conversation) -> Result<(), Error> {
        self.save(conversation)?;
        if conversation.welcomes.is_empty() {
            return Ok(());
        }
        let lock = self.lock_packages().await?;
        for welcome in take(&mut conversation.welcomes) {
            self.keys.forget_used(&welcome);
        }
        self.store.write_keys(&self.keys.secrets)?;
        drop(lock);
        self.publish_key_packages().await
    }
}
