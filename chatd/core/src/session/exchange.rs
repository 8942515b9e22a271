//! A client's frame while a feature serves it, with the steps that all requests share.

use chat_proto::{
    error::{Code, Refusal},
    ids::{GroupId, ShardId, UserId},
    limits::Limits,
};

use super::check;
use super::interface::Output;
use super::state::Session;
use super::work::{Pending, Waiting};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::replication::router;
use crate::rpc::request::{ConversationRead, GroupRead, Read, Request, ToShard};
use crate::rpc::session::{Identity, Origin};

/// The most reads that wait for bulk credits. One more is OVERLOADED.
const MAX_WAITING_READS: usize = 16;

/// The outcome of serving a frame. The session writes a refusal to the client.
pub(crate) type Served = Result<(), Refusal>;

/// One frame of an attached client, with the session that received it.
///
/// A request passes its checks in this order: [`Self::begin`], the validation of its fields, and
/// [`Self::admit`]. One of the `ask` methods then charges and submits it.
pub(crate) struct Exchange<'a> {
    pub(crate) session: &'a mut Session,
    pub(crate) now: Now,
    pub(crate) req: u32,
    pub(crate) out: &'a mut Vec<Output>,
}

impl Exchange<'_> {
    /// Those of the mentioned users who block this one. Only their own inboxes and this session know that.
    pub(crate) fn blockers_among(&self, mentions: &[u64]) -> Vec<u64> {
        let restrictions = self.session.progress.restrictions();
        let known = restrictions.filter(|_| self.session.has(Feature::Backend));
        let is_blocker = |user: &u64| known.is_some_and(|it| it.is_blocker(*user));
        mentions.iter().copied().filter(is_blocker).collect()
    }

    pub(crate) fn identity(&self) -> &Identity {
        self.session
            .identity
            .as_deref()
            .expect("an attached session has an identity")
    }

    pub(crate) fn user(&self) -> UserId {
        self.identity().user
    }

    /// The shard of the user's inbox.
    pub(crate) fn own_shard(&self) -> ShardId {
        router::of_user(&self.session.map, self.user())
    }

    /// The limits that the client was told.
    pub(crate) fn limits(&self) -> &Limits {
        self.session.limits()
    }

    /// The size of a page for which the client has asked with `limit`.
    pub(crate) fn page_limit(&self, limit: u32) -> u32 {
        check::page(limit, &self.session.settings.limits)
    }

    pub(crate) const fn origin(&self) -> Origin {
        Origin {
            session: self.session.id,
            req: self.req,
        }
    }

    /// Checks the request's number, and that the cluster has the feature that the request needs.
    pub(crate) fn begin(&self, feature: impl Into<Option<Feature>>) -> Served {
        self.session.check_req(self.req)?;
        feature
            .into()
            .map_or(Ok(()), |it| self.session.check_feature(it))
    }

    /// Checks the limit on requests in flight, and the rate limits.
    pub(crate) fn admit(&mut self) -> Served {
        self.session.check_in_flight_limit()?;
        self.session.passes(self.now)
    }

    /// Charges the request and records it as in flight, without submitting it.
    pub(crate) fn start(&mut self, pending: Pending) {
        self.session.spend(self.now, pending.charged);
        let in_flight = &mut self.session.work.get_or_insert_default().in_flight;
        let replaced = in_flight.insert(self.req, pending);
        assert!(replaced.is_none(), "request {} waits already", self.req);
        assert!(in_flight.len() <= self.session.settings.limits.in_flight as usize);
    }

    /// Charges the request, and submits it to a shard.
    pub(crate) fn ask(&mut self, pending: Pending, to: ToShard) {
        self.start(pending);
        self.session.forward(self.now, self.req, to, self.out);
    }

    /// Admits and submits a request with a fixed cost, whose answer needs no bulk credit.
    pub(crate) fn ask_for(&mut self, units: u32, to: ToShard) -> Served {
        self.admit()?;
        self.ask(Pending::new(units, Waiting::Other), to);
        Ok(())
    }

    /// Admits and submits a read whose answer is a page.
    pub(crate) fn ask_page(&mut self, to: ToShard) -> Served {
        self.admit_page()?;
        self.submit_page(to, Waiting::Bulk);
        Ok(())
    }

    /// Like [`Self::admit`], for a read that may have to wait for a bulk credit.
    pub(crate) fn admit_page(&mut self) -> Served {
        self.admit()?;
        let work = self.session.work.as_ref();
        let waiting_reads = work.map_or(0, |work| work.waiting_reads.len());
        if self.session.bulk_credits == 0 && waiting_reads >= MAX_WAITING_READS {
            let many =
                format!("{MAX_WAITING_READS} reads wait for bulk credits: grant some with CREDIT");
            return Err(Refusal::new(Code::Overloaded, many));
        }
        Ok(())
    }

    /// Submits a read with a bulk credit for its page, or keeps it until the client grants one.
    pub(crate) fn submit_page(&mut self, to: ToShard, waiting: Waiting) {
        let pending = Pending::new(to.request.describe().units, waiting);
        if self.session.bulk_credits > 0 {
            self.session.bulk_credits -= 1;
            return self.ask(pending, to);
        }
        self.start(pending);
        let work = self.session.work.get_or_insert_default();
        work.waiting_reads.push_back((self.req, to));
    }

    /// Addresses a request to the user's own shard.
    pub(crate) fn to_own_shard(&self, request: Request) -> ToShard {
        ToShard {
            shard: self.own_shard(),
            epoch: self.session.map.epoch,
            request,
        }
    }

    /// Addresses a read to the user's inbox.
    pub(crate) fn to_inbox(&self, read: Read) -> ToShard {
        let (origin, user) = (self.origin(), self.user());
        self.to_own_shard(Request::Read { origin, user, read })
    }

    /// Addresses a read to a group's home.
    pub(crate) fn to_home(&self, group: GroupId, read: GroupRead) -> ToShard {
        ToShard::read_group(
            &self.session.map,
            self.origin(),
            self.identity(),
            group,
            read,
        )
    }

    /// Admits and submits a read of a conversation's threads or pins.
    pub(crate) fn ask_conversation(&mut self, conversation: u64, read: ConversationRead) -> Served {
        let (session, conversation) = (&*self.session, check::conversation(conversation)?);
        self.ask_page(ToShard::read_conversation(
            &session.map,
            self.origin(),
            self.identity(),
            conversation,
            session.encoding,
            read,
        ))
    }

    /// Submits a signal to the user's shard. It is kept and coalesced while that shard's queue is full.
    pub(crate) fn signal(&mut self, request: Request) {
        self.session.tell(self.user(), request, self.out);
    }
}
