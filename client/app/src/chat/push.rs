//! Subscribes the device to push notifications.

use super::Chat;
use crate::{
    error::{ChatError, Result},
    store::jobs::Job,
};

const MAX_TOKEN_BYTES: usize = 2048;

/// The service that notifies a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Enum))]
#[non_exhaustive]
pub enum PushProvider {
    /// Apple's service. Its token is written in hexadecimal.
    Apns,
    /// Firebase, whose notifications the system shows by itself.
    Fcm,
    /// Firebase on Android, whose messages the app gets and shows. A server without it uses `Fcm`.
    FcmData,
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Registers the device's token. Call it at each start, and whenever the provider changes the token.
    pub async fn subscribe_push(
        &self,
        provider: PushProvider,
        token: &str,
    ) -> Result<(), ChatError> {
        self.subscribe_push_with_credentials(provider, token, "")
            .await
    }

    /// Like `subscribe_push`, with the `name` of the server's `push.credentials` that reach this build of the app.
    pub async fn subscribe_push_with_credentials(
        &self,
        provider: PushProvider,
        token: &str,
        credentials: &str,
    ) -> Result<(), ChatError> {
        let token = token.trim().to_owned();
        if !(1..=MAX_TOKEN_BYTES).contains(&token.len())
            || !token.bytes().all(|it| it.is_ascii_graphic())
        {
            return Err(ChatError::invalid(format!(
                "a push token has 1 to {MAX_TOKEN_BYTES} printable ASCII characters without spaces"
            )));
        }
        let provider = match provider {
            PushProvider::Apns => "apns",
            PushProvider::Fcm => "fcm",
            PushProvider::FcmData => "fcm-data",
        };
        let provider = match credentials {
            "" => provider.to_owned(),
            name => format!("{provider}:{name}"),
        };
        self.write(move |db, _| db.add_job(&Job::Subscribe { provider, token }))
            .await
    }

    /// Ends the device's notifications.
    pub async fn unsubscribe_push(&self) -> Result<(), ChatError> {
        self.write(|db, _| db.add_job(&Job::Unsubscribe)).await
    }
}
