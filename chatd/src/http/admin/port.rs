//! Accepts the connections of the admin port and of the server API, whose number is bounded before any token is checked.
//!
//! Three quarters of them may stay open between requests, and the responses on the others announce the close. A full
//! port therefore never has to close a pooled connection, whose next request could cross the close. It evicts only a
//! connection that makes no progress, so that silent ones cannot lock out a health probe. Further connections wait in
//! the kernel's backlog.

mod activity;
mod body;
mod connection;
mod profile;

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::Router;
use tokio::{net::TcpListener, sync::Semaphore, task::AbortHandle, time::timeout};
use tokio_rustls::TlsAcceptor;

use self::activity::Activity;
use self::connection::Port;
use crate::telemetry::metrics::{Metrics, Reason};
use crate::telemetry::refusals::causes;

pub(crate) use profile::{ADMIN, Authenticated, CONNECTIONS, Caller, Profile};

/// The pause after `accept` fails, and between two searches for a connection to evict.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An open connection.
struct Open {
    number: u64,
    activity: Arc<Activity>,
    task: AbortHandle,
}

/// Accepts and serves connections forever.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    router: Router,
    profile: Profile,
    head_bytes: usize,
    metrics: Arc<Metrics>,
) {
    let places = Arc::new(Semaphore::new(profile.connections));
    let open: Arc<Mutex<VecDeque<Open>>> = Arc::default();
    let port = Arc::new(Port {
        tls,
        router,
        profile,
        head_bytes,
        pool: Arc::new(Semaphore::new(profile.connections / 4 * 3)),
        bodies: metrics.memory.part("request_bodies"),
    });
    let mut number = 0;
    loop {
        let (stream, source) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                metrics.refusals.record(&causes::ACCEPT_FAILED, None, error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let place = loop {
            if places.available_permits() == 0 && evict(&open, profile.patience) {
                let reason = Reason {
                    reason: profile.name,
                };
                metrics.connections_refused.get_or_create(&reason).inc();
            }
            if let Ok(place) = timeout(ACCEPT_PAUSE, Arc::clone(&places).acquire_owned()).await {
                break place;
            }
        };
        number += 1;
        let activity = Activity::new();
        let leaves = Leaves {
            number,
            open: Arc::clone(&open),
        };
        let port = Arc::clone(&port);
        let own = Arc::clone(&activity);
        let metrics = Arc::clone(&metrics);
        // The lock keeps the task from removing its entry before that is added.
        let mut entered = lock(&open);
        let task = tokio::spawn(async move {
            let _leaves = (leaves, place);
            if let Err(error) = port.serve(stream, &own).await {
                tracing::debug!(%error, "a connection to the admin port has ended");
                let of_http = error.get_ref().and_then(|inner| inner.downcast_ref());
                if of_http.is_some_and(hyper::Error::is_parse_too_large) {
                    let detail = "the headers of a request to the admin port are too large";
                    let cause = &causes::ADMIN_HEADER_SIZE;
                    metrics.refusals.record(cause, Some(source.ip()), detail);
                }
            }
        });
        entered.push_back(Open {
            number,
            activity,
            task: task.abort_handle(),
        });
    }
}

/// Closes the oldest connection that makes no progress.
fn evict(open: &Mutex<VecDeque<Open>>, patience: Duration) -> bool {
    let mut open = lock(open);
    let Some(place) = open
        .iter()
        .position(|it| it.activity.is_evictable(patience))
    else {
        return false;
    };
    if let Some(oldest) = open.remove(place) {
        oldest.task.abort();
    }
    true
}

fn lock(open: &Mutex<VecDeque<Open>>) -> MutexGuard<'_, VecDeque<Open>> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes a connection off the list when its task is dropped.
struct Leaves {
    number: u64,
    open: Arc<Mutex<VecDeque<Open>>>,
}

impl Drop for Leaves {
    fn drop(&mut self) {
        lock(&self.open).retain(|open| open.number != self.number);
    }
}

#[cfg(test)]
mod tests;
