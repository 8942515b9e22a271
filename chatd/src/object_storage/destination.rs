//! The places that the `backup` and `restore` settings name.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use chat_objects::{Location, Objects, StoreOptions};
use chatd_core::base::level::{Feature, Level};
use chatd_core::schema::rows::keys;

use super::backup_format::encryption::Keys;
use super::backup_format::manifest::LATEST;
use super::media_place::Place;
use super::repository::Repository;
use crate::settings::{Loss, Settings, backup_time};
use crate::shards::caller::Caller;

/// The feature level from which every node includes the media files without `backup.media`.
const MEDIA_BY_DEFAULT: Level = Level(7);
/// The feature level from which every node counts automatic backups apart, and expires those of replaced clusters.
pub(super) const AUTOMATIC_BACKUPS: Level = Level(7);

/// Where a node writes backups, with its pace and the default policy of expiry.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) location: Location,
    options: StoreOptions,
    pub(crate) bytes_per_second: u64,
    pub(super) interval_s: u64,
    pub(crate) keep_last: u32,
    pub(super) keep_hourly: u32,
    pub(super) keep_daily: u32,
    pub(crate) keys_file: Option<PathBuf>,
    pub(crate) max_age_s: u64,
    pub(crate) verify_interval_s: u64,
    /// The media files, unless `backup.media` is false.
    pub(super) media: Option<Place>,
    /// Whether `backup.media` is true. Without the setting, the files wait until all nodes have that default.
    pub(super) requires_media: bool,
}

/// The backup from which a new cluster starts.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) location: Location,
    options: StoreOptions,
    keys_file: Option<PathBuf>,
    /// An ID, a time, or `latest`.
    pub(crate) backup: String,
    /// The time that `backup` names, in ms since 1970.
    pub(crate) time_ms: Option<u64>,
    pub(crate) is_optional: bool,
    /// Whether a location without backups is no error.
    pub(super) may_start_empty: bool,
    pub(crate) accepted_loss: Vec<Loss>,
}

fn options(settings: &Settings) -> StoreOptions {
    let backup = settings.backup.clone();
    StoreOptions {
        endpoint: backup.s3_endpoint,
        region: backup.s3_region,
        access_key_file: backup.s3_access_key_file,
        secret_key_file: backup.s3_secret_key_file,
        ca_file: backup.s3_ca_file,
        kms_key_id: backup.s3_kms_key_id,
        azure_account: backup.azure_account,
        azure_key_file: backup.azure_key_file,
        azure_endpoint: backup.azure_endpoint,
        gcs_key_file: backup.gcs_key_file,
        gcs_endpoint: backup.gcs_endpoint,
        ..StoreOptions::default()
    }
}

/// Opens a location from which backups are read. A missing folder is a mistake, and is not created.
fn open_existing(location: &Location, options: &StoreOptions) -> Result<Objects> {
    if let Location::Folder(path) = location {
        fs::read_dir(path).with_context(|| {
            format!("the folder {location} cannot be read: check its name, and that it is mounted")
        })?;
    }
    Ok(Objects::open(location, options)?)
}

impl Destination {
    /// The destination, or `None` without `backup.url`.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>> {
        let backup = &settings.backup;
        let Some(url) = &backup.url else {
            return Ok(None);
        };
        Ok(Some(Self {
            location: url.parse().context("backup.url")?,
            options: options(settings),
            bytes_per_second: backup.bytes_per_second,
            interval_s: backup.interval_s,
            keep_last: backup.keep_last,
            keep_hourly: backup.keep_hourly,
            keep_daily: backup.keep_daily,
            keys_file: backup.encryption_keys_file.clone(),
            max_age_s: backup.max_age_s,
            verify_interval_s: backup.verify_interval_s,
            media: match backup.media {
                Some(false) => None,
                _ => Place::configured(settings, false)?,
            },
            requires_media: backup.media == Some(true),
        }))
    }

    pub(crate) fn objects(&self) -> Result<Objects> {
        Objects::open(&self.location, &self.options).context("backup.url")
    }

    /// Opens the destination and reads its keys, without sending a request.
    pub(crate) fn open(&self) -> Result<Repository> {
        Ok(Repository::new(
            self.objects()?,
            Keys::read(self.keys_file.as_deref())?,
        ))
    }

    /// Like [`Self::open`], for the objects that are never encrypted.
    pub(crate) fn open_without_keys(&self) -> Result<Repository> {
        Ok(Repository::new(self.objects()?, Keys::default()))
    }

    /// Like [`Self::open`], but refuses a missing folder.
    pub(super) fn open_existing(&self) -> Result<Repository> {
        let objects = open_existing(&self.location, &self.options).context("backup.url")?;
        Ok(Repository::new(
            objects,
            Keys::read(self.keys_file.as_deref())?,
        ))
    }

    /// Checks the settings and the keys of a bucket. It sends no request and creates no folder.
    pub(crate) fn check(settings: &Settings) -> Result<()> {
        Keys::read(settings.backup.encryption_keys_file.as_deref())?;
        let bucket = Self::of(settings)?.filter(|it| it.location.service().is_some());
        bucket.map_or(Ok(()), |it| it.open().map(drop))
    }

    /// The media files, if a new backup includes them.
    pub(super) fn included_media(&self, caller: &Caller) -> Option<&Place> {
        let peers = caller.shards.peers();
        let level = peers.level();
        let is_default = level >= MEDIA_BY_DEFAULT
            || level.has(Feature::Privacy) && peers.others().next().is_none();
        self.media
            .as_ref()
            .filter(|_| self.requires_media || is_default)
    }

    /// The time between two automatic backups, or 0 if the cluster takes none at its feature level.
    pub(crate) fn active_interval_s(&self, caller: &Caller) -> u64 {
        if caller.shards.peers().level() >= AUTOMATIC_BACKUPS {
            self.interval_s
        } else {
            0
        }
    }

    /// The number by which a job records this location.
    pub(crate) fn digest(&self) -> u64 {
        let url = self.location.to_string();
        let hash = blake3::hash(url.trim_end_matches('/').as_bytes());
        keys::word(hash.as_bytes(), 0)
    }
}

impl Source {
    /// The source, or `None` without `restore.url`.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>> {
        let restore = settings.restore.clone();
        let of_backups = options(settings);
        let Some(url) = &restore.url else {
            return Ok(None);
        };
        Ok(Some(Self {
            location: url.parse().context("restore.url")?,
            options: StoreOptions {
                endpoint: restore.s3_endpoint.or(of_backups.endpoint),
                region: restore.s3_region.or(of_backups.region),
                access_key_file: restore.s3_access_key_file.or(of_backups.access_key_file),
                secret_key_file: restore.s3_secret_key_file.or(of_backups.secret_key_file),
                ca_file: restore.s3_ca_file.or(of_backups.ca_file),
                azure_account: restore.azure_account.or(of_backups.azure_account),
                azure_key_file: restore.azure_key_file.or(of_backups.azure_key_file),
                azure_endpoint: restore.azure_endpoint.or(of_backups.azure_endpoint),
                gcs_key_file: restore.gcs_key_file.or(of_backups.gcs_key_file),
                gcs_endpoint: restore.gcs_endpoint.or(of_backups.gcs_endpoint),
                ..StoreOptions::default()
            },
            may_start_empty: restore.optional && restore.backup == LATEST,
            time_ms: backup_time::parse(&restore.backup).context("restore.backup")?,
            backup: restore.backup,
            is_optional: restore.optional,
            accepted_loss: restore.accept_loss,
            keys_file: restore
                .encryption_keys_file
                .or_else(|| settings.backup.encryption_keys_file.clone()),
        }))
    }

    pub(crate) fn objects(&self) -> Result<Objects> {
        open_existing(&self.location, &self.options).context("restore.url")
    }

    /// Opens the source and reads its keys, without sending a request.
    pub(crate) fn open(&self) -> Result<Repository> {
        Ok(Repository::new(
            self.objects()?,
            Keys::read(self.keys_file.as_deref())?,
        ))
    }
}
