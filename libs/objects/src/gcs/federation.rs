//! Workload identity federation: exchanges another provider's token for one of Google, as a file of the type
//! `external_account` describes (<https://google.aip.dev/auth/4117>). The library cannot read such a file.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use chat_net::http::{Request, Uri, header};
use object_store::{
    CredentialProvider,
    client::HttpRequestBody,
    gcp::{GcpCredential, GcpSigningCredential, GoogleCloudStorageBuilder},
};
use serde_json::{Value, json};
use url::form_urlencoded;

use crate::{
    OpenError,
    credentials::Keys,
    error::{Failure, generic},
    expiring::Expiring,
    transport::Transport,
};

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The default lifetime of Google's tokens. No token is used for longer.
const TOKEN_LIFETIME_S: u64 = 3_600;

/// The content of the file.
struct Account {
    audience: String,
    subject_token_type: String,
    token_url: Uri,
    impersonation_url: Option<Uri>,
    source: Source,
    /// The field with the token, if the source has the format JSON.
    json_field: Option<String>,
}

/// Where the other provider's token is.
enum Source {
    File(PathBuf),
    Url { url: Uri, headers: Value },
}

fn read_json(path: &Path) -> Option<Value> {
    serde_json::from_str(&chat_input::text::read(path).ok()?).ok()
}

pub(super) fn is_described_by(path: &Path) -> bool {
    read_json(path).is_some_and(|it| it["type"] == "external_account")
}

pub(super) fn with_credentials(
    builder: GoogleCloudStorageBuilder,
    path: PathBuf,
    transport: Transport,
) -> Result<GoogleCloudStorageBuilder, OpenError> {
    let account = Arc::new(Keys::new(move || {
        Account::parse(&read_json(&path).unwrap_or_default()).map_err(|reason| OpenError::File {
            what: "GCS credential configuration",
            path: path.clone(),
            reason,
        })
    })?);
    let signing = Arc::new(Signing(Arc::clone(&account)));
    let tokens = Arc::new(Tokens {
        account,
        transport,
        current: Expiring::new(),
    });
    Ok(builder
        .with_credentials(tokens)
        .with_signing_credentials(signing))
}

fn text(json: &Value, name: &str) -> Result<String, String> {
    let text = json[name].as_str().filter(|it| !it.is_empty());
    Ok(text
        .ok_or_else(|| format!("the field {name} is missing"))?
        .into())
}

fn url(json: &Value, name: &str) -> Result<Uri, String> {
    let url = text(json, name)?.parse::<Uri>().ok();
    url.filter(|it| matches!(it.scheme_str(), Some("http" | "https")))
        .ok_or_else(|| format!("the field {name} is not an HTTP URL"))
}

impl Account {
    fn parse(json: &Value) -> Result<Self, String> {
        let described = &json["credential_source"];
        let has = |name| !described[name].is_null();
        let source = if has("file") {
            Source::File(text(described, "file")?.into())
        } else if has("url") && !has("environment_id") {
            Source::Url {
                url: url(described, "url")?,
                headers: described["headers"].clone(),
            }
        } else {
            return Err(
                "credential_source must name a file or a URL with a token, such as the projected \
                        token of a pod: AWS roles, executables and certificates are not supported"
                    .into(),
            );
        };
        let format = &described["format"];
        let json_field =
            (format["type"] == "json").then(|| text(format, "subject_token_field_name"));
        let impersonation = "service_account_impersonation_url";
        let impersonation_url = text(json, impersonation)
            .ok()
            .map(|_| url(json, impersonation));
        Ok(Self {
            audience: text(json, "audience")?,
            subject_token_type: text(json, "subject_token_type")?,
            token_url: url(json, "token_url")?,
            impersonation_url: impersonation_url.transpose()?,
            source,
            json_field: json_field.transpose()?,
        })
    }

    async fn subject_token(&self, transport: &Transport) -> Result<String, Failure> {
        let content = match &self.source {
            Source::File(path) => tokio::fs::read_to_string(path)
                .await
                .map_err(|error| format!("cannot read the token {}: {error}", path.display()))?,
            Source::Url { url, headers } => {
                let mut request = Request::get(url);
                for (name, value) in headers.as_object().into_iter().flatten() {
                    request = request.header(name, value.as_str().unwrap_or_default());
                }
                transport
                    .text(request.body(HttpRequestBody::empty())?)
                    .await?
            }
        };
        let Some(field) = &self.json_field else {
            return Ok(content.trim().into());
        };
        let token = text(&serde_json::from_str(&content).unwrap_or_default(), field);
        Ok(token.map_err(|why| format!("credential_source yields no token: {why}"))?)
    }

    async fn access_token(
        &self,
        transport: &Transport,
    ) -> Result<(GcpCredential, Duration), Failure> {
        let subject_token = self.subject_token(transport).await?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair(
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            )
            .append_pair(
                "requested_token_type",
                "urn:ietf:params:oauth:token-type:access_token",
            )
            .append_pair("audience", &self.audience)
            .append_pair("scope", SCOPE)
            .append_pair("subject_token_type", &self.subject_token_type)
            .append_pair("subject_token", &subject_token)
            .finish();
        let request = Request::post(&self.token_url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form.into())?;
        let answer: Value = serde_json::from_str(&transport.text(request).await?)?;
        let mut bearer = text(&answer, "access_token")?;
        if let Some(url) = &self.impersonation_url {
            let request = Request::post(url)
                .header(header::AUTHORIZATION, format!("Bearer {bearer}"))
                .header(header::CONTENT_TYPE, "application/json")
                .body(json!({"scope": [SCOPE]}).to_string().into())?;
            bearer = text(
                &serde_json::from_str(&transport.text(request).await?)?,
                "accessToken",
            )?;
        }
        let lifetime_s = answer["expires_in"].as_u64().unwrap_or(TOKEN_LIFETIME_S);
        Ok((
            GcpCredential { bearer },
            Duration::from_secs(lifetime_s.min(TOKEN_LIFETIME_S)),
        ))
    }

    /// The address of the impersonated service account.
    fn email(&self) -> Option<&str> {
        let (_, last) = self.impersonation_url.as_ref()?.path().rsplit_once('/')?;
        last.strip_suffix(":generateAccessToken")
    }
}

/// Provides the tokens of requests.
struct Tokens {
    account: Arc<Keys<Account>>,
    transport: Transport,
    current: Expiring<GcpCredential>,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("FederatedTokens")
    }
}

#[async_trait]
impl CredentialProvider for Tokens {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let account = self.account.get_credential().await?;
        self.current
            .get(account.access_token(&self.transport))
            .await
            .map_err(generic)
    }
}

/// Names the service account for which IAM signs URLs.
#[derive(Debug)]
struct Signing(Arc<Keys<Account>>);

#[async_trait]
impl CredentialProvider for Signing {
    type Credential = GcpSigningCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpSigningCredential>> {
        let account = self.0.get_credential().await?;
        let missing = "only a service account can sign URLs: create the credential configuration with --service-account";
        let email = account
            .email()
            .ok_or_else(|| generic(missing.into()))?
            .into();
        Ok(Arc::new(GcpSigningCredential {
            email,
            private_key: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use object_store::gcp::GoogleCloudStorage;

    use super::*;
    use crate::{StoreOptions, cloud::Cloud, mock::serve_once, options::Variables};

    const EXCHANGED: &str = r#"{"access_token": "federated", "expires_in": 3599}"#;

    fn open(mut json: Value) -> Result<GoogleCloudStorage, OpenError> {
        json["type"] = "external_account".into();
        json["audience"] = "//pool".into();
        json["subject_token_type"] = "jwt".into();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, json.to_string()).unwrap();
        let variables = [("GOOGLE_APPLICATION_CREDENTIALS".into(), file.path().into())];
        let variables = Variables::new(variables.into_iter());
        let cloud = crate::gcs::open(
            "chat",
            &StoreOptions::default(),
            &variables,
            Transport::new(None)?,
        )?;
        let Cloud::Gcs { client, .. } = cloud else {
            panic!("it is another service")
        };
        // Any other provider would ask an address that is not this test's.
        assert_eq!(format!("{:?}", client.credentials()), "FederatedTokens");
        assert_eq!(
            format!("{:?}", client.signing_credentials()),
            "Signing(Keys)"
        );
        Ok(client)
    }

    #[tokio::test]
    async fn the_token_of_a_pod_is_exchanged_once_for_that_of_a_service_account() {
        let token = tempfile::NamedTempFile::new().unwrap();
        fs::write(&token, "pod-token\n").unwrap();
        let (token_url, exchange) = serve_once(EXCHANGED);
        let (iam_url, iam) = serve_once(r#"{"accessToken": "impersonated"}"#);
        let client = open(json!({
            "token_url": token_url,
            "service_account_impersonation_url": iam_url + "serviceAccounts/chat@example.com:generateAccessToken",
            "credential_source": {"file": token.path(), "format": {"type": "text"}},
        })).unwrap();
        for _ in 0..2 {
            assert_eq!(
                client.credentials().get_credential().await.unwrap().bearer,
                "impersonated"
            );
        }
        let request = exchange.join().unwrap();
        assert!(request.contains("&audience=%2F%2Fpool&"), "{request}");
        assert!(
            request.ends_with("=jwt&subject_token=pod-token"),
            "{request}"
        );
        assert!(iam.join().unwrap().contains("Bearer federated"));
        let signing = client.signing_credentials().get_credential().await;
        assert_eq!(signing.unwrap().email, "chat@example.com");
    }

    #[tokio::test]
    async fn a_token_from_a_url_gives_direct_access_but_signs_nothing() {
        let (url, source) = serve_once(r#"{"value": "machine-token"}"#);
        let (token_url, exchange) = serve_once(EXCHANGED);
        let format = json!({"type": "json", "subject_token_field_name": "value"});
        let client = open(json!({
            "token_url": token_url,
            "credential_source": {"url": url, "headers": {"Metadata": "True"}, "format": format},
        }))
        .unwrap();
        assert_eq!(
            client.credentials().get_credential().await.unwrap().bearer,
            "federated"
        );
        assert!(source.join().unwrap().contains("metadata: True"));
        assert!(exchange.join().unwrap().ends_with("=machine-token"));
        let signing = client.signing_credentials().get_credential().await;
        assert!(
            signing
                .unwrap_err()
                .to_string()
                .contains("--service-account")
        );
    }

    #[test]
    fn an_unusable_configuration_is_refused_with_its_cause() {
        for (source, cause) in [
            (json!({"environment_id": "aws1", "url": "x"}), "AWS roles"),
            (json!({"executable": {}}), "executables"),
            (json!({"url": "token"}), "not an HTTP URL"),
            (json!({"file": "token"}), "token_url is missing"),
        ] {
            let error = open(json!({"credential_source": source})).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}
