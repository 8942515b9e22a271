//! The cost of the requests that the server API makes in the name of an app. A write costs what a client pays for it.

use chat_proto::{frame::Body, ids::ConversationId, limits::Limits};

use super::cost;
use super::request::Request;
use super::session::ToSession;
use crate::rpc::service::{Call, Reply};

/// The class of a backend's request, which decides what can delay it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The request counts against the app's rate limit, and waits for that and for load shedding.
    Adds,
    /// The request counts against the limit but never waits, so that a flooded app can still be moderated.
    Removes,
    /// The request is delayed by load shedding, but never refused.
    Reads,
    /// The request only adds to the app's weight in load shedding.
    Administers,
}

/// The cost of one request, which depends on the size of its group.
#[derive(Clone, Copy, Debug)]
pub struct Price {
    /// The class, which decides what can delay the request.
    pub class: Class,
    /// The cost without the deliveries to a group.
    units: u32,
    /// For a signal, the cost of each user whom it reaches.
    signal_units: u32,
    body_bytes: usize,
    is_to_group: bool,
}

impl Price {
    /// Computes the cost of a request.
    #[must_use]
    pub fn of(request: &Request) -> Self {
        let description = request.describe();
        let body_bytes = description.content_bytes;
        let adds_unless = |removes| if removes { Class::Removes } else { Class::Adds };
        let mut signal_units = 0;
        let (class, to, units) = match request {
            Request::Service { call, .. } => match &**call {
                Call::Signal { signal, .. } => {
                    signal_units = cost::signal_copy(signal.data.len());
                    (Class::Adds, 0, cost::MARK + signal_units)
                }
                _ => (Class::Administers, 0, description.units),
            },
            Request::Send { send, .. } => (Class::Adds, send.to, cost::send(body_bytes)),
            // Such a message only asks whether its group would take it.
            Request::Import { message, .. } if message.previous_id == i64::MAX => {
                (Class::Reads, 0, description.units)
            }
            Request::Import { message, .. } => (Class::Adds, message.to, cost::send(body_bytes)),
            Request::Operation { op, .. } => {
                let adds = op.action.verb().adds_content();
                (adds_unless(!adds), op.conversation, cost::send(body_bytes))
            }
            Request::GroupOp { op, .. } => (
                adds_unless(!op.adds_members()),
                op.group,
                cost::group_op(&op.members),
            ),
            Request::Account { account, .. } => {
                let adds = account.sets_profile();
                (adds_unless(!adds), 0, cost::account(description.units))
            }
            Request::Read { .. } | Request::ReadGroup { .. } | Request::ReadPart { .. } => {
                (Class::Reads, 0, description.units)
            }
            _ => (Class::Administers, 0, description.units),
        };
        Self {
            class,
            units,
            signal_units,
            body_bytes: if matches!(request, Request::GroupOp { .. }) {
                0
            } else {
                body_bytes
            },
            is_to_group: ConversationId(to).group().is_some(),
        }
    }

    /// The charge before the answer has told the size of the group. A batch has many items in flight, so each assumes
    /// a large group.
    #[must_use]
    pub fn in_advance(&self, is_batch: bool) -> u32 {
        self.with_members(if is_batch {
            Limits::default().group_members
        } else {
            cost::UNKNOWN_MEMBERS
        })
    }

    /// The cost of the request with this answer.
    #[must_use]
    pub fn with_answer(&self, answer: &ToSession) -> u32 {
        match answer {
            ToSession::Sent {
                sent,
                members,
                inboxes,
                ..
            } if !sent.duplicate => self.with_members(*members) + inboxes * cost::INBOX,
            ToSession::Answer {
                body: Body::GroupState(state),
                ..
            } => self.with_members(cost::charged_members(state)),
            ToSession::Sent { .. } | ToSession::Refused { .. } | ToSession::NotLed(_) => {
                cost::nothing_done(self.body_bytes)
            }
            ToSession::Service(reply) => match **reply {
                Reply::Count(users) => {
                    let others = u32::try_from(users.saturating_sub(1)).unwrap_or(u32::MAX);
                    self.units
                        .saturating_add(others.saturating_mul(self.signal_units))
                }
                _ => self.units,
            },
            _ => self.units,
        }
    }

    fn with_members(&self, members: u32) -> u32 {
        if !self.is_to_group {
            return self.units;
        }
        let beyond_send = self.units.saturating_sub(cost::send(self.body_bytes));
        cost::group_send(self.body_bytes, members).saturating_add(beyond_send)
    }
}
