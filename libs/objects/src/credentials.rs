//! Reads keys from options or files, and reads the files again so that keys rotate without a restart.

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};

use crate::OpenError;

const REREAD_AFTER: Duration = Duration::from_secs(60);

/// Where one key comes from.
#[derive(Clone)]
pub(crate) enum Source {
    Text(String),
    File(PathBuf),
}

impl Source {
    pub(crate) fn read(&self, what: &'static str, file: &'static str) -> Result<String, OpenError> {
        match self {
            Self::Text(text) => key_in(text)
                .map_err(|reason| OpenError::Invalid(format!("cannot use the {what}: {reason}"))),
            Self::File(path) => chat_input::text::read(path)
                .map_err(|error| error.to_string())
                .and_then(|text| key_in(&text).map_err(str::to_owned))
                .map_err(|reason| OpenError::File {
                    what: file,
                    path: path.clone(),
                    reason,
                }),
        }
    }
}

/// Editors and `echo` add a line ending, and some add a byte order mark.
fn key_in(text: &str) -> Result<String, &'static str> {
    let key = text.trim_start_matches('\u{feff}').trim();
    if key.is_empty() {
        Err("it is empty")
    } else if key.contains(char::is_control) {
        Err("it must contain only the key, on one line")
    } else {
        Ok(key.to_owned())
    }
}

/// The sources of both S3 keys.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) access_key: Source,
    pub(crate) secret_key: Source,
    pub(crate) token: Option<String>,
}

impl Sources {
    pub(crate) fn read(&self) -> Result<AwsCredential, OpenError> {
        Ok(AwsCredential {
            key_id: self.access_key.read("access key", "access key file")?,
            secret_key: self.secret_key.read("secret key", "secret key file")?,
            token: self.token.clone(),
        })
    }
}

/// The current keys. A file that has become unreadable leaves the previous keys in use.
pub(crate) struct Keys<T> {
    read: Arc<dyn Fn() -> Result<T, OpenError> + Send + Sync>,
    reread_after: Duration,
    current: Mutex<(Instant, Arc<T>)>,
}

impl<T> Keys<T> {
    pub(crate) fn new(
        read: impl Fn() -> Result<T, OpenError> + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        Ok(Self {
            current: Mutex::new((Instant::now(), Arc::new(read()?))),
            reread_after: REREAD_AFTER,
            read: Arc::new(read),
        })
    }

    fn current(&self) -> (Instant, Arc<T>) {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.clone()
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Keys<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let (read_at, previous) = self.current();
        if read_at.elapsed() < self.reread_after {
            return Ok(previous);
        }
        let read = Arc::clone(&self.read);
        let read = tokio::task::spawn_blocking(move || read().ok()).await;
        let keys = read.ok().flatten().map_or(previous, Arc::new);
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) =
            (Instant::now(), Arc::clone(&keys));
        Ok(keys)
    }
}

impl<T> fmt::Debug for Keys<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Keys")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use object_store::azure::AzureCredential;

    use super::*;
    use crate::{
        cloud::Cloud,
        mock::serve_once,
        options::{StoreOptions, Variables},
        transport::Transport,
    };

    #[tokio::test]
    async fn the_token_of_a_pod_is_exchanged_for_the_keys_of_its_role() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "pod-token").unwrap();
        let web_identity = (
            "WebIdentityProvider",
            ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ENDPOINT_URL_STS"],
            "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
             <AccessKeyId>role</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
             <SessionToken>session</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
             </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>",
        );
        let pod_identity = (
            "EKSPodCredentialProvider",
            [
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            ],
            r#"{"AccessKeyId": "role", "SecretAccessKey": "secret", "Token": "session", "Expiration": "2100-01-01T00:00:00Z"}"#,
        );
        for (provider, [token_variable, url_variable], answer) in [web_identity, pod_identity] {
            let (url, server) = serve_once(answer);
            let variables = [
                (token_variable, file.path().to_str().unwrap()),
                (url_variable, &url),
                ("AWS_ENDPOINT_URL", &url),
                ("AWS_ROLE_ARN", "arn:aws:iam::1:role/chat"),
            ];
            let variables = variables.into_iter().map(|it| (it.0.into(), it.1.into()));
            let (s3, _) =
                crate::s3::open("chat", &StoreOptions::default(), &Variables::new(variables))
                    .unwrap();
            // Any other provider would ask an address that is not this test's.
            let chosen = format!("{:?}", s3.credentials());
            assert!(
                chosen.contains(provider) && chosen.contains(&url),
                "{chosen}"
            );
            let keys = s3.credentials().get_credential().await.unwrap();
            assert_eq!(
                (&*keys.key_id, keys.token.as_deref()),
                ("role", Some("session"))
            );
            assert!(server.join().unwrap().contains("pod-token"));
        }
    }

    #[tokio::test]
    async fn the_token_of_a_pod_is_exchanged_for_an_azure_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "pod-token").unwrap();
        let (url, server) = serve_once(r#"{"access_token": "role", "expires_in": 3600}"#);
        let options = StoreOptions {
            azure_account: Some("chat".into()),
            azure_endpoint: Some(url.clone()),
            ..StoreOptions::default()
        };
        let variables = [
            ("AZURE_AUTHORITY_HOST", &*url),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
        ];
        let open = |count: usize| {
            let variables = Variables::new(
                variables[..count]
                    .iter()
                    .map(|it| (it.0.into(), it.1.into())),
            );
            crate::azure::open("chat", &options, &variables, Transport::new(None).unwrap())
        };
        let error = open(3).err().unwrap().to_string();
        assert!(error.contains("AZURE_FEDERATED_TOKEN_FILE"), "{error}");
        let Ok(Cloud::Azure { client, .. }) = open(4) else {
            panic!("the container does not open")
        };
        // Any other provider would ask an address that is not this test's.
        let chosen = format!("{:?}", client.credentials());
        assert!(
            chosen.contains("WorkloadIdentity") && chosen.contains(&url),
            "{chosen}"
        );
        let token = client.credentials().get_credential().await.unwrap();
        assert_eq!(*token, AzureCredential::BearerToken("role".into()));
        let request = server.join().unwrap();
        assert!(
            request.starts_with("POST /tenant/") && request.contains("pod-token"),
            "{request}"
        );
    }

    #[tokio::test]
    async fn a_key_file_is_trimmed_and_rotates() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sources = Sources {
            access_key: Source::Text("id".into()),
            secret_key: Source::File(file.path().into()),
            token: None,
        };
        for (content, cause) in [("\n", "empty"), ("id\nhunter2\n", "one line")] {
            fs::write(&file, content).unwrap();
            let error = sources.read().unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
        fs::write(&file, "\u{feff}first\r\n").unwrap();
        let mut keys = Keys::new(move || sources.read()).unwrap();
        assert_eq!(keys.get_credential().await.unwrap().secret_key, "first");
        keys.reread_after = Duration::ZERO;
        for content in ["second\n", ""] {
            fs::write(&file, content).unwrap();
            assert_eq!(keys.get_credential().await.unwrap().secret_key, "second");
        }
    }
}
