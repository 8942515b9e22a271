//! One attempt to fetch the replacement of a corrupt segment from one peer.

use std::mem;

use bytes::Bytes;
use chat_proto::ids::NodeId;
use chatd_core::rpc::peer::RepairMessage;
use logstore::{
    repair::{CorruptSegment, PlanError, Repair, Repaired},
    shard::Shard,
    snapshot::{SegmentList, Wanted},
};

/// An unanswered request is repeated after this long.
const RESEND_MS: u64 = 500;
/// A peer that does not answer `Ask` in this time is down, or runs a release without repair.
const ASK_TIMEOUT_MS: u64 = 2_000;
/// The longest wait for a piece, which the peer reads between its flushes, or for a local flush.
const PROGRESS_TIMEOUT_MS: u64 = 10_000;

pub(super) enum Phase {
    Asking,
    /// The peer's list is usable once the local replica has flushed as far.
    AwaitingFlush(SegmentList),
    AwaitingPiece(Box<Repair>),
    /// The piece waits for the flusher.
    Queued(Box<Repair>, Bytes),
    /// The flusher has the repair.
    Writing,
    Fetched(Box<Repaired>),
    /// The repair's record is in the worker's commit with this number.
    Committing(Box<Repaired>, usize),
}

/// The state of one attempt. Its methods fail with the reason for which the attempt has ended.
pub(super) struct Fetch {
    pub(super) segment: CorruptSegment,
    pub(super) peer: NodeId,
    pub(super) phase: Phase,
    request: u64,
    send_ms: u64,
    timeout_ms: u64,
}

impl Fetch {
    pub(super) const fn new(
        now_ms: u64,
        segment: CorruptSegment,
        peer: NodeId,
        request: u64,
    ) -> Self {
        Self {
            segment,
            peer,
            phase: Phase::Asking,
            request,
            send_ms: now_ms,
            timeout_ms: now_ms + ASK_TIMEOUT_MS,
        }
    }

    pub(super) fn enter(&mut self, now_ms: u64, phase: Phase) {
        self.phase = phase;
        self.send_ms = now_ms;
        self.timeout_ms = now_ms + PROGRESS_TIMEOUT_MS;
    }

    /// Whether the flusher or the log works for it, so that it cannot be dropped.
    pub(super) const fn is_in_flight(&self) -> bool {
        matches!(self.phase, Phase::Writing | Phase::Committing(..))
    }

    pub(super) fn receive(&mut self, now_ms: u64, message: RepairMessage) -> Result<(), String> {
        let is_waiting = matches!(self.phase, Phase::Asking | Phase::AwaitingPiece(_));
        match message {
            RepairMessage::Unavailable { request } if request == self.request && is_waiting => {
                return Err("it has no intact copy".into());
            }
            RepairMessage::Offer { request, list }
                if request == self.request && matches!(self.phase, Phase::Asking) =>
            {
                let list = SegmentList::decode(&list).map_err(|error| error.to_string())?;
                self.enter(now_ms, Phase::AwaitingFlush(list));
            }
            RepairMessage::Piece {
                request,
                segment,
                offset,
                piece,
            } if request == self.request => {
                let at = Some(Wanted { segment, offset });
                self.phase = match mem::replace(&mut self.phase, Phase::Writing) {
                    Phase::AwaitingPiece(repair) if repair.wanted() == at => {
                        Phase::Queued(repair, piece)
                    }
                    other => other,
                };
            }
            _ => {}
        }
        Ok(())
    }

    /// Plans the repair once that is possible.
    pub(super) fn plan(
        &mut self,
        now_ms: u64,
        shard: &Shard,
        is_stopped: bool,
    ) -> Result<(), String> {
        let Phase::AwaitingFlush(list) = &self.phase else {
            return Ok(());
        };
        let phase = match shard.plan_repair(self.segment.id, list, is_stopped) {
            Ok(repair) if repair.wanted().is_some() => Phase::AwaitingPiece(Box::new(repair)),
            // The peer's merge has left nothing of these runs.
            Ok(repair) => Phase::Queued(Box::new(repair), Bytes::new()),
            Err(PlanError::NotFlushed) if now_ms < self.timeout_ms => return Ok(()),
            Err(error) => return Err(error.to_string()),
        };
        self.enter(now_ms, phase);
        Ok(())
    }

    /// The request to send now, if one is due.
    pub(super) fn poll(&mut self, now_ms: u64) -> Result<Option<RepairMessage>, String> {
        let request = self.request;
        let message = match &self.phase {
            Phase::Asking => RepairMessage::Ask {
                request,
                segment: self.segment.id,
                digest: self.segment.digest,
            },
            Phase::AwaitingPiece(repair) => {
                let Wanted { segment, offset } = repair.wanted().expect("it awaits a piece");
                RepairMessage::Want {
                    request,
                    segment,
                    offset,
                }
            }
            _ => return Ok(None),
        };
        if now_ms >= self.timeout_ms {
            return Err("it does not answer".into());
        }
        if now_ms < self.send_ms {
            return Ok(None);
        }
        self.send_ms = now_ms + RESEND_MS;
        Ok(Some(message))
    }
}
