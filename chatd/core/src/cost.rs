//! What a request costs: a stated function of what a node does for it, in *units*.
//!
//! A plain SEND, of at most a kibibyte to one person, is [`SEND`] units: `sends_per_second`
//! counts those. One unit stands for about 0.4 µs of a shard thread, or 256 bytes of log.
//!
//! | request | units |
//! | --- | --- |
//! | SEND to a person | 100 + 2 for each 256 bytes beyond the first KiB + 40 if it makes an inbox |
//! | SEND to a group | 100 + 5 a member + 1 for each 256 bytes beyond the first KiB and shard with members |
//! | GROUP_CREATE, GROUP_ADD, GROUP_REMOVE, GROUP_ROLE, GROUP_LEAVE | 100 + 40 a member named + 1 for each 2 bytes of their names beyond 16 each + 5 a member of the group |
//! | GROUP_UPDATE | 100 + 5 a member of the group |
//! | HISTORY, CONVERSATIONS, MEMBERS, MARKS, GROUP_GET | 50 + 5 an entry, 10 of CONVERSATIONS, + 1 for each 256 bytes of the page |
//! | PRESENCE_SUBSCRIBE | 50 + 2 a user |
//! | TYPING | 20 to a person; to a group 20 + 5 a member |
//! | HELLO | 50 |
//! | REAUTH | 150 |
//! | ACK, CREDIT, PING | 1; MARK 10, since all devices of two people hear of it; four of them for each event are free |
//! | what was done before, or is refused | 25 + 1 for each 256 bytes beyond the first KiB: it was read, and may stand in the log |
//!
//! The function stands here, and how fast a device gets its units back: who pays is in
//! `session/purse.rs`, where the buckets stand in `host/accounts.rs`, who is served next in
//! `host/turns.rs`.

use chat_wire::{
    frame::Member,
    limits::{CONTENT_BYTES, Limits},
};

use crate::{
    bucket::Rate,
    command::GroupOp,
    message::{GroupRead, Read, Request},
};

/// A plain SEND.
pub const SEND: u32 = 100;
/// Making an inbox.
pub const INBOX: u32 = 40;
/// A session that begins.
pub const HELLO: u32 = 50;
/// A new token for it: its signature is checked.
pub const REAUTH: u32 = 150;
/// A frame that only tells something.
pub(crate) const SIGNAL: u32 = 1;
/// A MARK that no event has paid for.
pub const MARK: u32 = 10;
/// Members of a group that has not told its size yet, for a message: the answer tells it.
pub const UNKNOWN_MEMBERS: u32 = 64;
/// The same for TYPING, which has no answer.
pub(crate) const UNKNOWN_TYPED_TO: u32 = 256;

/// Of a SEND, at the shard that numbers it: most of it are sockets, the log and the copy.
const SEND_AT_ONCE: u32 = 25;
const NOTHING_DONE: u32 = 25;
const READ: u32 = 50;
const TYPING: u32 = 20;
const MEMBER_NAMED: u32 = 40;
const SHORT_NAME: usize = 16;
const DELIVERY: u32 = 5;
const ROW: u32 = 5;
/// Of a page that its client has not taken. Many are asked for at once when a phone opens.
const UNREAD_PAGE_BYTES: usize = 32 * 1024;
const SUBSCRIPTION: u32 = 2;
/// However few events it has.
const PAGE_OF_EVENTS: usize = 8;
const BYTES_A_UNIT: usize = 256;
const FREE_BYTES: usize = 1024;
/// Shards that a group's members live in at most, for the price: 64 is how many a node
/// has by default.
const SHARDS: u32 = 64;

/// How a device's bucket fills.
#[must_use]
pub const fn device_rate(limits: &Limits) -> Rate {
    Rate::a_second(
        limits.sends_per_second as u64 * SEND as u64,
        limits.sends_burst as u64 * SEND as u64,
    )
}

/// What was done before, or is refused, with a body of so many bytes.
#[must_use]
pub(crate) fn nothing_done(body_bytes: usize) -> u32 {
    NOTHING_DONE + long(body_bytes)
}

/// A SEND to a person: the body stands in two inboxes.
#[must_use]
pub fn send(body_bytes: usize) -> u32 {
    SEND + 2 * long(body_bytes)
}

/// A SEND to a group: the body stands once in each shard where members live.
#[must_use]
pub(crate) fn group_send(body_bytes: usize, members: u32) -> u32 {
    let copies = members.clamp(1, SHARDS);
    let deliveries = members.saturating_mul(DELIVERY);
    (SEND + deliveries).saturating_add(long(body_bytes).saturating_mul(copies))
}

/// A change of a group that names so many members.
#[must_use]
pub fn group_change(named: usize) -> u32 {
    SEND.saturating_add(count(named).saturating_mul(MEMBER_NAMED))
}

/// The same with the names: each stands in the logs of many shards.
#[must_use]
pub(crate) fn group_op(op: &GroupOp) -> u32 {
    let long = |member: &Member| member.name.len().saturating_sub(SHORT_NAME) / 2;
    let long = op.members.iter().map(long).sum();
    group_change(op.members.len()).saturating_add(count(long))
}

/// What so many members cost who are told something.
#[must_use]
pub const fn deliveries(members: u32) -> u32 {
    members.saturating_mul(DELIVERY)
}

/// A page of so many entries, and so long.
#[must_use]
pub fn page(entries: usize, bytes: usize) -> u32 {
    let rows = count(entries).saturating_mul(ROW);
    READ.saturating_add(rows)
        .saturating_add(count(bytes / BYTES_A_UNIT))
}

/// A page before it is read: as if all that was asked for were there, and long. What it is less
/// is given back when its client takes it: who does not read pays.
#[must_use]
pub(crate) fn page_asked(limit: u32) -> u32 {
    let longest = (limit as usize).saturating_mul(CONTENT_BYTES as usize);
    page(limit as usize, longest.min(UNREAD_PAGE_BYTES))
}

/// What catching up has cost, in units of its own: see `host/accounts.rs`.
#[must_use]
pub fn caught_up(events: usize, bytes: usize) -> u32 {
    count(PAGE_OF_EVENTS + events / 4 + bytes / 1024)
}

/// The same for a page of marks. Each is a frame of its own, and no credit holds them back: what
/// passes at once must have room in a mailbox.
#[must_use]
pub fn marks_caught_up(marks: usize) -> u32 {
    count(PAGE_OF_EVENTS + marks)
}

/// A subscription to the presence of so many.
#[must_use]
pub fn presence(users: usize) -> u32 {
    READ.saturating_add(count(users).saturating_mul(SUBSCRIPTION))
}

/// TYPING to a person (none), or to a group of so many.
#[must_use]
pub const fn typing(members: u32) -> u32 {
    TYPING + deliveries(members)
}

/// What a shard's thread does for a request before it can do anything for another: what
/// turns are counted in. What follows at other shards has turns of its own.
#[must_use]
pub fn at_once(request: &Request) -> u32 {
    match request {
        Request::Send { body, .. } => SEND_AT_ONCE + long(body.len()),
        Request::GroupOp { op, .. } => group_op(op),
        Request::Read { read, .. } => match read {
            Read::History { limit, .. } => page_asked(*limit),
            Read::Conversations { limit, .. } => page_asked(limit.saturating_mul(2)),
        },
        Request::ReadGroup { read, .. } => match read {
            GroupRead::State => READ,
            GroupRead::Members { limit, .. } | GroupRead::Marks { limit, .. } => page_asked(*limit),
        },
        Request::PresenceSubscribe { users, .. } => presence(users.len()),
        Request::Typing { .. } => TYPING,
        Request::Attach(_) => SEND_AT_ONCE,
        Request::Detach { .. }
        | Request::Ack { .. }
        | Request::Mark { .. }
        | Request::Spent { .. }
        | Request::Credit { .. } => SIGNAL,
    }
}

fn long(body_bytes: usize) -> u32 {
    count(body_bytes.saturating_sub(FREE_BYTES).div_ceil(BYTES_A_UNIT))
}

fn count(of: usize) -> u32 {
    u32::try_from(of).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of docs/rate-limits.md: what each costs at the defaults.
    #[test]
    fn the_function_says_what_the_table_says() {
        assert_eq!(send(0), 100);
        assert_eq!(send(1024), 100);
        assert_eq!(send(1025), 102);
        assert_eq!(send(64 * 1024), 100 + 2 * 252);
        assert_eq!(group_send(300, 3), 115);
        assert_eq!(group_send(64 * 1024, 1_024), 100 + 5_120 + 64 * 252);
        assert_eq!(
            group_change(1_023) + deliveries(1_024),
            100 + 40_920 + 5_120
        );
        let name = |len| Member {
            name: "n".repeat(len),
            ..Member::default()
        };
        let named = |members| GroupOp {
            members,
            ..GroupOp::default()
        };
        assert_eq!(group_op(&named(vec![name(16), name(128)])), 180 + 56);
        assert_eq!(page(200, 130_000), 50 + 1_000 + 507);
        assert_eq!(presence(1_000), 2_050);
        assert_eq!(typing(40), 220);
        assert_eq!(nothing_done(0), 25);
        assert_eq!(nothing_done(64 * 1024), 25 + 252);
        assert_eq!(page_asked(2), 50 + 10 + 128);
        assert_eq!(group_change(usize::MAX), u32::MAX);
    }

    /// Who took one event at a time had each page read for nothing.
    #[test]
    fn a_page_of_events_costs_something_however_short_it_is() {
        assert_eq!(caught_up(1, 10), 8);
        assert_eq!(caught_up(200, 2_048), 8 + 50 + 2);
    }
}
