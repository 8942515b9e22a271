//! The state that all shards of a host share.

use std::sync::Arc;

use chat_proto::{error::Refusal, ids::ShardId};

use super::interface::{Counters, Effect, HostSettings};
use super::panic_context::PanicContext;
use super::proposals::queue::Waiter;
use super::rate_limit::fair_queue::FairQueue;
use super::reads::cold_reads::{ColdReads, Purpose};
use super::refusals::refused;
use super::storage::wal_space::{ENTRY_COST, WalSpace};
use super::work::ROW_BYTES;
use crate::base::pace::Pace;
use crate::base::time::Now;
use crate::replication::topology::Topology;
use crate::replication::topology::split::Stage;
use crate::rpc::between_shards::ShardPayload;
use crate::rpc::request::{Description, Request};
use crate::rpc::session::{MAX_RETAINED_ITEMS, ToSession};
use crate::shard::leader::outbound::Outbound;
use crate::shard::leader::outbound::Queued;
use crate::shard::leader::tail_cache::TailCache;

/// The most RECEIPTs per second for the subscribers of groups.
const RECEIPTS_PER_SECOND: u64 = 50_000;

/// The settings, time, budgets and effect queue that a host passes to each of its shards.
pub(crate) struct Shared {
    pub(crate) settings: HostSettings,
    /// The node's cached topology, which is durable here.
    pub(super) topology: Option<Arc<Topology>>,
    pub(crate) now: Now,
    pub(super) disk_full: bool,
    /// Writes are refused until flushes have freed memory.
    pub(super) is_memory_full: bool,
    pub(super) declines_leadership: bool,
    /// The node is shutting down, so no new work starts.
    pub(super) finishing: bool,
    pub(super) wal_space: WalSpace,
    /// The remaining apply budget of this poll.
    pub(super) apply_bytes: usize,
    /// The leaders that have read their shard's layout in this poll.
    pub(super) layouts_read: usize,
    pub(super) panic_context: Arc<PanicContext>,
    pub(super) cold_reads: ColdReads,
    pub(super) channel_tails: TailCache,
    /// The fair queue for reads that ReadIndex has confirmed. Their pass through the host's queue only
    /// added them to a round, so they queue again for the read itself.
    pub(super) confirmed_reads: FairQueue,
    /// The pace of RECEIPTs to the subscribers of groups.
    pub(super) receipts: Pace,
    pub(crate) counters: Counters,
    pub(super) out: Outbound,
    effects: Vec<Effect>,
}

impl Shared {
    pub(super) fn new(settings: HostSettings) -> Self {
        Self {
            wal_space: WalSpace::new(ENTRY_COST),
            confirmed_reads: FairQueue::new(settings.turn_units, settings.pass_units),
            out: Outbound::new(settings.node),
            settings,
            topology: None,
            now: Now::default(),
            disk_full: false,
            is_memory_full: false,
            declines_leadership: false,
            finishing: false,
            layouts_read: 0,
            apply_bytes: 0,
            panic_context: Arc::default(),
            cold_reads: ColdReads::default(),
            channel_tails: TailCache::default(),
            receipts: Pace::per_second(RECEIPTS_PER_SECOND),
            counters: Counters::default(),
            effects: Vec::new(),
        }
    }

    /// The bytes of payloads and rows after which a follower adds no entry to a batch. Its rows are in memory twice.
    pub(super) const fn run_bytes(&self) -> usize {
        self.settings.step_rows * ROW_BYTES / 2
    }

    /// The stage of the split in the node's cached topology.
    pub(super) fn split_stage(&self) -> Stage {
        self.topology
            .as_ref()
            .map_or(Stage::Ended, |it| it.split_stage())
    }

    /// Refuses the waiter of a command.
    pub(super) fn refuse_waiter(&mut self, waiter: Waiter, refusal: Refusal) {
        match waiter {
            Waiter::Attach(waiting) => {
                self.out
                    .tell(waiting.attach.session, ToSession::Close(refusal));
            }
            Waiter::Request(origin) | Waiter::Charged(origin, _) => {
                self.out.refuse(origin, refusal)
            }
            Waiter::Nobody => {}
        }
    }

    /// Refuses a request, if it has an answer.
    pub(super) fn refuse_request(&mut self, request: &Request, refusal: Refusal) {
        if let Some((session, message)) = refused(request, refusal) {
            self.out.tell(session, message);
        }
    }

    /// Redirects a request to the shard's leader, if it has an answer.
    pub(super) fn not_led(&mut self, shard: ShardId, request: &Request) {
        let Description { session, req, .. } = request.describe();
        if req.is_some() || matches!(request, Request::Attach(_)) {
            self.out.tell(session, ToSession::NotLed(shard));
        }
    }

    /// Refuses pending cold reads.
    pub(super) fn refuse_reads(&mut self, reads: Vec<Purpose>, refusal: &Refusal) {
        for purpose in reads {
            match purpose {
                Purpose::Answer(origin)
                | Purpose::Subscribe(origin)
                | Purpose::Marks { origin, .. } => self.out.refuse(origin, refusal.clone()),
                Purpose::Attach(attach) => {
                    self.out
                        .tell(attach.session, ToSession::Close(refusal.clone()));
                }
                // The session is attached, so it is closed with the other attached sessions.
                Purpose::Page(_) => {}
            }
        }
    }

    pub(crate) fn send_to_shard(&mut self, from: ShardId, to: ShardId, payload: ShardPayload) {
        self.out
            .send_to_shard(from, to, self.settings.map.epoch, payload);
    }

    /// The effects of this poll so far, in the order in which they arose.
    pub(super) fn effects(&mut self) -> &mut Vec<Effect> {
        self.counters.delivered += std::mem::take(&mut self.out.delivered);
        self.effects
            .extend(self.out.queue.drain(..).map(|it| match it {
                Queued::ToSession(session, message) => Effect::ToSession { session, message },
                Queued::ToShard(message) => Effect::ToShard(message),
            }));
        self.out.queue.shrink_to(MAX_RETAINED_ITEMS);
        &mut self.effects
    }

    pub(super) const fn has_effects(&self) -> bool {
        !self.effects.is_empty() || !self.out.queue.is_empty()
    }
}
