//! The receiving side of snapshot transfers: which offer is followed, which pieces are in flight, and when
//! the next ones may be requested.
//!
//! A transfer holds at most [`WINDOW`] pieces in flight, and as many in its write job.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::replication::topology::MoveLimits;
use chatd_core::rpc::peer::Segments;
use chatd_core::runtime::TransferStatus;
use logstore::{
    replicas::ReplicaKey,
    snapshot::{Arrival, ArrivalError, Arrived, SegmentList, Wanted},
};

use super::{
    ACTIVE_MS, GONE_MS, PIECE_BYTES, SILENT_MS, Writing, Written,
    limits::{Permit, ReceiveLimits},
};

/// The pieces that one transfer has requested and not yet handed to the disk.
pub(super) const WINDOW: usize = 16;
/// A round of at most this size does not wait for a permit.
const SMALL_BYTES: u64 = 1024 * 1024;
/// How often a waiting transfer checks whether a permit or memory has become free.
const RETRY_MS: u64 = 10;

/// An output of [`Incoming::poll`].
pub(crate) enum Next {
    /// A message for the sender.
    Send(NodeId, ShardId, Segments),
    /// A job for the disk.
    Write(Writing),
}

/// A piece that was requested.
struct Requested {
    at: Wanted,
    bytes: u64,
    first_asked_ms: u64,
    /// False if the request has to be repeated.
    is_asked: bool,
    piece: Option<Bytes>,
}

/// One round of a transfer.
struct Arriving {
    key: ReplicaKey,
    from: NodeId,
    position: u64,
    /// As it was offered. A repair or a merge changes a list without changing its position.
    list: Vec<u8>,
    /// `None` while a write job has it.
    arrival: Option<Box<Arrival>>,
    /// Whether the first job has found space for it.
    has_room: bool,
    /// What is not requested yet: where each file continues, and its length.
    unrequested: VecDeque<(Wanted, u64)>,
    window: VecDeque<Requested>,
    permit: Option<Permit>,
    /// It is small, or it continues a transfer that would lose ground by waiting.
    is_urgent: bool,
    /// The segment of the last write job.
    last_segment: Option<u64>,
    total_bytes: u64,
    missing_bytes: u64,
    last_received_ms: u64,
    offered_ms: u64,
}

/// A piece of a segment, with its place and the length that was requested.
type Piece = (Wanted, u64, Bytes);

impl Arriving {
    /// The next write job's arrival and pieces, which all belong to one segment.
    fn take_writable(&mut self) -> Option<(Box<Arrival>, Vec<Piece>)> {
        let segment = self.window.front().filter(|it| it.piece.is_some());
        let segment = segment.map(|it| it.at.segment);
        let arrival = self
            .arrival
            .take_if(|_| !self.has_room || segment.is_some())?;
        let is_next = |it: &mut Requested| it.piece.is_some() && Some(it.at.segment) == segment;
        let mut pieces = Vec::new();
        while let Some(next) = self.window.pop_front_if(is_next) {
            pieces.extend(next.piece.map(|piece| (next.at, next.bytes, piece)));
        }
        self.last_segment = segment;
        Some((arrival, pieces))
    }

    /// Requests what the window and the limits allow. Returns when it should be called again.
    fn request(
        &mut self,
        now_ms: u64,
        limits: &Arc<ReceiveLimits>,
        mut ask: impl FnMut(Wanted),
    ) -> Result<(), u64> {
        // A transfer whose sender is silent must not block the others.
        let first = self.window.front().filter(|it| it.piece.is_none());
        if first.is_some_and(|it| now_ms >= it.first_asked_ms + GONE_MS) {
            self.permit = None;
        }
        if !limits.has_memory() {
            return Err(now_ms + RETRY_MS);
        }
        for lost in self.window.iter_mut().filter(|it| !it.is_asked) {
            limits.spend(now_ms, lost.bytes)?;
            lost.is_asked = true;
            ask(lost.at);
        }
        while self.has_room
            && self.window.len() < WINDOW
            && let Some((at, file_bytes)) = self.unrequested.front_mut()
        {
            if self.permit.is_none() {
                let permit = limits.permit(self.is_urgent);
                self.permit = Some(permit.ok_or(now_ms + RETRY_MS)?);
            }
            let bytes = (*file_bytes - at.offset).min(PIECE_BYTES as u64);
            limits.spend(now_ms, bytes)?;
            ask(*at);
            self.window.push_back(Requested {
                at: *at,
                bytes,
                first_asked_ms: now_ms,
                is_asked: true,
                piece: None,
            });
            at.offset += bytes;
            if at.offset == *file_bytes {
                self.unrequested.pop_front();
            }
        }
        if self.unrequested.is_empty() {
            self.permit = None;
        }
        Ok(())
    }

    fn status(&self, error: Option<String>) -> TransferStatus {
        TransferStatus {
            from: self.from,
            total_bytes: self.total_bytes,
            received_bytes: self.total_bytes.saturating_sub(self.missing_bytes),
            error,
        }
    }
}

/// A round that has recently ended.
struct Ended {
    status: TransferStatus,
    /// The snapshot's position, until its sender has been told that it is installed.
    uninstalled: Option<u64>,
    at_ms: u64,
}

/// The snapshots that one worker receives.
pub(crate) struct Incoming {
    limits: Arc<ReceiveLimits>,
    arriving: BTreeMap<ShardId, Arriving>,
    ended: BTreeMap<ShardId, Ended>,
    due_ms: Option<u64>,
}

impl Incoming {
    pub(crate) const fn new(limits: Arc<ReceiveLimits>) -> Self {
        Self {
            limits,
            arriving: BTreeMap::new(),
            ended: BTreeMap::new(),
            due_ms: None,
        }
    }

    /// Changes the limits of the whole node.
    pub(crate) fn set_limits(&self, limits: MoveLimits) {
        self.limits
            .set(limits.moves_per_node, limits.bytes_per_second);
    }

    /// When [`Self::poll`] is due if nothing happens before.
    pub(crate) const fn deadline_ms(&self) -> Option<u64> {
        self.due_ms
    }

    /// Handles an offer. `begin` starts the round of a new list. Returns the snapshot's position if the
    /// replica has all of it already.
    pub(crate) fn offered(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        from: NodeId,
        encoded: &[u8],
        begin: impl FnOnce(SegmentList) -> Result<Arrival, ArrivalError>,
    ) -> Result<Option<u64>, ArrivalError> {
        let list = SegmentList::decode(encoded)?;
        if let Some(known) = self.arriving.get_mut(&shard) {
            if known.from == from && known.list == encoded {
                known.offered_ms = now_ms;
                // An offer is repeated only after a second without requests.
                for requested in &mut known.window {
                    requested.is_asked = requested.piece.is_some();
                }
                return Ok(None);
            }
            // A write job still has it, or it may come to its end.
            if known.arrival.is_none() || now_ms < known.last_received_ms + GONE_MS {
                return Ok(None);
            }
        }
        let earlier = self.arriving.remove(&shard).and_then(|it| it.arrival);
        let earlier = earlier.map(|arrival| arrival.into_received());
        let position = list.position();
        let total_bytes = list.segments().iter().map(|meta| meta.file_bytes).sum();
        let mut arrival = match begin(list) {
            Err(ArrivalError::Known) => return Ok(Some(position)),
            begun => Box::new(begun?),
        };
        if let Some(received) = earlier {
            arrival.reuse(received);
        }
        let missing_bytes = arrival.missing_bytes();
        let ended = self.ended.get(&shard);
        let continues = ended.is_some_and(|it| it.status.error.is_none());
        let arriving = Arriving {
            key: arrival.key(),
            from,
            position,
            list: encoded.to_vec(),
            unrequested: arrival.missing().collect(),
            arrival: Some(arrival),
            has_room: false,
            window: VecDeque::new(),
            permit: None,
            is_urgent: continues || missing_bytes <= SMALL_BYTES,
            last_segment: None,
            total_bytes,
            missing_bytes,
            last_received_ms: now_ms,
            offered_ms: now_ms,
        };
        self.arriving.insert(shard, arriving);
        Ok(None)
    }

    /// A piece has come. It is dropped unless it was requested from that node and fits into the memory.
    pub(crate) fn came(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        from: NodeId,
        position: u64,
        at: Wanted,
        piece: Bytes,
    ) {
        let arriving = self.arriving.get_mut(&shard);
        if let Some(arriving) = arriving.filter(|it| (it.from, it.position) == (from, position))
            && let Some(index) = arriving.window.iter().position(|it| it.at == at)
        {
            let is_in_order = arriving.window.range(..index).all(|it| it.piece.is_some());
            let requested = &mut arriving.window[index];
            let known = requested.piece.take();
            requested.piece = known.or_else(|| self.limits.hold(piece, is_in_order));
            requested.is_asked = true;
            arriving.last_received_ms = now_ms;
        }
    }

    /// Starts the write jobs and the requests that are possible now.
    pub(crate) fn poll(&mut self, now_ms: u64, mut out: impl FnMut(Next)) {
        self.due_ms = None;
        self.ended.retain(|_, it| now_ms < it.at_ms + ACTIVE_MS);
        self.arriving.retain(|_, it| {
            it.arrival.is_none() || now_ms < it.last_received_ms.max(it.offered_ms) + 2 * SILENT_MS
        });
        for (&shard, arriving) in &mut self.arriving {
            if let Some((arrival, pieces)) = arriving.take_writable() {
                let ended = self.ended.get(&shard);
                out(Next::Write(Writing {
                    shard,
                    is_retry: ended.is_some_and(|it| it.status.error.is_some()),
                    arrival,
                    pieces,
                    reserve_bytes: self.limits.reserve_bytes,
                }));
            }
            let (from, position) = (arriving.from, arriving.position);
            let ask = |Wanted { segment, offset }| {
                let want = Segments::Want {
                    position,
                    segment,
                    offset,
                };
                out(Next::Send(from, shard, want));
            };
            if let Err(due_ms) = arriving.request(now_ms, &self.limits, ask) {
                self.due_ms = Some(self.due_ms.map_or(due_ms, |first| first.min(due_ms)));
            }
        }
    }

    /// A write job has ended. Returns the snapshot if it is complete.
    pub(crate) fn written(
        &mut self,
        now_ms: u64,
        shard: ShardId,
        written: Written,
    ) -> Option<Box<Arrived>> {
        let arriving = self.arriving.get_mut(&shard)?;
        let (arrived, error) = match written {
            // The job belongs to a replica that this node has retired.
            Written::More(arrival) if arrival.key() != arriving.key => return None,
            Written::All(arrived) if arrived.key() != arriving.key => return None,
            Written::More(arrival) => {
                arriving.missing_bytes = arrival.missing_bytes();
                (arriving.arrival, arriving.has_room) = (Some(arrival), true);
                self.ended.remove(&shard);
                return None;
            }
            Written::GivenUp(_) => {
                self.forget(shard);
                return None;
            }
            Written::NoSpace(reason) => (None, Some(reason)),
            Written::All(arrived) => {
                arriving.missing_bytes = 0;
                (Some(arrived), None)
            }
        };
        let ended = Ended {
            status: arriving.status(error),
            uninstalled: arrived.is_some().then_some(arriving.position),
            at_ms: now_ms,
        };
        self.arriving.remove(&shard);
        self.ended.insert(shard, ended);
        arrived
    }

    /// The complete snapshot is installed. Returns its sender and its position.
    pub(crate) fn installed(&mut self, shard: ShardId) -> Option<(NodeId, u64)> {
        let ended = self.ended.get_mut(&shard)?;
        Some((ended.status.from, ended.uninstalled.take()?))
    }

    /// Drops a shard's transfer and the files that it has received.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        self.arriving.remove(&shard);
        self.ended.remove(&shard);
    }

    /// The sender and the segment of the shard's last write job.
    pub(crate) fn last_piece(&self, shard: ShardId) -> Option<(NodeId, u64)> {
        let arriving = self.arriving.get(&shard)?;
        Some((arriving.from, arriving.last_segment?))
    }

    /// Whether a round makes progress, or has ended so recently that another may follow.
    pub(crate) fn is_active(&self, now_ms: u64, shard: ShardId) -> bool {
        let (arriving, ended) = (self.arriving.get(&shard), self.ended.get(&shard));
        arriving.is_some_and(|it| it.has_room && now_ms < it.last_received_ms + ACTIVE_MS)
            || ended.is_some_and(|it| it.status.error.is_none() && now_ms < it.at_ms + GONE_MS)
    }

    /// The progress of the shard's transfer, or why its last attempt failed.
    pub(crate) fn status(&self, shard: ShardId) -> Option<TransferStatus> {
        let ended = self.ended.get(&shard);
        let shown = ended.filter(|it| it.status.error.is_some() || it.uninstalled.is_some());
        let arriving = || self.arriving.get(&shard).map(|it| it.status(None));
        shown.map(|it| it.status.clone()).or_else(arriving)
    }
}
