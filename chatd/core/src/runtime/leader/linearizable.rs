//! Orders a read behind the writes that were acknowledged before it: the read waits for its
//! user's sent copies, and then for ReadIndex.

use super::Leading;
use crate::base::plant::is_planted;
use crate::replication::store::ShardStore;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::service::Call;
use crate::runtime::rate_limit::fair_queue::Admitted;
use crate::runtime::reads::sent_copies::HELD_MS;
use crate::runtime::refusals::too_many_reads;
use crate::runtime::shared::Shared;

impl<S: ShardStore> Leading<'_, S> {
    /// Starts a read, or holds it until the sent copies of its user are applied.
    pub(super) fn begin_read(&mut self, shared: &mut Shared, read: Request) {
        let until_ms = shared.now.mono_ms + HELD_MS + shared.settings.grace_ms;
        match self.leader.reads.sent_copies.hold(until_ms, read) {
            Some(read) => self.read_as_leader(shared, read),
            None => self.leader.proposals.hurry(shared.now.mono_ms),
        }
    }

    /// Serves a read at once on a sole voter, and otherwise after ReadIndex.
    fn read_as_leader(&mut self, shared: &mut Shared, read: Request) {
        if let Err(refusal) = self.state.check_ready() {
            shared.refuse_request(&read, refusal);
        } else if self.state.replica.is_sole_voter() || is_planted!(ReadsUnasked) {
            self.serve_read(shared, read);
        } else {
            self.read_when_confirmed(shared, read);
        }
    }

    fn read_when_confirmed(&mut self, shared: &mut Shared, read: Request) {
        if let Err(read) = self.leader.reads.read_index.push(read) {
            shared.refuse_request(&read, too_many_reads());
        }
    }

    /// Serves the reads that are ready, and starts a ReadIndex round for new ones.
    pub(super) fn read_confirmed(&mut self, shared: &mut Shared) {
        let shard = self.state.id;
        let now_ms = shared.now.mono_ms;
        let mut reads = self.leader.reads.read_index.take(self.state.applied);
        while let Some(read) = self.leader.reads.sent_copies.release(now_ms) {
            if self.state.replica.is_sole_voter() {
                reads.push(read);
            } else {
                self.read_when_confirmed(shared, read);
            }
        }
        let epoch = self.state.epoch();
        for request in reads {
            match shared.confirmed_reads.admit(
                ToShard {
                    shard,
                    epoch,
                    request,
                },
                now_ms,
            ) {
                Admitted::Now(to) => self.serve_read(shared, to.request),
                Admitted::Later => {}
                Admitted::Refused(refused) => {
                    for to in refused {
                        shared.refuse_request(&to.request, too_many_reads());
                    }
                }
            }
        }
        if let Some(round) = self.leader.reads.read_index.ask(shared.now.mono_ms) {
            self.state.replica.confirm(round);
        }
    }

    pub(crate) fn serve_read(&mut self, shared: &mut Shared, read: Request) {
        match read {
            Request::Read { origin, user, read } => self.read(shared, origin, user, read),
            Request::ReadGroup {
                origin,
                user,
                app,
                group,
                read,
            } => self.read_group(shared, origin, user, app, group, read),
            Request::ReadPart {
                origin,
                user,
                app,
                read,
            } => self.read_part(shared, origin, user, app, read),
            Request::Service { origin, call, .. } => match *call {
                Call::Read(query) => self.query(shared, origin, query),
                other => unreachable!("{other:?} is no read"),
            },
            other => unreachable!("{other:?} is no read"),
        }
    }
}
