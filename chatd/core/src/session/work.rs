//! A session's requests in flight, and their cost for the rate limiter.

use std::collections::{BTreeMap, VecDeque};

use chat_proto::ids::{ClientId, ConversationId, GroupId};

use super::order::Lanes;
use super::parts::Parts;
use super::progress::Unanswered;
use super::rate_limiter::SessionRateLimiter;
use super::voice::VoiceState;
use crate::rpc::cost;
use crate::rpc::request::ToShard;

/// The most groups whose size a session remembers.
const MAX_SIZES: usize = 16;

/// A request that is charged, and waits for the app's hook.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) req: u32,
    pub(crate) to: ToShard,
    /// Whether the request waits only for the requests before it.
    pub(crate) is_decided: bool,
}

/// The state of the requests in flight. It is freed when there are none.
#[derive(Debug, Default)]
pub(crate) struct Work {
    pub(crate) in_flight: BTreeMap<u32, Pending>,
    pub(super) unanswered: Unanswered,
    pub(crate) lanes: Lanes,
    /// The reads that several shards answer.
    pub(super) parts: BTreeMap<u32, Parts>,
    pub(super) waiting_reads: VecDeque<(u32, ToShard)>,
    /// The messages that wait for the app's hook, and those behind them, in the client's order.
    pub(crate) held: VecDeque<Held>,
    /// What is submitted next if a request gets NOT_FOUND.
    pub(super) fallbacks: Vec<(u32, ToShard)>,
    /// The groups with a receipt subscription, each with the last MARKS request that asked for it.
    pub(crate) followed: BTreeMap<GroupId, u32>,
    pub(crate) voice: Option<Box<VoiceState>>,
}

impl Work {
    /// Takes a request that has its answer.
    pub(super) fn answered(&mut self, req: u32) -> Option<Pending> {
        self.unanswered.answered(req);
        for shard in self
            .parts
            .remove(&req)
            .into_iter()
            .flat_map(|it| it.missing)
        {
            self.unanswered.answered_at(req, shard);
        }
        self.fallbacks.retain(|(of, _)| *of != req);
        self.in_flight.remove(&req)
    }

    /// Charges the worst-case cost of the requests in flight when the session ends. Reads that were not
    /// submitted are free. Returns the amount beyond what was already charged.
    pub(super) fn settle_unanswered(&self, rate_limiter: &mut SessionRateLimiter) -> u32 {
        let mut more = 0_u32;
        for (req, pending) in &self.in_flight {
            if self.waiting_reads.iter().any(|(waits, _)| waits == req) {
                rate_limiter.settle_unanswered(pending.charged, 0, 0);
            } else {
                rate_limiter.settle_unanswered(pending.charged, pending.most, pending.inboxes);
                more = more.saturating_add(pending.most.saturating_sub(pending.charged));
            }
        }
        more
    }

    /// Whether the request is a SEND behind an unanswered message of its conversation.
    pub(super) fn is_behind(&self, req: u32) -> bool {
        match self.in_flight.get(&req).map(|pending| pending.waiting) {
            Some(Waiting::Send {
                id, conversation, ..
            }) => self.lanes.is_behind(conversation, id),
            _ => false,
        }
    }

    /// The group's home has dropped the subscription. A MARKS request in flight may renew it.
    pub(super) fn subscription_dropped(&mut self, of: GroupId) {
        let may_renew = |pending: &Pending| matches!(pending.waiting, Waiting::Marks { group, .. } if group == of);
        if let Some(req) = self.followed.get(&of)
            && !self.in_flight.get(req).is_some_and(may_renew)
        {
            self.followed.remove(&of);
        }
    }

    /// A MARKS request cancels the receipt subscription, unless a later request renews it.
    pub(super) fn cancel_subscription(&mut self, req: u32, waiting: Waiting) {
        if let Waiting::Marks { group, .. } = waiting
            && self.followed.get(&group) == Some(&req)
        {
            self.followed.remove(&group);
        }
    }
}

/// A request that waits for its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    /// The units charged for the request, until its answer gives the actual cost.
    pub(crate) charged: u32,
    /// The request's cost if nothing is done for it.
    pub(crate) least: u32,
    /// The request's worst-case cost, and how many inboxes it may create. Both are charged if the session
    /// ends before the answer, so disconnecting early gains nothing.
    pub(crate) most: u32,
    pub(crate) inboxes: u32,
    pub(crate) waiting: Waiting,
}

impl Pending {
    /// A request without a body, which never costs more than it is charged.
    pub(crate) fn new(charged: u32, waiting: Waiting) -> Self {
        Self {
            charged,
            least: cost::nothing_done(0),
            most: charged,
            inboxes: 0,
            waiting,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Waiting {
    /// A SEND, with the size of its content.
    Send {
        id: ClientId,
        conversation: ConversationId,
        bytes: usize,
        /// The user may create no inbox now, so only existing inboxes are reached.
        known_only: bool,
    },
    /// An edit, a deletion or a reaction, with the size of its body.
    Operation {
        id: ClientId,
        /// The group whose members get a copy of the operation.
        group: Option<GroupId>,
        bytes: usize,
    },
    /// A change of a group.
    Change,
    /// A SEND over a limit. It can succeed only as a retry, so no message waits behind it.
    Asked {
        id: ClientId,
    },
    /// A read whose answer is a PAGE, for which a bulk credit is reserved.
    Bulk,
    /// A read of a group's marks, for which a bulk credit is reserved too.
    Marks {
        group: GroupId,
        follow: bool,
    },
    /// The record of a REAUTH's token, which extends the session only once it is stored.
    Token,
    Other,
}

/// The member counts of the groups that this session last sent to, from which the next message's cost is
/// estimated. Any other group is assumed to have [`cost::UNKNOWN_MEMBERS`].
#[derive(Debug, Default)]
pub(crate) struct Sizes(Option<Box<[(u64, u32); MAX_SIZES]>>);

impl Sizes {
    pub(crate) fn of(&self, group: GroupId) -> Option<u32> {
        let mut known = self.0.iter().flat_map(|sizes| sizes.iter());
        let known = known.find(|(id, _)| *id == group.0);
        known.map(|(_, members)| *members)
    }

    /// The group size to charge for a TYPING. No answer reports that the group has grown, so each TYPING
    /// assumes one more member, until the group costs as much as an unknown one.
    pub(crate) fn typed_to(&mut self, group: GroupId) -> u32 {
        let Some(members) = self.of(group) else {
            return cost::ASSUMED_TYPING_MEMBERS;
        };
        if members < cost::ASSUMED_TYPING_MEMBERS {
            self.learn(group, members + 1);
        }
        members
    }

    /// Records a group's size at the front. In a full list, a new group evicts the last one.
    pub(super) fn learn(&mut self, group: GroupId, members: u32) {
        let sizes = self.0.get_or_insert_default();
        let at = sizes.iter().position(|(id, _)| *id == group.0);
        sizes[..=at.unwrap_or(MAX_SIZES - 1)].rotate_right(1);
        sizes[0] = (group.0, members);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// TYPING must not keep the cost of a group of two after the group has grown to a thousand.
    #[test]
    fn the_cost_of_typing_follows_a_group_that_grows() {
        let (mut sizes, group) = (Sizes::default(), GroupId(7));
        sizes.learn(group, 2);
        let taken: Vec<_> = (0..300).map(|_| sizes.typed_to(group)).collect();
        assert_eq!((taken[0], taken[299]), (2, cost::ASSUMED_TYPING_MEMBERS));
        sizes.learn(group, 1_024);
        assert_eq!(sizes.typed_to(group), 1_024);
    }
}
