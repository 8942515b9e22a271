//! Applies a user's blocks and group limit in each of the user's sessions.
//!
//! A group's home knows nothing of blocks, which are stored with the two users. The user's shard therefore
//! tells each session of them, and the session filters what it sends to a home and what it gets from there.

use chat_proto::{
    frame::{self, Body, group_change::Kind},
    ids::{ConversationId, UserId},
    limits::BLOCKERS,
};

use crate::base::plant::is_planted;
use crate::rpc::restriction::Restriction;

/// What a session knows of its user's blocks. Most sessions have none.
#[derive(Debug, Default)]
pub(crate) struct Restrictions {
    /// The users whom this one blocks, sorted.
    blocked: Vec<UserId>,
    /// The users who block this one, sorted. With more than [`BLOCKERS`] the list is incomplete.
    blockers: Vec<UserId>,
    pub(crate) is_at_group_limit: bool,
    /// The user's mute in the whole app, which may have ended.
    pub(crate) mute: Option<frame::Sanction>,
}

fn set(users: &mut Vec<UserId>, user: UserId, is_listed: bool) {
    match users.binary_search(&user) {
        Err(at) if is_listed => users.insert(at, user),
        Ok(at) if !is_listed => drop(users.remove(at)),
        _ => {}
    }
}

impl Restrictions {
    pub(crate) fn update(&mut self, news: Restriction) {
        match news {
            Restriction::Blocks { blocked, blockers } => {
                (self.blocked, self.blockers) = (blocked, blockers)
            }
            Restriction::Block {
                other,
                is_blocked,
                is_blocker,
            } => {
                set(&mut self.blocked, other, is_blocked);
                if self.blockers.len() <= BLOCKERS {
                    set(&mut self.blockers, other, is_blocker);
                }
            }
            Restriction::Mute(mute) => self.mute = mute,
            Restriction::Level(_) => {}
            Restriction::GroupLimit => self.is_at_group_limit = true,
        }
    }

    pub(super) fn is_blocker(&self, user: u64) -> bool {
        self.blockers.len() > BLOCKERS || self.blockers.binary_search(&UserId(user)).is_ok()
    }

    /// Whether either of `own` and `other` blocks the other.
    pub(crate) fn separates(&self, own: Option<UserId>, other: u64) -> bool {
        own != Some(UserId(other))
            && (self.is_blocker(other) || self.blocked.binary_search(&UserId(other)).is_ok())
    }

    /// Takes those who block the actor out of a creation or an addition. Returns whether there were any.
    pub(crate) fn omit_blockers(
        &self,
        change: i32,
        actor: u64,
        members: &mut Vec<frame::Member>,
    ) -> bool {
        let named = members.len();
        if [Kind::Created, Kind::Added]
            .map(i32::from)
            .contains(&change)
            && !is_planted!(AddsBlocker)
        {
            members.retain(|it| it.user == actor || !self.is_blocker(it.user));
        }
        members.len() < named
    }

    /// Whether an event is an encrypted message of a blocked user, which the inbox would drop. Below feature level 5
    /// a group's home sends those, and its events have no number in the inbox.
    fn withholds(&self, event: &frame::Event) -> bool {
        let Some(frame::event::What::Message(message)) = &event.what else {
            return false;
        };
        let kind = message.content.as_ref().and_then(|it| it.kind.as_ref());
        matches!(kind, Some(frame::content::Kind::Encrypted(_)))
            && event.inbox_seq == 0
            && self.blocked.binary_search(&UserId(event.sender)).is_ok()
    }

    /// Removes the receipts, floors and encrypted messages of separated users from what a group's home has sent.
    /// Returns false if nothing is left of the frame.
    pub(crate) fn filter(&self, own: Option<UserId>, body: &mut Body) -> bool {
        match body {
            Body::Receipt(it) if ConversationId(it.conversation).group().is_some() => {
                return !self.separates(own, it.user);
            }
            Body::MarksPage(page) => {
                for mark in page
                    .marks
                    .iter_mut()
                    .filter(|it| self.separates(own, it.user))
                {
                    (mark.delivered_up_to, mark.seen_up_to) = (0, 0);
                }
            }
            Body::ThreadPage(page) => {
                page.events.retain(|it| !self.withholds(it));
                page.root.take_if(|it| self.withholds(it));
            }
            Body::ThreadsPage(page) => {
                for thread in &mut page.threads {
                    thread.last_reply.take_if(|it| self.withholds(it));
                }
            }
            Body::PinsPage(page) => {
                // The client then looks in its history, which has the messages from before the block.
                for pin in &mut page.pins {
                    pin.event.take_if(|it| self.withholds(it));
                }
            }
            // The floor looks free, and a request for it is not granted.
            Body::Floor(floor) if floor.speaker != 0 && self.separates(own, floor.speaker) => {
                *floor = frame::Floor {
                    conversation: floor.conversation,
                    term: floor.term,
                    grant: floor.grant,
                    end: floor.end,
                    ..frame::Floor::default()
                };
            }
            _ => {}
        }
        true
    }
}
