//! Holds the ranking policies at a shard's leader, and notes the sends that may follow a pause.
//!
//! All of it is soft state. The node's trainer sets the policies and collects the sends every second, so a
//! leader change loses at most that second's samples.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use chat_proto::{
    event::{Header, Kind},
    ids::UserId,
};

use super::activity::OwnSend;
use crate::rpc::service::ranking::Policy;

/// The most sends that wait for the trainer. Further ones are dropped and counted.
const MAX_PENDING: usize = 256;
/// The most sends that one call turns into samples, which bounds its time on the shard thread.
const SENDS_PER_CALL: usize = 8;
/// The most users whose last send is remembered. At the bound all are forgotten, which costs only
/// reads, because the postings decide what a pause is.
const MAX_USERS: usize = 8_192;

/// The ranking state of one leader.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    policies: Arc<[Policy]>,
    /// The shortest pause of any policy, or `None` while ranking is off for all apps.
    pause_ms: Option<u64>,
    last_send_ms: BTreeMap<UserId, u64>,
    pending: VecDeque<OwnSend>,
    dropped: u64,
}

impl Sampler {
    pub(crate) fn policies(&self) -> Arc<[Policy]> {
        Arc::clone(&self.policies)
    }

    pub(crate) fn set_policies(&mut self, policies: Vec<Policy>) {
        if policies.is_empty() {
            *self = Self::default();
        } else {
            self.pause_ms = policies.iter().map(|it| it.pause_ms).min();
            self.policies = policies.into();
        }
    }

    /// Looks at a new event of a user's inbox. While ranking is off, it costs one comparison.
    #[inline]
    pub(crate) fn observe(&mut self, user: UserId, header: &Header) {
        if let Some(pause_ms) = self.pause_ms
            && header.kind == Kind::Own
            && !header.is_operation()
        {
            self.note(user, header, pause_ms);
        }
    }

    fn note(&mut self, user: UserId, header: &Header, pause_ms: u64) {
        if self.last_send_ms.len() >= MAX_USERS {
            self.last_send_ms.clear();
        }
        let sent_ms = header.msg_id.ms();
        let last_ms = self.last_send_ms.insert(user, sent_ms);
        if last_ms.is_some_and(|last_ms| sent_ms.saturating_sub(last_ms) < pause_ms) {
            return;
        }
        if self.pending.len() >= MAX_PENDING {
            self.dropped += 1;
            return;
        }
        self.pending.push_back(OwnSend {
            user,
            conversation: header.conversation,
            msg_id: header.msg_id,
        });
    }

    /// Takes the oldest sends, with the number of those that still wait and of those that were dropped.
    pub(crate) fn take(&mut self) -> (Vec<OwnSend>, u64, u64) {
        let count = self.pending.len().min(SENDS_PER_CALL);
        let sends = self.pending.drain(..count).collect();
        let waiting = self.pending.len() as u64;
        (sends, waiting, std::mem::take(&mut self.dropped))
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::{ConversationId, MsgId, ShardId};

    use super::*;

    fn send(sampler: &mut Sampler, user: u64, ms: u64) {
        let header = Header {
            kind: Kind::Own,
            flags: 0,
            msg_id: MsgId::new(ms, ShardId(1), 0),
            conversation: ConversationId(1),
            sender: UserId(user),
            group_seq: 0,
            sender_name: bytes::Bytes::new(),
        };
        sampler.observe(UserId(user), &header);
    }

    #[test]
    fn only_sends_after_a_pause_wait_within_bounds_and_none_while_ranking_is_off() {
        let mut sampler = Sampler::default();
        send(&mut sampler, 1, 1);
        assert!(sampler.pending.is_empty() && sampler.last_send_ms.is_empty());

        sampler.set_policies(vec![Policy {
            pause_ms: 100,
            ..Policy::default()
        }]);
        for ms in [10, 109, 208, 308] {
            send(&mut sampler, 1, ms);
        }
        let times: Vec<_> = sampler.take().0.iter().map(|it| it.msg_id.ms()).collect();
        assert_eq!(times, [10, 308]);

        (2..10_002).for_each(|user| send(&mut sampler, user, 400));
        assert!(sampler.last_send_ms.len() <= MAX_USERS);
        let (sends, waiting, dropped) = sampler.take();
        assert_eq!((sends.len(), waiting, dropped), (8, 248, 10_000 - 256));

        sampler.set_policies(Vec::new());
        send(&mut sampler, 1, 9_000);
        assert!(sampler.pending.is_empty() && sampler.last_send_ms.is_empty());
    }
}
