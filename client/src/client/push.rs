//! Registers this device for push notifications, which the server sends for messages that the device
//! has not acknowledged within five seconds.

use chat_proto::frame::Body;
use chat_wire::frame::{self, push_subscribe::To};

use super::requests::done;
use crate::{Client, RequestError};

impl Client {
    /// Sets the device's subscription, which replaces an earlier one and outlives the connection.
    ///
    /// # Errors
    /// [`RequestError`], with UNSUPPORTED for Web Push on a server that has no VAPID key.
    pub async fn push_subscribe(&self, to: To) -> Result<(), RequestError> {
        let subscribe = frame::PushSubscribe { to: Some(to) };
        done(self.ask(Body::PushSubscribe(subscribe)).await?)
    }

    /// Removes the device's subscription, if it has one.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn push_unsubscribe(&self) -> Result<(), RequestError> {
        done(
            self.ask(Body::PushUnsubscribe(frame::PushUnsubscribe {}))
                .await?,
        )
    }
}
