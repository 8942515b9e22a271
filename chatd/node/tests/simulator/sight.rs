//! The presence that a simulated user sees. Rule 9 requires all users to agree on it soon after activity
//! stops.

use std::collections::BTreeSet;

use chat_proto::frame::{self, Body, Frame, PresenceState};

use crate::person::{PEOPLE, user};

/// One user's presence subscription, and the users that it reports as online.
#[derive(Debug, Default)]
pub(crate) struct Sight {
    /// The request in which this session has said whom it wants to see.
    asked: Option<u32>,
    /// Their ids.
    online: BTreeSet<u64>,
}

impl Sight {
    /// A new session sees nobody yet.
    pub(crate) fn disconnected(&mut self) {
        *self = Self::default();
    }

    /// Wants to see everybody, once a session.
    pub(crate) fn asks(&mut self, req: &mut u32) -> Option<Frame> {
        if self.asked.is_some() {
            return None;
        }
        *req += 1;
        self.asked = Some(*req);
        let users = (0..PEOPLE).map(|person| user(person).0).collect();
        let subscribe = frame::PresenceSubscribe { users };
        Some(Frame::new(*req, Body::PresenceSubscribe(subscribe)))
    }

    /// A refused subscription is said again.
    pub(crate) fn refused(&mut self, req: u32) {
        self.asked.take_if(|asked| *asked == req);
    }

    pub(crate) fn changed(&mut self, presence: &frame::Presence) {
        match presence.state() {
            PresenceState::Online => self.online.insert(presence.user),
            PresenceState::Offline => self.online.remove(&presence.user),
        };
    }

    pub(crate) fn sees(&self, person: u64) -> bool {
        let user = user(person).0;
        self.online.contains(&user)
    }
}
