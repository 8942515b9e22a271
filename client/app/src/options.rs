//! How a client reaches its server.

use std::sync::Arc;

use chat_client::{Config, Endpoint, Token, Trust};

use crate::error::{ChatError, Result};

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
    /// A PEM file with the only CAs to trust.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub ca_file: Option<String>,
    /// Replaces the CA files of the operating system, which a phone lacks.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub verifier: Option<Arc<dyn ChainVerifier>>,
    /// The seconds after which stored messages are compared with the server's again, up to a year. The default is 7 days.
    #[cfg_attr(feature = "ffi", uniffi(default))]
    pub revalidate_after_seconds: Option<u32>,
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
        }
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

    pub(crate) fn for_client(&self, device: u64) -> Result<(Config, chat_client::Options)> {
        let endpoint = self.address.parse().map_err(ChatError::invalid)?;
        let mut config = Config::new(endpoint, Token::Fixed(String::new()), device);
        config.others.extend(Endpoint::behind_proxy(&self.address));
        config.device_name.clone_from(&self.device_name);
        config.auto_ack = false;
        let tokens = Arc::clone(&self.tokens);
        let mut options = chat_client::Options::default().token_source(move || {
            let tokens = Arc::clone(&tokens);
            async move { tokens.token().await }
        });
        if let Some(path) = &self.ca_file {
            config.trust = Trust::CaFile(path.into());
        } else if let Some(verifier) = self.verifier.clone() {
            options = options.verify_chain(move |chain, host| {
                let chain = chain.iter().map(|it| it.to_vec()).collect();
                verifier
                    .verify(chain, host.to_owned())
                    .map_err(|error| error.to_string())
            });
        }
        Ok((config, options))
    }
}
