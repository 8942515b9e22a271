//! Delivers webhooks to an unreliable endpoint, with the production lanes, and checks that none is lost.
//!
//! One seed in four has an endpoint. Its calls start at any node and travel like those of the daemon.
//! Some events become dead letters, which are replayed at the end. Then every message that a subscribed
//! shard has acknowledged must have arrived, under exactly one event id, and every queue must be empty.

use std::collections::{BTreeMap, BTreeSet};

use chat_node::peers::{Forwarded, InFlightRequests};
use chat_proto::ids::{ConversationId, GroupId, InboxKey, MsgId, UserId};
use chatd_core::features::queues::lane::Lane;
use chatd_core::replication::placement::map::ShardMap;
use chatd_core::replication::store::Key;
use chatd_core::rpc::service::queues::Batch;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::rpc::session::Origin;
use chatd_core::schema::command::queues::{Endpoint, Replay, WebhookChange};
use chatd_core::schema::rows::queue::QueuedEvent;
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::rows::{family, keys, progress};
use chatd_core::schema::settings::subscription::EventKind;

use super::*;

const QUEUE: u64 = 77;
/// It is short, so that dead letters occur.
const RETRY_MS: u64 = 2_500;
/// A call without an answer is repeated after this time.
const TIMEOUT_MS: u64 = 700;
const IDLE_MS: u64 = 150;
/// The endpoint is down for the first third of each period.
const PERIOD_MS: u64 = 9_000;
/// Otherwise so many of a thousand attempts fail.
const FAILS: u64 = 100;
/// No client has a session with this `start`.
const CALLS: u32 = u32::MAX;

/// The dispatcher of one shard. That of shard 0 only registers the endpoint.
struct Driver {
    lane: Lane,
    /// The call that is repeated until it is answered.
    call: Option<Call>,
    due_ms: u64,
    attempt: u32,
    is_empty: bool,
}

impl Driver {
    const fn new(attempt: u32) -> Self {
        Self {
            lane: Lane::new(QUEUE),
            call: None,
            due_ms: 0,
            attempt,
            is_empty: false,
        }
    }
}

/// The endpoint with its dispatchers.
pub(super) struct Webhooks {
    chance: Chance,
    /// By shard. It is empty in a run without an endpoint.
    drivers: Vec<Driver>,
    /// The replicas that were seen with the subscription applied: node, start and shard.
    subscribed: BTreeSet<(usize, u32, ShardId)>,
    /// The client ids of SENDs, because operations are answered by SENT too.
    sends: BTreeSet<bytes::Bytes>,
    owed: BTreeSet<i64>,
    /// The targets of operations. The events of edited and deleted messages lose their bodies.
    targets: BTreeSet<i64>,
    /// Message id → the event's shard and number.
    received: BTreeMap<i64, (ShardId, u64)>,
    is_healed: bool,
}

impl Webhooks {
    pub(super) fn of(scenario: &Scenario) -> Self {
        Self {
            chance: Chance::new(scenario.seed ^ QUEUE),
            drivers: (0..=scenario.shards)
                .filter(|_| scenario.webhooks)
                .map(|_| Driver::new(0))
                .collect(),
            subscribed: BTreeSet::new(),
            sends: BTreeSet::new(),
            owed: BTreeSet::new(),
            targets: BTreeSet::new(),
            received: BTreeMap::new(),
            is_healed: false,
        }
    }

    /// Starts the dispatchers anew after a forced recovery. A lost message is owed no event.
    pub(super) fn recover(&mut self, scenario: &Scenario, is_kept: impl Fn(&i64) -> bool) {
        self.drivers = Self::of(scenario).drivers;
        self.owed.retain(is_kept);
    }

    /// Starts the dispatchers of all data shards anew, because their calls were meant for the old map.
    pub(super) fn double(&mut self) {
        for parent in 1..self.drivers.len() {
            self.drivers[parent] = Driver::new(self.drivers[parent].attempt + 1);
            self.drivers.push(Driver::new(0));
        }
    }

    /// Records a request of a session.
    pub(super) fn asked(&mut self, request: &Request) {
        match request {
            _ if self.drivers.is_empty() => {}
            Request::Send { send, .. } => drop(self.sends.insert(send.client_id.clone())),
            Request::Operation { op, .. } => drop(self.targets.insert(op.action.target)),
            _ => {}
        }
    }

    /// Records a SENT that leaves a node.
    pub(super) fn acknowledges(
        &mut self,
        at: usize,
        process: &Process,
        sent: &chat_proto::frame::Sent,
    ) {
        let shard = MsgId(sent.msg_id).shard();
        if sent.duplicate || !self.sends.contains(&sent.client_msg_id) {
            return;
        }
        if self.subscribed.contains(&(at, process.start, shard)) {
            self.owed.insert(sent.msg_id);
        }
    }

    /// Notes the leaders of a node that have applied the subscription.
    fn look(&mut self, at: usize, process: &Process) {
        for shard in (1..self.drivers.len() as u16)
            .map(ShardId)
            .filter(|it| process.leads(*it))
        {
            let store = process
                .worker(shard)
                .and_then(|worker| worker.host().store(shard));
            let current = store.and_then(|store| current(store).ok().flatten());
            if current.is_some_and(|it| !it.webhooks.is_empty()) {
                self.subscribed.insert((at, process.start, shard));
            }
        }
    }

    /// Attempts a batch, and returns the call that records the outcomes.
    fn attempt(
        &mut self,
        shard: ShardId,
        batch: &Batch,
        now_ms: u64,
        has_expired: impl Fn(&QueuedEvent) -> bool,
        happened: &mut Happened,
    ) -> Call {
        let (mut outcomes, mut suspects) = (Vec::new(), Vec::new());
        for item in &batch.items {
            let is_down = now_ms % PERIOD_MS < PERIOD_MS / 3 || self.chance.permille(FAILS);
            let fails = is_down && !self.is_healed;
            if !fails {
                let origin = if item.origin == 0 {
                    shard
                } else {
                    ShardId(item.origin as u16)
                };
                happened.times(Event::InheritedWebhook, (origin != shard).into());
                let place = (origin, item.number);
                let first = *self.received.entry(item.event.msg_id).or_insert(place);
                assert_eq!(first, place, "webhooks: a message has two event ids");
                let body = chat_proto::body::open(item.body());
                assert!(
                    body.is_ok()
                        || self.targets.contains(&item.event.msg_id)
                        || has_expired(&item.event),
                    "webhooks: an event has lost its body"
                );
                happened.once(Event::Webhook);
            }
            suspects.extend((fails && item.failure.is_none()).then(|| item.conversation()));
            outcomes.push(item.outcome(fails.then(|| "down".to_owned())));
        }
        self.drivers[usize::from(shard.0)]
            .lane
            .settle(now_ms, outcomes, &suspects, RETRY_MS)
    }
}

fn registration() -> Call {
    Call::Webhook(WebhookChange {
        endpoint: Endpoint {
            id: QUEUE,
            app: "default".into(),
            events: EventKind::MessageCreated.bit(),
            ..Endpoint::default()
        },
        ..WebhookChange::default()
    })
}

impl World {
    pub(super) fn tend_webhooks(&mut self) {
        let now_ms = self.now.mono_ms;
        if self.webhooks.drivers.is_empty() || !now_ms.is_multiple_of(10) {
            return;
        }
        if now_ms.is_multiple_of(200) {
            for (at, process) in self.nodes.iter().enumerate() {
                self.webhooks.look(at, process);
            }
        }
        for shard in 0..self.webhooks.drivers.len() {
            let driver = &mut self.webhooks.drivers[shard];
            if now_ms < driver.due_ms || driver.call.is_none() && driver.lane.pause_ms(now_ms) > 0 {
                continue;
            }
            let next = || {
                if shard == 0 {
                    registration()
                } else {
                    driver.lane.due(now_ms)
                }
            };
            let call = Box::new(driver.call.clone().unwrap_or_else(next));
            driver.call = Some((*call).clone());
            driver.due_ms = now_ms + TIMEOUT_MS;
            driver.attempt += 1;
            let at = self.webhooks.chance.index(self.nodes.len());
            let session = SessionId {
                node: node(at),
                start: CALLS,
                number: (shard as u32) << 20 | self.webhooks.drivers[shard].attempt,
            };
            let (origin, user) = (Origin { session, req: 1 }, UserId(QUEUE));
            let to = ToShard {
                shard: ShardId(shard as u16),
                epoch: self.map.epoch,
                request: Request::Service { origin, user, call },
            };
            let process = &mut self.nodes[at];
            if process.running.is_some()
                && let Forwarded::Local(to) =
                    process.peers.forward(&InFlightRequests::default(), to)
            {
                process.tell_worker(to.shard, ToWorker::Host(ToHost::Session(to)));
            }
        }
    }

    /// Takes the answer to a call. Returns false if the message is for somebody else.
    pub(super) fn tell_webhooks(&mut self, session: SessionId, message: &ToSession) -> bool {
        if session.start != CALLS {
            return false;
        }
        let (shard, now_ms) = (ShardId((session.number >> 20) as u16), self.now.mono_ms);
        let (hooks, at) = (&mut self.webhooks, usize::from(shard.0));
        if hooks.drivers[at].attempt != session.number & 0xf_ffff {
            return true;
        }
        hooks.drivers[at].attempt += 1;
        let ToSession::Service(reply) = message else {
            hooks.drivers[at].due_ms = now_ms + IDLE_MS;
            return true;
        };
        let (queue, mut due_ms) = (QUEUE, now_ms);
        let next = match (hooks.drivers[at].call.take(), &**reply) {
            (Some(Call::Webhook(_)), _) => {
                (due_ms, hooks.drivers[at].is_empty) = (u64::MAX, true);
                None
            }
            (Some(Call::Peek(_)), Reply::Batch(batch)) if !batch.items.is_empty() => {
                let has_expired = |event: &_| {
                    self.subscribers.record.may_expire && is_expired(&self.nodes, &self.map, event)
                };
                Some(hooks.attempt(shard, batch, now_ms, has_expired, &mut self.happened))
            }
            (Some(Call::Peek(_)), _) if hooks.is_healed => Some(Call::Read(Query::DeadLetters {
                queue,
                after: 0,
                limit: 50,
            })),
            (Some(Call::Read(_)), Reply::Batch(dead)) if !dead.items.is_empty() => {
                self.happened.once(Event::DeadLetter);
                let numbers = dead.items.iter().map(|item| item.number).collect();
                Some(Call::Replay(Replay {
                    queue,
                    numbers,
                    discard: false,
                }))
            }
            (Some(Call::Read(_)), Reply::Batch(_)) => Some(Call::Read(Query::Queues)),
            (Some(Call::Read(_)), Reply::Queues { queues, .. }) => {
                let is_empty = queues
                    .iter()
                    .all(|it| it.state.pending() + it.state.dead == 0);
                let bytes: u64 = queues.iter().map(|it| it.state.bytes).sum();
                assert!(
                    !is_empty || bytes == 0,
                    "webhooks: an empty queue counts bytes"
                );
                hooks.drivers[at].is_empty = is_empty;
                due_ms = if is_empty { u64::MAX } else { now_ms + IDLE_MS };
                None
            }
            (Some(Call::Peek(_)), _) => {
                due_ms += IDLE_MS;
                None
            }
            _ => None,
        };
        (hooks.drivers[at].call, hooks.drivers[at].due_ms) = (next, due_ms);
        true
    }

    /// Heals the endpoint, and waits until every queue is empty.
    pub(super) fn deliver_all_webhooks(&mut self) {
        if self.webhooks.drivers.is_empty() {
            return;
        }
        self.webhooks.is_healed = true;
        self.come_to_rest();
        // Messages that were in flight may have been committed after a queue was found empty.
        for driver in self
            .webhooks
            .drivers
            .iter_mut()
            .skip(1)
            .filter(|it| it.is_empty)
        {
            (driver.is_empty, driver.due_ms) = (false, 0);
        }
        self.until(90_000, false, |world| {
            let full = world
                .webhooks
                .drivers
                .iter()
                .position(|driver| !driver.is_empty);
            full.map(|shard| format!("webhooks: the queue of shard {shard} does not drain"))
        });
        let Webhooks { owed, received, .. } = &self.webhooks;
        // A forced recovery repeats numbers, but under another generation.
        assert!(
            !self.ledger.former.is_empty()
                || BTreeSet::from_iter(received.values()).len() == received.len(),
            "webhooks: two messages have one event id"
        );
        let lost = owed.iter().find(|id| !received.contains_key(id));
        assert_eq!(lost, None, "webhooks: an acknowledged message has no event");
    }
}

/// Whether retention has removed the message of an event.
fn is_expired(nodes: &[Process], map: &ShardMap, event: &QueuedEvent) -> bool {
    let key = match event.group {
        0 => keys::posting(
            UserId(event.recipient).key(),
            family::INCOMING,
            ConversationId(event.sender),
            MsgId(event.msg_id),
        ),
        group => Key::append(GroupId(group).key().0, family::GROUP_LOG, event.group_seq),
    };
    let home = map.shard_of(InboxKey(key.inbox));
    let mut stores = nodes.iter().flat_map(|node| {
        map.lineage(home).take(2).filter_map(|shard| {
            let store = node.worker(shard)?.host().store(shard)?;
            (current(store).ok()??.map().shard_of(InboxKey(key.inbox)) == shard).then_some(store)
        })
    });
    stores.any(|it| {
        progress::progress(it).is_ok_and(|it| it.expired_through > 0)
            && matches!(it.shard().get(&key), Ok(None))
    })
}
