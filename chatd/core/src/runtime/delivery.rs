//! A leader's state of its sessions: those that attach or are behind, their acknowledgements, and their
//! subscriptions to receipts.

pub(super) mod acks;
mod subscribers;

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    error::Refusal,
    ids::{DeviceId, GroupId, SessionId, UserId},
};

use self::acks::Acks;
use self::subscribers::ReceiptSubscribers;
use super::interface::HostSettings;

/// What a leader keeps about sessions besides their cursors and credits.
#[derive(Debug, Default)]
pub(super) struct SessionState {
    /// The connected sessions whose Attach command is in flight, with the number of their latest
    /// attachment.
    pub(super) attaching: BTreeMap<SessionId, u32>,
    /// The sessions whose next page is delayed by the catch-up limit or a busy link, by due time.
    pub(super) postponed: BTreeSet<(u64, SessionId)>,
    pub(super) acks: Acks,
    /// The cursors from another history that devices have claimed. GAP can be lost with its connection, so each one
    /// is kept until its device acknowledges an event or claims another cursor.
    pub(super) lost_cursors: BTreeMap<(UserId, DeviceId), u64>,
    pub(super) receipt_subscribers: ReceiptSubscribers,
}

impl SessionState {
    /// The sessions whose attach command is not applied yet.
    pub(super) fn attaching(&self) -> impl Iterator<Item = SessionId> {
        self.attaching.keys().copied()
    }

    /// Forgets a session whose attach command was refused or is outdated.
    pub(super) fn cancel_attach(&mut self, session: SessionId) {
        self.attaching.remove(&session);
    }

    /// Subscribes a session to the receipts of a group, unless the group has too many subscribers.
    pub(super) fn subscribe(
        &mut self,
        group: GroupId,
        session: SessionId,
        user: UserId,
    ) -> Result<(), Refusal> {
        self.receipt_subscribers.follow(group, session, user)
    }

    /// Ends a session's subscription to the receipts of a group.
    pub(super) fn unsubscribe(&mut self, group: GroupId, session: SessionId) {
        self.receipt_subscribers.unfollow(group, session);
    }

    /// The sessions that subscribe to the receipts of any group.
    pub(super) fn subscribers(&self) -> impl Iterator<Item = SessionId> {
        self.receipt_subscribers.sessions()
    }

    /// Moves a device's cursor past events that no longer exist.
    pub(super) fn pass_gap(&mut self, now_ms: u64, user: UserId, device: DeviceId, gap: u64) {
        self.acks.pass_gap(now_ms, user, device, gap);
    }

    /// When the next timer expires.
    pub(super) fn due_ms(&self, settings: &HostSettings) -> Option<u64> {
        let page_ms = self.postponed.first().map(|(due_ms, _)| *due_ms);
        [
            page_ms,
            self.acks.due_ms(settings),
            self.receipt_subscribers.due_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    #[cfg(test)]
    pub(super) fn subscriber_count(&self) -> usize {
        self.receipt_subscribers.len()
    }
}
