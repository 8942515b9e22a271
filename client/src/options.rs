//! The options that the frozen [`crate::Config`] cannot hold.

use std::{fmt, sync::Arc, time::Duration};

use chat_net::trust::VerifyChain;
use chat_wire::ids::UserId;
use futures_util::future::BoxFuture;

use crate::transport::proxy::ProxyChoice;

/// How long a token source may take before it is called again.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) type TokenSource =
    Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// Further options of a client, for [`crate::Client::connect_with`].
#[derive(Clone, Default)]
pub struct Options {
    pub(crate) token_source: Option<TokenSource>,
    pub(crate) verify_chain: Option<VerifyChain>,
    /// It is set by `chat-app`.
    pub(crate) user: Option<UserId>,
    pub(crate) is_read_only: bool,
    /// It verifies a bucket or a CDN whose certificate is not from the CAs of [`crate::Config::trust`].
    pub(crate) verify_other_hosts: Option<VerifyChain>,
    pub(crate) proxy: Option<ProxyChoice>,
}

impl Options {
    /// Fetches the token with this function in place of [`crate::Config::token`], to connect and
    /// before the token expires. A call that fails or takes 20 s is repeated with a backoff.
    #[must_use]
    pub fn token_source<F, E>(mut self, fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        self.token_source = Some(Arc::new(move || {
            let fetched = tokio::time::timeout(TOKEN_TIMEOUT, fetch());
            Box::pin(async move {
                match fetched.await {
                    Ok(token) => token.map_err(|error| format!("the token source failed: {error}")),
                    Err(_) => Err(format!(
                        "the token source did not answer in {TOKEN_TIMEOUT:?}"
                    )),
                }
            })
        }));
        self
    }

    /// Verifies certificates with this function in place of [`crate::Config::trust`], also for files. It gets
    /// the chain in DER with the server's certificate first, and the host name. It must check the issuers and
    /// the validity periods, as Android's trust manager and Apple's `SecTrust` do. The client checks the host
    /// name itself. The call blocks a thread of the runtime.
    #[must_use]
    pub fn verify_chain(
        mut self,
        verify: impl Fn(&[&[u8]], &str) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.verify_chain = Some(Arc::new(verify));
        self
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").finish_non_exhaustive()
    }
}
