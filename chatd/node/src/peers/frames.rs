//! Multiplexes messages over a peer connection. Each class is a separate byte stream, and a frame carries
//! the next bytes of all of them: `4 × length u32 · bytes of each class`, little-endian, in the order of
//! [`Class`]. A frame with audio, which only protocol 7 has, sets the top bit of the fourth length and has
//! a fifth.
//!
//! A class gets at most [`SLICE_BYTES`] of a frame, and a longer message continues in the next frame. No
//! message thus waits for more than one frame of other classes, and an ordinary pass over all shards is one
//! frame and one write. Order holds only within a class.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use chatd_core::rpc::between_shards::ShardPayload;
use chatd_core::rpc::peer::{NoFrame, RepairMessage, Segments, ToNode};
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::rpc::session::ToSession;

use super::heads::LastHead;

/// Bytes of one class in a frame, at most.
pub(super) const SLICE_BYTES: usize = 128 * 1024;
const CLASSES: usize = 5;
/// The header of a frame without audio.
const HEADER_BYTES: usize = 4 * (CLASSES - 1);
/// In the last byte of that header, the flag that the length of the audio follows.
const HAS_AUDIO: u8 = 0x80;

/// A traffic class. Its messages stay in order and are not blocked by those of other classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Consensus: appends. Empty ones too: one that passed the entries before it would be rejected, and
    /// those sent again.
    Appends,
    /// Consensus: votes, heartbeats and acknowledgements. Delaying them would cause elections.
    Control,
    /// Requests, answers, events, and what shards say to each other.
    Data,
    /// Segments.
    Bulk,
    /// The audio of push-to-talk, which is dropped rather than delayed.
    Audio,
}

impl Class {
    pub(super) fn of(to_node: &ToNode) -> Self {
        match to_node {
            ToNode::Replica(_, message) if message.is_append() => Self::Appends,
            ToNode::Session(_, ToSession::Audio(_))
            | ToNode::Request(ToShard {
                request: Request::Audio { .. },
                ..
            }) => Self::Audio,
            ToNode::Segments(_, Segments::Offer { .. } | Segments::Piece { .. }) => Self::Bulk,
            ToNode::Segments(
                _,
                Segments::Repair(RepairMessage::Offer { .. } | RepairMessage::Piece { .. }),
            ) => Self::Bulk,
            ToNode::Replica(..)
            | ToNode::Segments(..)
            | ToNode::Heartbeat(..)
            | ToNode::Reaches(_)
            | ToNode::TopologyRevision(_)
            | ToNode::Sessions(_)
            | ToNode::WantTopology => Self::Control,
            // Writes are paused while these are on their way.
            ToNode::Shard(message)
                if matches!(
                    message.payload,
                    ShardPayload::SplitOrder(_)
                        | ShardPayload::SplitReport(_)
                        | ShardPayload::ReplicaReady { .. }
                        | ShardPayload::ReplicaCapacity(_)
                        | ShardPayload::SplitThrottle
                ) =>
            {
                Self::Control
            }
            // Segments could fill the share of the bulk class, and votes must not wait for a topology.
            ToNode::Topology(_) => Self::Data,
            ToNode::Shard(_)
            | ToNode::SameHead(..)
            | ToNode::Request(_)
            | ToNode::Session(..)
            | ToNode::Leads(..)
            | ToNode::ClientsAt(_)
            | ToNode::Spent(..) => Self::Data,
        }
    }
}

/// The bytes that are queued for a connection, by class. The `budget` module bounds them.
#[derive(Default)]
pub(super) struct Outgoing {
    classes: [Queue; CLASSES],
    pub(super) last_head: LastHead,
}

/// The bytes of one class.
#[derive(Default)]
struct Queue {
    /// Encoded bytes, and between them the payloads that are shared with the log and other links.
    parts: VecDeque<Bytes>,
    /// What comes behind them; messages are encoded into it.
    tail: BytesMut,
    bytes: usize,
}

impl Outgoing {
    pub(super) const fn bytes_of(&self, class: Class) -> usize {
        self.classes[class as usize].bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.classes.iter().map(|queue| queue.bytes).sum()
    }

    pub(super) fn push(&mut self, message: &ToNode) {
        let queue = &mut self.classes[Class::of(message) as usize];
        let before = queue.tail.len();
        let shared = message.encode_sharing(&mut queue.tail);
        queue.bytes += queue.tail.len() - before;
        let mut cut = 0;
        for (at, payload) in shared {
            queue.bytes += payload.len();
            let encoded = queue.tail.split_to(at - cut).freeze();
            queue.parts.extend([encoded, payload]);
            cut = at;
        }
        // A buffer that has grown is not kept.
        if queue.tail.len() >= SLICE_BYTES {
            let tail = std::mem::take(&mut queue.tail);
            queue.parts.push_back(tail.freeze());
        }
    }

    /// The next frame; `None` if nothing waits.
    pub(super) fn frame(&mut self) -> Option<Frame> {
        if self.bytes() == 0 {
            return None;
        }
        let has_audio = self.bytes_of(Class::Audio) > 0;
        let classes = CLASSES - usize::from(!has_audio);
        let mut header = Vec::with_capacity(4 * classes);
        let (mut parts, mut bytes) = (VecDeque::new(), 4 * classes);
        for queue in &mut self.classes[..classes] {
            let mut left = queue.bytes.min(SLICE_BYTES);
            header.put_u32_le(u32::try_from(left).expect("a slice"));
            queue.bytes -= left;
            bytes += left;
            while left > 0 {
                let part = queue.take(left);
                left -= part.len();
                parts.push_back(part);
            }
        }
        if has_audio {
            header[HEADER_BYTES - 1] |= HAS_AUDIO;
        }
        parts.push_front(header.into());
        Some(Frame { parts, bytes })
    }
}

impl Queue {
    /// The next part, of so many bytes at most. That many are there.
    fn take(&mut self, most: usize) -> Bytes {
        if let Some(whole) = self.parts.pop_front_if(|part| part.len() <= most) {
            return whole;
        }
        match self.parts.front_mut() {
            Some(part) => part.split_to(most),
            None => self.tail.split_to(most).freeze(),
        }
    }
}

/// A frame as a scatter list, for one vectored write.
#[derive(Debug)]
pub struct Frame {
    /// None is empty.
    parts: VecDeque<Bytes>,
    bytes: usize,
}

impl Buf for Frame {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            *slice = IoSlice::new(part);
        }
        slices.len().min(self.parts.len())
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes -= bytes;
        while let Some(part) = self.parts.pop_front_if(|part| part.len() <= bytes) {
            bytes -= part.len();
        }
        if let Some(part) = self.parts.front_mut() {
            part.advance(bytes);
        }
    }
}

/// Reassembles messages from the frames of one connection. For each class it buffers less than one message
/// plus one slice.
#[derive(Debug, Default)]
pub struct Incoming {
    classes: [BytesMut; CLASSES],
    last_head: LastHead,
}

impl Incoming {
    /// Takes the next whole message from what has arrived.
    ///
    /// # Errors
    /// [`NoFrame`] if a frame or a message is too long or malformed.
    pub fn decode(&mut self, arrived: &mut BytesMut) -> Result<Option<ToNode>, NoFrame> {
        loop {
            // Audio goes first, so that the release of a floor does not overtake its last packets.
            let (others, audio) = self.classes.split_at_mut(Class::Audio as usize);
            for class in audio.iter_mut().chain(others).filter(|it| !it.is_empty()) {
                if let Some(message) = ToNode::decode(class)? {
                    if class.is_empty() {
                        // It would keep the reader from using its buffer again.
                        *class = BytesMut::new();
                    }
                    return self.last_head.expand(message).map(Some);
                }
            }
            let flags = arrived.get(HEADER_BYTES - 1);
            let has_audio = flags.is_some_and(|flags| flags & HAS_AUDIO != 0);
            let header_bytes = HEADER_BYTES + 4 * usize::from(has_audio);
            let Some(mut header) = arrived.get(..header_bytes) else {
                return Ok(None);
            };
            let mut lengths = [(); CLASSES].map(|()| header.try_get_u32_le().unwrap_or(0) as usize);
            lengths[Class::Bulk as usize] &= !(usize::from(HAS_AUDIO) << 24);
            if lengths.iter().any(|length| *length > SLICE_BYTES) {
                return Err(NoFrame);
            }
            if arrived.len() < header_bytes + lengths.iter().sum::<usize>() {
                return Ok(None);
            }
            arrived.advance(header_bytes);
            for (class, length) in self.classes.iter_mut().zip(lengths) {
                if length > 0 {
                    class.unsplit(arrived.split_to(length));
                }
            }
        }
    }
}
