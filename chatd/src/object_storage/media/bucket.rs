//! Keeps files in a bucket. Clients send and fetch the bytes there with presigned URLs.
//!
//! Even a small file is a multipart upload. The node then sets the object's headers, and the URLs of the
//! parts stop working at completion, so a finished file cannot be replaced.
//!
//! Parts pass through the node in three cases. Azure cannot sign a URL for less than every write to a blob,
//! S3 with Object Lock requires a signed checksum of each part, and no bucket keeps half of a part.

use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use chat_objects::{BucketClient, ErrorKind, Location, Objects, Service};
use chat_proto::media::Address;
use chatd_core::schema::command::media::MediaFile;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::Request;
use object_store::{
    Attribute, Attributes, ObjectStoreExt as _,
    client::HttpRequestBody,
    list::PaginatedListOptions,
    multipart::PartId,
    path::Path,
    signer::{Method, SignedUrlOptions},
};
use serde::Deserialize;
use tokio::{sync::Mutex, time::Instant};
use url::Position;

use super::backend::{StoreError, base_url, from_xml};
use super::blocks;
use super::headers::FileHeaders;
use super::parts::{self, Part};
use super::pieces::{self, Pieces};
use super::relay::{self, Relay};
use crate::object_storage::media_place::options;
use crate::settings::Settings;

/// For how long the node remembers whether the bucket requires checksums.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a probe that failed.
const PROBE_RETRY: Duration = Duration::from_secs(2);
/// The most users whose files are listed at once.
const LISTS_AT_ONCE: usize = 16;

/// A media bucket.
pub(in crate::object_storage) struct Bucket {
    objects: Objects,
    /// The same bucket at the address that clients reach. It only signs.
    public: Objects,
    /// The endpoint that clients reach. It is empty for AWS.
    pub public_endpoint: String,
    /// The base URL of the CDN, or empty without one.
    pub cdn_url: String,
    lifetime: Duration,
    pub relay: Relay,
    /// When the next probe is due, and whether the bucket required a checksum.
    probed: Mutex<Option<(Instant, bool)>>,
}

/// The answer to `ListParts`, which `object_store` lacks.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PartList {
    #[serde(default)]
    is_truncated: bool,
    #[serde(default)]
    part: Vec<ListedPart>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedPart {
    part_number: u32,
    size: u64,
    e_tag: String,
}

fn client(objects: &Objects) -> &dyn BucketClient {
    objects.bucket().expect("the location is a bucket")
}

fn relative_path(file: &MediaFile) -> Path {
    Path::from(format!("files/{}", file.address()))
}

impl Bucket {
    pub(super) fn open(
        location: &Location,
        settings: &Settings,
        cdn_url: String,
        lifetime: Duration,
    ) -> Result<Self> {
        let own = &settings.media;
        let mut options = options(settings);
        let objects = Objects::open(location, &options).context("media.url")?;
        let mut public = objects.clone();
        if let Some(endpoint) = &own.s3_public_endpoint {
            options.endpoint = Some(base_url("media.s3_public_endpoint", Some(endpoint))?);
            public = Objects::open(location, &options).context("media.s3_public_endpoint")?;
        }
        let variables = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
        let inherited = || {
            variables
                .into_iter()
                .find_map(|name| std::env::var(name).ok())
        };
        let public_endpoint = objects
            .bucket_url()
            .map(str::to_owned)
            .or(options.endpoint)
            .or_else(inherited)
            .unwrap_or_default();
        Ok(Self {
            objects,
            public,
            public_endpoint,
            cdn_url,
            lifetime,
            relay: Relay::new(&settings.data),
            probed: Mutex::default(),
        })
    }

    pub(super) fn pieces(&self, address: Address) -> Pieces<'_> {
        Pieces::new(&self.objects, address)
    }

    fn path(&self, file: &MediaFile) -> Path {
        self.objects.full_path(&relative_path(file))
    }

    fn explain(&self, error: &object_store::Error) -> StoreError {
        self.objects.explain(error).into()
    }

    fn is_on(&self, service: Service) -> bool {
        self.objects.location().service() == Some(service)
    }

    fn attributes(&self, file: &MediaFile) -> Attributes {
        let headers = FileHeaders::of(file, self.lifetime.as_secs());
        Attributes::from_iter([
            (Attribute::ContentType, headers.content_type.to_owned()),
            (Attribute::ContentDisposition, headers.content_disposition),
            (Attribute::CacheControl, headers.cache_control),
        ])
    }

    pub(super) async fn begin(&self, file: &MediaFile) -> Result<String, StoreError> {
        let path = self.path(file);
        if self.is_on(Service::Azure) {
            // An upload needs no start on Azure. This request finds a store that is down before quota is used.
            blocks::uncommitted(&self.objects, &path).await?;
            return Ok(format!("{:032x}", rand::random::<u128>()));
        }
        let created = client(&self.objects)
            .create_multipart_opts(&path, self.attributes(file).into())
            .await;
        created.map_err(|error| self.explain(&error))
    }

    /// Whether the bucket refuses a part without a checksum. Reading its Object Lock configuration would need
    /// another permission, so this sends such a part to an upload that it then aborts.
    async fn probe(&self) -> Result<bool, StoreError> {
        let s3 = client(&self.objects);
        let path = self.objects.full_path(&"files/probe".into());
        let request = Request::put("/").body(vec![0].into())?;
        let id = s3
            .create_multipart(&path)
            .await
            .map_err(|error| self.explain(&error))?;
        let sent = self
            .objects
            .send(request, &path, &[("partNumber", "1"), ("uploadId", &id)])
            .await;
        drop(s3.abort_multipart(&path, &id).await);
        match sent {
            Ok(_) => Ok(false),
            Err(error) if error.kind == ErrorKind::BadRequest => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether parts must pass through a node. A probe that fails leaves the answer as it was.
    async fn needs_relay(&self) -> bool {
        if !self.is_on(Service::S3) {
            return self.is_on(Service::Azure);
        }
        let mut probed = self.probed.lock().await;
        let (previous, first) = match &mut *probed {
            Some((due, answer)) if Instant::now() < *due => return *answer,
            Some((due, answer)) => {
                *due = Instant::now() + PROBE_INTERVAL;
                (*answer, false)
            }
            None => (false, true),
        };
        // Other requests wait only for the first answer.
        let held = first.then_some(probed);
        let (pause, answer) = match self.probe().await {
            Ok(answer) => (PROBE_INTERVAL, answer),
            Err(error) => {
                tracing::warn!(%error, "the media bucket cannot be probed for Object Lock");
                (PROBE_RETRY, previous)
            }
        };
        let mut probed = match held {
            Some(held) => held,
            None => self.probed.lock().await,
        };
        *probed = Some((Instant::now() + pause, answer));
        answer
    }

    /// Stores a part that has passed through this node.
    pub(super) async fn put_part(
        &self,
        file: &MediaFile,
        part: Part,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        let path = self.path(file);
        let index = part.number as usize - 1;
        if self.is_on(Service::Azure) {
            return blocks::put(&self.objects, &path, part, bytes).await;
        }
        let sent = client(&self.objects)
            .put_part(&path, &file.multipart_id, index, bytes.into())
            .await;
        sent.map(drop).map_err(|error| self.explain(&error))
    }

    /// `object_store` cannot sign `Content-Length`, so the bucket accepts a part of any size. One of the
    /// wrong size counts as missing, and is removed with its upload.
    pub(super) async fn part_url(
        &self,
        file: &MediaFile,
        part: Part,
        kept_bytes: Option<u32>,
    ) -> Result<String, StoreError> {
        if kept_bytes.is_some() || self.needs_relay().await {
            return Ok(relay::key(file).part_url(file.address(), part, kept_bytes, self.lifetime));
        }
        let options = SignedUrlOptions::new().with_query([
            ("partNumber", part.number.to_string()),
            ("uploadId", file.multipart_id.clone()),
        ]);
        let path = self.path(file);
        let url = client(&self.public)
            .signed_url_opts(Method::PUT, &path, self.lifetime, &options)
            .await;
        Ok(url.map_err(|error| self.explain(&error))?.into())
    }

    pub(super) async fn download_url(&self, file: &MediaFile) -> Result<String, StoreError> {
        let path = self.path(file);
        let url = self.public.download_url(&path, self.lifetime).await?;
        Ok(match &*self.cdn_url {
            "" => url.into(),
            cdn_url => format!("{cdn_url}{}", &url[Position::BeforePath..]),
        })
    }

    /// Lists the parts after a number. Returns `None` if the bucket does not know the upload.
    async fn list_page(
        &self,
        file: &MediaFile,
        after: u32,
    ) -> Result<Option<PartList>, StoreError> {
        let request = Request::new(HttpRequestBody::empty());
        let after = after.to_string();
        let query = [
            ("uploadId", &*file.multipart_id),
            ("part-number-marker", &after),
        ];
        let listed = self.objects.send(request, &self.path(file), &query).await;
        match listed.map_err(StoreError::from) {
            Err(StoreError::Gone) => Ok(None),
            body => from_xml(&body?).map(Some),
        }
    }

    /// The parts that have their expected size, in order, or `None` if the upload is complete already.
    async fn list(&self, file: &MediaFile) -> Result<Option<Vec<ListedPart>>, StoreError> {
        let expected: Vec<Part> = parts::of(file.size_bytes).collect();
        let mut listed = Vec::<ListedPart>::new();
        let mut is_open = false;
        let mut after = 0;
        while let Some(page) = self.list_page(file, after).await? {
            is_open = true;
            let last = page.part.last().map_or(0, |part| part.part_number);
            listed.extend(page.part);
            if !page.is_truncated || last <= after {
                break;
            }
            after = last;
        }
        // Some servers list a completed upload as one without parts.
        if listed.is_empty() {
            match self.size_of(file).await {
                Ok(size_bytes) if size_bytes == file.size_bytes => return Ok(None),
                Ok(_) => return Err(StoreError::Gone),
                Err(StoreError::Gone) if is_open => {}
                Err(error) => return Err(error),
            }
        }
        listed.retain(|part| {
            let at = (part.part_number as usize).wrapping_sub(1);
            expected
                .get(at)
                .is_some_and(|it| u64::from(it.size_bytes) == part.size)
        });
        // SeaweedFS lists every attempt at a part.
        listed.sort_by_key(|part| part.part_number);
        listed.dedup_by_key(|part| part.part_number);
        Ok(Some(listed))
    }

    async fn size_of(&self, file: &MediaFile) -> Result<u64, StoreError> {
        self.object_bytes(&relative_path(file)).await
    }

    pub(super) async fn object_bytes(&self, path: &Path) -> Result<u64, StoreError> {
        let found = self.objects.store().head(path).await;
        Ok(found.map_err(|error| self.explain(&error))?.size)
    }

    pub(super) async fn read(
        &self,
        file: &MediaFile,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let read = self
            .objects
            .store()
            .get_range(&relative_path(file), range)
            .await;
        read.map_err(|error| self.explain(&error))
    }

    pub(super) async fn arrived(&self, file: &MediaFile) -> Result<BTreeSet<u32>, StoreError> {
        let all = || parts::of(file.size_bytes).map(|part| part.number).collect();
        if self.is_on(Service::Azure) {
            let numbers = blocks::uncommitted(&self.objects, &self.path(file)).await?;
            // This check comes second, because a commit empties the list.
            return match self.size_of(file).await {
                Err(StoreError::Gone) => Ok(numbers.into_iter().collect()),
                found => found.map(|_| all()),
            };
        }
        Ok(match self.list(file).await? {
            Some(listed) => listed.iter().map(|part| part.part_number).collect(),
            None => all(),
        })
    }

    async fn join_parts(&self, file: &MediaFile) -> Result<(), StoreError> {
        let bucket = client(&self.objects);
        let path = self.path(file);
        let explain = |error| self.explain(&error);
        if self.is_on(Service::Azure) {
            let headers = FileHeaders::of(file, self.lifetime.as_secs());
            return blocks::commit(&self.objects, &path, parts::of(file.size_bytes), headers).await;
        }
        let Some(listed) = self.list(file).await? else {
            return Ok(());
        };
        if listed.len() != parts::of(file.size_bytes).count() {
            return Err(StoreError::Other(
                "a part changed while its upload was being finished".into(),
            ));
        }
        if listed.is_empty() && self.is_on(Service::Gcs) {
            // Google needs at least one part, and the library's substitute has no headers.
            bucket
                .put_opts(&path, Bytes::new().into(), self.attributes(file).into())
                .await
                .map_err(explain)?;
            return bucket
                .abort_multipart(&path, &file.multipart_id)
                .await
                .map_err(explain);
        }
        let parts = listed
            .into_iter()
            .map(|part| PartId {
                content_id: part.e_tag,
            })
            .collect();
        let completed = bucket.complete_multipart(&path, &file.multipart_id, parts);
        completed.await.map(drop).map_err(explain)
    }

    pub(super) async fn complete(&self, file: &MediaFile) -> Result<(), StoreError> {
        self.pieces(file.address()).remove().await?;
        let completed = self.join_parts(file).await;
        // The object decides, because a concurrent attempt may have completed the upload first.
        match (self.size_of(file).await, completed) {
            (Ok(size_bytes), _) if size_bytes == file.size_bytes => Ok(()),
            (Ok(_), _) => Err(StoreError::Gone),
            (Err(_), Err(error)) | (Err(error), Ok(())) => Err(error),
        }
    }

    pub(super) async fn files_of(
        &self,
        users: BTreeSet<u64>,
    ) -> Result<Vec<(Address, SystemTime)>, StoreError> {
        let folders = users
            .into_iter()
            .flat_map(|user| [("files", user), (pieces::FOLDER, user)]);
        let lists = stream::iter(Vec::from_iter(
            folders.map(|(folder, user)| self.files_of_user(folder, user)),
        ));
        lists.buffer_unordered(LISTS_AT_ONCE).try_concat().await
    }

    async fn files_of_user(
        &self,
        folder: &str,
        user: u64,
    ) -> Result<Vec<(Address, SystemTime)>, StoreError> {
        let prefix = self
            .objects
            .full_path(&format!("{folder}/{user:016x}").into());
        let mut options = PaginatedListOptions::default();
        let mut found = Vec::new();
        loop {
            let page = client(&self.objects)
                .list_paginated(Some(prefix.as_ref()), options.clone())
                .await;
            let page = page.map_err(|error| self.explain(&error))?;
            found.extend(page.result.objects.iter().filter_map(|it| {
                let mut names = it.location.as_ref().rsplit('/').take(2);
                let address: Address = names.find_map(|it| it.parse().ok())?;
                (address.user == user).then(|| (address, it.last_modified.into()))
            }));
            options.page_token = page.page_token.filter(|it| !it.is_empty());
            if options.page_token.is_none() {
                return Ok(found);
            }
        }
    }

    pub(super) async fn remove(&self, file: &MediaFile) -> Result<(), StoreError> {
        let or_missing =
            |result: object_store::Result<()>| match result.map_err(|error| self.explain(&error)) {
                Err(StoreError::Gone) => Ok(()),
                other => other,
            };
        if !file.multipart_id.is_empty() {
            let path = self.path(file);
            or_missing(
                client(&self.objects)
                    .abort_multipart(&path, &file.multipart_id)
                    .await,
            )?;
        }
        self.pieces(file.address()).remove().await?;
        or_missing(self.objects.store().delete(&relative_path(file)).await)
    }
}
