//! Posts webhooks and push notifications. It connects only to addresses that its policy allows,
//! follows no redirects, and bounds the time and size of a response.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use chat_net::{
    http::{self, Request, StatusCode, header},
    trust,
};
use chatd_core::base::address::Policy;
use rustls::ClientConfig;
use tokio::time::{Instant, timeout_at};

use crate::base::clock;

const USER_AGENT: &str = concat!("chatd/", env!("CARGO_PKG_VERSION"));
/// A longer response is cut off, which closes its connection.
const RESPONSE_BYTES: usize = 64 * 1024;
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// A longer Retry-After counts as this.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(86_400);

/// What an endpoint or a push service has answered.
pub(super) struct Response {
    pub status: StatusCode,
    /// The header Retry-After, or 0.
    pub retry_after_ms: u64,
    /// The body, which is empty if it was too long or too slow.
    pub body: Bytes,
    pub is_too_long: bool,
}

/// A pool of connections under one address policy.
pub(crate) struct Client {
    pub(super) policy: Policy,
    /// The TLS configuration for `webhooks.ca_file`, which replaces the system's CA certificates.
    trusted: Option<Arc<ClientConfig>>,
    timeout: Duration,
    is_http2: bool,
    response_bytes: usize,
    /// The pool is built at the first request, because most nodes never need the system's certificates.
    pool: OnceLock<http::Client>,
}

impl Client {
    pub(crate) const fn new(
        policy: Policy,
        trusted: Option<Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Self {
        let pool = OnceLock::new();
        Self {
            policy,
            trusted,
            timeout,
            is_http2: false,
            response_bytes: RESPONSE_BYTES,
            pool,
        }
    }

    /// The same client for a server that speaks only HTTP/2.
    pub(super) fn http2(self) -> Self {
        Self {
            is_http2: true,
            ..self
        }
    }

    /// The same client with another limit for the body of a response.
    pub(super) fn with_response_bytes(self, response_bytes: usize) -> Self {
        Self {
            response_bytes,
            ..self
        }
    }

    /// Posts a body. An error names its cause, but not the URL.
    pub(super) async fn post(
        &self,
        url: &str,
        headers: Vec<(&'static str, String)>,
        body: Vec<u8>,
    ) -> Result<Response, String> {
        // An IP address in the URL bypasses the resolver, so it is checked here.
        let url = self.policy.url(url)?;
        let mut request =
            Request::post(url.origin() + &url.target).header(header::USER_AGENT, USER_AGENT);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let request = request
            .body(body.into())
            .map_err(|error| error.to_string())?;
        let pool = self.pool.get_or_init(|| self.connect());
        let deadline = Instant::now() + self.timeout;
        let response = timeout_at(deadline, pool.send(request)).await;
        let response = response.map_err(|_| format!("no response within {:?}", self.timeout))?;
        let response =
            response.map_err(|error| http::causes(&error).last().unwrap_or(&error).to_string())?;
        let (head, body) = response.into_parts();
        let retry_after = head.headers.get(header::RETRY_AFTER);
        let retry_after_ms =
            retry_after.and_then(|it| retry_after_ms(it.to_str().ok()?, clock::now().unix_ms));
        let body = timeout_at(deadline, http::read(body, self.response_bytes)).await;
        Ok(Response {
            status: head.status,
            retry_after_ms: retry_after_ms.unwrap_or(0),
            is_too_long: matches!(body, Ok(Ok(None))),
            body: body.ok().and_then(|it| it.ok()?).unwrap_or_default(),
        })
    }

    fn connect(&self) -> http::Client {
        let tls = match self.trusted.clone() {
            Some(config) => Arc::unwrap_or_clone(config),
            None => trust::system().unwrap_or_else(|error| {
                tracing::warn!(%error, "the system has no CA certificates: set webhooks.ca_file");
                trust::nobody()
            }),
        };
        let policy = self.policy;
        let filter = Arc::new(move |found| allowed(policy, found));
        if self.is_http2 {
            return http::Client::http2(tls, Some(self.timeout), Some(filter));
        }
        http::Client::new(tls, Some(self.timeout), Some(IDLE_TIMEOUT), Some(filter))
    }
}

/// Parses a Retry-After header, which is a number of seconds or a date.
fn retry_after_ms(value: &str, unix_ms: u64) -> Option<u64> {
    let wait = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let now = UNIX_EPOCH + Duration::from_millis(unix_ms);
            let date = httpdate::parse_http_date(value).ok()?;
            date.duration_since(now).ok()?
        }
    };
    wait.min(MAX_RETRY_AFTER).as_millis().try_into().ok()
}

/// The addresses that the policy allows, or why it allows none.
fn allowed(policy: Policy, mut addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
    let mut reason = "the host has no address".to_owned();
    addresses.retain(|address| {
        policy
            .address(address.ip())
            .map_err(|why| reason = why)
            .is_ok()
    });
    if addresses.is_empty() {
        Err(reason)
    } else {
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC_ONLY: Policy = Policy {
        allow_private: false,
        setting: "webhooks.allow_private",
    };

    #[tokio::test]
    async fn the_pool_does_not_connect_to_a_name_with_a_private_address() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!(
            "http://localhost:{}/",
            listener.local_addr().unwrap().port()
        );
        let client = Client::new(PUBLIC_ONLY, None, Duration::from_secs(10));
        let response = client
            .connect()
            .send(Request::get(url).body("".into()).unwrap());
        let response = tokio::time::timeout(client.timeout, response).await;
        let error = response.expect("the pool has connected").unwrap_err();
        let reason = http::causes(&error).last().unwrap().to_string();
        assert!(reason.contains("webhooks.allow_private"), "{reason}");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_at_most_a_day() {
        for (value, wait_ms) in [
            ("120", Some(120_000)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(50_000)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", None),
            ("18446744073709551615", Some(86_400_000)),
            ("-1", None),
        ] {
            assert_eq!(retry_after_ms(value, 10_000), wait_ms, "{value}");
        }
    }

    #[test]
    fn only_the_allowed_addresses_of_a_name_are_used() {
        let [private, public]: [SocketAddr; 2] =
            ["10.0.0.1:0", "93.184.216.34:0"].map(|it| it.parse().unwrap());
        assert_eq!(
            allowed(PUBLIC_ONLY, vec![private, public]),
            Ok(vec![public])
        );
        let reason = allowed(PUBLIC_ONLY, vec![private]).unwrap_err();
        assert!(reason.contains("webhooks.allow_private"), "{reason}");
    }
}
