//! Builds the client of Azure Blob Storage, with an account key or with workload identity.

use std::{path::Path, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use object_store::azure::{AzureAccessKey, AzureCredential, MicrosoftAzureBuilder};

use crate::{
    OpenError,
    cloud::Cloud,
    credentials::{Keys, Source},
    expiring::Expiring,
    options::{StoreOptions, Variables, checked_endpoint, given},
    sas::SasSigner,
    transport::{RETRY, Transport},
};

pub(crate) fn open(
    container: &str,
    options: &StoreOptions,
    variables: &Variables,
    transport: Transport,
) -> Result<Cloud, OpenError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let account = given(options.azure_account.as_deref()).filter(|it| it.bytes().all(is_allowed));
    let account = account.ok_or_else(|| {
        let text = "az:// needs azure_account: the storage account's name, in lowercase letters and digits";
        OpenError::Invalid(text.into())
    })?;
    let endpoint = match given(options.azure_endpoint.as_deref()) {
        Some(endpoint) => checked_endpoint("Azure", &endpoint)?,
        None => format!("https://{account}.blob.core.windows.net"),
    };
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(container)
        .with_endpoint(endpoint.clone())
        .with_retry(RETRY)
        .with_http_connector(transport);
    let builder = match options.azure_key_file.clone() {
        Some(path) => builder.with_credentials(Arc::new(Keys::new(move || {
            let key = read_key(&path, |text| AzureAccessKey::try_new(text).ok())?;
            Ok(AzureCredential::AccessKey(key))
        })?)),
        None => with_workload_identity(builder, variables)?,
    };
    // The library does not reveal the bytes of its key.
    let account_key = options
        .azure_key_file
        .clone()
        .map(|path| Keys::new(move || read_key(&path, |text| BASE64_STANDARD.decode(text).ok())));
    let signer = SasSigner {
        endpoint: endpoint.clone(),
        account: account.clone(),
        container: container.into(),
        account_key: account_key.transpose()?,
        delegation_key: Expiring::new(),
    };
    Ok(Cloud::Azure {
        signer: Arc::new(signer),
        client: builder.build()?,
        url: format!("{endpoint}/{container}"),
        account,
    })
}

fn read_key<T>(path: &Path, decode: fn(&str) -> Option<T>) -> Result<T, OpenError> {
    let what = "Azure key file";
    let text = Source::File(path.into()).read("Azure key", what)?;
    decode(&text).ok_or_else(|| OpenError::File {
        what,
        path: path.into(),
        reason: "it must hold the account key in Base64, not a connection string or a SAS".into(),
    })
}

/// Without credentials the library asks the instance metadata service, so this refuses first.
fn with_workload_identity(
    mut builder: MicrosoftAzureBuilder,
    variables: &Variables,
) -> Result<MicrosoftAzureBuilder, OpenError> {
    let required = |name: &str| {
        variables.first(&[name]).ok_or_else(|| {
            OpenError::Invalid(format!(
                "there are no Azure credentials: set azure_key_file, or give the pod a workload \
                 identity, which sets {name}"
            ))
        })
    };
    if let Some(host) = variables.first(&["AZURE_AUTHORITY_HOST"]) {
        builder = builder.with_authority_host(checked_endpoint("AZURE_AUTHORITY_HOST", &host)?);
    }
    Ok(builder
        .with_credential_type("workload_identity")
        .with_client_id(required("AZURE_CLIENT_ID")?)
        .with_tenant_id(required("AZURE_TENANT_ID")?)
        .with_federated_token_file(required("AZURE_FEDERATED_TOKEN_FILE")?))
}
