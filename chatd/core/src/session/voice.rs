//! The conversations that a session listens to, and the floor that it holds. This state exists only while
//! the session listens, speaks or asks to.

use std::collections::BTreeMap;

use chat_proto::{error::Refusal, frame::Body, ids::ConversationId};

use super::interface::{Output, VoiceOutput};
use crate::base::bucket::Bucket;

/// A Raft term and a number within it. A later grant compares higher.
pub(crate) type Grant = (u64, u64);

/// The conversations that a session listens to, and the one in which it speaks.
#[derive(Debug, Default)]
pub(crate) struct VoiceState {
    pub(crate) listening: BTreeMap<ConversationId, Listening>,
    pub(crate) speaking: Option<Speaking>,
}

#[derive(Debug, Default)]
pub(crate) struct Listening {
    /// The last VOICE_LISTEN about the conversation, or 0 once it is answered.
    pub(crate) req: u32,
    /// Whether that VOICE_LISTEN stops the listening. Until it is answered, the home may still have the listener.
    pub(crate) is_stopping: bool,
    /// The newest grant that is known. Audio of an older one is stale.
    pub(crate) newest: Grant,
    /// The shortest transit of that grant's packets. It includes the unknown offset between the clocks
    /// of two nodes, so only the excess over it measures queueing.
    pub(crate) fastest_ms: Option<i128>,
}

impl Listening {
    /// Records a grant. Returns false if it is stale.
    pub(crate) fn observe(&mut self, grant: Grant) -> bool {
        if grant > self.newest {
            (self.newest, self.fastest_ms) = (grant, None);
        }
        grant == self.newest
    }
}

#[derive(Debug)]
pub(crate) struct Speaking {
    pub(crate) req: u32,
    pub(crate) conversation: ConversationId,
    /// The grant, or `None` until the request is answered.
    pub(crate) grant: Option<Grant>,
    pub(crate) bucket: Bucket,
}

impl VoiceState {
    pub(crate) fn is_empty(&self) -> bool {
        self.listening.is_empty() && self.speaking.is_none()
    }

    /// The conversations whose homes may have state of this session.
    pub(crate) fn conversations(&self) -> impl Iterator<Item = ConversationId> {
        let speaking = self.speaking.iter().map(|it| it.conversation);
        self.listening.keys().copied().chain(speaking)
    }

    /// Records the answer to a request.
    pub(crate) fn record_answer(&mut self, req: u32, body: &Body, out: &mut Vec<Output>) {
        let Body::Floor(floor) = body else {
            self.listening
                .retain(|_, it| !(it.req == req && it.is_stopping));
            return;
        };
        self.forget_request(req);
        let grant = (floor.term, floor.grant);
        if let Some(listening) = self.listening.get_mut(&ConversationId(floor.conversation)) {
            listening.observe(grant);
        }
        if let Some(asked) = self.find_floor_request(req) {
            asked.grant = Some(grant);
            self.speaking.take_if(|_| !floor.mine);
            let outcome = if floor.mine { "granted" } else { "busy" };
            out.push(Output::Voice(VoiceOutput::Floor(outcome)));
        }
    }

    /// Records the refusal of a request. After a retryable one the home may still have the listener.
    pub(crate) fn record_refusal(&mut self, req: u32, refusal: &Refusal) {
        if self.find_floor_request(req).is_some() {
            self.speaking = None;
        }
        if !refusal.code.retryable() {
            self.listening.retain(|_, it| it.req != req);
        }
        self.forget_request(req);
    }

    /// The request for the floor, if it has this number and no answer yet.
    fn find_floor_request(&mut self, req: u32) -> Option<&mut Speaking> {
        let speaking = self.speaking.as_mut();
        speaking.filter(|it| it.req == req && it.grant.is_none())
    }

    /// Forgets a request's number, because a client may use it again once it is answered.
    fn forget_request(&mut self, req: u32) {
        for listening in self.listening.values_mut().filter(|it| it.req == req) {
            listening.req = 0;
        }
    }
}
