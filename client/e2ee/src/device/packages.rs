//! Keeps the server supplied with this device's key packages, and claims those of other devices.

use std::sync::Arc;

use chat_client::{Code, RequestError};
use chat_wire::frame::{self, Body, MlsDevice, target::To};
use tokio::sync::OwnedMutexGuard;

use super::Device;
use crate::{Error, conversation::Addition, keys::DAY_S};

/// The packages that the server holds after a refill. A refill happens below half of this.
const STOCK: u32 = 20;
/// The age at which all packages are replaced, long before they expire.
const RENEW_AFTER_S: u64 = 30 * DAY_S;

impl Device {
    /// Publishes new key packages if the server has few or old ones. They expire after 90 days.
    /// [`Device::open`] and [`Device::receive`] do this, so only a process that gets no event for weeks
    /// needs to call it.
    ///
    /// # Errors
    /// [`Error::Storage`], or the server's refusal.
    pub async fn publish_key_packages(&mut self) -> Result<(), Error> {
        let _lock = self.lock_packages().await?;
        let mut put = frame::KeyPackagesPut {
            signature_key: self.keys.secrets.me.signature_key.clone(),
            ..Default::default()
        };
        let (stored, now_s) = (self.put(put.clone()).await?, self.now_s());
        put.replace = !stored.has_last_resort || self.is_renewal_due();
        let available = if put.replace { 0 } else { stored.available };
        if available >= STOCK / 2 {
            return Ok(());
        }
        for _ in available..STOCK {
            put.packages.push(self.keys.new_package(false, now_s)?);
        }
        let is_renewal = put.replace;
        if is_renewal {
            put.last_resort = self.keys.new_package(true, now_s)?;
        }
        self.store.write_keys(&self.keys.secrets)?;
        self.put(put).await?;
        if is_renewal {
            self.keys.renewed(now_s);
            self.store.write_keys(&self.keys.secrets)?;
        }
        Ok(())
    }

    pub(super) async fn lock_packages(&mut self) -> Result<OwnedMutexGuard<()>, Error> {
        let lock = Arc::clone(&self.packages_lock).lock_owned().await;
        self.reload_keys().map(|()| lock)
    }

    pub(super) fn is_renewal_due(&self) -> bool {
        self.keys.secrets.renewed_s.abs_diff(self.now_s()) > RENEW_AFTER_S
    }

    async fn put(&self, put: frame::KeyPackagesPut) -> Result<frame::KeyPackagesStored, Error> {
        match self.client.request(Body::KeyPackagesPut(put)).await? {
            Body::KeyPackagesStored(stored) => Ok(stored),
            _ => Err(RequestError::UnexpectedAnswer.into()),
        }
    }

    /// Claims a package of each of these devices, or of all the user's devices but this one. Devices
    /// without a valid package are left out.
    pub(super) async fn claim(&self, user: To, devices: Vec<u64>) -> Result<Vec<Addition>, Error> {
        let claim = frame::KeyPackagesClaim {
            op_id: self.new_op(),
            user: Some(frame::Target { to: Some(user) }),
            devices,
        };
        let claimed = match self.client.request(Body::KeyPackagesClaim(claim)).await {
            Ok(Body::KeyPackagesClaimed(claimed)) => claimed,
            Ok(_) => return Err(RequestError::UnexpectedAnswer.into()),
            Err(error) if error.code() == Some(Code::NoKeyPackage) => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        let additions = claimed.packages.into_iter().map(|package| Addition {
            device: MlsDevice {
                user: claimed.user,
                device: package.device,
            },
            package: package.data,
        });
        let now_s = self.now_s();
        Ok(additions.filter(|it| it.message(now_s).is_some()).collect())
    }

    /// Claims a package of every device of these users, each of whom must have one.
    pub(super) async fn claim_named(&self, names: &[String]) -> Result<Vec<Addition>, Error> {
        let mut additions = Vec::new();
        for name in names {
            let claimed = self.claim(To::Name(name.clone()), Vec::new()).await?;
            if claimed.is_empty() {
                return Err(Error::NoKeyPackage(name.clone()));
            }
            additions.extend(claimed);
        }
        Ok(additions)
    }
}
