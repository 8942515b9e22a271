//! The keys and values of the rows of queues, endpoints and push subscriptions.

use chat_proto::{
    frame,
    ids::{DeviceId, GroupId, InboxKey, ShardId, UserId},
};
use prost::Message;

use super::division::ancestor;
use super::keys::{self, Values, of_shard};
use super::{family, trimming};
use crate::replication::placement::map::ShardMap;
use crate::replication::store::{Key, Range, Row, Unreadable};
use crate::schema::settings::Settings;
use crate::schema::settings::subscription::EventKind;

/// The queue of messages that may need a push notification. Webhook queues have higher ids.
pub const PUSH_QUEUE: u64 = 1;
/// The most API keys of a cluster, and the most webhook endpoints.
pub const MAX_CREDENTIALS: usize = 5_000;
/// The most API keys below feature level 6.
pub const MAX_API_KEYS: usize = 2_000;
/// The most subscriptions in the settings row. From feature level 6 on, further ones are in the policies of their apps.
pub const MAX_ENDPOINTS: usize = 150;
/// The most webhook endpoints of one app.
pub const MAX_ENDPOINTS_PER_APP: usize = 10;
/// The most events that one call reads or changes.
pub const MAX_BATCH: usize = 256;

/// An event in a queue. The row's body, if it has one, is that of the message or change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueuedEvent {
    /// The type of the event.
    #[prost(enumeration = "EventKind", tag = "1")]
    pub kind: i32,
    /// The cluster's generation, which keeps event ids unique after a data loss.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// When the event was queued, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub queued_ms: u64,
    /// The id of the message, operation or change.
    #[prost(int64, tag = "4")]
    pub msg_id: i64,
    /// The user who acted.
    #[prost(fixed64, tag = "5")]
    pub sender: u64,
    /// That user's name.
    #[prost(string, tag = "6")]
    pub sender_name: String,
    /// The group, or 0 in a direct conversation.
    #[prost(fixed64, tag = "7")]
    pub group: u64,
    /// The event's place in the group's log.
    #[prost(uint64, tag = "8")]
    pub group_seq: u64,
    /// The receiver of a direct message or of a notification, or 0.
    #[prost(fixed64, tag = "9")]
    pub recipient: u64,
    /// That user's name.
    #[prost(string, tag = "10")]
    pub recipient_name: String,
    /// In the push queue, the message's place in the recipient's inbox, or 0 in a channel.
    #[prost(uint64, tag = "11")]
    pub inbox_seq: u64,
    /// A block kept the message or edit from the recipient, or the recipient had hidden the edited message.
    #[prost(bool, tag = "12")]
    pub blocked: bool,
    /// For `push.needed`, the device.
    #[prost(message, optional, tag = "13")]
    pub target: Option<PushTarget>,
    /// For a notification, the start of the message's text.
    #[prost(string, tag = "14")]
    pub preview: String,
    /// The bytes that the event counts towards its queue's limit.
    #[prost(uint32, tag = "15")]
    pub bytes: u32,
    /// How often the shards had doubled when it was queued.
    #[prost(uint32, tag = "16")]
    pub doublings: u32,
    /// For a mention in a channel, the root of the message's thread, or 0.
    #[prost(int64, tag = "17")]
    pub thread: i64,
}

/// A device with its push subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PushTarget {
    /// The device.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// Where its notifications go.
    #[prost(message, required, tag = "2")]
    pub subscription: frame::PushSubscribe,
    /// When the device subscribed, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
}

/// The failed attempts of an event.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Failure {
    /// The number of failed attempts since the event was queued or replayed.
    #[prost(uint32, tag = "1")]
    pub attempts: u32,
    /// When the event was queued or replayed, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    /// When the next attempt is due. For a dead letter, when the last one failed.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// Why the last attempt failed.
    #[prost(string, tag = "4")]
    pub error: String,
    /// The delay that a lease or a Retry-After header asked for, or 0.
    #[prost(uint64, tag = "5")]
    pub wait_ms: u64,
    /// In the push queue, the devices that need no further attempt.
    #[prost(fixed64, repeated, tag = "6")]
    pub finished: Vec<u64>,
}

/// How far a shard has claimed the tokens of the subscriptions that were stored before feature level 4.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TokenScan {
    /// The highest inbox key that was searched.
    #[prost(fixed64, tag = "1")]
    pub through: u64,
}

/// The cursor and the counters of a queue in one shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QueueState {
    /// The number of the newest event. Events are numbered from 1.
    #[prost(uint64, tag = "1")]
    pub last: u64,
    /// The number up to which every event has had an attempt, or was dropped.
    #[prost(uint64, tag = "2")]
    pub cursor: u64,
    /// Rises whenever an event is queued or replayed.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The size of all stored events, including dead letters.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The number of events that wait for a retry.
    #[prost(uint64, tag = "5")]
    pub retrying: u64,
    /// The number of dead letters.
    #[prost(uint64, tag = "6")]
    pub dead: u64,
    /// The number of events that were dropped because the queue was full.
    #[prost(uint64, tag = "7")]
    pub dropped: u64,
    /// No stored event has a lower number. A scan starts here and so skips the tombstones.
    #[prost(uint64, tag = "8")]
    pub oldest: u64,
    /// No retry is due before this time. A scan of the retries starts here and so skips the tombstones.
    #[prost(uint64, tag = "9")]
    pub earliest_ms: u64,
    /// The count of numbers above the cursor whose events a doubling has given to another shard.
    #[prost(uint64, tag = "10")]
    pub gaps: u64,
    /// Unless it is 0, events from this number on may belong to another shard, and the counters include them.
    #[prost(uint64, tag = "11")]
    pub undivided_from: u64,
    /// Whether its app's policy subscribes to the queue. Such a queue is read only while it has events.
    #[prost(bool, tag = "12")]
    pub is_in_policy: bool,
}

impl QueueState {
    /// The events that wait for their first attempt or for a retry.
    #[must_use]
    pub const fn pending(&self) -> u64 {
        self.unattempted() + self.retrying
    }

    /// The events that wait for their first attempt.
    pub(crate) const fn unattempted(&self) -> u64 {
        self.last - self.cursor - self.gaps
    }

    /// Moves the cursor to the first stored event after it. An earlier number changes nothing.
    pub(crate) const fn advance_to(&mut self, number: u64) {
        if number > self.cursor {
            self.gaps = self.gaps.saturating_sub(number - self.cursor - 1);
            self.cursor = number;
        }
    }
}

/// Decides which of the events that a shard has inherited are its own.
pub(crate) struct Share {
    pub(crate) map: ShardMap,
    pub(crate) shard: ShardId,
}

impl Share {
    /// Returns `None` if the shard has never split.
    pub(crate) fn load(rows: &impl Values) -> Result<Option<Self>, Unreadable> {
        let Some(own) = trimming::load(rows)?.keys else {
            return Ok(None);
        };
        Ok(rows.load::<Settings>(&keys::settings())?.map(|it| Self {
            map: it.map(),
            shard: it.map().shard_of(InboxKey(own.first)),
        }))
    }

    /// The shard that queued an event.
    pub(crate) fn origin(&self, event: &QueuedEvent) -> ShardId {
        ancestor(&self.map, self.shard, event.doublings)
    }

    /// Whether the shard has the inbox or group whose rows mask an event. It reads no field that a rewrite changes.
    pub(crate) fn has(&self, event: &QueuedEvent) -> bool {
        let [of_sender, of_recipient] =
            [event.sender, event.recipient].map(|it| self.map.shard_of(UserId(it).key()));
        let owner = match event.kind() {
            EventKind::PushNeeded => of_recipient,
            _ if event.group != 0 => self.map.shard_of(GroupId(event.group).key()),
            EventKind::ReportCreated => of_sender,
            // An operation on a received message is queued in the actor's shard.
            _ if ancestor(&self.map, of_recipient, event.doublings) != self.origin(event) => {
                of_sender
            }
            _ => of_recipient,
        };
        owner == self.shard
    }
}

/// The states of a shard's queues, including those of deleted endpoints.
pub(crate) fn all_states() -> Range {
    keys::all(keys::SHARD, family::QUEUE, &[], 2 * MAX_CREDENTIALS)
}

/// The row that says that the source of a restored cluster had a webhook with this URL in a policy.
pub(crate) fn source_url_key(url: &str) -> Key {
    const SOURCE_URL: u8 = 0x24;
    let digest = blake3::hash(url.as_bytes());
    let sub = [&[SOURCE_URL], &digest.as_bytes()[..16]].concat();
    Key::new(keys::SHARD.0, family::SETTINGS, &sub)
}

/// The push subscription of a device.
pub(crate) fn subscription_key(user: UserId, device: DeviceId) -> Key {
    subscription_in(user.key(), device)
}

pub(crate) fn subscription_in(inbox: InboxKey, device: DeviceId) -> Key {
    Key::new(inbox.0, family::PUSH, &device.0.to_be_bytes())
}

/// The owner of the push token with this digest.
pub(crate) fn token_key(digest: &[u8]) -> Key {
    let words = [keys::word(digest, 0), keys::word(digest, 8)];
    of_shard(family::PUSH_TOKEN, &words)
}

pub(crate) fn token_scan_key() -> Key {
    of_shard(family::PUSH_TOKEN_SCAN, &[])
}

/// The delay after an attempt that follows this many failed ones.
pub(crate) fn backoff_ms(attempts: u32) -> u64 {
    const FIRST_MS: u64 = 1_000;
    const MAX_MS: u64 = 10 * 60_000;
    (FIRST_MS << attempts.min(16)).min(MAX_MS)
}

/// The rows of a queue whose second number is at least `from`, without their bodies.
pub(crate) fn range_from(family: u8, queue: u64, from: u64, limit: usize) -> Range {
    keys::headers(
        of_shard(family, &[queue, from]),
        of_shard(family, &[queue, u64::MAX, u64::MAX]),
        limit,
    )
}

pub(crate) fn all_credentials(family: u8) -> Range {
    keys::all(keys::SHARD, family, &[], MAX_CREDENTIALS)
}

pub(crate) fn decode_rows<M: Message + Default>(rows: &[(Key, Row)]) -> Result<Vec<M>, Unreadable> {
    rows.iter()
        .map(|(key, row)| keys::decode(key, row))
        .collect()
}

/// The most subscriptions that are read for one user. It is above the highest limit on a user's devices.
pub(crate) const MAX_SUBSCRIPTIONS: usize = 128;

pub(crate) fn subscriptions(inbox: InboxKey) -> Range {
    keys::all(inbox, family::PUSH, &[], MAX_SUBSCRIPTIONS)
}
