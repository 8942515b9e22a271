//! Finds what a bucket keeps of deleted objects: noncurrent versions, and the soft-deleted blobs of Azure.

use std::time::SystemTime;

use chat_net::http::{Request, header};
use futures_util::TryStreamExt as _;
use object_store::{ObjectStoreExt as _, client::HttpRequestBody, path::Path};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use url::Url;

use crate::{
    Objects, StoreError,
    cloud::Cloud,
    error::{Failure, generic},
};

/// Content that was deleted or overwritten, and that the bucket can still return.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OldVersion {
    /// The last part of its path.
    pub name: String,
    /// When it was written, to the second.
    pub written: SystemTime,
}

impl OldVersion {
    fn new(key: &str, written: SystemTime) -> Self {
        let name = key.rsplit('/').next().unwrap_or(key).to_owned();
        Self { name, written }
    }
}

/// A page of S3's `ListObjectVersions`. Its versions alternate with delete markers, which have no content.
#[derive(Deserialize)]
struct S3Page {
    #[serde(rename = "$value", default)]
    entries: Vec<S3Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
enum S3Entry {
    Version {
        key: String,
        is_latest: bool,
        last_modified: String,
    },
    IsTruncated(bool),
    NextKeyMarker(String),
    NextVersionIdMarker(String),
    #[serde(other)]
    Other,
}

/// A page of Azure's `List Blobs`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AzurePage {
    blobs: Blobs,
    next_marker: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blobs {
    blob: Vec<Blob>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Blob {
    name: String,
    deleted: bool,
    version_id: String,
    is_current_version: bool,
    properties: Properties,
}

#[derive(Default, Deserialize)]
struct Properties {
    #[serde(rename = "Last-Modified")]
    last_modified: String,
}

impl AzurePage {
    fn old_versions(&self) -> Result<Vec<OldVersion>, Failure> {
        let is_old = |it: &&Blob| it.deleted || !it.version_id.is_empty() && !it.is_current_version;
        let old = self.blobs.blob.iter().filter(is_old).map(|it| {
            let written = httpdate::parse_http_date(&it.properties.last_modified)?;
            Ok(OldVersion::new(&it.name, written))
        });
        old.collect()
    }
}

fn is_unsupported(error: &Failure) -> bool {
    let refusal = error.downcast_ref::<StoreError>();
    refusal.is_some_and(|it| it.is_unsupported)
}

impl Objects {
    /// The old versions of the objects whose path begins with `prefix`. A folder has none.
    ///
    /// # Errors
    /// If the bucket may keep versions, and they cannot be listed.
    pub async fn old_versions(&self, prefix: &str) -> Result<Vec<OldVersion>, StoreError> {
        let root = self.full_path(&Path::default());
        let prefix = format!("{root}/{prefix}");
        let prefix = prefix.trim_start_matches('/');
        let listed = match self.cloud.as_deref().map(|it| &it.0) {
            None => return Ok(Vec::new()),
            Some(Cloud::S3(_)) => match self.s3_versions(prefix).await {
                // The listing needs a permission of its own, and some services lack it.
                Err(error) if is_unsupported(&error) && self.lacks_versions().await? => {
                    Ok(Vec::new())
                }
                listed => listed,
            },
            Some(Cloud::Azure { .. }) => {
                match self.azure_versions(prefix, "deleted,versions").await {
                    // An account with a hierarchical namespace has no versions.
                    Err(error) if is_unsupported(&error) && self.lacks_versions().await? => {
                        self.azure_versions(prefix, "deleted").await
                    }
                    listed => listed,
                }
            }
            Some(Cloud::Gcs { .. }) => self.gcs_versions(prefix).await,
        };
        listed.map_err(|error| self.explain(&generic(error)))
    }

    /// Whether some object has no version, as all have in a bucket that keeps versions.
    async fn lacks_versions(&self) -> Result<bool, StoreError> {
        let version = async {
            match self.store.list(None).try_next().await? {
                Some(any) => Ok(self.store.head(&any.location).await?.version),
                None => Ok(None),
            }
        };
        let version = version.await.map_err(|error| self.explain(&error))?;
        Ok(version.is_none_or(|it| it == "null"))
    }

    async fn page<T: DeserializeOwned>(&self, query: &[(&str, &str)]) -> Result<T, Failure> {
        let request = Request::new(HttpRequestBody::empty());
        let body = self.send(request, &Path::default(), query).await?;
        Ok(quick_xml::de::from_reader(&*body)?)
    }

    async fn s3_versions(&self, prefix: &str) -> Result<Vec<OldVersion>, Failure> {
        let (mut found, mut markers) = (Vec::new(), Vec::<(&str, String)>::new());
        loop {
            let mut query = vec![("versions", ""), ("prefix", prefix)];
            query.extend(markers.iter().map(|(name, value)| (*name, &**value)));
            let page: S3Page = self.page(&query).await?;
            let mut is_truncated = false;
            markers.clear();
            for entry in page.entries {
                match entry {
                    S3Entry::Version {
                        key,
                        is_latest: false,
                        last_modified,
                    } => {
                        found.push(OldVersion::new(
                            &key,
                            humantime::parse_rfc3339(&last_modified)?,
                        ));
                    }
                    S3Entry::IsTruncated(value) => is_truncated = value,
                    S3Entry::NextKeyMarker(value) => markers.push(("key-marker", value)),
                    S3Entry::NextVersionIdMarker(value) => {
                        markers.push(("version-id-marker", value))
                    }
                    S3Entry::Version { .. } | S3Entry::Other => {}
                }
            }
            markers.retain(|it| !it.1.is_empty());
            match (is_truncated, markers.is_empty()) {
                (false, _) => return Ok(found),
                (true, true) => return Err("a truncated list of versions has no marker".into()),
                (true, false) => {}
            }
        }
    }

    async fn azure_versions(
        &self,
        prefix: &str,
        include: &str,
    ) -> Result<Vec<OldVersion>, Failure> {
        let (mut found, mut marker) = (Vec::new(), String::new());
        loop {
            let mut query = vec![
                ("restype", "container"),
                ("comp", "list"),
                ("include", include),
                ("prefix", prefix),
            ];
            query.extend((!marker.is_empty()).then_some(("marker", &*marker)));
            let page: AzurePage = self.page(&query).await?;
            found.extend(page.old_versions()?);
            marker = page.next_marker;
            if marker.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn gcs_versions(&self, prefix: &str) -> Result<Vec<OldVersion>, Failure> {
        let Some((Cloud::Gcs { client, url }, transport)) = self.cloud.as_deref() else {
            return Ok(Vec::new());
        };
        let (endpoint, bucket) = url.rsplit_once('/').expect("the URL ends with the bucket");
        let (mut found, mut next) = (Vec::new(), None::<String>);
        loop {
            let mut query = vec![
                ("versions", "true"),
                ("maxResults", "200"),
                (
                    "fields",
                    "items(name,timeCreated,timeDeleted),nextPageToken",
                ),
                ("prefix", prefix),
            ];
            query.extend(next.as_deref().map(|it| ("pageToken", it)));
            let url =
                Url::parse_with_params(&format!("{endpoint}/storage/v1/b/{bucket}/o"), query)?;
            let token = client.credentials().get_credential().await?;
            let request = Request::get(url.as_str())
                .header(header::AUTHORIZATION, format!("Bearer {}", token.bearer))
                .body(HttpRequestBody::empty())?;
            let page: Value = serde_json::from_str(&transport.text(request).await?)?;
            let items = page["items"].as_array().into_iter().flatten();
            for item in items.filter(|it| it["timeDeleted"].is_string()) {
                let text = |name: &str| item[name].as_str().unwrap_or_default();
                let written = humantime::parse_rfc3339(text("timeCreated"))?;
                found.push(OldVersion::new(text("name"), written));
            }
            next = page["nextPageToken"].as_str().map(Into::into);
            if next.is_none() {
                return Ok(found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn azure_keeps_deleted_blobs_and_the_versions_that_are_not_current() {
        let blob = |name: &str, more: &str| {
            let time = "<Last-Modified>Thu, 01 Jan 1970 00:00:07 GMT</Last-Modified>";
            format!(
                "<Blob><Name>a/{name}</Name>{more}<Properties>{time}<Etag>1</Etag></Properties></Blob>"
            )
        };
        let version = "<VersionId>2026-01-01T00:00:00.0000000Z</VersionId>";
        let blobs = [
            blob("plain", ""),
            blob("deleted", "<Deleted>true</Deleted>"),
            blob("old", version),
            blob(
                "current",
                &format!("{version}<IsCurrentVersion>true</IsCurrentVersion>"),
            ),
        ];
        let xml = format!(
            "<EnumerationResults><Blobs>{}</Blobs><NextMarker/></EnumerationResults>",
            blobs.concat()
        );
        let page: AzurePage = quick_xml::de::from_str(&xml).unwrap();
        let written = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(7);
        let expected = ["deleted", "old"].map(|it| OldVersion::new(it, written));
        assert_eq!(page.old_versions().unwrap(), expected);
    }
}
