//! Gives the clients of the three services one interface, and authorizes the requests that they lack.

use std::{sync::Arc, time::Duration};

use chat_net::http::header;
use object_store::{
    ObjectStore,
    aws::AmazonS3,
    azure::{AzureAuthorizer, MicrosoftAzure},
    client::HttpRequest,
    gcp::GoogleCloudStorage,
    list::PaginatedListStore,
    multipart::MultipartStore,
    path::Path,
    signer::{SignedUrlOptions, Signer},
};
use url::Url;

use crate::{error::Failure, sas::SasSigner};

/// The lifetime of the URLs that a node presigns for itself.
const OWN_URL_LIFETIME: Duration = Duration::from_secs(900);

/// What the client of every service can do.
pub trait BucketClient: ObjectStore + MultipartStore + PaginatedListStore + Signer {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore + Signer> BucketClient for T {}

/// The client of a bucket. `url` is the address of the bucket.
#[derive(Clone)]
pub(crate) enum Cloud {
    S3(AmazonS3),
    Azure {
        client: MicrosoftAzure,
        url: String,
        account: String,
        signer: Arc<SasSigner>,
    },
    Gcs {
        client: GoogleCloudStorage,
        url: String,
    },
}

impl Cloud {
    pub(crate) fn client(&self) -> &dyn BucketClient {
        match self {
            Self::S3(client) => client,
            Self::Azure { client, .. } => client,
            Self::Gcs { client, .. } => client,
        }
    }

    pub(crate) fn store(&self) -> Box<dyn ObjectStore> {
        match self.clone() {
            Self::S3(client) => Box::new(client),
            Self::Azure { client, .. } => Box::new(client),
            Self::Gcs { client, .. } => Box::new(client),
        }
    }

    /// Gives a request the URL of an object, and the credentials.
    pub(crate) async fn authorize(
        &self,
        request: &mut HttpRequest,
        key: &Path,
        query: &[(&str, &str)],
    ) -> Result<(), Failure> {
        let url = match self {
            Self::S3(client) => {
                let options = SignedUrlOptions::new().with_query(query.iter().copied());
                client
                    .signed_url_opts(request.method().clone(), key, OWN_URL_LIFETIME, &options)
                    .await?
            }
            Self::Azure { url, .. } | Self::Gcs { url, .. } => {
                let mut url = Url::parse_with_params(url, query)?;
                url.path_segments_mut()
                    .expect("an HTTP URL has a path")
                    .extend(key.parts());
                url
            }
        };
        *request.uri_mut() = url.as_str().parse()?;
        match self {
            Self::S3(_) => {}
            Self::Azure {
                client, account, ..
            } => {
                let length = request.body().content_length();
                request
                    .headers_mut()
                    .insert(header::CONTENT_LENGTH, length.into());
                let credential = client.credentials().get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(request)?;
            }
            Self::Gcs { client, .. } => {
                let token = client.credentials().get_credential().await?;
                let value = format!("Bearer {}", token.bearer).parse()?;
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
        }
        Ok(())
    }
}
