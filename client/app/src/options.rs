//! How a client reaches its server.

use std::{collections::BTreeSet, sync::Arc};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_client::{Config, Endpoint, Token, Trust, client::internal};

use crate::error::{ChatError, Result};

/// The server replaces some subjects, such as long ones, with a name that begins with this.
const HASHED_NAME_PREFIX: &str = "sub-sha256:";

const DEFAULT_CACHE_BYTES: u64 = 256 << 20;

/// Fetches the user's token from the app's backend. A `String` is a fixed token.
#[cfg_attr(feature = "ffi", uniffi::export(with_foreign))]
#[async_trait::async_trait]
pub trait TokenSource: Send + Sync {
    /// It is called to connect, and before the token expires. A failed call is repeated with a backoff.
    async fn token(&self) -> Result<String, ChatError>;
}

#[async_trait::async_trait]
impl TokenSource for String {
    async fn token(&self) -> Result<String, ChatError> {
        Ok(self.trim().to_owned())
    }
}

/// Verifies certificates with the platform's trust store.
#[cfg_attr(feature = "ffi", uniffi::export(with_foreign))]
pub trait ChainVerifier: Send + Sync {
    /// Checks the issuers and validity periods of a chain in DER, which begins with the server's certificate. The
    /// client checks the host name itself.
    fn verify(&self, chain: Vec<Vec<u8>>, host: String) -> Result<(), ChatError>;
}

/// Finds the HTTP proxy of the platform's current network.
#[cfg_attr(feature = "ffi", uniffi::export(with_foreign))]
pub trait ProxySource: Send + Sync {
    /// Returns the proxy as `host:port`, if there is one. It is called before each connection, and may block.
    fn proxy(&self) -> Option<String>;
}

/// The options of a client.
#[derive(Clone)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct ChatOptions {
    /// The server's address. `host:port` tries QUIC and then WebSocket.
    pub address: String,
    /// The source of the user's token.
    pub tokens: Arc<dyn TokenSource>,
    /// The claim `app` of the tokens, if they have one.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub app: Option<String>,
    /// The claim `device` of the tokens, if they have one. Otherwise the client chooses a number and keeps it.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub device: Option<u64>,
    /// The name in the user's list of devices.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub device_name: String,
    /// Random bytes that no backup contains. With other bytes than before, the client becomes a new device, so that
    /// a restored copy of the directory reuses no encryption key.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub device_secret: Option<Vec<u8>>,
    /// A PEM file with the only CAs to trust for the server. A bucket or a CDN may also satisfy `verifier`.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub ca_file: Option<String>,
    /// Replaces the CA files of the operating system, which a phone lacks.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub verifier: Option<Arc<dyn ChainVerifier>>,
    /// The seconds after which stored messages are compared with the server's again, up to a year. The default is 7 days.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub revalidate_after_seconds: Option<u32>,
    /// The size of the cache of files. The default is 256 MiB. The file that was last asked for may exceed it.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub cache_bytes: Option<u64>,
    /// An HTTP proxy as `host:port`, through which the client makes all connections. It then uses no QUIC.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub proxy: Option<String>,
    /// The address that the cluster had before it was restored at this one. A directory refuses any other cluster.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub former_address: Option<String>,
    /// It applies if `proxy` is unset. The client connects directly if the proxy that it finds answers 403 or 407.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub system_proxy: Option<Arc<dyn ProxySource>>,
}

impl ChatOptions {
    /// The defaults for a server and a source of tokens.
    pub fn new(address: impl Into<String>, tokens: impl TokenSource + 'static) -> Self {
        Self {
            address: address.into(),
            tokens: Arc::new(tokens),
            app: None,
            device: None,
            device_name: String::new(),
            device_secret: None,
            ca_file: None,
            verifier: None,
            revalidate_after_seconds: None,
            cache_bytes: None,
            proxy: None,
            former_address: None,
            system_proxy: None,
        }
    }

    pub(crate) fn cache_bytes(&self) -> u64 {
        self.cache_bytes.unwrap_or(DEFAULT_CACHE_BYTES)
    }

    /// The address in a form that does not depend on the transport.
    pub(crate) fn server(&self) -> String {
        server_of(&self.address)
    }

    /// Whether the server is, or was, at one of these addresses.
    pub(crate) fn is_one_of(&self, servers: &BTreeSet<String>) -> bool {
        [&self.address]
            .into_iter()
            .chain(&self.former_address)
            .any(|it| servers.contains(&server_of(it)))
    }

    pub(crate) fn user_id(&self, name: &str) -> u64 {
        chat_wire::ids::UserId::of(self.app.as_deref().unwrap_or("default"), name).0
    }

    pub(crate) fn revalidate_after_ms(&self) -> i64 {
        i64::from(
            self.revalidate_after_seconds
                .unwrap_or(7 * 86_400)
                .clamp(1, 365 * 86_400),
        ) * 1000
    }

    /// The future resolves if the source returns another user's token, which is then not used.
    pub(crate) fn for_client(
        &self,
        user: &str,
        device: u64,
    ) -> Result<(
        Config,
        chat_client::Options,
        impl Future<Output = ChatError> + use<>,
    )> {
        let endpoint = self.address.parse().map_err(ChatError::invalid)?;
        let mut config = Config::new(endpoint, Token::Fixed(String::new()), device);
        config.others.extend(Endpoint::behind_proxy(&self.address));
        config.device_name.clone_from(&self.device_name);
        config.auto_ack = false;
        let (tokens, user, (report, mut reports)) = (
            Arc::clone(&self.tokens),
            user.to_owned(),
            tokio::sync::mpsc::channel(1),
        );
        let mut options = chat_client::Options::default().token_source(move || {
            let (tokens, user, report) = (Arc::clone(&tokens), user.clone(), report.clone());
            async move {
                let token = tokens.token().await?;
                let Some(other) = subject(&token)
                    .filter(|it| *it != user && !user.starts_with(HASHED_NAME_PREFIX))
                else {
                    return Ok(token);
                };
                let error = ChatError::WrongUser {
                    reason: format!("the token is for {other:?}, and the directory for {user:?}"),
                };
                drop(report.try_send(error.clone()));
                Err(error)
            }
        });
        let verify = self.verifier.clone().map(|verifier| {
            move |chain: &[&[u8]], host: &str| {
                let chain = chain.iter().map(|it| it.to_vec()).collect();
                verifier
                    .verify(chain, host.to_owned())
                    .map_err(|error| error.to_string())
            }
        });
        if let Some(path) = &self.ca_file {
            config.trust = Trust::CaFile(path.into());
        }
        options = match verify {
            Some(verify) if self.ca_file.is_some() => {
                internal::verify_other_hosts(options, Arc::new(verify))
            }
            Some(verify) => options.verify_chain(verify),
            None => options,
        };
        options = match (self.proxy.as_deref(), self.system_proxy.clone()) {
            (Some(proxy), _) if !proxy.trim().is_empty() => {
                internal::with_proxy(options, proxy).map_err(ChatError::invalid)?
            }
            (None, Some(system)) => internal::with_system_proxy(options, move || system.proxy()),
            _ => options,
        };
        Ok((config, options, async move {
            match reports.recv().await {
                Some(error) => error,
                None => std::future::pending().await,
            }
        }))
    }
}

fn server_of(address: &str) -> String {
    let Ok(endpoint) = address.parse::<Endpoint>() else {
        return address.to_owned();
    };
    let prefix = endpoint.path().strip_suffix("/v1/ws").unwrap_or_default();
    format!(
        "{}:{}{prefix}",
        endpoint.host().to_ascii_lowercase(),
        endpoint.port()
    )
}

/// The user whom a token names. WELCOME says that too, but a session with another user's cursor may get none.
fn subject(token: &str) -> Option<String> {
    if let Some(name) = token.trim().strip_prefix("dev:") {
        return Some(name.rsplit_once('@').map_or(name, |it| it.0).to_owned());
    }
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    match serde_json::from_slice::<serde_json::Value>(&claims)
        .ok()?
        .get("sub")?
    {
        serde_json::Value::String(name) => Some(name.clone()),
        number => number.as_u64().map(|it| it.to_string()),
    }
}
