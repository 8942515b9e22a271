//! Opens the folder or the bucket that the settings name, and gives both one interface.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use chat_objects::Location;
use chat_proto::media::Address;
use chatd_core::schema::command::media::MediaFile;
use url::Url;

use super::backend::{StoreError, base_url};
use super::bucket::Bucket;
use super::folder::Folder;
use super::parts::{self, Part};
use crate::object_storage::media_place::Place;
use crate::settings::Settings;

/// The place of the files. Both kinds keep a finished file under `files/<address>`.
pub(super) enum Store {
    Folder(Folder),
    Bucket(Box<Bucket>),
}

/// Checks the `media` settings, without touching the store.
pub(crate) fn check(settings: &Settings) -> Result<()> {
    base_url("media.public_url", settings.media.public_url.as_deref())?;
    Store::open(settings, false).map(drop)
}

impl Store {
    /// Returns `None` if media is off.
    pub(super) fn open(settings: &Settings, is_cluster: bool) -> Result<Option<Self>> {
        let own = &settings.media;
        let Some(Place {
            location, has_url, ..
        }) = Place::of(settings, is_cluster)?
        else {
            return Ok(None);
        };
        let cdn_url = base_url("media.cdn_url", own.cdn_url.as_deref())?;
        let lifetime = Duration::from_secs(own.url_lifetime_s);
        Ok(Some(match location {
            Location::Folder(path) => Self::Folder(Folder::new(path, has_url, cdn_url, lifetime)),
            Location::Bucket { .. } => Self::Bucket(Box::new(Bucket::open(
                &location, settings, cdn_url, lifetime,
            )?)),
        }))
    }

    /// The origins of the signed URLs, apart from the node's own.
    pub(super) fn origins(&self) -> Vec<String> {
        let origin = |url: &str| Some(Url::parse(url).ok()?.origin().ascii_serialization());
        match self {
            Self::Folder(folder) => origin(&folder.cdn_url).into_iter().collect(),
            Self::Bucket(bucket) => {
                let aws = || "https://*.amazonaws.com".to_owned();
                let store = origin(&bucket.public_endpoint).unwrap_or_else(aws);
                origin(&bucket.cdn_url).into_iter().chain([store]).collect()
            }
        }
    }

    /// Prepares for the parts of a file, and returns its `multipart_id`.
    pub(super) async fn begin(&self, file: &MediaFile) -> Result<String, StoreError> {
        match self {
            Self::Folder(folder) => folder.begin(file).await.map(|()| String::new()),
            Self::Bucket(bucket) => bucket.begin(file).await,
        }
    }

    /// The parts that have not arrived whole.
    pub(super) async fn missing(&self, file: &MediaFile) -> Result<Vec<Part>, StoreError> {
        let arrived: BTreeSet<u32> = match self {
            Self::Folder(folder) => folder.arrived(file).await?,
            Self::Bucket(bucket) => bucket.arrived(file).await?,
        };
        let all = parts::of(file.size_bytes);
        Ok(all.filter(|part| !arrived.contains(&part.number)).collect())
    }

    /// The length of a missing part's start, which interrupted requests have left.
    pub(super) async fn kept_bytes(&self, file: &MediaFile, part: Part) -> Result<u32, StoreError> {
        match self {
            Self::Folder(folder) => folder.kept_bytes(file.address(), part).await,
            Self::Bucket(bucket) => bucket.pieces(file.address()).kept_bytes(part).await,
        }
    }

    /// A signed URL to which this part is sent, or a resumable one for the rest after its first `kept_bytes`.
    pub(super) async fn part_url(
        &self,
        file: &MediaFile,
        part: Part,
        kept_bytes: Option<u32>,
    ) -> Result<String, StoreError> {
        match self {
            Self::Folder(folder) => folder.part_url(file.address(), part, kept_bytes).await,
            Self::Bucket(bucket) => bucket.part_url(file, part, kept_bytes).await,
        }
    }

    /// Makes a file of the parts, which must all have arrived. No part's URL can change it afterwards.
    pub(super) async fn complete(&self, file: &MediaFile) -> Result<(), StoreError> {
        match self {
            Self::Folder(folder) => folder.complete(file.address()).await,
            Self::Bucket(bucket) => bucket.complete(file).await,
        }
    }

    /// A signed URL of a stored file. It may be relative to the file's stable address.
    pub(super) async fn download_url(&self, file: &MediaFile) -> Result<String, StoreError> {
        match self {
            Self::Folder(folder) => folder.download_url(file.address()).await,
            Self::Bucket(bucket) => bucket.download_url(file).await,
        }
    }

    /// The size of the object with this path, or `None` if there is none.
    pub(super) async fn object_bytes(&self, path: String) -> Result<Option<u64>, StoreError> {
        let found = match self {
            Self::Folder(folder) => folder.object_bytes(path).await,
            Self::Bucket(bucket) => bucket.object_bytes(&path.into()).await,
        };
        match found {
            Err(StoreError::Gone) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The files of these users, each with the time at which it was written.
    pub(super) async fn files_of(
        &self,
        users: BTreeSet<u64>,
    ) -> Result<Vec<(Address, SystemTime)>, StoreError> {
        match self {
            Self::Folder(folder) => folder.files_of(users).await,
            Self::Bucket(bucket) => bucket.files_of(users).await,
        }
    }

    /// Removes the parts and then the file, so that a concurrent completion leaves nothing behind.
    pub(super) async fn remove(&self, file: &MediaFile) -> Result<(), StoreError> {
        match self {
            Self::Folder(folder) => folder.remove(file.address()).await,
            Self::Bucket(bucket) => bucket.remove(file).await,
        }
    }
}
