//! The Raft messages between replicas of a shard, and their encoding.

use std::fmt;

use bytes::{Bytes, BytesMut};
use chat_proto::ids::{NodeId, ReplicaId};
use raft::eraftpb::{Entry, Message, MessageType};

use super::raft_storage;
use crate::base::codec::{Codec, codec_struct, put_length};
use crate::replication::store::LogEntry;

/// A Raft message with the sender's status attached. It may be lost, duplicated or reordered.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage {
    raft: Message,
    pub(super) sender_status: SenderStatus,
    /// The node over whose link the message has arrived. This is not encoded.
    pub(super) via: Option<NodeId>,
}

/// The sender's status, which is piggybacked on every Raft message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SenderStatus {
    /// The highest log index that the sender knows all members to have.
    pub(super) everywhere: u64,
    /// The sender's commit index. Raft's heartbeats cap it at what the receiver has.
    pub(super) committed: u64,
    /// Whether the sender declines leadership, because its node is unfit or it has too much to apply.
    pub(super) declines: bool,
}

/// An acknowledgement or a vote, which must be durable at the sender before it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableReply {
    /// The sender's log has all entries up to this log index, the last of which is of this term or an older one.
    Has {
        /// The log index.
        position: u64,
        /// The sender's current term.
        term: u64,
    },
    /// The sender votes for nobody else in this term.
    Votes {
        /// The term of the election.
        term: u64,
        /// The replica that gets the vote.
        candidate: ReplicaId,
    },
}

impl PeerMessage {
    pub(super) const fn new(raft: Message, sender_status: SenderStatus) -> Self {
        Self {
            raft,
            sender_status,
            via: None,
        }
    }

    /// Records the sender's node, so that a sender outside the known configuration gets an answer.
    pub const fn set_via(&mut self, node: NodeId) {
        self.via = Some(node);
    }

    pub(super) fn into_raft(self) -> Message {
        self.raft
    }

    /// The sender.
    #[must_use]
    pub const fn from(&self) -> ReplicaId {
        ReplicaId(self.raft.from)
    }

    /// The receiver.
    #[must_use]
    pub const fn to(&self) -> ReplicaId {
        ReplicaId(self.raft.to)
    }

    /// The sender's commit index. A heartbeat caps it at what the receiver is known to have.
    pub(super) const fn commit(&self) -> u64 {
        self.raft.commit
    }

    pub(super) fn kind(&self) -> MessageType {
        self.raft.get_msg_type()
    }

    /// What must be durable at the sender, if this is an acknowledgement or a vote.
    #[must_use]
    pub fn promise(&self) -> Option<DurableReply> {
        let term = self.raft.term;
        match self.raft.get_msg_type() {
            MessageType::MsgAppendResponse if !self.raft.reject => Some(DurableReply::Has {
                position: self.raft.index,
                term,
            }),
            MessageType::MsgRequestVoteResponse if !self.raft.reject => Some(DurableReply::Votes {
                term,
                candidate: self.to(),
            }),
            _ => None,
        }
    }

    /// Whether this message tells the receiver to take over the leadership.
    #[must_use]
    pub fn hands_over(&self) -> bool {
        self.raft.get_msg_type() == MessageType::MsgTimeoutNow
    }

    /// Whether the message is an append, with or without entries.
    #[must_use]
    pub fn is_append(&self) -> bool {
        self.raft.get_msg_type() == MessageType::MsgAppend
    }

    /// The log index after which its entries go, if it is an append.
    #[must_use]
    pub fn appends_after(&self) -> Option<u64> {
        self.is_append().then_some(self.raft.index)
    }

    /// Whether the message carries entries.
    #[must_use]
    pub fn has_entries(&self) -> bool {
        !self.raft.entries.is_empty()
    }

    /// The payloads of the entries that the message carries.
    pub(crate) fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        self.raft.entries.iter().map(|entry| &*entry.data)
    }

    /// Keeps only the first `entries` entries. The acknowledgement tells the leader how many were
    /// taken.
    pub(crate) fn keep(&mut self, entries: usize) {
        self.raft.entries.truncate(entries);
    }

    /// Whether this heartbeat commits beyond the end of the log, which means that acknowledged entries
    /// were lost. Raft would panic on it.
    pub(super) fn commits_past_log(&self, term: u64, last: u64) -> bool {
        let heartbeat = self.raft.get_msg_type() == MessageType::MsgHeartbeat;
        heartbeat && self.raft.term >= term && self.raft.commit > last
    }

    /// Whether this kind of message is sent between replicas. Proposals and snapshots take other paths.
    pub(crate) fn is_for_peers(&self) -> bool {
        kind_number(self.raft.get_msg_type()).is_some()
    }
}

/// Formats the message on one line, without payloads.
impl fmt::Display for PeerMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.kind())?;
        let numbers = [
            ("term", self.raft.term),
            ("position", self.raft.index),
            ("entries", self.raft.entries.len() as u64),
            ("commit", self.raft.commit),
        ];
        for (name, number) in numbers.iter().filter(|(_, number)| *number > 0) {
            write!(f, ", {name} {number}")?;
        }
        let flags = [
            (", rejected", self.raft.reject),
            (", declines to lead", self.sender_status.declines),
        ];
        let mut set = flags.iter().filter(|(_, is_set)| *is_set);
        set.try_for_each(|(flag, _)| f.write_str(flag))
    }
}

/// The kinds of Raft message that are sent, with their numbers on the wire.
const KINDS: [(u8, MessageType); 9] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgHeartbeat),
    (6, MessageType::MsgHeartbeatResponse),
    (7, MessageType::MsgTimeoutNow),
    (8, MessageType::MsgRequestPreVote),
    (9, MessageType::MsgRequestPreVoteResponse),
];

fn kind_number(kind: MessageType) -> Option<u8> {
    let known = KINDS.iter().find(|(_, known)| *known == kind);
    known.map(|(number, _)| *number)
}

codec_struct! {
    LogEntry { position, term, kind, payload }
}

codec_struct! {
    SenderStatus { everywhere, committed, declines }
}

impl PeerMessage {
    /// Encodes the message, and calls `payload` to write the bytes of each entry's payload.
    pub(crate) fn put_with(
        &self,
        out: &mut BytesMut,
        mut payload: impl FnMut(Bytes, &mut BytesMut),
    ) {
        let Message {
            from,
            to,
            term,
            log_term,
            index,
            commit,
            commit_term,
            reject_hint,
            priority,
            reject,
            ..
        } = &self.raft;
        let kind = kind_number(self.raft.get_msg_type());
        kind.expect("only what is for peers is sent").put(out);
        for number in [
            from,
            to,
            term,
            log_term,
            index,
            commit,
            commit_term,
            reject_hint,
        ] {
            number.put(out);
        }
        priority.put(out);
        reject.put(out);
        self.sender_status.put(out);
        self.raft.context.put(out);
        put_length(self.raft.entries.len(), out);
        for entry in self.raft.entries.iter() {
            let entry = raft_storage::log_entry(entry.clone());
            entry.position.put(out);
            entry.term.put(out);
            entry.kind.put(out);
            put_length(entry.payload.len(), out);
            payload(entry.payload, out);
        }
    }
}

/// Raft's own protobuf is never read from a link (RUSTSEC-2024-0437).
impl Codec for PeerMessage {
    fn put(&self, out: &mut BytesMut) {
        self.put_with(out, |payload, out| out.extend_from_slice(&payload));
    }

    fn take(from: &mut Bytes) -> Option<Self> {
        let number = u8::take(from)?;
        let (_, kind) = KINDS.iter().find(|(known, _)| *known == number)?;
        let mut raft = Message::default();
        raft.set_msg_type(*kind);
        for field in [
            &mut raft.from,
            &mut raft.to,
            &mut raft.term,
            &mut raft.log_term,
            &mut raft.index,
            &mut raft.commit,
            &mut raft.commit_term,
            &mut raft.reject_hint,
        ] {
            *field = Codec::take(from)?;
        }
        raft.priority = Codec::take(from)?;
        raft.reject = Codec::take(from)?;
        let sender_status = Codec::take(from)?;
        raft.context = Codec::take(from)?;
        let entries: Vec<LogEntry> = Codec::take(from)?;
        let entries: Vec<Entry> = entries.into_iter().map(raft_storage::to_raft).collect();
        raft.entries = entries.into();
        Some(Self::new(raft, sender_status))
    }
}
