//! Reads the topology, and carries a change from any node to the leader of shard 0.

use std::{sync::Arc, time::Duration};

use chatd_core::base::level::Feature;
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::replication::topology::Topology;
use chatd_core::replication::topology::change::{Refusal, TopologyChange};
use chatd_core::runtime::TopologyOutcome;
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use super::sync::TopologySync;
use crate::peer::membership::encoding::Encoded;
use crate::peer::membership::{Refused, refused};
use crate::peer::status::fan_out;
use crate::shards::Shards;

/// The timeout of a change. Together with the local write, it stays below the admin port's request timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the leader waits for a commit before it answers. It stays below the timeout between nodes.
const LEADER_WAIT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The topology of a running member. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct TopologyHandle(Arc<TopologySync>);

/// Why a change of the topology was not made.
#[derive(Debug)]
pub(crate) enum ChangeError {
    /// The change does not fit the topology.
    Refused(Refusal),
    /// The cluster is not finalized, or a node did not answer.
    Failed(Refused),
}

impl From<Refusal> for ChangeError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Refused> for ChangeError {
    fn from(refused: Refused) -> Self {
        Self::Failed(refused)
    }
}

/// The body of `POST /topology` between nodes.
pub(in crate::peer) type Request = Encoded<TopologyChange>;

/// The answer to a [`Request`]. The variants with a text are those of [`Refusal`].
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::peer) enum Reply {
    Committed(Encoded<Topology>),
    Invalid(String),
    UnknownNode(String),
    Stale(String),
    Conflict(String),
    /// The change is not committed yet, or the node does not lead shard 0.
    Retry,
}

impl TopologyHandle {
    pub(crate) const fn new(sync: Arc<TopologySync>) -> Self {
        Self(sync)
    }

    /// The newest topology that is durable on this node.
    pub(crate) fn current(&self) -> Arc<Topology> {
        self.0.membership().topology()
    }

    /// Yields each topology that this node adopts.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Topology>> {
        self.0.membership().watch_topology()
    }

    /// Fails unless the cluster is finalized, which every change requires.
    pub(crate) fn check_finalized(&self) -> Result<(), Refused> {
        if self.0.shards().peers().level().has(Feature::Membership) {
            return Ok(());
        }
        let text = "the members and the placement can change only in a finalized cluster: upgrade \
                    all nodes, then run `chatctl cluster finalize`";
        Err(refused(StatusCode::CONFLICT, text.into()))
    }

    /// Commits a change and returns the resulting topology, which this node then has too. An empty
    /// change only reads the topology from the leader.
    pub(crate) async fn change(
        &self,
        change: TopologyChange,
    ) -> Result<Arc<Topology>, ChangeError> {
        self.check_finalized()?;
        let request = Encoded(Arc::new(change));
        let decided = async {
            loop {
                match self.at_leader(&request).await {
                    Reply::Committed(Encoded(topology)) => return Ok(topology),
                    Reply::Invalid(text) => return Err(Refusal::Invalid(text)),
                    Reply::UnknownNode(text) => return Err(Refusal::UnknownNode(text)),
                    Reply::Stale(text) => return Err(Refusal::Stale(text)),
                    Reply::Conflict(text) => return Err(Refusal::Conflict(text)),
                    Reply::Retry => sleep(RETRY_INTERVAL).await,
                }
            }
        };
        let topology = timeout(COMMIT_TIMEOUT, decided).await.map_err(|_| {
            let text = format!(
                "shard 0 did not answer within {COMMIT_TIMEOUT:?}, and the change may still take \
                 effect: check `chatctl cluster status`, then repeat the request"
            );
            refused(StatusCode::SERVICE_UNAVAILABLE, text)
        })??;
        self.0.adopt(Arc::clone(&topology)).await;
        Ok(topology)
    }

    /// Like [`Self::change`], but returns `None` if the placement is no longer at the expected revision.
    pub(crate) async fn change_unless_stale(
        &self,
        change: TopologyChange,
    ) -> Result<Option<Arc<Topology>>, ChangeError> {
        match self.change(change).await {
            Err(ChangeError::Refused(Refusal::Stale(_))) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn at_leader(&self, request: &Request) -> Reply {
        let (membership, shards) = (self.0.membership(), self.0.shards());
        let Some(leader) = shards.peers().leader_elsewhere(SYSTEM) else {
            return here(shards, request.clone()).await;
        };
        let Some(member) = membership.member(leader) else {
            return Reply::Retry;
        };
        let body = serde_json::to_vec(request).expect("a string is valid JSON");
        let reply = fan_out::request(membership, &member, Method::POST, "/topology", &body).await;
        reply.unwrap_or(Reply::Retry)
    }
}

/// Hands a request to this node's replica of shard 0.
pub(in crate::peer) async fn here(shards: &Shards, Encoded(change): Request) -> Reply {
    let deadline = Instant::now() + LEADER_WAIT;
    loop {
        let (shards, change) = (shards.clone(), Arc::clone(&change));
        let outcome = spawn_blocking(move || shards.change_topology(change)).await;
        return match outcome.ok().flatten() {
            Some(TopologyOutcome::Committed(topology)) => Reply::Committed(Encoded(topology)),
            Some(TopologyOutcome::Refused(refusal)) => match refusal {
                Refusal::Invalid(text) => Reply::Invalid(text),
                Refusal::UnknownNode(text) => Reply::UnknownNode(text),
                Refusal::Stale(text) => Reply::Stale(text),
                Refusal::Conflict(text) => Reply::Conflict(text),
            },
            Some(TopologyOutcome::Pending) if Instant::now() < deadline => {
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            _ => Reply::Retry,
        };
    }
}
