//! Serves segments to peers that repair their replicas.

use std::collections::{BTreeMap, VecDeque};

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::rpc::peer::RepairMessage;
use logstore::{
    shard::Shard,
    snapshot::{Snapshot, Wanted},
};

use super::disk::{DiskJob, Work};

/// Offered files stay on disk until the peer has asked for nothing for this long.
const OFFER_LIFETIME_MS: u64 = 20_000;

struct Offer {
    request: u64,
    source: Snapshot,
    expires_ms: u64,
    /// The piece that waits to be read.
    wanted: Option<Wanted>,
}

/// The open offers, at most one per shard and peer.
#[derive(Default)]
pub(super) struct Sources {
    offers: BTreeMap<(ShardId, NodeId), Offer>,
    /// The offers with a waiting piece, in the order of the requests.
    waiting: VecDeque<(ShardId, NodeId)>,
}

impl Sources {
    /// Handles an `Ask` or a `Want`, and returns the answer if it needs no read.
    pub(super) fn receive(
        &mut self,
        now_ms: u64,
        key: (ShardId, NodeId),
        shard: &Shard,
        message: &RepairMessage,
    ) -> Option<RepairMessage> {
        let expires_ms = now_ms + OFFER_LIFETIME_MS;
        match *message {
            RepairMessage::Ask {
                request,
                segment,
                digest,
            } => {
                // A repeated request gets the same list, because the peer may have the first answer.
                if self.offers.get(&key).is_none_or(|it| it.request != request) {
                    let Some(source) = shard.repair_source(segment, digest) else {
                        return Some(RepairMessage::Unavailable { request });
                    };
                    let offer = Offer {
                        request,
                        source,
                        expires_ms,
                        wanted: None,
                    };
                    self.offers.insert(key, offer);
                }
                let list = self.offers[&key].source.list().encode().into();
                Some(RepairMessage::Offer { request, list })
            }
            RepairMessage::Want {
                request,
                segment,
                offset,
            } => {
                let Some(offer) = self.offers.get_mut(&key).filter(|it| it.request == request)
                else {
                    return Some(RepairMessage::Unavailable { request });
                };
                offer.expires_ms = expires_ms;
                offer.wanted = Some(Wanted { segment, offset });
                if !self.waiting.contains(&key) {
                    self.waiting.push_back(key);
                }
                None
            }
            _ => None,
        }
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.offers.retain(|_, offer| now_ms < offer.expires_ms);
    }

    pub(super) fn next_job(&mut self) -> Option<DiskJob> {
        while let Some(key @ (shard, to)) = self.waiting.pop_front() {
            if let Some(offer) = self.offers.get_mut(&key)
                && let Some(wanted) = offer.wanted.take()
            {
                let work = Work::Read {
                    to,
                    request: offer.request,
                    source: offer.source.clone(),
                    wanted,
                };
                return Some(DiskJob { shard, work });
            }
        }
        None
    }
}
