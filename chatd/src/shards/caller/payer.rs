//! Charges the work of a request of the server API to its app, item by item, and makes the items wait while the app is
//! over its rate limit or its backend is shed.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use chat_proto::error::{Code, Refusal};
use chatd_core::rpc::backend_cost::{Class, Price};
use chatd_core::rpc::request::Request;
use chatd_core::rpc::session::ToSession;
use tokio::time::{Instant, sleep};

use super::backends::Backends;
use crate::base::clock;

/// The longest wait of a single request, and of an item of a batch.
const MAX_WAIT: Duration = Duration::from_secs(1);
const MAX_BATCH_WAIT: Duration = Duration::from_secs(4);
/// No item waits for the app's limits after this time, so that a client with a timeout of 10 s gets its results.
const WAITING_ENDS: Duration = Duration::from_secs(8);
/// A waiting request looks again this often, because a refund can end its wait early.
const RECHECK: Duration = Duration::from_millis(25);
/// A request starts no further item after this time, so that it can report its results before the port's timeout.
const DEADLINE: Duration = Duration::from_secs(20);

tokio::task_local! {
    static PAYER: Arc<Payer>;
    static IS_ONE_ITEM: ();
}

/// The account of one request of the server API.
pub(crate) struct Payer {
    backends: Arc<Backends>,
    /// The app, and whether the request is a batch.
    key: OnceLock<(String, bool)>,
    began: Instant,
    has_written: AtomicBool,
    /// The request's slot among the waiting requests of its app, once it has asked for one.
    slot: OnceLock<Option<Arc<()>>>,
}

/// A request to a shard. A write was charged in advance, and keeps that charge if it gets no answer.
pub(super) struct Bill {
    payer: Arc<Payer>,
    price: Price,
    charged: Option<u32>,
}

impl Payer {
    /// Runs a request of the server API, and also returns whether it has [begun](Self::begin) to pay.
    pub(crate) async fn scope<F: Future>(backends: Arc<Backends>, request: F) -> (F::Output, bool) {
        let payer = Arc::new(Self {
            backends,
            key: OnceLock::new(),
            began: Instant::now(),
            has_written: AtomicBool::new(false),
            slot: OnceLock::new(),
        });
        let output = PAYER.scope(Arc::clone(&payer), request).await;
        (output, payer.key.get().is_some())
    }

    /// Names the app that pays for the current request, once its key is checked. A batch waits longer, and leaves half
    /// of the app's burst to its users.
    pub(crate) fn begin(app: &str, is_batch: bool) {
        let set = |it: &Arc<Self>| drop(it.key.set((app.to_owned(), is_batch)));
        PAYER.try_with(set).unwrap_or_default();
    }

    /// Runs steps of a batch that the app's limits can delay, but no longer refuse once the request has written. If
    /// they were refused half way, each retry would pay for the first steps again and might never reach the last. The
    /// request's deadline still applies.
    pub(crate) async fn as_one_item<F: Future>(steps: F) -> F::Output {
        IS_ONE_ITEM.scope((), steps).await
    }

    /// Whether the current request may not wait, because too many of its app do.
    pub(crate) fn lacks_slot() -> bool {
        let lacks = |it: &Arc<Self>| it.slot.get().is_some_and(Option::is_none);
        PAYER.try_with(lacks).unwrap_or_default()
    }

    async fn wait(
        &self,
        app: &str,
        class: Class,
        is_batch: bool,
        patience: Duration,
    ) -> Result<(), Refusal> {
        if class == Class::Adds && self.began.elapsed() >= DEADLINE {
            let late =
                "the server was too busy to reach this part of the request: repeat the request";
            return Err(Refusal::new(Code::Overloaded, late));
        }
        let has_written = self.has_written.load(Relaxed);
        // A single request that gets 429 must have changed nothing.
        if has_written && !is_batch {
            return Ok(());
        }
        let must_pass = class == Class::Reads || has_written && IS_ONE_ITEM.try_get().is_ok();
        let until = (self.began + WAITING_ENDS).min(Instant::now() + patience);
        while let Err(refusal) = self.backends.passes(app, class, is_batch, clock::mono_ms()) {
            let slot = || self.slot.get_or_init(|| self.backends.waiting_slot(app));
            let may_wait = must_pass || slot().is_some();
            if !may_wait || self.began.elapsed() >= MAX_WAIT {
                self.backends.report(app, clock::mono_ms());
            }
            if !may_wait || Instant::now() >= until {
                return if must_pass { Ok(()) } else { Err(refusal) };
            }
            let retry_ms = refusal.retry_after_ms.unwrap_or(1);
            sleep(RECHECK.min(Duration::from_millis(retry_ms.into()))).await;
        }
        Ok(())
    }
}

impl Bill {
    /// Charges a request to the current payer, if there is one. If `may_wait`, it first waits for the app's limits.
    pub(super) async fn open(request: &Request, may_wait: bool) -> Result<Option<Self>, Refusal> {
        let Ok(payer) = PAYER.try_with(Arc::clone) else {
            return Ok(None);
        };
        let Some((app, is_batch)) = payer.key.get() else {
            return Ok(None);
        };
        let price = Price::of(request);
        let patience = match (may_wait, is_batch) {
            (false, _) => Duration::ZERO,
            (true, false) => MAX_WAIT,
            (true, true) => MAX_BATCH_WAIT,
        };
        let waited = payer.wait(app, price.class, *is_batch, patience).await;
        waited.inspect_err(|_| {
            payer
                .backends
                .limiter
                .usage
                .with(app, |it| it.count_refusal())
        })?;
        let is_write = matches!(price.class, Class::Adds | Class::Removes);
        let charged = is_write.then(|| payer.backends.advance(app, price.in_advance(*is_batch)));
        if let Some(charged) = charged {
            payer.has_written.store(true, Relaxed);
            payer.backends.settle(app, clock::mono_ms(), 0, charged);
        }
        Ok(Some(Self {
            payer,
            price,
            charged,
        }))
    }

    /// Refunds a request that has not reached its shard, because the queue is full. Returns its answer.
    pub(super) fn cancel(bill: Option<Self>, req: u32) -> ToSession {
        let refusal = Refusal::new(Code::Overloaded, "the shard's queue is full: try again");
        let answer = ToSession::Refused { req, refusal };
        if let Some(bill) = bill {
            bill.settle(&answer);
        }
        answer
    }

    /// Settles the difference between the charge and the actual cost.
    pub(super) fn settle(self, answer: &ToSession) {
        let cost = self.price.with_answer(answer);
        let backends = &self.payer.backends;
        let now_ms = clock::mono_ms();
        let (app, _) = self.payer.key.get().expect("a bill has a payer");
        if let Some(charged) = self.charged {
            // A duplicate is free, so that the stored items of a repeated batch leave the limit to its other items.
            let is_repeat = matches!(answer, ToSession::Sent { sent, .. } if sent.duplicate);
            backends.settle(app, now_ms, charged, if is_repeat { 0 } else { cost });
        }
        backends.limiter.usage.with(app, |usage| match answer {
            ToSession::Sent { sent, .. } if !sent.duplicate => usage.count_message(),
            ToSession::Refused { .. } => usage.count_refusal(),
            _ => {}
        });
        backends.weigh(app, now_ms, cost);
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::ids::SessionId;
    use chatd_core::rpc::session::Origin;
    use chatd_core::schema::command::messages::Send;
    use chatd_core::session::AppRateLimiter;

    use super::*;

    #[tokio::test]
    async fn the_advance_of_a_batch_refuses_no_user_and_a_full_queue_refunds_it() {
        let group = 1 << 63;
        let request = Request::Send {
            origin: Origin {
                session: SessionId::default(),
                req: 1,
            },
            send: Box::new(Send {
                to: group,
                ..Send::default()
            }),
            body: bytes::Bytes::new(),
        };
        let limiter = Arc::new(AppRateLimiter::new(10));
        let backends = Arc::new(Backends::new(Arc::clone(&limiter)));
        let batch = async {
            Payer::begin("shop", true);
            for _ in 0..10 {
                let bill = Bill::open(&request, false).await.unwrap();
                limiter.passes("shop", clock::mono_ms()).unwrap();
                Bill::cancel(bill, 1);
            }
        };
        Payer::scope(backends, batch).await;
    }
}
