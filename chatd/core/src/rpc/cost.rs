//! The cost of each request for rate limiting, in *units* that approximate the work of a node.
//!
//! A plain SEND, of at most 1 KiB to one user, costs [`SEND`] units, and `sends_per_second` counts such
//! SENDs. One unit stands for about 0.4 µs of a shard thread, or 256 bytes of WAL.
//!
//! | request | units |
//! | --- | --- |
//! | SEND to a user | 100 + 2 for each 256 bytes beyond the first KiB + 40 if it creates an inbox |
//! | SEND to a group | 100 + 5 a member + 1 for each 256 bytes beyond the first KiB and shard with members |
//! | EDIT, DELETE, REACT | as a SEND to the conversation; a deletion for oneself and BLOCK 100 |
//! | GROUP_CREATE, GROUP_ADD, GROUP_REMOVE, GROUP_ROLE, GROUP_LEAVE | 100 + 40 a member named + 1 for each 2 bytes of their names beyond 16 each + 5 a member of the group |
//! | GROUP_UPDATE | 100 + 5 a member of the group |
//! | HISTORY, CONVERSATIONS, MEMBERS, MARKS, GROUP_GET | 50 + 5 an entry, 10 of CONVERSATIONS and 5 a mention, + 1 for each 256 bytes of the page |
//! | CONVERSATIONS that is ranked | 200 more |
//! | THREAD, PINS, THREADS | as HISTORY, with 20 an entry of THREADS |
//! | SEARCH | as HISTORY + 1 for each 128 entries scanned, or + 256 if more follow; + 10 for each read of a shard, 1 for each log in it, and 1 for each 128 entries scanned again |
//! | UNREAD | 150 + 1 a conversation + 5 a channel |
//! | UNREAD_THREADS | as THREADS + 10 a shard asked + 1 a thread examined |
//! | REACTIONS | as HISTORY |
//! | PIN, THREAD_MARK | as REACT, and 100 |
//! | PRESENCE_SUBSCRIBE | 50 + 2 a user |
//! | TYPING | 20 to a user; to a group 20 + 5 a member |
//! | VOICE_LISTEN, FLOOR_RELEASE | 50 |
//! | FLOOR_REQUEST | 100 + 10 a member. VOICE has a rate limit of its own. |
//! | PROFILES | 50 + 20 a user |
//! | PROFILE_SET, DEVICE_REVOKE, ACCOUNT_DATA_SET | 100 + 1 for each 256 bytes beyond the first KiB |
//! | HELLO | 50 |
//! | REAUTH | 150 |
//! | ACK, CREDIT, PING | 1; MARK 10, because it reaches all devices of two users; four such frames for each event are free |
//! | a duplicate or refused request | 25 + 1 for each 256 bytes beyond the first KiB, which were read and may be in the log |
//!
//! This module defines the costs and a device's refill rate. The session's rate limiter charges them,
//! the leader of the user's shard keeps the buckets, and the host's fair queue orders requests by them.

use chat_proto::{
    frame::{Member, SearchPage},
    limits::{CONTENT_BYTES, Limits},
};

use super::voice::VoiceVerb;
use crate::base::bucket::Rate;

/// The cost of a plain SEND.
pub const SEND: u32 = 100;
/// The surcharge for a SEND that creates an inbox.
pub const INBOX: u32 = 40;
/// The surcharge for claiming key packages, which another user's devices must replace.
pub(crate) const KEY_PACKAGE_CLAIM: u32 = 100;
/// The cost of starting a session.
pub const HELLO: u32 = 50;
/// The cost of replacing a session's token, whose signature must be verified.
pub const REAUTH: u32 = 150;
/// The cost of an ACK, a CREDIT or a PING.
pub(crate) const SIGNAL: u32 = 1;
/// The cost of a MARK beyond those that received events make free.
pub const MARK: u32 = 10;
/// The assumed size of a group for a SEND, until the answer reports the real one.
pub const UNKNOWN_MEMBERS: u32 = 64;
/// The assumed size of a group for TYPING, which has no answer.
pub(crate) const ASSUMED_TYPING_MEMBERS: u32 = 256;

/// The part of a SEND's cost that the shard which numbers it spends at once. The rest is for sockets, the WAL and the
/// sent copy.
const SEND_AT_ONCE: u32 = 25;
const NOTHING_DONE: u32 = 25;
/// The fixed cost of a read.
pub(crate) const READ: u32 = 50;
/// The advance charge for UNREAD.
pub(crate) const UNREAD: u32 = 100;
/// The cost of asking one shard for unread threads.
pub(crate) const SHARD_ASKED: u32 = 10;
const TYPING: u32 = 20;
const MEMBER_NAMED: u32 = 40;
const FREE_NAME_BYTES: usize = 16;
const DELIVERY: u32 = 5;
const ROW: u32 = 5;
/// The most bytes that a page is charged in advance. A phone requests many pages at once when it opens.
const UNREAD_PAGE_BYTES: usize = 32 * 1024;
/// The rows that a ranked page is charged beyond its entries.
pub(crate) const RANKED_ROWS: usize = 40;
/// The rows that the summary of a thread is charged.
pub(crate) const THREAD_ROWS: u32 = 4;
/// The most that the scan of a search is charged. It is low, because a background thread scans.
const SCAN: u32 = 256;
const SCANNED_PER_UNIT: u64 = if cfg!(test) { 8 } else { 128 };
const SUBSCRIPTION: u32 = 2;
/// The fixed cost of a catch-up page.
const PAGE_OF_EVENTS: usize = 8;
const BYTES_PER_UNIT: usize = 256;
const FREE_BYTES: usize = 1024;
/// The most shards that a group's members are assumed to span.
const SHARDS: u32 = 64;

/// The refill rate and capacity of a device's token bucket.
#[must_use]
pub const fn device_rate(limits: &Limits) -> Rate {
    Rate::per_second(
        limits.sends_per_second as u64 * SEND as u64,
        limits.sends_burst as u64 * SEND as u64,
    )
}

/// The cost of a duplicate or refused request with a body of this size.
#[must_use]
pub(crate) fn nothing_done(body_bytes: usize) -> u32 {
    NOTHING_DONE + size_surcharge(body_bytes)
}

/// The cost of a SEND to a user, whose body is stored in two inboxes.
#[must_use]
pub fn send(body_bytes: usize) -> u32 {
    SEND + 2 * size_surcharge(body_bytes)
}

/// The cost of a SEND to a group, whose body is stored once in each shard with members.
#[must_use]
pub(crate) fn group_send(body_bytes: usize, members: u32) -> u32 {
    let copies = members.clamp(1, SHARDS);
    let deliveries = members.saturating_mul(DELIVERY);
    (SEND + deliveries).saturating_add(size_surcharge(body_bytes).saturating_mul(copies))
}

/// The cost of one copy of a backend's signal.
#[must_use]
pub(crate) fn signal_copy(data_bytes: usize) -> u32 {
    SIGNAL + u32::try_from(data_bytes / 512).unwrap_or(u32::MAX - SIGNAL)
}

/// The surcharge for an MLS commit, whose body is stored once in each shard with members.
#[must_use]
pub(crate) fn handshake(body_bytes: usize, members: u32) -> u32 {
    size_surcharge(body_bytes).saturating_mul(members.clamp(1, SHARDS))
}

/// The cost of a group change that names this many members.
#[must_use]
pub fn group_change(named: usize) -> u32 {
    SEND.saturating_add(count(named).saturating_mul(MEMBER_NAMED))
}

/// The cost of a group change including its names, each of which is stored in the logs of many shards.
#[must_use]
pub(crate) fn group_op(members: &[Member]) -> u32 {
    let long = |member: &Member| member.name.len().saturating_sub(FREE_NAME_BYTES) / 2;
    let long = members.iter().map(long).sum();
    group_change(members.len()).saturating_add(count(long))
}

/// The cost of delivering something to this many members.
#[must_use]
pub const fn deliveries(members: u32) -> u32 {
    members.saturating_mul(DELIVERY)
}

/// The cost of a page with these entries and bytes.
#[must_use]
pub fn page(entries: usize, bytes: usize) -> u32 {
    let rows = count(entries).saturating_mul(ROW);
    READ.saturating_add(rows)
        .saturating_add(count(bytes / BYTES_PER_UNIT))
}

/// The advance charge for a page, assuming that it is full and its entries are long. The difference is
/// refunded when the client takes the page, so a client that does not read pays in full.
#[must_use]
pub(crate) fn page_asked(limit: u32) -> u32 {
    let longest = (limit as usize).saturating_mul(CONTENT_BYTES as usize);
    page(limit as usize, longest.min(UNREAD_PAGE_BYTES))
}

/// The surcharge for the scan behind a page of SEARCH. It must not reveal what the page leaves out.
pub(crate) fn scan(page: &SearchPage) -> u32 {
    if page.more {
        SCAN
    } else {
        scanned_entries(page.scanned)
    }
}

/// The cost of scanning this many entries.
pub(crate) fn scanned_entries(entries: u64) -> u32 {
    u32::try_from(entries / SCANNED_PER_UNIT).map_or(SCAN, |it| it.min(SCAN))
}

/// The surcharge for one read of a shard by SEARCH.
pub(crate) fn search_round(spans: usize) -> u32 {
    SHARD_ASKED + count(spans)
}

/// The cost of a catch-up page of events, in the separate units of the user's catch-up bucket.
#[must_use]
pub fn caught_up(events: usize, bytes: usize) -> u32 {
    count(PAGE_OF_EVENTS + events / 4 + bytes / 1024)
}

/// The cost of a catch-up page of marks. Each mark is a frame that no credit holds back, so a full
/// burst must fit into a session's mailbox.
#[must_use]
pub fn marks_caught_up(marks: usize) -> u32 {
    count(PAGE_OF_EVENTS + marks)
}

/// The cost of a presence subscription to this many users.
#[must_use]
pub fn presence(users: usize) -> u32 {
    READ.saturating_add(count(users).saturating_mul(SUBSCRIPTION))
}

/// The cost of a request of an account, which has this weight in the fair queue.
pub(crate) const fn account(queue_units: u32) -> u32 {
    queue_units.saturating_add(SEND - SEND_AT_ONCE)
}

/// The advance charge for a ranked page of conversations.
pub(crate) fn ranked_page_asked(limit: u32) -> u32 {
    page_asked(limit.saturating_mul(2).saturating_add(count(RANKED_ROWS)))
}

/// The cost of PROFILES for this many users, each of whom may live in another shard.
#[must_use]
pub(crate) fn profiles(users: usize) -> u32 {
    page(users.saturating_mul(4), 0)
}

/// The size at which a group is charged. A channel's entries reach shards instead of inboxes.
#[must_use]
pub(crate) fn charged_members(state: &chat_proto::frame::GroupState) -> u32 {
    if state.channel {
        state.members.min(SHARDS)
    } else {
        state.members
    }
}

/// The cost of a request about a floor. The members may be told of a grant's start and of its end.
#[must_use]
pub(crate) const fn voice_call(verb: &VoiceVerb, members: u32) -> u32 {
    match verb {
        VoiceVerb::Request { .. } => SEND + 2 * deliveries(members),
        VoiceVerb::Listen | VoiceVerb::Unlisten | VoiceVerb::Release { .. } => READ,
    }
}

/// The cost of TYPING to a group of this size, or to one user if `members` is 0.
#[must_use]
pub const fn typing(members: u32) -> u32 {
    TYPING + deliveries(members)
}

/// The work that the numbering shard does at once for a command with a body of this size.
pub(crate) fn commit(body_bytes: usize) -> u32 {
    SEND_AT_ONCE + size_surcharge(body_bytes)
}

fn size_surcharge(body_bytes: usize) -> u32 {
    count(
        body_bytes
            .saturating_sub(FREE_BYTES)
            .div_ceil(BYTES_PER_UNIT),
    )
}

fn count(of: usize) -> u32 {
    u32::try_from(of).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of docs/operations/rate-limits.md: what each costs at the defaults.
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

        assert_eq!(group_op(&[name(16), name(128)]), 180 + 56);
        assert_eq!(page(200, 130_000), 50 + 1_000 + 507);
        assert_eq!(presence(1_000), 2_050);
        assert_eq!(typing(40), 220);
        assert_eq!(nothing_done(0), 25);
        assert_eq!(nothing_done(64 * 1024), 25 + 252);
        assert_eq!(page_asked(2), 50 + 10 + 128);
        assert_eq!(group_change(usize::MAX), u32::MAX);
    }

    /// Otherwise a client that takes one event at a time would have its pages read for free.
    #[test]
    fn a_page_of_events_costs_something_however_short_it_is() {
        assert_eq!(caught_up(1, 10), 8);
        assert_eq!(caught_up(200, 2_048), 8 + 50 + 2);
    }
}
