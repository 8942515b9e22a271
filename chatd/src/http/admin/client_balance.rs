//! Reports this node's sessions to its peers, and redirects the clients that [`Balancer`] chooses.

use std::{sync::Arc, time::Duration};

use chatd_core::rpc::peer::{SessionCount, ToNode};

use super::readiness::Probe;
use super::state::Admin;
use crate::base::clock;
use crate::edge::balance::{Balancer, INTERVAL_MS};
use crate::shards::Shards;

/// Runs until the node exits. `per_second` is `edge.rebalance_per_second`.
pub(crate) async fn run(admin: Arc<Admin>, shards: Shards, per_second: u32) {
    let peers = shards.peers();
    let sessions = &admin.parts.sessions;
    let mut balancer = Balancer::new(per_second);
    let mut accepting_since = None;
    let mut was_redirecting = false;
    while peers.has_others() {
        tokio::time::sleep(Duration::from_millis(INTERVAL_MS)).await;
        // A node attracts clients once it has caught up. A later election must not look like a return.
        let probe = accepting_since.map_or(Probe::Strict, |_| Probe::Clients);
        let status = admin.status().await;
        let accepts = status.is_some_and(|status| admin.problems(probe, &status).is_empty());
        accepting_since = accepts.then(|| accepting_since.unwrap_or(clock::system().unix_ms));
        let own = accepting_since.map(|since_unix_ms| SessionCount {
            sessions: sessions.len() as u64,
            since_unix_ms,
        });
        if let Some(own) = own {
            peers.broadcast(&ToNode::Sessions(own));
        }
        let count = own.map(|it| it.sessions);
        let reports = peers.take_session_counts();
        let destinations = balancer.step(clock::mono_ms(), count, &reports);
        let redirected = sessions.redirect(&destinations);
        admin.parts.metrics.clients_redirected.inc_by(redirected);
        if redirected > 0 && !was_redirecting {
            tracing::info!(
                sessions = count,
                "redirecting clients to a node that has returned or joined"
            );
        }
        was_redirecting = redirected > 0;
    }
}
