//! The commands behind the server API, webhooks and push notifications.

use bytes::Bytes;

use crate::schema::settings::subscription::Subscription;

/// A key of the server API, as shard 0 stores it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ApiKey {
    /// The key's random id, which is also the public part of its text.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The only app in which the key is valid.
    #[prost(string, tag = "2")]
    pub app: String,
    /// A human-readable label.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The names of its scopes.
    #[prost(string, repeated, tag = "4")]
    pub scopes: Vec<String>,
    /// BLAKE3 of the key's text, which is never stored.
    #[prost(bytes = "bytes", tag = "5")]
    pub hash: Bytes,
    /// When the key was created, in ms since 1970.
    #[prost(uint64, tag = "6")]
    pub created_ms: u64,
}

/// The command that stores or deletes an API key in shard 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ApiKeyChange {
    /// The key. A deletion needs only its id.
    #[prost(message, required, tag = "1")]
    pub key: ApiKey,
    /// Whether the key is deleted.
    #[prost(bool, tag = "2")]
    pub delete: bool,
}

/// A webhook endpoint, as shard 0 stores it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Endpoint {
    /// A random id above that of the push queue. It names the endpoint's queue in every shard.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The app whose events it receives.
    #[prost(string, tag = "2")]
    pub app: String,
    /// The endpoint's name, which is unique within the app.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The URL to which events are posted.
    #[prost(string, tag = "4")]
    pub url: String,
    /// The key of the signatures.
    #[prost(bytes = "bytes", tag = "5")]
    pub secret: Bytes,
    /// One bit for each subscribed `EventKind`.
    #[prost(uint32, tag = "6")]
    pub events: u32,
    /// For how long an event is retried before it becomes a dead letter.
    #[prost(uint64, tag = "7")]
    pub retry_ms: u64,
    /// How long a message waits for the answer to `EventKind::BeforeSend`.
    #[prost(uint32, tag = "70")]
    pub timeout_ms: u32,
    /// Whether a message without such an answer is refused. Otherwise it is sent.
    #[prost(bool, tag = "71")]
    pub fails_closed: bool,
    /// The revision that has set the URL, if the subscription is in the app's policy. It is 0 for one in the settings.
    #[prost(uint64, tag = "72")]
    pub url_revision: u64,
    /// Whether the source of this restored cluster had the URL in a policy.
    #[prost(bool, tag = "73")]
    pub has_source_url: bool,
}

impl Endpoint {
    /// Whether the subscription is in the app's policy.
    #[must_use]
    pub const fn is_in_policy(&self) -> bool {
        self.url_revision != 0
    }

    /// What every shard knows of the endpoint.
    #[must_use]
    pub fn subscription(&self) -> Subscription {
        Subscription {
            queue: self.id,
            app: Subscription::hash_of(&self.app),
            events: self.events,
        }
    }
}

/// The command that creates, replaces or deletes a webhook endpoint in shard 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WebhookChange {
    /// The endpoint. One with the same app and name is replaced, and keeps its id.
    #[prost(message, required, tag = "1")]
    pub endpoint: Endpoint,
    /// Whether the endpoint is deleted.
    #[prost(bool, tag = "2")]
    pub delete: bool,
    /// Whether an existing endpoint keeps its secret.
    #[prost(bool, tag = "3")]
    pub keep_secret: bool,
    /// Whether an existing hook keeps its `fails_closed`. Entries below feature level 7 ignore it.
    #[prost(bool, tag = "4")]
    pub keep_fails_closed: bool,
}

/// The command that records the results of delivery attempts.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Settle {
    /// The queue of the events.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    /// The outcomes, in the order in which the events were taken.
    #[prost(message, repeated, tag = "2")]
    pub outcomes: Vec<Outcome>,
    /// The [`Endpoint::retry_ms`].
    #[prost(uint64, tag = "3")]
    pub retry_ms: u64,
}

/// The result of one delivery attempt.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Outcome {
    /// The event's number in its queue.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The failed attempts before this one. It makes a repeated command change nothing.
    #[prost(uint32, tag = "2")]
    pub attempts: u32,
    /// Why the attempt failed, or `None` if it succeeded.
    #[prost(string, optional, tag = "3")]
    pub error: Option<String>,
    /// In the push queue, the devices for which a `push.needed` event is queued.
    #[prost(fixed64, repeated, tag = "4")]
    pub native: Vec<u64>,
    /// In the push queue, the devices whose subscriptions have ended.
    #[prost(fixed64, repeated, tag = "5")]
    pub gone: Vec<u64>,
    /// The start of the message's text, for a `push.needed` that a node of feature level 3 may deliver.
    #[prost(string, tag = "6")]
    pub preview: String,
    /// The attempt is still in flight, so it does not count. The fields from here on need feature level 4.
    #[prost(bool, tag = "7")]
    pub is_lease: bool,
    /// The least time until the next attempt: the length of a lease, or the response's Retry-After.
    #[prost(uint64, tag = "8")]
    pub wait_ms: u64,
    /// In the push queue, the devices that a retry must not notify again.
    #[prost(fixed64, repeated, tag = "9")]
    pub finished: Vec<u64>,
    /// In the push queue, the answers of the push services. It needs feature level 6.
    #[prost(message, repeated, tag = "10")]
    pub results: Vec<PushResult>,
}

/// What a push service has answered for one device.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PushResult {
    /// The device.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// Why the notification has failed, or empty if it was accepted.
    #[prost(string, tag = "2")]
    pub failure: String,
}

/// The command that queues dead letters again, or deletes them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Replay {
    /// The queue of the dead letters.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
    /// The numbers of the dead letters. Any other number is skipped.
    #[prost(uint64, repeated, tag = "2")]
    pub numbers: Vec<u64>,
    /// Whether the dead letters are deleted instead of queued again.
    #[prost(bool, tag = "3")]
    pub discard: bool,
}

/// The command that deletes some rows of a queue whose endpoint was deleted.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Purge {
    /// The queue. It is left alone if it still has a subscription.
    #[prost(fixed64, tag = "1")]
    pub queue: u64,
}

/// The command that sets or removes a device's push subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PushChange {
    /// The device's user.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The device.
    #[prost(fixed64, tag = "2")]
    pub device: u64,
    /// The subscription, or `None` to remove it.
    #[prost(message, optional, tag = "3")]
    pub subscription: Option<chat_proto::frame::PushSubscribe>,
}

/// An outbox entry that tells a shard which of its users a channel's message mentions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Mention {
    /// The mentioned members.
    #[prost(fixed64, repeated, tag = "1")]
    pub users: Vec<u64>,
    /// The channel.
    #[prost(fixed64, tag = "2")]
    pub group: u64,
    /// The message.
    #[prost(int64, tag = "3")]
    pub msg_id: i64,
    /// Its sender.
    #[prost(fixed64, tag = "4")]
    pub sender: u64,
    /// The sender's name.
    #[prost(string, tag = "5")]
    pub sender_name: String,
    /// The root of the message's thread, or 0. It needs feature level 6.
    #[prost(int64, tag = "6")]
    pub thread: i64,
}

/// A device's subscription of a push token. It is an outbox entry, and the row of the token's owner.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TokenOwner {
    /// A digest of 16 bytes that identifies the token.
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
    /// The inbox key of the device's user.
    #[prost(fixed64, tag = "2")]
    pub inbox: u64,
    /// The device.
    #[prost(fixed64, tag = "3")]
    pub device: u64,
    /// When the device subscribed, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub since_ms: u64,
}

/// The command that claims the tokens of subscriptions which were stored before feature level 4.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClaimTokens {
    /// The keys of inboxes that have subscriptions.
    #[prost(fixed64, repeated, tag = "1")]
    pub inboxes: Vec<u64>,
    /// The highest inbox key that was searched.
    #[prost(fixed64, tag = "2")]
    pub through: u64,
}

/// The provider of a subscription that gets data-only messages from FCM.
pub const FCM_DATA: &str = "fcm-data";

/// The service that has issued a subscription's token.
#[must_use]
pub fn token_issuer(native: &chat_proto::frame::NativePush) -> &str {
    match split_provider(native).0 {
        FCM_DATA => "fcm",
        provider => provider,
    }
}

/// The provider of a subscription, and the name of the credentials that follows its colon.
#[must_use]
pub fn split_provider(native: &chat_proto::frame::NativePush) -> (&str, &str) {
    native
        .provider
        .split_once(':')
        .unwrap_or((&native.provider, ""))
}

/// The length of a lease. It exceeds the timeout of every attempt.
pub(crate) const LEASE_MS: u64 = 20_000;

/// How long an event waits if slow attempts of its conversation have its share of the endpoint.
pub(crate) const DEFERRAL_MS: u64 = 1_000;

impl Outcome {
    /// Removes the fields of feature level 4.
    pub fn strip_for_level_3(&mut self) {
        (self.is_lease, self.wait_ms, self.finished) = (false, 0, Vec::new());
    }
}
