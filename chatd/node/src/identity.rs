//! A replica's identity in the WAL: its Raft id and its shard's initial voters. The identity is written
//! when the replica is created, and is never derived again.

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use chat_proto::ids::{NodeId, ReplicaId, mix64};
use chatd_core::replication::topology::placement::PlacedReplica;
use logstore::replicas::ReplicaKey;

/// A flag in the voter count which says that each voter is followed by its node id.
const WITH_NODES: u32 = 1 << 31;

/// A replica's Raft id and the voters of its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Fresh for every placement, on whatever node, and never used again.
    pub(crate) id: ReplicaId,
    /// The same on every replica of the shard. In the log's record they are those of its first
    /// position, and hold until the shard has a row for its placement. A replica that joins later has
    /// none.
    pub(crate) voters: Vec<PlacedReplica>,
}

impl Identity {
    /// The identity of a new shard's only replica. `seed` is random for each start.
    pub(crate) fn drawn(seed: u64, node: NodeId, key: ReplicaKey) -> Self {
        let replica = u64::from(key.shard) << 32 | u64::from(key.replica);
        let id = mix64(mix64(mix64(seed) ^ node.0).wrapping_add(replica));
        Self::alone(node, id)
    }

    /// The identity of a replica whose WAL stores none. Its votes were cast under this id.
    pub(crate) fn of_nameless(node: NodeId, key: ReplicaKey) -> Self {
        Self::alone(node, mix64(node.0 ^ u64::from(key.replica)))
    }

    /// Raft does not accept the id 0.
    fn alone(node: NodeId, id: u64) -> Self {
        let (replica, node) = (id.max(1), node.0);
        Self {
            id: ReplicaId(replica),
            voters: vec![PlacedReplica { replica, node }],
        }
    }

    /// `id u64 · 2³¹ + n u32 · n × (id u64 · node u64)`, little-endian.
    pub(crate) fn encode(&self) -> Bytes {
        let mut name = BytesMut::with_capacity(12 + 16 * self.voters.len());
        name.put_u64_le(self.id.0);
        let count = u32::try_from(self.voters.len()).expect("a few");
        name.put_u32_le(count | WITH_NODES);
        for voter in &self.voters {
            name.put_u64_le(voter.replica);
            name.put_u64_le(voter.node);
        }
        name.freeze()
    }

    /// Returns `None` for malformed bytes. An identity without node ids belongs to a sole voter on this
    /// node.
    pub(crate) fn decode(mut name: &[u8], node: NodeId) -> Option<Self> {
        let id = ReplicaId(name.try_get_u64_le().ok()?);
        let count = name.try_get_u32_le().ok()?;
        let has_nodes = count & WITH_NODES != 0;
        let voters = count & !WITH_NODES;
        let bytes = if has_nodes { 16 } else { 8 };
        let is_whole = name.len() as u64 == bytes * u64::from(voters);
        let mut placed = || PlacedReplica {
            replica: name.get_u64_le(),
            node: if has_nodes { name.get_u64_le() } else { node.0 },
        };
        is_whole.then(|| Self {
            id,
            voters: (0..voters).map(|_| placed()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ReplicaKey = ReplicaKey {
        shard: 3,
        replica: 7,
    };

    #[test]
    fn a_name_is_read_as_it_was_written_and_nothing_else_is_one() {
        let node = NodeId(2);
        let mut name = Identity::drawn(1, node, KEY);
        name.voters.push(PlacedReplica {
            replica: 9,
            node: 3,
        });
        let bytes = name.encode();
        assert_eq!(Identity::decode(&bytes, node), Some(name));
        for len in 0..bytes.len() {
            assert_eq!(Identity::decode(&bytes[..len], node), None, "{len} bytes");
        }
        assert_eq!(Identity::decode(&[&bytes[..], b"x"].concat(), node), None);
    }

    #[test]
    fn a_name_without_nodes_is_of_this_one() {
        let name = [
            &9_u64.to_le_bytes()[..],
            &1_u32.to_le_bytes(),
            &9_u64.to_le_bytes(),
        ];
        let node = NodeId(2);
        let alone = Identity::alone(node, 9);
        assert_eq!(Identity::decode(&name.concat(), node), Some(alone));
    }

    /// The rule for directories without stored identities gives node 1's second replica the id of node 2's
    /// first.
    #[test]
    fn replicas_of_two_nodes_have_different_ids() {
        let key = |replica| ReplicaKey { shard: 1, replica };
        let old = |node, replica| Identity::of_nameless(NodeId(node), key(replica)).id;
        assert_eq!(old(1, 2), old(2, 1));
        let mut drawn = std::collections::BTreeSet::new();
        for node in 1..20 {
            for replica in 1..20 {
                drawn.insert(Identity::drawn(5, NodeId(node), key(replica)).id);
            }
        }
        assert_eq!(drawn.len(), 19 * 19);
    }
}
