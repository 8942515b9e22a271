//! Sends requests to shards for code that has no client session: the server API, the admin API and the
//! webhook dispatcher. A request reaches its shard's leader from any node, and is repeated after a
//! leader change, so it must be idempotent.
//!
//! When the shards double, a request about one key follows that key. Work that depends on which keys a shard has
//! needs a [pinned](Caller::pinned) handle, or [starts again](Caller::under_one_map).

pub(crate) mod backends;
pub(crate) mod payer;

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use chat_proto::{
    error::{Code, Refusal},
    frame::Body,
    ids::{InboxKey, ShardId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::{SYSTEM, ShardMap};
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::rpc::session::{Origin, ToSession};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use self::payer::Bill;
use super::Shards;
use super::mailboxes::{Sessions, Signal};

/// The time for a request with all its attempts. It stays below the timeout of the HTTP ports.
const TIMEOUT: Duration = Duration::from_secs(8);
/// An attempt without an answer for this long counts as lost.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause after the first attempt. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(400);
/// A request does not give up before its pause is this long, so that it outlasts a leadership transfer.
const YIELDING_PAUSE: Duration = Duration::from_millis(160);

tokio::task_local! {
    /// The pools from which this task holds memory. While one is empty, the task stops waiting for a shard's leader,
    /// because it would hold up the requests for healthy shards.
    pub(crate) static MEMORY_POOLS: [Arc<Semaphore>; 2];
}

/// A handle for requests to shards. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) shards: Shards,
    /// The pinned shard map, or `None` if the handle always uses the newest.
    pinned: Option<Arc<ShardMap>>,
}

/// The error for an answer of the wrong kind.
pub(crate) fn unexpected() -> Refusal {
    Refusal::new(Code::Internal, "a shard gave an answer of the wrong kind")
}

impl Caller {
    pub(crate) const fn new(sessions: Arc<Sessions>, shards: Shards) -> Self {
        Self {
            sessions,
            shards,
            pinned: None,
        }
    }

    /// A handle whose calls at data shards get WRONG_SHARD once the present map is outdated.
    pub(crate) fn pinned(&self) -> Self {
        Self {
            pinned: Some(self.shards.map()),
            ..self.clone()
        }
    }

    /// The map to which the shard ids in calls refer.
    pub(crate) fn map(&self) -> Arc<ShardMap> {
        self.pinned.clone().unwrap_or_else(|| self.shards.map())
    }

    /// Whether the shards have doubled since this handle was pinned.
    pub(crate) fn is_outdated(&self) -> bool {
        self.pinned
            .as_ref()
            .is_some_and(|it| it.epoch < self.shards.map().epoch)
    }

    /// Runs idempotent work with a pinned handle, and again whenever the shards have doubled before its end.
    pub(crate) async fn under_one_map<F: Future>(&self, work: impl Fn(Self) -> F) -> F::Output {
        loop {
            let pinned = self.pinned();
            let output = work(pinned.clone()).await;
            if !pinned.is_outdated() {
                return output;
            }
        }
    }

    /// Refuses a feature that the cluster's level lacks, because older nodes do not know its requests.
    pub(crate) fn check_feature(&self, feature: Feature) -> Result<(), Refusal> {
        if self.shards.peers().level().has(feature) {
            return Ok(());
        }
        let early = "this request of the server API needs a finalized cluster: upgrade all nodes, then run `chatctl \
            cluster finalize`";
        Err(Refusal::new(Code::Unsupported, early))
    }

    /// Submits the request that `build` returns, until a leader answers it or the time is over.
    pub(crate) async fn request(
        &self,
        build: impl Fn(Origin) -> Result<ToShard, Refusal>,
    ) -> Result<ToSession, Refusal> {
        self.check_feature(Feature::ServerApi)?;
        let late = "no leader of the shard answered in time, and the request may still take effect: \
            repeat it, with the same Idempotency-Key if it has one";
        let mut last = Refusal::new(Code::Unavailable, late);
        let attempts = async {
            let mut pause = FIRST_PAUSE;
            loop {
                match self.attempt(&build, ATTEMPT_TIMEOUT).await? {
                    Some(ToSession::Refused { refusal, .. }) => match refusal.code {
                        Code::Unavailable | Code::WrongShard => {}
                        Code::Overloaded => last = refusal,
                        _ => return Err(refusal),
                    },
                    None | Some(ToSession::NotLed(_) | ToSession::Led(_)) => {}
                    Some(answer) => return Ok(answer),
                }
                if pause >= YIELDING_PAUSE
                    && last.code == Code::Unavailable
                    && MEMORY_POOLS
                        .try_with(|pools| pools.iter().any(|it| it.available_permits() == 0))
                        == Ok(true)
                {
                    return Err(last.clone());
                }
                sleep(pause).await;
                pause = (pause * 2).min(MAX_PAUSE);
            }
        };
        let answered = timeout(TIMEOUT, attempts).await;
        answered.unwrap_or(Err(last))
    }

    /// Like [`Self::request`], for a request whose answer is a frame.
    pub(crate) async fn frame(
        &self,
        build: impl Fn(Origin) -> Result<ToShard, Refusal>,
    ) -> Result<Body, Refusal> {
        match self.request(build).await? {
            ToSession::Answer { body, .. } => Ok(body),
            _ => Err(unexpected()),
        }
    }

    /// Makes a call at a shard of [`Self::map`].
    pub(crate) async fn call(&self, shard: ShardId, call: Call) -> Result<Reply, Refusal> {
        let build = |origin| Ok(service(&self.map(), shard, origin, &call));
        reply_of(self.request(build).await?)
    }

    /// Makes a call at the shard that owns a key.
    pub(crate) async fn call_home(&self, key: InboxKey, call: Call) -> Result<Reply, Refusal> {
        let build = |origin| {
            let map = self.shards.map();
            Ok(service(&map, map.shard_of(key), origin, &call))
        };
        reply_of(self.request(build).await?)
    }

    /// Submits requests once, in their order and without waiting in between. Returns the answers that come in time.
    /// It submits only as many as the app's limits allow.
    pub(crate) async fn pipeline(
        &self,
        count: usize,
        mut build: impl FnMut(usize, Origin) -> ToShard,
    ) -> Vec<Option<ToSession>> {
        let registration = self.sessions.open_call();
        let mailbox = registration.mailbox();
        let mut answers = vec![None; count];
        let mut missing = 0;
        let mut bills = Vec::new();
        for (at, req) in (0..count).zip(1..) {
            let session = mailbox.session();
            let to = build(at, Origin { session, req });
            match Bill::open(&to.request, at == 0).await {
                Ok(bill) => bills.push(bill),
                Err(refusal) => {
                    answers[at] = Some(ToSession::Refused { req, refusal });
                    break;
                }
            }
            if self.shards.submit(mailbox, to).is_err() {
                Bill::cancel(bills.pop().flatten(), req);
                break;
            }
            missing += 1;
        }
        let all = poll_fn(|context| {
            mailbox.register(context.waker());
            while missing > 0 {
                let Some(answer) = mailbox.take() else {
                    return Poll::Pending;
                };
                // Any other message says that a leader has changed, and so that some answers will not come.
                let (ToSession::Sent { req, .. } | ToSession::Refused { req, .. }) = answer else {
                    break;
                };
                if let Some(place @ None) = answers.get_mut((req as usize).wrapping_sub(1)) {
                    (*place, missing) = (Some(answer), missing - 1);
                }
            }
            Poll::Ready(())
        });
        timeout(ATTEMPT_TIMEOUT, all).await.unwrap_or_default();
        for (bill, answer) in bills.into_iter().zip(&answers) {
            if let (Some(bill), Some(answer)) = (bill, answer) {
                bill.settle(answer);
            }
        }
        answers
    }

    /// Makes a call once, and waits for any answer for at most `patience`.
    pub(crate) async fn wait(
        &self,
        shard: ShardId,
        call: Call,
        patience: Duration,
    ) -> Option<Reply> {
        let build = |origin| Ok(service(&self.map(), shard, origin, &call));
        reply_of(self.attempt(build, patience).await.ok()??).ok()
    }

    /// Makes one attempt. Each has a mailbox of its own, so a late answer to an earlier one is dropped.
    async fn attempt(
        &self,
        build: impl Fn(Origin) -> Result<ToShard, Refusal>,
        patience: Duration,
    ) -> Result<Option<ToSession>, Refusal> {
        let registration = self.sessions.open_call();
        let mailbox = registration.mailbox();
        let origin = Origin {
            session: mailbox.session(),
            req: 1,
        };
        let map = self.shards.map();
        let mut to = build(origin)?;
        let has_keys = to.shard != SYSTEM;
        if has_keys && to.epoch < map.epoch && !to.reroute(&map) {
            let doubled = "the shards have doubled during the request: try again";
            return Err(Refusal::new(Code::WrongShard, doubled));
        }
        let bill = Bill::open(&to.request, true).await?;
        if self.shards.submit(mailbox, to).is_err() {
            return Ok(Some(Bill::cancel(bill, origin.req)));
        }
        let answer = poll_fn(|context| {
            mailbox.register(context.waker());
            match mailbox.take() {
                // A leader forgets the watchers of its queues when it splits.
                None if has_keys && mailbox.take_signals().has(Signal::Map) => Poll::Ready(None),
                None => Poll::Pending,
                answer => Poll::Ready(answer),
            }
        });
        let answer = timeout(patience, answer).await.ok().flatten();
        if let (Some(bill), Some(answer)) = (bill, &answer) {
            bill.settle(answer);
        }
        Ok(answer)
    }
}

fn reply_of(answer: ToSession) -> Result<Reply, Refusal> {
    match answer {
        ToSession::Service(reply) => Ok(*reply),
        ToSession::Answer {
            body: Body::Done(_),
            ..
        } => Ok(Reply::Done),
        _ => Err(unexpected()),
    }
}

fn service(map: &ShardMap, shard: ShardId, origin: Origin, call: &Call) -> ToShard {
    let request = Request::Service {
        origin,
        // The calls of each shard take their turn in the fair queue as one user.
        user: UserId(u64::from(shard.0) + 1),
        call: Box::new(call.clone()),
    };
    ToShard::new(map, shard, request)
}
