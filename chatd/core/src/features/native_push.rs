//! What a notification through APNs or FCM needs of its recipient's shard. The subscriptions and the queue are
//! those of all notifications, in `queues`, and `chatd/src/workers/webhooks/native/` talks to the providers.

pub(crate) mod read;
#[cfg(test)]
mod tests;
