//! The outputs that a session passes to its driver.

use chat_proto::{capability::Capabilities, frame::Body};
use chat_wire::{
    frame,
    ids::{ClientId, UserId},
};

use crate::{DetailedEvent, Refused, channel_item::ChannelItem};

/// An action or notification for the driver. Outputs must be handled in order.
#[derive(Debug)]
pub(crate) enum Output {
    /// The session is attached.
    Attached(Attached),
    /// The server's clock, ms since 1970.
    ServerTime(u64),
    Events(Vec<DetailedEvent>),
    /// Events up to `.1` come no more; the first still readable is `.0`.
    Gap(u64, u64),
    Receipt {
        receipt: frame::Receipt,
        marks_version: u64,
    },
    MarkConfirmed {
        conversation: u64,
        seen_up_to: i64,
    },
    Channels(Vec<ChannelItem>),
    AccountData(frame::AccountDatum),
    Presence(frame::Presence),
    Typing(frame::Typing),
    Signal(chat_proto::frame::Signal),
    Floor(frame::Floor),
    Voice(frame::Voice),
    TokenExpiring {
        in_ms: u64,
    },
    Sent {
        ticket: u64,
        id: ClientId,
        sent: frame::Sent,
    },
    SendRefused {
        ticket: u64,
        id: ClientId,
        refused: Refused,
    },
    Abandoned {
        ticket: u64,
        id: ClientId,
    },
    Answered {
        ticket: u64,
        answer: Result<Box<Body>, Refused>,
    },
    /// Connect again at a random time within this.
    Goaway {
        within_ms: u64,
        endpoint: String,
    },
    /// The connection is of no more use: connect again.
    Lost {
        reason: String,
        retry_after_ms: u64,
    },
    /// PING got no answer, so the connection is lost.
    Silent,
    /// The server does not want this device; connecting again is useless.
    Refused(Refused),
    Replaced,
}

/// The details of a session that the server has accepted with WELCOME.
#[derive(Clone, Debug)]
pub(crate) struct Attached {
    pub(crate) session: u64,
    pub(crate) user: UserId,
    pub(crate) name: String,
    pub(crate) limits: frame::Limits,
    pub(crate) generation: u32,
    pub(crate) capabilities: Capabilities,
    pub(crate) inbox_head: u64,
    pub(crate) highest_id: i64,
    pub(crate) server_time_ms: u64,
    /// Where events go on; `None` if a gap follows.
    pub(crate) cursor: Option<u64>,
    pub(crate) marks_version: u64,
}

/// The session's counters since the client was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) sent: u64,
    pub(crate) resent: u64,
    pub(crate) resubmitted: u64,
    pub(crate) answered_twice: u64,
    pub(crate) events: u64,
    pub(crate) duplicates: u64,
}
