//! The peer handshake, which opens every link and names the sender and the intended receiver. It
//! compares node IDs, because several nodes may share a certificate and an address may pass to
//! another node.

use chat_node::fencing::Process;
use chat_proto::ids::NodeId;

/// The size of an encoded handshake.
pub(in crate::peer) const BYTES: usize = 48;

/// The first message on a link. It identifies the cluster, both nodes and the sender's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::peer) struct Handshake {
    pub(in crate::peer) cluster: u64,
    pub(in crate::peer) from: NodeId,
    pub(in crate::peer) to: NodeId,
    pub(in crate::peer) process: Process,
}

/// The one-byte answer to a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::peer) enum Answer {
    /// The handshake is accepted. The receiver's boot nonce follows.
    Welcome = 1,
    /// The receiver is awaiting bootstrap.
    Joining = 2,
    /// The receiver has joined the cluster and is still starting.
    Starting = 3,
    /// The receiver is not the intended node, or the sender is not a member.
    UnknownPeer = 4,
    /// The sender's WAL position or start count is lower than the receiver has recorded.
    Lost = 5,
    /// Another process with the sender's node ID is connected.
    Twice = 6,
    /// The receiver belongs to another cluster.
    OtherCluster = 7,
    /// The sender was registered with another certificate name.
    OtherName = 8,
    /// The sender was removed from the cluster or replaced.
    Removed = 9,
}

impl Handshake {
    pub(in crate::peer) fn encode(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let words = [
            self.cluster,
            self.from.0,
            self.to.0,
            self.process.nonce,
            self.process.log_end,
            self.process.start,
        ];
        for (place, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        bytes
    }

    pub(in crate::peer) fn decode(bytes: &[u8; BYTES]) -> Self {
        let word =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        Self {
            cluster: word(0),
            from: NodeId(word(8)),
            to: NodeId(word(16)),
            process: Process {
                nonce: word(24),
                log_end: word(32),
                start: word(40),
            },
        }
    }
}

impl Answer {
    /// The cause and the fix, from the sender's side, if this answer is a rejection.
    pub(in crate::peer) const fn refusal(self) -> Option<&'static str> {
        Some(match self {
            Self::Welcome | Self::Joining | Self::Starting => return None,
            Self::UnknownPeer => {
                "it is not a member of the cluster, or it dialled the wrong node: check peer.advertise \
                 on each node"
            }
            Self::Lost => {
                "its data directory is stale: it was rolled back to an older copy, or its disk lost \
                 writes. Stop the node and put back its latest data directory, or replace it with \
                 `chatctl cluster replace`"
            }
            Self::Twice => {
                "another process with its node ID is connected. If two processes run on copies of \
                 one data directory, stop the copy. After a machine crash this clears within seconds"
            }
            Self::OtherCluster => {
                "it belongs to another cluster: check its data directory, and peer.advertise on each node"
            }
            Self::OtherName => {
                "its certificate has another name than the one registered for its node ID: give it \
                 its own certificate and data directory"
            }
            Self::Removed => {
                "it was removed from the cluster: stop it, or start it with a new data directory \
                 and add it with `chatctl cluster add`. Keep the old directory until the cluster is \
                 healthy and lacks no messages or files"
            }
        })
    }

    pub(in crate::peer) fn decode(byte: u8) -> Option<Self> {
        let all = [
            Self::Welcome,
            Self::Joining,
            Self::Starting,
            Self::UnknownPeer,
            Self::Lost,
            Self::Twice,
            Self::OtherCluster,
            Self::OtherName,
            Self::Removed,
        ];
        all.into_iter().find(|answer| *answer as u8 == byte)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handshake_is_read_as_it_was_written() {
        let handshake = Handshake {
            cluster: 1 << 63 | 5,
            from: NodeId(6),
            to: NodeId(7 << 40),
            process: Process {
                nonce: 9,
                start: 3,
                log_end: 8,
            },
        };
        assert_eq!(Handshake::decode(&handshake.encode()), handshake);
        assert_eq!(Answer::decode(Answer::Joining as u8), Some(Answer::Joining));
        assert_eq!(Answer::decode(0), None);
    }
}
