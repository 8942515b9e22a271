//! What the peers say about their clients, for spreading clients over the nodes.

use chat_proto::ids::NodeId;
use chatd_core::rpc::peer::SessionCount;

use super::{Peers, lock};

impl Peers {
    /// Records a peer's report of its sessions.
    pub(super) fn counted(&self, node: NodeId, count: SessionCount) {
        if let Some(link) = self.link(node) {
            lock(&link).sessions = Some(count);
        }
    }

    /// The last report of each peer that has sent one since the previous call.
    #[must_use]
    pub fn take_session_counts(&self) -> Vec<(NodeId, SessionCount)> {
        let links = self.links.load();
        let reports = links.iter();
        let reports = reports.filter_map(|(node, link)| Some((*node, lock(link).sessions.take()?)));
        reports.collect()
    }

    /// Where clients reach a peer. It is empty if the peer has no address of its own.
    #[must_use]
    pub fn client_address(&self, node: NodeId) -> String {
        let link = self.link(node);
        link.map_or_else(String::new, |link| lock(&link).clients.clone())
    }
}
