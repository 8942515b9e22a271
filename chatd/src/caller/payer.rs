//! Charges the work of a request of the server API to its app, item by item, and makes the items wait while the app is
//! over its rate limit or its backend is shed.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use chat_proto::error::{Code, Refusal};
use chatd_core::{
    cost::backend::{Class, Price},
    message::ToSession,
    request::Request,
};
use tokio::time::{Instant, sleep};

use crate::{clock, overload::backends::Backends};

/// The longest wait of a single write, and of an item of a batch.
const MAX_WAIT: Duration = Duration::from_secs(1);
const MAX_BATCH_WAIT: Duration = Duration::from_secs(4);
/// A request starts no further item after this time, so that it can report its results before the port's timeout.
const DEADLINE: Duration = Duration::from_secs(20);

tokio::task_local! {
    static PAYER: Arc<Payer>;
}

/// The account of one request of the server API.
pub(crate) struct Payer {
    backends: Arc<Backends>,
    app: OnceLock<String>,
    began: Instant,
    is_batch: AtomicBool,
    /// The cost of its last write, or 0. The next one is charged as much in advance.
    last_cost: AtomicU32,
}

/// A request to a shard that was charged in advance.
pub(super) struct Bill {
    payer: Arc<Payer>,
    price: Price,
    charged: u32,
}

impl Payer {
    /// Runs a request of the server API.
    pub(crate) async fn scope<F: Future>(backends: Arc<Backends>, request: F) -> F::Output {
        let payer = Self {
            backends,
            app: OnceLock::new(),
            began: Instant::now(),
            is_batch: AtomicBool::new(false),
            last_cost: AtomicU32::new(0),
        };
        PAYER.scope(Arc::new(payer), request).await
    }

    /// Names the app that pays for the current request, once its key is checked.
    pub(crate) fn set_app(app: &str) {
        PAYER
            .try_with(|it| drop(it.app.set(app.to_owned())))
            .unwrap_or_default();
    }

    /// Makes the current request wait longer, and leave half of the app's burst to its users.
    pub(crate) fn set_batch() {
        PAYER
            .try_with(|it| it.is_batch.store(true, Relaxed))
            .unwrap_or_default();
    }

    fn app(&self) -> &str {
        self.app.get().map_or("", String::as_str)
    }
}

impl Bill {
    /// Charges a request to the current payer, if there is one. If `may_wait`, it first waits for the app's limits.
    pub(super) async fn open(request: &Request, may_wait: bool) -> Result<Option<Self>, Refusal> {
        let Some(payer) = PAYER
            .try_with(Arc::clone)
            .ok()
            .filter(|it| it.app.get().is_some())
        else {
            return Ok(None);
        };
        let (price, is_batch) = (Price::of(request), payer.is_batch.load(Relaxed));
        let end = payer.began + DEADLINE;
        if price.class == Class::Adds && Instant::now() >= end {
            let late =
                "the server was too busy to reach this part of the request: repeat the request";
            return Err(Refusal::new(Code::Overloaded, late));
        }
        let until = end.min(Instant::now() + if is_batch { MAX_BATCH_WAIT } else { MAX_WAIT });
        while let Err(mut refusal) =
            payer
                .backends
                .passes(payer.app(), price.class, is_batch, clock::mono_ms())
        {
            let wait = Duration::from_millis(refusal.retry_after_ms.unwrap_or(1).into());
            if !may_wait || Instant::now() + wait > until {
                // A 429 promises that the request has changed nothing.
                if payer.last_cost.load(Relaxed) > 0 {
                    refusal.code = Code::Overloaded;
                }
                return Err(refusal);
            }
            sleep(wait).await;
        }
        let mut charged = price.in_advance();
        if is_write(price.class) {
            charged = charged.max(payer.last_cost.load(Relaxed));
            payer.last_cost.fetch_max(1, Relaxed);
        }
        let (backends, now_ms) = (&payer.backends, clock::mono_ms());
        backends.settle(payer.app(), is_write(price.class), now_ms, 0, charged);
        Ok(Some(Self {
            payer,
            price,
            charged,
        }))
    }

    /// Settles the difference to the real cost. A request without an answer keeps its advance charge.
    pub(super) fn settle(self, answer: &ToSession) {
        let (cost, payer) = (self.price.with_answer(answer), &self.payer);
        let is_write = is_write(self.price.class);
        if is_write {
            payer.last_cost.store(cost, Relaxed);
        }
        payer
            .backends
            .settle(payer.app(), is_write, clock::mono_ms(), self.charged, cost);
    }
}

const fn is_write(class: Class) -> bool {
    matches!(class, Class::Adds | Class::Removes)
}
