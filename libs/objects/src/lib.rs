//! Opens object storage, in a folder or on S3, Azure or Google Cloud, for media files and backups.
//!
//! [`Objects::open`] turns a [`Location`] into an [`ObjectStore`]. Requests have timeouts and
//! few retries, and [`Objects::explain`] names the cause of a failure.

mod azure;
mod checksum;
mod cloud;
mod credentials;
mod error;
mod expiring;
mod gcs;
mod listing;
mod location;
#[cfg(test)]
mod mock;
mod options;
mod s3;
mod sas;
mod transport;
mod versions;

use std::{fmt, fs, sync::Arc, time::Duration};

pub use object_store;
use object_store::{
    ObjectStore,
    client::{HttpRequest, HttpService as _},
    list::PaginatedListOptions,
    local::LocalFileSystem,
    path::Path,
    prefix::PrefixStore,
    signer::Method,
};
use url::Url;

pub use crate::{
    cloud::BucketClient,
    error::{ErrorKind, OpenError, StoreError},
    gcs::soft_delete::SoftDeleted,
    location::{Location, LocationError, Service},
    options::StoreOptions,
    versions::OldVersion,
};
use crate::{cloud::Cloud, error::generic, options::Variables, transport::Transport};

/// The objects below one [`Location`]. Clones share their connections.
#[derive(Clone)]
pub struct Objects {
    location: Location,
    store: Arc<dyn ObjectStore>,
    cloud: Option<Arc<(Cloud, Transport)>>,
}

impl Objects {
    /// Opens the location without sending a request, and creates a missing folder.
    ///
    /// # Errors
    /// If the folder cannot be created, or the endpoint, the keys or the CA file are unusable.
    pub fn open(location: &Location, options: &StoreOptions) -> Result<Self, OpenError> {
        let (store, cloud): (Arc<dyn ObjectStore>, _) = match location {
            Location::Folder(path) => {
                let refuse = |reason: String| OpenError::Folder {
                    path: path.clone(),
                    reason,
                };
                fs::create_dir_all(path).map_err(|error| refuse(error.to_string()))?;
                let folder = LocalFileSystem::new_with_prefix(path)
                    .map_err(|error| refuse(error.to_string()))?;
                (Arc::new(folder.with_fsync(true)), None)
            }
            Location::Bucket {
                service,
                bucket,
                prefix,
            } => {
                let variables = Variables::new(std::env::vars_os());
                let (cloud, transport) = if *service == Service::S3 {
                    let (s3, transport) = s3::open(bucket, options, &variables)?;
                    (Cloud::S3(s3), transport)
                } else {
                    let open = if *service == Service::Azure {
                        azure::open
                    } else {
                        gcs::open
                    };
                    let transport = Transport::new(None)?;
                    (
                        open(bucket, options, &variables, transport.clone())?,
                        transport,
                    )
                };
                let below = PrefixStore::new(cloud.store(), prefix.clone());
                (Arc::new(below), Some(Arc::new((cloud, transport))))
            }
        };
        Ok(Self {
            location: location.clone(),
            store,
            cloud,
        })
    }

    /// The store, whose paths are relative to the location. A finished write is durable.
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    /// The whole bucket, for presigned URLs and multipart uploads. It takes a [`Self::full_path`].
    pub fn bucket(&self) -> Option<&dyn BucketClient> {
        self.cloud.as_ref().map(|it| it.0.client())
    }

    /// Whether the location is a folder, which keeps no headers with an object.
    pub fn is_folder(&self) -> bool {
        self.cloud.is_none()
    }

    /// The address of the bucket, for Azure and Google Cloud.
    pub fn bucket_url(&self) -> Option<&str> {
        match &self.cloud.as_ref()?.0 {
            Cloud::S3(_) => None,
            Cloud::Azure { url, .. } | Cloud::Gcs { url, .. } => Some(url),
        }
    }

    /// A signed URL from which anybody can read a [`Self::full_path`].
    ///
    /// # Errors
    /// If the credentials cannot sign.
    ///
    /// # Panics
    /// If the location is a folder.
    pub async fn download_url(&self, key: &Path, lifetime: Duration) -> Result<Url, StoreError> {
        let (cloud, transport) = self.cloud.as_deref().expect("the location is a bucket");
        let url = match cloud {
            Cloud::Azure { client, signer, .. } => signer
                .download_url(client, transport, key, lifetime)
                .await
                .map_err(generic),
            _ => cloud.client().signed_url(Method::GET, key, lifetime).await,
        };
        url.map_err(|error| self.explain(&error))
    }

    /// Sends a request that the library has no method for to a [`Self::full_path`], and returns the
    /// response's body. It adds no checksum and does not retry.
    ///
    /// # Errors
    /// If the request fails or is refused.
    ///
    /// # Panics
    /// If the location is a folder.
    pub async fn send(
        &self,
        mut request: HttpRequest,
        key: &Path,
        query: &[(&str, &str)],
    ) -> Result<Vec<u8>, StoreError> {
        let (cloud, transport) = self.cloud.as_deref().expect("the location is a bucket");
        let sent = async {
            cloud.authorize(&mut request, key, query).await?;
            let (head, body) = transport.call(request).await?.into_parts();
            Ok((head.status, body.bytes().await?))
        };
        match sent.await {
            Ok((status, body)) if status.is_success() => Ok(body.into()),
            Ok((status, body)) => Err(StoreError::refused(
                &self.location,
                status.as_u16(),
                &String::from_utf8_lossy(&body),
            )),
            Err(source) => Err(self.explain(&generic(source))),
        }
    }

    /// The key in the bucket of a path that is relative to the location.
    pub fn full_path(&self, path: &Path) -> Path {
        match &self.location {
            Location::Folder(_) => path.clone(),
            Location::Bucket { prefix, .. } => prefix.parts().chain(path.parts()).collect(),
        }
    }

    /// Where the objects are.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Verifies the endpoint, the keys and the bucket with one small listing.
    ///
    /// # Errors
    /// If the location cannot be listed.
    pub async fn check(&self) -> Result<(), StoreError> {
        let listed = match (self.bucket(), &self.location) {
            (Some(bucket), Location::Bucket { prefix, .. }) => {
                let options = PaginatedListOptions {
                    max_keys: Some(1),
                    ..PaginatedListOptions::default()
                };
                let prefix = (!prefix.as_ref().is_empty()).then(|| format!("{prefix}/"));
                let page = bucket.list_paginated(prefix.as_deref(), options).await;
                page.map(drop)
            }
            _ => return self.folders(|_| false).await.map(drop),
        };
        listed.map_err(|error| self.explain(&error))
    }

    /// Classifies an error of this store and describes it for an operator.
    pub fn explain(&self, error: &object_store::Error) -> StoreError {
        StoreError::new(&self.location, error)
    }
}

impl fmt::Debug for Objects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Objects({})", self.location)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt as _;

    use super::*;

    #[test]
    fn a_wrong_key_file_or_account_is_named_without_repeating_the_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (url, account, key, cause) in [
            ("az://chat", "", "aGk=", "needs azure_account"),
            (
                "az://chat",
                "chat.example.com",
                "aGk=",
                "needs azure_account",
            ),
            (
                "az://chat",
                "chat",
                "AccountKey=hunter2;",
                "connection string",
            ),
            ("az://chat", "chat", "\r\n", "empty"),
            (
                "gs://chat",
                "",
                "\"hunter2\"",
                "JSON key of a service account",
            ),
        ] {
            fs::write(&file, key).unwrap();
            let options = StoreOptions {
                azure_account: Some(account.into()),
                azure_key_file: Some(file.path().into()),
                azure_endpoint: Some("http://127.0.0.1:1".into()),
                gcs_key_file: Some(file.path().into()),
                gcs_endpoint: Some("http://127.0.0.1:1".into()),
                ..StoreOptions::default()
            };
            let error = Objects::open(&url.parse().unwrap(), &options)
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(cause) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[tokio::test]
    async fn a_missing_folder_is_created_and_holds_the_objects() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("new folder/below");
        let objects = Objects::open(&Location::Folder(folder.clone()), &StoreOptions::default());
        let objects = objects.unwrap();
        objects.check().await.unwrap();
        let store = objects.store();
        store.put(&"a/b".into(), "text".into()).await.unwrap();
        assert_eq!(fs::read(folder.join("a/b")).unwrap(), b"text");
        let missing = store.get(&"a/c".into()).await.unwrap_err();
        assert_eq!(objects.explain(&missing).kind, ErrorKind::NotFound);

        let file = Location::Folder(folder.join("a/b"));
        let error = Objects::open(&file, &StoreOptions::default()).unwrap_err();
        assert!(error.to_string().contains("a/b"), "{error}");
    }
}
