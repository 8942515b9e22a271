//! Fetches a JWKS over HTTPS, with bounded time and size and without following redirects.

use std::{
    error::Error,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use chat_net::{
    http::{self, Client, Request, Response, StatusCode, Uri, header},
    trust::{self, Verifier},
};
use rustls::{CertificateError, ClientConfig};

use super::keys::{self, Limits};
use crate::base::tls;

/// Web application firewalls reject requests that have no User-Agent.
const USER_AGENT: &str = concat!("chatd/", env!("CARGO_PKG_VERSION"));

/// The client for one JWKS URL. Its errors give the cause and the fix, but not the URL.
#[derive(Clone, Debug)]
pub(super) struct Fetcher {
    uri: Uri,
    ca_file: Option<PathBuf>,
    timeout: Duration,
}

impl Fetcher {
    /// Checks the URL and the trusted certificates, without connecting.
    pub(super) fn new(
        url: &str,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|error| {
            format!("it is not a URL ({error}); write one like https://id.example/jwks.json")
        })?;
        let host = uri.host().unwrap_or_default();
        let local = matches!(host, "localhost" | "127.0.0.1" | "[::1]");
        if !(uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && local) {
            let plain = "only https:// is accepted, except on localhost, because anybody on the \
                         network could replace the keys; use https:// or auth.jwks_file";
            return Err(plain.into());
        }
        let fetcher = Self {
            uri,
            ca_file: ca_file.map(Into::into),
            timeout,
        };
        fetcher.tls()?;
        Ok(fetcher)
    }

    /// Returns the body of one successful response.
    pub(super) async fn fetch(&self, limits: Limits) -> Result<Vec<u8>, String> {
        // The CA certificates are read for every fetch, so that their rotation needs no restart.
        let fetcher = self.clone();
        let tls = tokio::task::spawn_blocking(move || fetcher.tls()).await;
        let tls = tls.map_err(|error| error.to_string())??;
        let fetched = tokio::time::timeout(self.timeout, self.get(tls, limits)).await;
        fetched.map_err(|_| {
            format!(
                "there was no answer within {} ms; check DNS and the firewall, or raise \
                 auth.jwks_timeout_ms",
                self.timeout.as_millis()
            )
        })?
    }

    async fn get(&self, tls: ClientConfig, limits: Limits) -> Result<Vec<u8>, String> {
        let request = Request::get(&self.uri)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::ACCEPT, "application/json, */*;q=0.5")
            .body(http::Body::default())
            .expect("the URI and the headers are valid");
        let response = Client::new(tls, None, None, None).send(request).await;
        let response = response.map_err(|error| explain(&error))?;
        if response.status() != StatusCode::OK {
            return Err(explain_status(&response));
        }
        let body = http::read(response.into_body(), limits.set_bytes).await;
        let body = body.map_err(|error| explain(&error))?;
        body.map(Vec::from).ok_or_else(|| keys::too_long(limits))
    }

    fn tls(&self) -> Result<ClientConfig, String> {
        if let Some(path) = &self.ca_file {
            let certificates = tls::certificates(path);
            let certificates = certificates.map_err(|it| format!("auth.jwks_ca_file: {it}"))?;
            let verifier = Verifier::new(certificates)
                .map_err(|error| format!("auth.jwks_ca_file: {}: {error}", path.display()))?;
            Ok(trust::only(Arc::new(verifier)))
        } else if self.uri.scheme_str() == Some("https") {
            trust::system().map_err(|error| {
                format!(
                    "the system's CA certificates cannot be read ({error}); install them, or set \
                     auth.jwks_ca_file"
                )
            })
        } else {
            Ok(trust::nobody())
        }
    }
}

fn explain_status<B>(response: &Response<B>) -> String {
    let status = response.status();
    let advice = match (response.headers().get(header::LOCATION), status.as_u16()) {
        (Some(to), 300..=399) => format!("redirects are not followed, so set the URL to {to:?}"),
        (_, 401 | 403) => "the JWKS must be readable without credentials; check the provider's \
                           firewall"
            .into(),
        (_, 404) => "use the jwks_uri of the provider's discovery document".into(),
        _ => "check the identity provider".into(),
    };
    format!("the server answered HTTP {status}; {advice}")
}

/// The HTTP client's own message is the same for every failure to connect, so this describes the
/// innermost cause.
fn explain(error: &(dyn Error + 'static)) -> String {
    let cause = http::causes(error).last().unwrap_or(error);
    if let Some(error) = cause.downcast_ref::<rustls::Error>() {
        return explain_tls(error);
    }
    if http::causes(error).any(|it| it.to_string().contains("dns error")) {
        return format!("the DNS lookup failed ({cause}); check the host name and the resolver");
    }
    format!("the connection failed ({cause}); check the host, the port and the firewall")
}

fn explain_tls(error: &rustls::Error) -> String {
    use CertificateError::{BadSignature, UnknownIssuer};
    match error {
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "the issuer of the server's certificate is not trusted; put its CA certificate in \
             auth.jwks_ca_file"
                .into()
        }
        rustls::Error::InvalidCertificate(_) => format!(
            "the server's certificate is refused: {}; check the URL's host name, \
             auth.jwks_ca_file and this node's clock",
            trust::explain(error)
        ),
        rustls::Error::InvalidMessage(_) => {
            "the server does not speak TLS on this port; check the port".into()
        }
        _ => format!("the TLS handshake failed ({error}); the server must offer TLS 1.2 or 1.3"),
    }
}
