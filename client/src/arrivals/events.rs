//! The application's end of the buffer.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use super::{Arrivals, Incoming, length};
use crate::{EventDetails, Extras};

/// The ordered stream of everything that arrives from the server. Each client has one.
///
/// If the application stops reading, the server holds events back, and after 30 s it closes the
/// connection, which the client then resumes. An application that only sends can drop this value.
pub struct Events {
    arrivals: Arc<Arrivals>,
    one: Vec<Incoming>,
}

impl Events {
    pub(crate) fn new(arrivals: Arc<Arrivals>) -> Self {
        Self {
            arrivals,
            one: Vec::with_capacity(1),
        }
    }

    /// Waits for the next item. Returns `None` after [`Incoming::Closed`]. This is cancel safe.
    pub async fn recv(&mut self) -> Option<Incoming> {
        Some(self.recv_with_details().await?.0)
    }

    /// Like [`Events::recv`], with a message's thread or an operation's pin. The details of other items are empty.
    pub async fn recv_with_details(&mut self) -> Option<(Incoming, EventDetails)> {
        let (item, details, _) = self.recv_with_extras().await?;
        Some((item, details))
    }

    /// Like [`Events::recv_with_details`], with the app's own fields, further files or a group's picture.
    pub async fn recv_with_extras(&mut self) -> Option<(Incoming, EventDetails, Extras)> {
        let mut details = Default::default();
        poll_fn(|cx| poll_take(&self.arrivals, cx, &mut self.one, &mut details, 1)).await;
        Some((self.one.pop()?, details.0, details.1))
    }

    /// Waits for at least one item, appends up to `most` to `out`, and returns their number. Returns
    /// 0 after [`Incoming::Closed`].
    pub async fn recv_many(&mut self, out: &mut Vec<Incoming>, most: usize) -> usize {
        let before = out.len();
        let mut unused = Default::default();
        poll_fn(|cx| poll_take(&self.arrivals, cx, out, &mut unused, most.max(1))).await;
        out.len() - before
    }

    /// Returns the next item if one is waiting.
    pub fn try_recv(&mut self) -> Option<Incoming> {
        self.arrivals
            .take(&mut self.one, &mut Default::default(), 1);
        self.one.pop()
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let mut waiting = self.arrivals.lock();
        waiting.unwanted = true;
        let dropped = length(waiting.events());
        waiting.taken = waiting.taken.saturating_add(dropped);
        waiting.ordered.clear();
        waiting.receipts.clear();
        waiting.receipt_order.clear();
        waiting.signals.clear();
        drop(waiting);
        self.arrivals.hurry();
    }
}

fn poll_take(
    arrivals: &Arrivals,
    cx: &Context<'_>,
    out: &mut Vec<Incoming>,
    details: &mut (EventDetails, Extras),
    most: usize,
) -> Poll<()> {
    let before = out.len();
    if !arrivals.take(out, details, most) || out.len() > before {
        return Poll::Ready(());
    }
    arrivals.consumer.register(cx.waker());
    // An item may have arrived between the check and the registration of the waker.
    if !arrivals.take(out, details, most) || out.len() > before {
        return Poll::Ready(());
    }
    Poll::Pending
}
