//! Commands of a shard's leader in their order, and who waits for each.

use std::collections::VecDeque;

use bytes::Bytes;
use chat_wire::ids::SessionId;

use crate::{
    command::Command,
    message::{Attach, Origin},
};

/// Commands of a queue that wait to be proposed at most. One more is refused: requests as
/// OVERLOADED, entries of outboxes and marks by silence, since they come again.
pub(super) const MAX_QUEUED: usize = 8 * 1024;
/// Bytes of their bodies at most; above it as above.
pub(super) const MAX_QUEUED_BYTES: usize = 16 * 1024 * 1024;

/// A session on its way in.
#[derive(Debug)]
pub(super) struct WaitingAttach {
    pub(super) attach: Attach,
    /// What the device had acknowledged before: a resume is an ACK too.
    pub(super) cursor: u64,
}

/// Who waits for a command.
#[derive(Debug)]
pub(super) enum Waiter {
    Attach(Box<WaitingAttach>),
    Request(Origin),
    /// Nobody: what follows from the command follows from its effects.
    Nobody,
}

impl Waiter {
    pub(super) fn session(&self) -> Option<SessionId> {
        match self {
            Self::Attach(waiting) => Some(waiting.attach.session),
            Self::Request(origin) => Some(origin.session),
            Self::Nobody => None,
        }
    }
}

/// A command before it is proposed.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) command: Command,
    pub(super) body: Bytes,
    pub(super) waiter: Waiter,
}

impl Queued {
    /// What a shard must say before it serves: a few small commands a start, for which the
    /// reserve of the log has room.
    pub(super) const fn begins(&self) -> bool {
        matches!(
            self.command,
            Command::Bootstrap(_)
                | Command::Placement(_)
                | Command::Settings(_)
                | Command::Incarnation(_)
        )
    }

    /// Whether it goes before what comes by itself.
    pub(super) fn is_asked(&self) -> bool {
        self.waiter.session().is_some() || self.begins()
    }

    /// Whether it may wait for company.
    pub(super) fn rides(&self) -> bool {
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

/// Commands in their order.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) commands: VecDeque<Queued>,
    /// Of their bodies.
    pub(super) bytes: usize,
    /// How many of them cannot wait for company.
    pub(super) urgent: usize,
}

impl Queue {
    /// Adds one.
    ///
    /// # Errors
    /// Gives the waiter back if the queue is full.
    pub(super) fn push(&mut self, queued: Queued) -> Result<(), Waiter> {
        let bytes = queued.body.len();
        if self.commands.len() >= MAX_QUEUED || self.bytes + bytes > MAX_QUEUED_BYTES {
            return Err(queued.waiter);
        }
        self.bytes += bytes;
        self.urgent += usize::from(!queued.rides());
        self.commands.push_back(queued);
        Ok(())
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let queued = self.commands.pop_front()?;
        self.bytes -= queued.body.len();
        self.urgent -= usize::from(!queued.rides());
        Some(queued)
    }

    /// It was not proposed after all.
    pub(super) fn put_back(&mut self, queued: Queued) {
        self.bytes += queued.body.len();
        self.urgent += usize::from(!queued.rides());
        self.commands.push_front(queued);
    }
}
