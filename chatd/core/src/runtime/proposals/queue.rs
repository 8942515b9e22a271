//! A bounded FIFO queue of a leader's commands, each with its waiter.

use std::collections::VecDeque;

use bytes::Bytes;
use chat_proto::ids::SessionId;

use crate::rpc::session::{Attach, Origin};
use crate::runtime::backpressure::charge::Charge;
use crate::schema::command::Command;

/// The most commands in one queue. Beyond it, requests get OVERLOADED, and outbox entries and marks are
/// dropped because their source resends them.
pub(crate) const MAX_QUEUED: usize = 8 * 1024;
/// The most bytes of bodies in one queue. Exceeding it has the same result as exceeding `MAX_QUEUED`.
pub(crate) const MAX_QUEUED_BYTES: usize = 16 * 1024 * 1024;

/// Lingering ends when this many commands wait.
pub(super) const MAX_PIGGYBACKED: usize = 64;

/// The slots that an empty queue keeps allocated.
const KEPT_SLOTS: usize = 32;

/// A session whose Attach command is not yet applied.
#[derive(Debug)]
pub(crate) struct WaitingAttach {
    pub(crate) attach: Box<Attach>,
    /// The device's cursor before it attached. A resume also counts as an ACK.
    pub(crate) cursor: u64,
}

/// The recipient of a command's answer.
#[derive(Debug)]
pub(crate) enum Waiter {
    Attach(WaitingAttach),
    Request(Origin),
    /// A request whose charge passes to its outbox entries.
    Charged(Origin, Charge),
    /// The command needs no answer.
    Nobody,
}

impl Waiter {
    pub(crate) fn session(&self) -> Option<SessionId> {
        match self {
            Self::Attach(waiting) => Some(waiting.attach.session),
            Self::Request(origin) | Self::Charged(origin, _) => Some(origin.session),
            Self::Nobody => None,
        }
    }
}

/// A command before it is proposed.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) command: Command,
    pub(crate) body: Bytes,
    pub(crate) waiter: Waiter,
}

impl Queued {
    /// Whether a shard needs this command before it serves. There are a few small ones at each start,
    /// and they may use the WAL reserve.
    pub(super) fn begins(&self) -> bool {
        match &self.command {
            Command::Bootstrap(_)
            | Command::Placement(_)
            | Command::TopologyChange(_)
            | Command::Report(_)
            | Command::Settings(_)
            | Command::Incarnation(_) => true,
            // A generation bump fails the running backup, and its settings must not overtake that.
            Command::EndBackupJob(end) => end.error.is_some() && self.waiter.session().is_none(),
            _ => false,
        }
    }

    /// Whether the command goes before background commands.
    pub(super) fn is_asked(&self) -> bool {
        self.waiter.session().is_some() || self.begins()
    }

    /// Whether the command may linger to be piggybacked.
    pub(super) fn lingers(&self) -> bool {
        match &self.command {
            Command::Acks(_)
            | Command::Marks(_)
            | Command::MarksConfirm(_)
            | Command::OutboxConfirm(_) => true,
            Command::Deliver(deliver) => deliver.sent_copy_of().is_some(),
            _ => false,
        }
    }
}

/// Commands in FIFO order.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) commands: VecDeque<Queued>,
    /// The total size of the bodies.
    pub(crate) bytes: usize,
    /// The number of commands that may not linger.
    pub(super) urgent: usize,
}

impl Queue {
    /// Appends a command.
    ///
    /// # Errors
    /// Gives the waiter back if the queue is full.
    pub(crate) fn push(&mut self, queued: Queued) -> Result<(), Waiter> {
        let bytes = queued.body.len();
        if self.commands.len() >= MAX_QUEUED || self.bytes + bytes > MAX_QUEUED_BYTES {
            return Err(queued.waiter);
        }
        self.bytes += bytes;
        self.urgent += usize::from(!queued.lingers());
        self.commands.push_back(queued);
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let queued = self.commands.pop_front()?;
        if self.commands.is_empty() {
            self.commands.shrink_to(KEPT_SLOTS);
        }
        self.bytes -= queued.body.len();
        self.urgent -= usize::from(!queued.lingers());
        Some(queued)
    }

    /// Returns a command that was not proposed after all to the front of the queue.
    pub(crate) fn put_back(&mut self, queued: Queued) {
        self.bytes += queued.body.len();
        self.urgent += usize::from(!queued.lingers());
        self.commands.push_front(queued);
    }
}
