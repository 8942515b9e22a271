//! The keys and values of the rows that a shard's mechanisms use, and the helpers that build and read all
//! keys. `crate::schema::rows::family` declares the families, and each feature builds its own keys.

pub(crate) mod values;

use bytes::Bytes;
use chat_proto::ids::{ClientId, ConversationId, DeviceId, InboxKey, MsgId, ShardId, UserId};
use prost::Message;

use super::family::{
    CONVERSATION, DEDUP, DEVICE, EVENT, HEAD, INCARNATION, LAST, OUTBOX, OUTBOX_STATE, PROFILE,
    SETTINGS, SOURCE,
};
use crate::replication::store::{Direction, Key, Range, ReadRows, Row, Unreadable};

pub use values::{
    Answered, Avatar, Conversation, Device, Head, Incarnation, Last, NameOrigin, OpAnswer,
    OutboxState, Profile, Source, UnusedIds,
};

/// The inbox key of the shard's own rows.
pub const SHARD: InboxKey = InboxKey(0);

/// Longest value of a row, in bytes.
pub(crate) const MAX_VALUE_BYTES: usize = 4096;

pub(crate) fn two(first: u64, second: u64) -> [u8; 16] {
    let mut sub = [0; 16];
    sub[..8].copy_from_slice(&first.to_be_bytes());
    sub[8..].copy_from_slice(&second.to_be_bytes());
    sub
}

/// The profile of an inbox: it exists if this row does.
#[must_use]
pub fn profile(inbox: InboxKey) -> Key {
    Key::new(inbox.0, PROFILE, &[])
}

/// A device of a user.
#[must_use]
pub fn device(inbox: InboxKey, device: DeviceId) -> Key {
    Key::new(inbox.0, DEVICE, &device.0.to_be_bytes())
}

/// The head of an inbox.
#[must_use]
pub fn head(inbox: InboxKey) -> Key {
    Key::new(inbox.0, HEAD, &[])
}

/// A conversation's name.
#[must_use]
pub fn conversation(inbox: InboxKey, conversation: ConversationId) -> Key {
    Key::new(inbox.0, CONVERSATION, &conversation.0.to_be_bytes())
}

/// An event of an inbox.
#[must_use]
pub fn event(inbox: InboxKey, inbox_seq: u64) -> Key {
    Key::new(inbox.0, EVENT, &inbox_seq.to_be_bytes())
}

/// The key of a message's posting in its conversation. `family` is `INCOMING` or `OWN`.
#[must_use]
pub fn posting(inbox: InboxKey, family: u8, conversation: ConversationId, msg_id: MsgId) -> Key {
    let order = msg_id.0.cast_unsigned();
    Key::new(inbox.0, family, &two(conversation.0, order))
}

/// The range that reads the newest posting of a conversation.
#[must_use]
pub(crate) fn newest_posting(inbox: InboxKey, family: u8, conversation: ConversationId) -> Range {
    newest_posting_up_to(inbox, family, conversation, MsgId(i64::MAX))
}

/// The range that reads the newest posting of a conversation whose id is at most `last`.
#[must_use]
pub(crate) fn newest_posting_up_to(
    inbox: InboxKey,
    family: u8,
    conversation: ConversationId,
    last: MsgId,
) -> Range {
    Range {
        from: posting(inbox, family, conversation, MsgId(0)),
        to: posting(inbox, family, conversation, last),
        direction: Direction::Falling,
        limit: 1,
        body_bytes: usize::MAX,
    }
}

/// The answer to a client message id or op id.
#[must_use]
pub fn dedup(home: InboxKey, sender: UserId, id: ClientId) -> Key {
    let mut sub = [0; 24];
    sub[..8].copy_from_slice(&sender.0.to_be_bytes());
    sub[8..].copy_from_slice(&id.0);
    Key::new(home.0, DEDUP, &sub)
}

/// An entry of an outbox. Row numbers are never reused.
#[must_use]
pub fn outbox(destination: ShardId, row: u64) -> Key {
    let mut sub = [0; 10];
    sub[..2].copy_from_slice(&destination.0.to_be_bytes());
    sub[2..].copy_from_slice(&row.to_be_bytes());
    Key::new(SHARD.0, OUTBOX, &sub)
}

/// The state of the outbox for one destination.
#[must_use]
pub(crate) fn outbox_state(destination: ShardId) -> Key {
    Key::new(SHARD.0, OUTBOX_STATE, &destination.0.to_be_bytes())
}

/// The key of the row that records how far another shard's outbox is applied.
#[must_use]
pub fn source(source: ShardId) -> Key {
    Key::new(SHARD.0, SOURCE, &source.0.to_be_bytes())
}

/// The cluster's settings as this shard knows them.
#[must_use]
pub fn settings() -> Key {
    Key::new(SHARD.0, SETTINGS, &[])
}

/// The cluster's identity; only in shard 0.
#[must_use]
pub fn cluster() -> Key {
    Key::new(SHARD.0, SETTINGS, &[1])
}

/// The key of this shard's placement: its replicas and their nodes.
#[must_use]
pub fn placement() -> Key {
    Key::new(SHARD.0, SETTINGS, &[2])
}

/// The key of the cluster's member list, which only shard 0 has.
#[must_use]
pub fn registry() -> Key {
    Key::new(SHARD.0, SETTINGS, &[3])
}

/// The key of a shard's desired placement at bootstrap, which only shard 0 has.
#[must_use]
pub fn plan(shard: u16) -> Key {
    let [high, low] = shard.to_be_bytes();
    Key::new(SHARD.0, SETTINGS, &[4, high, low])
}

/// The last message id of this shard.
#[must_use]
pub fn last() -> Key {
    Key::new(SHARD.0, LAST, &[])
}

/// This shard's incarnation.
#[must_use]
pub fn incarnation() -> Key {
    Key::new(SHARD.0, INCARNATION, &[])
}

/// All rows of a family of an inbox whose sub-keys begin with `prefix`.
#[must_use]
pub fn all(inbox: InboxKey, family: u8, prefix: &[u8], limit: usize) -> Range {
    let mut to = [0xff; 32];
    to[..prefix.len()].copy_from_slice(prefix);
    Range {
        from: Key::new(inbox.0, family, prefix),
        to: Key::new(inbox.0, family, &to),
        direction: Direction::Rising,
        limit,
        body_bytes: usize::MAX,
    }
}

/// The first key after `key` in its family.
#[must_use]
pub fn behind(key: &Key) -> Key {
    let sub = key.sub();
    let mut longer = [0; 32];
    longer[..sub.len()].copy_from_slice(sub);
    Key::new(key.inbox, key.family, &longer[..sub.len() + 1])
}

/// The key of the first inbox or group above this one that has any row.
pub(crate) fn next_inbox(store: &impl ReadRows, after: u64) -> Result<Option<u64>, Unreadable> {
    let Some(next) = after.checked_add(1) else {
        return Ok(None);
    };
    let rest = headers(Key::first(next, 0), Key::last(u64::MAX, u8::MAX), 1);
    Ok(store.range(&rest)?.first().map(|(key, _)| key.inbox))
}

/// The states of all of a shard's outboxes.
pub(crate) fn outbox_states() -> Range {
    all(SHARD, OUTBOX_STATE, &[], usize::from(u16::MAX))
}

/// The first rows between two keys, without their bodies.
pub(crate) const fn headers(from: Key, to: Key, limit: usize) -> Range {
    Range {
        from,
        to,
        direction: Direction::Rising,
        limit,
        body_bytes: 0,
    }
}

/// The big-endian number at an offset of a sub-key; missing bytes count as 0.
#[must_use]
pub fn word(sub: &[u8], at: usize) -> u64 {
    let mut bytes = [0; 8];
    for (to, from) in bytes.iter_mut().zip(sub.iter().skip(at)) {
        *to = *from;
    }
    u64::from_be_bytes(bytes)
}

/// The value of a posting.
///
/// # Errors
/// [`Unreadable`] if the value is not a number.
pub(crate) fn posting_seq(key: &Key, row: &Row) -> Result<u64, Unreadable> {
    <[u8; 8]>::try_from(&row.header[..])
        .map(u64::from_be_bytes)
        .map_err(|_| Unreadable(format!("posting {key:?} holds no number")))
}

/// The value of a row.
///
/// # Errors
/// [`Unreadable`] if the bytes are not of this kind.
pub fn decode<M: Message + Default>(key: &Key, row: &Row) -> Result<M, Unreadable> {
    M::decode(row.header.clone()).map_err(|error| no_value(key, &error))
}

/// Reads the values of single rows, from a store or from a command's view of its shard.
pub trait Values {
    /// Reads and decodes the value of a row.
    fn load<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable>;

    /// Whether a row exists.
    fn has(&self, key: &Key) -> Result<bool, Unreadable>;

    /// The undecoded header of a row.
    fn header(&self, key: &Key) -> Result<Option<Bytes>, Unreadable>;
}

impl<S: ReadRows> Values for S {
    fn load<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable> {
        self.get(key)?.map(|row| decode(key, &row)).transpose()
    }

    fn has(&self, key: &Key) -> Result<bool, Unreadable> {
        Ok(self.get(key)?.is_some())
    }

    fn header(&self, key: &Key) -> Result<Option<Bytes>, Unreadable> {
        Ok(self.get(key)?.map(|row| row.header))
    }
}

pub(crate) fn no_value(key: &Key, error: &prost::DecodeError) -> Unreadable {
    Unreadable(format!("row {key:?} holds no value of its family: {error}"))
}

/// A key whose sub-key is up to four numbers.
pub(crate) fn of_shard(family: u8, words: &[u64]) -> Key {
    let mut sub = [0; 32];
    for (to, word) in sub.as_chunks_mut().0.iter_mut().zip(words) {
        *to = word.to_be_bytes();
    }
    Key::new(SHARD.0, family, &sub[..8 * words.len()])
}
