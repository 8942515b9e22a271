//! Passes requests and messages to a shard's leader state, and holds or redirects them while there is none.

use std::collections::BTreeSet;

use chat_proto::{
    error::{Code, Refusal},
    ids::{NodeId, SessionId, ShardId},
};

use super::shard::Shard;
use crate::replication::store::ShardStore;
use crate::replication::topology::split::Stage;
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::request::Request;
use crate::rpc::session::{Attach, ToSession};
use crate::runtime::interface::Effect;
use crate::runtime::reads::cold_reads::{MAX_WAITING, Purpose, Warming};
use crate::runtime::shared::Shared;

impl<S: ShardStore> Shard<S> {
    /// Asks the shard's leader, here or elsewhere, for a flush.
    pub(crate) fn want_flush(&mut self, shared: &mut Shared) {
        let shard = self.state.id;
        match &mut self.leader {
            Some(leader) => leader.flush.want(&self.state.flushes),
            None => shared.send_to_shard(shard, shard, ShardPayload::FlushWanted),
        }
    }

    pub(crate) fn request(&mut self, shared: &mut Shared, request: Request) {
        match request {
            Request::Attach(attach) => self.attach(shared, *attach),
            Request::Detach { session, user } => {
                shared
                    .confirmed_reads
                    .forget(user, |other| other == session);
                self.detach(shared, session);
            }
            request => match self.leading() {
                Some(mut leading) => leading.request(shared, request),
                None => self.not_led(shared, &request),
            },
        }
    }

    pub(crate) fn message(&mut self, shared: &mut Shared, from: ShardId, payload: ShardPayload) {
        match (self.leading(), payload) {
            (Some(leading), _) if leading.state.stopped.is_some() => {}
            (Some(mut leading), payload) => leading.message(shared, from, payload),
            (None, ShardPayload::Settings(settings)) => self.received_settings = Some(settings),
            (None, _) => {}
        }
    }

    /// Completes a cold read, which a session may be `waiting` for.
    pub(crate) fn warmed(&mut self, shared: &mut Shared, ticket: u64, waiting: Option<Warming>) {
        self.prefetch.warmed(ticket);
        if let Some(waiting) = waiting
            && let Some(mut leading) = self.leading()
        {
            leading.warmed(shared, waiting);
        }
    }

    /// Attaches a session, as soon as the shard serves.
    pub(crate) fn attach(&mut self, shared: &mut Shared, attach: Attach) {
        let session = attach.session;
        if self.state.is_ready()
            && let Some(mut leading) = self.leading()
        {
            return leading.prepare(shared, attach);
        }
        if self.state.stopped.is_some() || !self.may_lead_soon() {
            return self.not_led(shared, &Request::Attach(Box::new(attach)));
        }
        if self.early.len() >= MAX_WAITING {
            // A session that can be redirected stays connected, and attaches again.
            if shared.split_stage() == Stage::Splitting || !self.state.replica.is_sole_voter() {
                return shared.out.tell(session, ToSession::NotLed(self.state.id));
            }
            let many = "the shard is not ready, and too many sessions wait for it: connect again";
            let refusal = Refusal::new(Code::Unavailable, many);
            return shared.out.tell(session, ToSession::Close(refusal));
        }
        self.early.push_back(attach);
    }

    /// Detaches a session whose connection is lost.
    fn detach(&mut self, shared: &mut Shared, session: SessionId) {
        self.early.retain(|attach| attach.session != session);
        match self.leading() {
            Some(mut leading) => leading.detach(shared, session),
            None => shared.cold_reads.forget(self.state.id, session),
        }
    }

    /// Detaches the sessions of a node. Returns whether there were any.
    pub(crate) fn forget_node(&mut self, shared: &mut Shared, node: NodeId) -> bool {
        self.early.retain(|attach| attach.session.node != node);
        shared.cold_reads.forget_node(self.state.id, node);
        let Some(mut leading) = self.leading() else {
            return false;
        };
        let gone: Vec<_> = leading.leader.sessions_of(node).collect();
        for session in &gone {
            leading.detach(shared, *session);
        }
        !gone.is_empty()
    }

    /// Attaches the sessions that arrived early, if the shard serves now.
    pub(super) fn admit_early(&mut self, shared: &mut Shared) {
        if self.early.is_empty() || !self.serves() {
            return;
        }
        let early = std::mem::take(&mut self.early);
        if let Some(mut leading) = self.leading() {
            for attach in early {
                leading.prepare(shared, attach);
            }
        }
    }

    /// Redirects a request to the leader, or refuses it if there is no other replica.
    fn not_led(&self, shared: &mut Shared, request: &Request) {
        if self.state.replica.is_sole_voter()
            && (self.state.stopped.is_some() || shared.split_stage() != Stage::Splitting)
        {
            shared.refuse_request(request, self.state.unavailable());
        } else {
            shared.not_led(self.state.id, request);
        }
    }

    /// Notifies all waiting sessions that the shard has stopped or another replica leads.
    pub(super) fn end_leadership(&mut self, shared: &mut Shared) {
        let shard = self.state.id;
        let reads = shared.cold_reads.take_all(shard);
        let early = self
            .early
            .drain(..)
            .map(|attach| Purpose::Attach(Box::new(attach)));
        let reads: Vec<_> = reads.into_iter().chain(early).collect();
        let leader = self.leader.take();
        if leader.is_some() {
            shared.effects().push(Effect::Led { shard, term: None });
        }
        if self.state.replica.is_sole_voter() && self.state.stopped.is_some() {
            let refusal = self.state.unavailable();
            shared.refuse_reads(reads, &refusal);
            if let Some(leader) = leader {
                leader.end(shared, &refusal);
            }
            return;
        }
        let mut sessions: BTreeSet<_> = reads.iter().map(Purpose::session).collect();
        if let Some(leader) = leader {
            sessions.extend(leader.all_sessions());
        }
        for session in sessions {
            shared.out.tell(session, ToSession::NotLed(shard));
        }
    }
}
