//! The client's requests for devices, profiles and account data. They need a finalized cluster.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use chat_proto::frame::Body;
use chat_wire::{
    frame,
    ids::{ConversationId, DeviceId, UserId},
};

use super::requests::done;
use crate::{Client, RequestError};

impl Client {
    /// The user's devices, the most recently seen first.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn devices(&self) -> Result<Vec<frame::Device>, RequestError> {
        match self.ask(Body::Devices(frame::DevicesGet {})).await? {
            Body::DevicesPage(page) => Ok(page.devices),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Disconnects a device of the user, and refuses its number from now on.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn revoke_device(&self, device: DeviceId) -> Result<(), RequestError> {
        let revoke = frame::DeviceRevoke { device: device.0 };
        done(self.ask(Body::DeviceRevoke(revoke)).await?)
    }

    /// Revokes this device and ends the client. Its push subscription ends, and nobody encrypts for it
    /// any more. The server refuses its number from now on, so the next sign-in needs another one.
    ///
    /// # Errors
    /// [`RequestError`]. The device may then still be registered, and the call can be repeated.
    pub async fn sign_out(&self) -> Result<(), RequestError> {
        let shared = &self.handle.shared;
        shared.signing_out.store(true, Ordering::Release);
        let revoked = self.revoke_device(self.device()).await;
        shared.signing_out.store(false, Ordering::Release);
        if !shared.signed_out.load(Ordering::Acquire) {
            revoked?;
        }
        self.close().await;
        Ok(())
    }

    /// Sets the fields of the user's profile that are present, and returns the whole profile.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn set_profile(
        &self,
        set: frame::ProfileSet,
    ) -> Result<frame::Profile, RequestError> {
        let own = self.profiles_of(Body::ProfileSet(set)).await?.pop();
        own.ok_or(RequestError::UnexpectedAnswer)
    }

    /// The profiles of at most 100 users, given by id or by name. Unknown users are left out.
    /// Without any user, the answer is the user's own profile.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn profiles(
        &self,
        users: &[UserId],
        names: Vec<String>,
    ) -> Result<Vec<frame::Profile>, RequestError> {
        let users = users.iter().map(|user| user.0).collect();
        self.profiles_of(Body::Profiles(frame::ProfilesGet { users, names }))
            .await
    }

    async fn profiles_of(&self, body: Body) -> Result<Vec<frame::Profile>, RequestError> {
        match self.ask(body).await? {
            Body::ProfilesPage(page) => Ok(page.profiles),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Sets a key of the user's private data for a conversation, or for the account with
    /// `ConversationId(0)`. An empty value deletes the key. Clients agree on `muted`, `pinned` and
    /// `archived` with the value `1`, and on `draft`.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn set_account_data(
        &self,
        conversation: ConversationId,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> Result<(), RequestError> {
        let set = frame::AccountDataSet {
            conversation: conversation.0,
            key: key.into(),
            value: value.into(),
        };
        done(self.ask(Body::AccountDataSet(set)).await?)
    }

    /// All account data that changed after a version, deleted keys included. The page's `version`
    /// is the argument of the next call, and 0 reads everything.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn account_data(
        &self,
        since_version: u64,
    ) -> Result<frame::AccountDataPage, RequestError> {
        let mut all = frame::AccountDataPage {
            version: since_version,
            more: true,
            ..Default::default()
        };
        while all.more {
            let get = frame::AccountDataGet {
                since_version: all.version,
                limit: chat_wire::limits::PAGE,
            };
            let Body::AccountDataPage(page) = self.ask(Body::AccountData(get)).await? else {
                return Err(RequestError::UnexpectedAnswer);
            };
            all.entries.extend(page.entries);
            (all.version, all.more) = (page.version, page.more);
        }
        Ok(all)
    }
}
