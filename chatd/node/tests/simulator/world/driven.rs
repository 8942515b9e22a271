//! Runs a script beside the world. A script is an `async` function that makes the calls of the server
//! API, and the world advances by a millisecond whenever the script waits.

use std::{
    cell::{Cell, RefCell, RefMut},
    collections::BTreeMap,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use chat_node::peers::InFlightRequests;
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{InboxKey, UserId},
};
use chatd_core::features::erasure::procedure::{self, Cluster};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::rpc::service::media::MediaQuery;
use chatd_core::rpc::service::{self, Call, Reply};
use chatd_core::rpc::session::Origin;
use chatd_core::runtime::dispatch::acting::Actor;
use chatd_core::schema::command::media::{MediaChange, MediaFile, MediaStep};

use super::*;
use crate::sending::uuid;

/// No client has a session with this `start`.
const CALLS: u32 = u32::MAX - 9;
/// The requests of scripts are numbered from here, far above those of other clients.
const FIRST_REQ: u32 = 1 << 20;
/// A call without an answer is repeated after this time.
const ATTEMPT_MS: u64 = 700;
/// Once the faults have ended, a script must end within this time.
const ENDS_WITHIN_MS: u64 = 150_000;
/// The same for one condition that a script waits for, including the time of the faults.
const MET_WITHIN_MS: u64 = 90_000;
/// Ids are dated ahead of the fastest clock, so that no shard finds them too old.
const ID_AHEAD_MS: u64 = 130_000;

/// A part of a script.
pub(super) type Task<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The requests of a script.
#[derive(Default)]
pub(super) struct Calls {
    /// The number of attempts so far.
    count: u32,
    /// The attempts that the script still waits for, with their answers.
    open: BTreeMap<u32, Option<ToSession>>,
}

impl Calls {
    /// Numbers an attempt.
    pub(super) fn begin(&mut self) -> u32 {
        self.count += 1;
        self.open.insert(FIRST_REQ + self.count, None);
        FIRST_REQ + self.count
    }

    pub(super) fn end(&mut self, req: u32) {
        self.open.remove(&req);
    }

    /// Takes the answer to a call. Returns false if the message is for somebody else.
    pub(super) fn told(&mut self, session: SessionId, message: &ToSession) -> bool {
        let is_call = session.start == CALLS;
        if let Some(answer) = self.open.get_mut(&session.number).filter(|_| is_call) {
            *answer = Some(message.clone());
        }
        is_call
    }

    /// Whether a message is an attempt that the script no longer waits for. The network loses those,
    /// because a block or a profile has no id, and a late copy would undo a later step.
    pub(super) fn is_outdated(&self, message: &ToNode) -> bool {
        let ToNode::Request(to) = message else {
            return false;
        };
        let is_ended = |req| {
            (FIRST_REQ + 1..=FIRST_REQ + self.count).contains(&req) && !self.open.contains_key(&req)
        };
        to.request.describe().req.is_some_and(is_ended)
    }
}

/// Waits while the world advances.
pub(super) async fn sleep(mut ms: u64) {
    poll_fn(|_| match ms.checked_sub(1) {
        Some(left) => {
            ms = left;
            Poll::Pending
        }
        None => Poll::Ready(()),
    })
    .await;
}

/// Runs tasks concurrently, and returns their results in order.
pub(super) async fn all<T>(tasks: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut tasks: Vec<_> = tasks.into_iter().map(|it| (Box::pin(it), None)).collect();
    poll_fn(|context| {
        for (task, result) in tasks.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(done) = task.as_mut().poll(context) {
                *result = Some(done);
            }
        }
        if tasks.iter().any(|(_, result)| result.is_none()) {
            return Poll::Pending;
        }
        Poll::Ready(tasks.drain(..).filter_map(|(_, result)| result).collect())
    })
    .await
}

/// The world as a script sees it.
pub(super) struct Driven<'w> {
    world: RefCell<&'w mut World>,
    /// A copy of the world's map, because requests are built while the world is borrowed.
    map: RefCell<ShardMap>,
    /// The epoch at which the running attempt of a procedure began.
    pinned_epoch: Cell<Option<u32>>,
    /// Whether the simulated users of the app `default` begin new messages while there are faults.
    pub(super) chat: Cell<bool>,
}

impl<'w> Driven<'w> {
    pub(super) fn new(world: &'w mut World) -> Self {
        Self {
            map: RefCell::new(world.map.clone()),
            pinned_epoch: Cell::new(None),
            world: RefCell::new(world),
            chat: Cell::new(false),
        }
    }

    /// The result must be dropped before the script waits.
    pub(super) fn world(&self) -> RefMut<'_, World> {
        RefMut::map(self.world.borrow_mut(), |world| &mut **world)
    }

    /// The newest map. It may double whenever the script waits.
    pub(super) fn map(&self) -> ShardMap {
        self.map.borrow().clone()
    }

    /// Asks all data shards, and again if they have doubled meanwhile.
    pub(super) async fn everywhere<T>(&self, ask: impl AsyncFn(ShardId) -> T) -> Vec<T> {
        loop {
            let map = self.map();
            let answers = all(map.shards().map(|it| ask(it))).await;
            if map == self.map() {
                return answers;
            }
        }
    }

    /// Runs a script to its end. Everything heals after `faults_ms`, so that it can finish.
    pub(super) fn run<T>(&self, faults_ms: u64, script: impl Future<Output = T>) -> T {
        let mut script = pin!(script);
        for ms in 0..faults_ms + ENDS_WITHIN_MS {
            self.map.replace(self.world().map.clone());
            let context = &mut Context::from_waker(Waker::noop());
            if let Poll::Ready(result) = script.as_mut().poll(context) {
                return result;
            }
            let (mut world, faults) = (self.world(), ms < faults_ms);
            if ms == faults_ms {
                world.heal();
            }
            world.turn(faults, faults && self.chat.get());
        }
        panic!("rule 10: a script never ends\n{}", self.world().replicas());
    }

    /// Repeats a check until it passes, and panics with its last complaint if it never does.
    pub(super) async fn until<T>(
        &self,
        pause_ms: u64,
        mut check: impl AsyncFnMut() -> Result<T, String>,
    ) -> T {
        let until_ms = self.world().now.mono_ms + MET_WITHIN_MS;
        loop {
            let wrong = match check().await {
                Ok(result) => return result,
                Err(wrong) => wrong,
            };
            let now_ms = self.world().now.mono_ms;
            assert!(now_ms < until_ms, "{wrong}\n{}", self.world().replicas());
            sleep(pause_ms).await;
        }
    }

    /// Repeats a procedure until it succeeds, as the daemon does.
    pub(super) async fn finish<T>(&self, procedure: impl AsyncFn() -> Result<T, Refusal>) -> T {
        let attempt = async || {
            let epoch = self.map().epoch;
            self.pinned_epoch.set(Some(epoch));
            let result = procedure().await;
            self.pinned_epoch.set(None);
            result.map_err(|refusal| {
                let is_outdated = epoch < self.map().epoch
                    && matches!(refusal.code, Code::WrongShard | Code::Conflict);
                assert!(
                    refusal.code == Code::Unavailable || is_outdated,
                    "erasure: {refusal}"
                );
                format!("erasure: {refusal}")
            })
        };
        self.until(100, attempt).await
    }

    /// A new id for a message or an operation.
    pub(super) fn id(&self) -> Bytes {
        let world = &mut *self.world();
        let unix_ms = world.now.unix_ms + ID_AHEAD_MS;
        uuid(
            Now {
                unix_ms,
                ..world.now
            },
            &mut world.chance,
        )
    }

    /// Repeats a request from any node until a leader answers it.
    pub(super) async fn request(
        &self,
        build: impl Fn(Origin) -> ToShard,
    ) -> Result<ToSession, Refusal> {
        loop {
            let (req, is_sent) = self.attempt(&build)?;
            let mut answer = None;
            for _ in 0..if is_sent { ATTEMPT_MS } else { 1 } {
                sleep(1).await;
                answer = self.world().calls.open.get_mut(&req).and_then(Option::take);
                if answer.is_some() {
                    break;
                }
            }
            self.world().calls.end(req);
            match answer {
                Some(ToSession::Refused { refusal, .. }) if !refusal.code.retryable() => {
                    return Err(refusal);
                }
                Some(ToSession::Refused { .. } | ToSession::NotLed(_) | ToSession::Led(_)) => {
                    sleep(50).await;
                }
                Some(answer) => return Ok(answer),
                None => {}
            }
        }
    }

    /// Returns the number of the attempt, and whether its node has taken it. A request of an older map
    /// follows its key, and fails if it has none.
    fn attempt(&self, build: impl Fn(Origin) -> ToShard) -> Result<(u32, bool), Refusal> {
        let world = &mut *self.world();
        let (req, at) = (world.calls.begin(), world.chance.index(world.nodes.len()));
        let session = SessionId {
            node: node(at),
            start: CALLS,
            number: req,
        };
        let mut to = build(Origin { session, req });
        if to.shard != SYSTEM && to.epoch < world.map.epoch && !to.reroute(&world.map) {
            world.calls.end(req);
            return Err(Refusal::new(Code::WrongShard, "the shards have doubled"));
        }
        let is_up = world.nodes[at].running.is_some() && !world.is_paused(at);
        let asked = InFlightRequests::default();
        Ok((req, is_up && world.nodes[at].forward(&asked, to).is_none()))
    }

    /// Makes a call at a shard.
    pub(super) async fn service(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        self.route(|| shard, call).await
    }

    /// Makes a call at the shard that owns a key.
    pub(super) async fn service_at_home(
        &self,
        key: InboxKey,
        call: Call,
    ) -> Result<Reply, Refusal> {
        self.route(|| self.home(key), call).await
    }

    async fn route(&self, shard: impl Fn() -> ShardId, call: Call) -> Result<Reply, Refusal> {
        let answer = self.request(|origin| {
            let (user, call) = (UserId(origin.req.into()), Box::new(call.clone()));
            let request = Request::Service { origin, user, call };
            ToShard {
                shard: shard(),
                epoch: self.pinned_epoch.get().unwrap_or(self.map().epoch),
                request,
            }
        });
        match answer.await? {
            ToSession::Service(reply) => Ok(*reply),
            ToSession::Answer { .. } => Ok(Reply::Done),
            other => panic!("{other:?}"),
        }
    }

    /// Sends or changes a message, or changes a group, in the name of a user, as the server API does.
    pub(super) async fn act(&self, app: &str, name: &str, frame: Body) -> Result<Body, Refusal> {
        let (limits, salt) = (Limits::default(), *self.id().first_chunk().unwrap());
        let level = self
            .world()
            .nodes
            .iter()
            .map(|it| it.config.host.level.get())
            .max();
        let (mut step, has_fallback) = (0, Cell::new(false));
        let answer = loop {
            let build = |origin| {
                let map = self.map();
                let actor = Actor::new(app, name, &limits, &map, level.unwrap());
                let first = match frame.clone() {
                    Body::Send(send) => actor.send(send, origin, salt),
                    op @ (Body::Edit(_) | Body::Delete(_)) => actor.operation(op, origin),
                    change => actor.group_op(change, origin, salt),
                };
                let to = (0..step).fold(first.unwrap(), |to, _| actor.build_fallback(&to).unwrap());
                has_fallback.set(actor.build_fallback(&to).is_some());
                to
            };
            let answer = self.request(build).await;
            match answer {
                Err(refusal) if refusal.code == Code::NotFound && has_fallback.get() => step += 1,
                answer => break answer?,
            }
        };
        match answer {
            ToSession::Sent { sent, .. } => Ok(Body::Sent(sent)),
            ToSession::Answer { body, .. } => Ok(body),
            other => panic!("{other:?}"),
        }
    }

    /// Makes a call about the files of a user.
    pub(super) async fn media(&self, user: u64, call: Call) -> Result<Vec<MediaFile>, Refusal> {
        match self.service_at_home(UserId(user).key(), call).await? {
            Reply::Media(rows) => Ok(rows.files),
            other => panic!("{other:?}"),
        }
    }

    /// Takes a file through the steps of its life.
    pub(super) async fn change_file(
        &self,
        file: &MediaFile,
        steps: impl IntoIterator<Item = MediaStep>,
    ) -> Result<(), Refusal> {
        for step in steps {
            let change = MediaChange {
                user: file.user,
                id: file.id,
                secret: file.secret.clone(),
                step: Some(step),
            };
            self.media(file.user, Call::Media(change)).await?;
        }
        Ok(())
    }

    /// Advances the newest purge round, or begins another. Until it ends, it fails with what it waited for.
    pub(super) async fn advance_purge(&self, is_new: bool) -> Result<(), Vec<String>> {
        let advance = async || {
            let ledger = procedure::ask(self, Query::Open).await?.ledger;
            let has_ended = procedure::purge(self, &ledger, is_new).await?;
            Ok(has_ended.then_some(()).ok_or(ledger.waiting))
        };
        self.finish(advance).await
    }
}

impl World {
    /// The nodes whose disks a purge round covers. An operator destroys the disk of a node that was
    /// removed, or whose log is corrupt.
    pub(super) fn purged_nodes(&self) -> Vec<usize> {
        let topology = self.newest_topology();
        let is_member = |at: usize| match &topology {
            Some(topology) => topology.member(node(at).0).is_some(),
            None => !self.is_absent(at),
        };
        let all = 0..self.nodes.len();
        all.filter(|at| is_member(*at) && !self.nodes[*at].rots)
            .collect()
    }
}

impl chatd_core::runtime::file_sweep::Service for Driven<'_> {
    async fn call_shard(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        self.service(shard, call).await
    }
}

impl Cluster for Driven<'_> {
    fn shards(&self) -> Vec<ShardId> {
        self.map().shards().collect()
    }

    fn home(&self, key: InboxKey) -> ShardId {
        self.map().shard_of(key)
    }

    async fn call(&self, calls: Vec<(ShardId, Call)>) -> Result<Vec<Found>, Refusal> {
        let one = async |(shard, call)| match self.service(shard, call).await? {
            Reply::Erasure(found) => Ok(*found),
            other => panic!("{other:?}"),
        };
        all(calls.into_iter().map(one)).await.into_iter().collect()
    }

    async fn all<F: Future>(&self, tasks: Vec<F>) -> Vec<F::Output> {
        all(tasks).await
    }

    async fn change_group(&self, app: &str, mut frame: Body) -> Result<(), Refusal> {
        match &mut frame {
            Body::GroupRole(frame::GroupRole { op_id, .. })
            | Body::GroupRemove(frame::GroupRemove { op_id, .. }) => *op_id = self.id(),
            other => panic!("{other:?}"),
        }
        self.act(app, "@server", frame).await.map(drop)
    }

    async fn delete_media(&self, UserId(user): UserId, _erased_ms: u64) -> Result<(), Refusal> {
        let list = service::Query::Media(MediaQuery::List { user, after: 0 });
        for file in self.media(user, Call::Read(list)).await? {
            let steps = [MediaStep::Delete(()), MediaStep::Forget(())];
            self.change_file(&file, steps).await?;
        }
        Ok(())
    }

    async fn purge_nodes(&self, round: u64) -> Vec<String> {
        let world = &mut *self.world();
        let nodes = world.purged_nodes().into_iter();
        let waiting = nodes.filter_map(|at| {
            let why = match world.is_paused(at) {
                true => "it does not answer",
                false => world.nodes[at].purge(round).err()?,
            };
            Some(format!("n{at}: {why}"))
        });
        waiting.collect()
    }

    async fn pause(&self) {
        sleep(100).await;
    }
}
