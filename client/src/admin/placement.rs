//! The admin routes that change the members of a cluster, the placement of its shards and its settings.

use chat_admin::{
    AddNodeRequest, ClusterSettings, DecommissionRequest, Moves, Placement, PlacementChange,
    PlacementRequest, PreviewRequest, RebalanceRequest, SPLIT_PATH, SplitChange, SplitRequest,
    SplitStatus,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Admin, AdminError, typed::json};

const PLACEMENT: &str = "/v1/placement";
const SETTINGS: &str = "/v1/settings";
const MOVES: &str = "/v1/moves";

impl Admin {
    /// Returns the members and the placement, as this node has cached them.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 on a standalone node.
    pub async fn placement(&self) -> Result<Placement, AdminError> {
        self.call("GET", PLACEMENT, "").await
    }

    /// Returns the placement once it is newer than this revision, or after 5 s.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 on a standalone node.
    pub async fn placement_after(&self, topology_revision: u64) -> Result<Placement, AdminError> {
        self.call("GET", &format!("{PLACEMENT}?after={topology_revision}"), "")
            .await
    }

    /// Returns the number of shards and the progress of a split, as this node has cached them.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 on a standalone node.
    pub async fn split_status(&self) -> Result<SplitStatus, AdminError> {
        self.call("GET", SPLIT_PATH, "").await
    }

    /// Starts to double the shards until they reach a number, or cancels the remaining doublings.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 if no split reaches the number, and 409, 502 or 507 if the cluster cannot split now.
    pub async fn split(&self, request: &SplitRequest) -> Result<SplitChange, AdminError> {
        self.call("POST", SPLIT_PATH, &json(request)).await
    }

    /// Sets the desired placement of shards.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 for a stale revision, 404 for an unknown node, and 507 if a
    /// target lacks disk space.
    pub async fn set_placement(
        &self,
        request: &PlacementRequest,
    ) -> Result<PlacementChange, AdminError> {
        self.call("PUT", PLACEMENT, &json(request)).await
    }

    /// Admits a waiting node, or replaces a member with it. Repeating the call succeeds.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if the change is not safe, and 502 if the node does not answer.
    pub async fn add_node(&self, request: &AddNodeRequest) -> Result<PlacementChange, AdminError> {
        self.call("POST", "/v1/nodes", &json(request)).await
    }

    /// Plans a balanced placement and starts its moves.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 507 if a target lacks disk space.
    pub async fn rebalance(
        &self,
        request: &RebalanceRequest,
    ) -> Result<PlacementChange, AdminError> {
        self.call("POST", "/v1/rebalance", &json(request)).await
    }

    /// Returns the moves that would follow from admitting waiting nodes and rebalancing.
    ///
    /// # Errors
    /// [`AdminError`], as for [`Self::add_node`].
    pub async fn preview(&self, request: &PreviewRequest) -> Result<PlacementChange, AdminError> {
        self.call("POST", "/v1/rebalance/preview", &json(request))
            .await
    }

    /// Starts to move all replicas off a member. Repeating the call succeeds.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if too few nodes would remain, and 507 if they lack disk space.
    pub async fn decommission(
        &self,
        node: &str,
        request: &DecommissionRequest,
    ) -> Result<PlacementChange, AdminError> {
        self.call("POST", &decommission(node), &json(request)).await
    }

    /// Keeps a member that is being decommissioned. A rebalance then moves replicas back to it.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 404 for an unknown node.
    pub async fn cancel_decommission(&self, node: &str) -> Result<PlacementChange, AdminError> {
        self.call("DELETE", &decommission(node), "").await
    }

    /// Removes a member that holds no replicas. Its ID can never join again.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 while a placement names the node.
    pub async fn remove_node(&self, node: &str) -> Result<PlacementChange, AdminError> {
        self.call("DELETE", &member(node), "").await
    }

    /// Returns the unfinished moves and their progress.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 on a standalone node.
    pub async fn moves(&self) -> Result<Moves, AdminError> {
        self.call("GET", MOVES, "").await
    }

    /// Cancels all decommissions, and all moves except those that restore a lost replica.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn cancel_moves(&self) -> Result<PlacementChange, AdminError> {
        self.call("DELETE", MOVES, "").await
    }

    /// Returns the settings of the whole cluster.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if the cluster is not finalized.
    pub async fn settings(&self) -> Result<ClusterSettings, AdminError> {
        self.call("GET", SETTINGS, "").await
    }

    /// Changes the settings that are not `None`, and returns all of them.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 for a value out of range.
    pub async fn set_settings(
        &self,
        change: &ClusterSettings,
    ) -> Result<ClusterSettings, AdminError> {
        self.call("PATCH", SETTINGS, &json(change)).await
    }
}

/// The path of a member. Everything but letters and digits is escaped, so the ID stays one segment.
fn member(node: &str) -> String {
    format!("/v1/nodes/{}", utf8_percent_encode(node, NON_ALPHANUMERIC))
}

fn decommission(node: &str) -> String {
    format!("{}/decommission", member(node))
}
