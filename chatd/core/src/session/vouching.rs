//! Tells a real `after` from an invented one while the receiver's shard cannot.
//!
//! When a user replies, the receiver's shard knows the original message only from its sent copy, which can
//! arrive after the reply. The replying session, however, has delivered the original, or learned at its
//! start that the user's own shard had assigned an id at least as high.

use chat_proto::{frame::Body, ids::MsgId};

use crate::rpc::session::ToSession;

/// The highest message id that a session knows the server to have assigned.
#[derive(Debug, Default)]
pub(crate) struct Vouching(MsgId);

impl Vouching {
    /// Vouches for an id that the caller has from the server.
    pub(crate) const fn of(msg_id: MsgId) -> Self {
        Self(msg_id)
    }

    /// Notes the ids in a message from a shard.
    pub(crate) fn observe(&mut self, message: &ToSession) {
        let highest = match message {
            ToSession::Attached(attached) => Some(attached.shard.highest_id.0),
            // Retention may remove the message from the receiver's shard before the next one names it.
            ToSession::Sent { sent, .. } => Some(sent.msg_id),
            ToSession::Events(events) => events.iter().map(|it| it.header.msg_id.0).max(),
            ToSession::Answer {
                body: Body::HistoryPage(page),
                ..
            } => page.events.iter().map(|event| event.msg_id).max(),
            ToSession::Answer {
                body: Body::ConversationsPage(page),
                ..
            } => {
                let events = page
                    .conversations
                    .iter()
                    .filter_map(|it| it.last_event.as_deref());
                events.map(|event| event.msg_id).max()
            }
            _ => None,
        };
        self.0 = self.0.max(MsgId(highest.unwrap_or(0)));
    }

    /// Whether the server has assigned `after` or a higher id.
    pub(crate) fn covers(&self, after: i64) -> bool {
        (1..=self.0.0).contains(&after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_vouches_for_the_id_in_its_own_sent() {
        let mut vouching = Vouching::default();
        let sent = chat_proto::frame::Sent {
            msg_id: 7,
            ..Default::default()
        };
        vouching.observe(&ToSession::Sent {
            req: 1,
            sent,
            members: 0,
            inboxes: 0,
        });
        assert!(vouching.covers(7) && !vouching.covers(8));
    }
}
