//! The place that the `media` settings name.

use anyhow::{Context as _, Result};
use chat_objects::{Location, Objects, Service, StoreOptions};
use chatd_core::schema::command::places::MediaPlace;
use chatd_core::schema::rows::keys;

use super::folder_marker;
use crate::settings::Settings;

/// The digest of the folder in the data directory, which moves with that directory.
pub(super) const IN_DATA_DIRECTORY: u64 = 1;

/// The storage that the `media` settings name.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) location: Location,
    /// Whether `media.url` names the place. The folder in the data directory has no marker.
    pub(super) has_url: bool,
    options: StoreOptions,
}

impl Place {
    /// Returns `None` if media is off.
    pub(crate) fn of(settings: &Settings, is_cluster: bool) -> Result<Option<Self>> {
        if settings.media.enabled {
            Self::configured(settings, is_cluster)
        } else {
            Ok(None)
        }
    }

    /// Like [`Self::of`], but returns the place even if users may not upload and download.
    pub(crate) fn configured(settings: &Settings, is_cluster: bool) -> Result<Option<Self>> {
        let location = match &settings.media.url {
            Some(url) => url.parse().context("media.url")?,
            None if is_cluster => return Ok(None),
            None => Location::Folder(settings.data.join("media")),
        };
        let options = options(settings);
        Ok(Some(Self {
            location,
            has_url: settings.media.url.is_some(),
            options,
        }))
    }

    /// How shard 0 names the place. A bucket of the same name at another service is another place.
    pub(super) fn record(&self, settings: &Settings) -> MediaPlace {
        let url = self.location.to_string().trim_end_matches('/').to_owned();
        let options = &self.options;
        let service = match self.location.service() {
            None => [&None, &None],
            Some(Service::S3) => [&options.endpoint, &None],
            Some(Service::Azure) => [&options.azure_endpoint, &options.azure_account],
            Some(Service::Gcs) => [&options.gcs_endpoint, &None],
        };
        let [endpoint, account] =
            service.map(|it| it.as_deref().unwrap_or_default().trim_end_matches('/'));
        let digest = if self.location == Location::Folder(settings.data.join("media")) {
            IN_DATA_DIRECTORY
        } else {
            let hash = blake3::hash(format!("{url}\n{endpoint}\n{account}").as_bytes());
            keys::word(hash.as_bytes(), 0)
        };
        MediaPlace { digest, url }
    }

    /// Opens the storage as plain objects, for a backup or a restore.
    pub(crate) fn open(&self) -> Result<Objects> {
        Objects::open(&self.location, &self.options).context("media.url")
    }

    /// Like [`Self::open`], but refuses a folder that is not mounted.
    pub(crate) fn open_mounted(&self) -> Result<Objects> {
        if let (Location::Folder(folder), true) = (&self.location, self.has_url) {
            folder_marker::check(folder).context("media.url")?;
        }
        self.open()
    }
}

pub(super) fn options(settings: &Settings) -> StoreOptions {
    let own = &settings.media;
    StoreOptions {
        endpoint: own.s3_endpoint.clone(),
        region: own.s3_region.clone(),
        access_key_file: own.s3_access_key_file.clone(),
        secret_key_file: own.s3_secret_key_file.clone(),
        ca_file: own.s3_ca_file.clone(),
        instance_credentials: own.s3_instance_credentials,
        kms_key_id: own.s3_kms_key_id.clone(),
        azure_account: own.azure_account.clone(),
        azure_key_file: own.azure_key_file.clone(),
        azure_endpoint: own.azure_endpoint.clone(),
        gcs_key_file: own.gcs_key_file.clone(),
        gcs_endpoint: own.gcs_endpoint.clone(),
        ..StoreOptions::default()
    }
}
