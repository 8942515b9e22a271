//! Builds the client of Google Cloud Storage, with a service account's key or with workload identity.

mod federation;
pub(crate) mod soft_delete;

use std::{fmt::Debug, path::Path, sync::Arc};

use async_trait::async_trait;
use object_store::{
    CredentialProvider,
    gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder},
};

use crate::{
    OpenError,
    cloud::Cloud,
    credentials::Keys,
    options::{StoreOptions, Variables, checked_endpoint, given},
    transport::{RETRY, Transport},
};

pub(crate) fn open(
    bucket: &str,
    options: &StoreOptions,
    variables: &Variables,
    transport: Transport,
) -> Result<Cloud, OpenError> {
    let endpoint = match given(options.gcs_endpoint.as_deref()) {
        Some(endpoint) => checked_endpoint("GCS", &endpoint)?,
        None => "https://storage.googleapis.com".to_owned(),
    };
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(&endpoint)
        .with_retry(RETRY)
        // A batch goes to another API than the objects, which a proxy or a compatible service may lack.
        .with_disable_bulk_delete(true)
        .with_http_connector(transport.clone());
    let inherited = variables
        .first(&["GOOGLE_APPLICATION_CREDENTIALS"])
        .map(Into::into);
    let file = options.gcs_key_file.clone().or(inherited);
    if let Some(path) = file.as_deref().filter(|it| federation::is_described_by(it)) {
        builder = federation::with_credentials(builder, path.into(), transport)?;
    } else if let Some(path) = file {
        let template = builder.clone();
        let keys = Arc::new(Keys::new(move || with_key(template.clone(), &path))?);
        builder = builder
            .with_credentials(Arc::new(Current(
                Arc::clone(&keys),
                GoogleCloudStorage::credentials,
            )))
            .with_signing_credentials(Arc::new(Current(
                keys,
                GoogleCloudStorage::signing_credentials,
            )));
    }
    Ok(Cloud::Gcs {
        client: builder.build()?,
        url: format!("{endpoint}/{bucket}"),
    })
}

/// The library parses a key only while it builds a client. Its error can repeat a part of the file.
fn with_key(
    builder: GoogleCloudStorageBuilder,
    path: &Path,
) -> Result<GoogleCloudStorage, OpenError> {
    let refuse = |reason| OpenError::File {
        what: "GCS key file",
        path: path.into(),
        reason,
    };
    let text = chat_input::text::read(path).map_err(|error| refuse(error.to_string()))?;
    let expected = "it must be the JSON key of a service account, with client_email, private_key_id \
                    and a valid private_key, or a credential configuration of the type external_account";
    builder
        .with_service_account_key(text)
        .build()
        .map_err(|_| refuse(expected.into()))
}

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// One kind of credential of the key that was read last.
#[derive(Debug)]
struct Current<T>(
    Arc<Keys<GoogleCloudStorage>>,
    fn(&GoogleCloudStorage) -> &Provider<T>,
);

#[async_trait]
impl<T: Debug + Send + Sync> CredentialProvider for Current<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let client = self.0.get_credential().await?;
        (self.1)(&client).get_credential().await
    }
}
