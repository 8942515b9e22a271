//! Finds the deleted objects that Google Cloud Storage can still restore, by default for seven days.
//!
//! The role `objectAdmin` may list those objects, but may not read the bucket's policy.

use std::time::Duration;

use chat_net::http::{Request, header};
use object_store::{client::HttpRequestBody, path::Path};
use serde_json::Value;
use url::Url;

use crate::{
    Objects, StoreError,
    cloud::Cloud,
    error::{Failure, generic},
};

/// An object that is deleted and can still be restored.
#[derive(Clone, Debug)]
pub struct SoftDeleted {
    /// The last part of its path.
    pub name: String,
    /// For how long after its deletion the bucket keeps it.
    pub retention: Duration,
}

impl SoftDeleted {
    fn parse(item: &Value) -> Option<Self> {
        let time = |name: &str| humantime::parse_rfc3339(item[name].as_str()?).ok();
        Some(Self {
            name: item["name"].as_str()?.rsplit('/').next()?.into(),
            retention: time("hardDeleteTime")?
                .duration_since(time("softDeleteTime")?)
                .ok()?,
        })
    }
}

impl Objects {
    /// The soft-deleted object below `folder` that has the lowest path. Only Google Cloud Storage is asked.
    ///
    /// # Errors
    /// If the bucket cannot be listed.
    pub async fn first_soft_deleted(
        &self,
        folder: &Path,
    ) -> Result<Option<SoftDeleted>, StoreError> {
        match self.list_soft_deleted(folder).await {
            // A bucket without soft delete refuses the listing, and has no error code for that.
            Err(error)
                if error
                    .to_string()
                    .to_lowercase()
                    .contains("soft delete policy") =>
            {
                Ok(None)
            }
            listed => listed.map_err(|error| self.explain(&generic(error))),
        }
    }

    async fn list_soft_deleted(&self, folder: &Path) -> Result<Option<SoftDeleted>, Failure> {
        let Some((Cloud::Gcs { client, url }, transport)) = self.cloud.as_deref() else {
            return Ok(None);
        };
        let (endpoint, bucket) = url.rsplit_once('/').expect("the URL ends with the bucket");
        let prefix = format!("{}/", self.full_path(folder));
        let query = [
            ("softDeleted", "true"),
            ("maxResults", "1"),
            ("prefix", prefix.trim_start_matches('/')),
        ];
        let first_page =
            Url::parse_with_params(&format!("{endpoint}/storage/v1/b/{bucket}/o"), query)?;
        let mut url = first_page.clone();
        loop {
            let token = client.credentials().get_credential().await?;
            let request = Request::get(url.as_str())
                .header(header::AUTHORIZATION, format!("Bearer {}", token.bearer))
                .body(HttpRequestBody::empty())?;
            let page: Value = serde_json::from_str(&transport.text(request).await?)?;
            if let Some(item) = page["items"].get(0) {
                return Ok(Some(
                    SoftDeleted::parse(item).ok_or("a soft-deleted object lacks its times")?,
                ));
            }
            // A page can be empty although more follow.
            let Some(next) = page["nextPageToken"].as_str() else {
                return Ok(None);
            };
            url = first_page.clone();
            url.query_pairs_mut().append_pair("pageToken", next);
        }
    }
}
