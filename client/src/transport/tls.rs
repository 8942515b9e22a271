//! Builds the rustls configurations for the trusted CAs, with the aws-lc-rs provider.

use std::sync::Arc;

use chat_net::{
    pem,
    trust::{self, Verifier},
};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::ClientConfig;

use crate::{ConnectError, Options, Trust, error::TransportError};

/// Configurations for both transports, made once.
pub(crate) struct Tls {
    tcp: Result<Arc<ClientConfig>, String>,
    quic: Result<quinn::ClientConfig, String>,
}

impl Tls {
    /// Certificates of the operating system that are missing are an error only when TLS is used.
    pub(crate) fn new(trust: &Trust) -> Result<Self, ConnectError> {
        let roots = match trust {
            Trust::System => system_roots(),
            Trust::CaFile(path) => Ok(file_roots(path).map_err(ConnectError::Trust)?),
        };
        Ok(Self::with_roots(roots))
    }

    /// Uses the application's verifier if the options have one.
    pub(crate) fn with_options(trust: &Trust, options: &Options) -> Result<Self, ConnectError> {
        match options.verify_chain.clone() {
            Some(verify) => Ok(Self::with_roots(Ok(trust::delegated(verify)))),
            None => Self::new(trust),
        }
    }

    /// Trusts only the certificates in a PEM text.
    pub(crate) fn from_pem(pem: &str) -> Result<Self, ConnectError> {
        let roots = parse_roots(pem.as_bytes()).map_err(|error| error.to_string());
        Ok(Self::with_roots(Ok(roots.map_err(ConnectError::Trust)?)))
    }

    fn with_roots(tcp: Result<ClientConfig, String>) -> Self {
        let quic = tcp.clone().and_then(|mut config| {
            config.alpn_protocols = vec![b"chat/1".to_vec()];
            let crypto = QuicClientConfig::try_from(config).map_err(|error| error.to_string())?;
            let mut config = quinn::ClientConfig::new(Arc::new(crypto));
            config.transport_config(Arc::new(super::quic::transport_config()));
            Ok(config)
        });
        Self {
            tcp: tcp.map(Arc::new),
            quic,
        }
    }

    pub(crate) fn tcp(&self) -> Result<Arc<ClientConfig>, TransportError> {
        self.tcp.clone().map_err(TransportError::Protocol)
    }

    pub(super) fn quic(&self) -> Result<quinn::ClientConfig, TransportError> {
        self.quic.clone().map_err(TransportError::Protocol)
    }
}

fn system_roots() -> Result<ClientConfig, String> {
    let advice =
        "this system has no certificate authorities: install ca-certificates, or name a file";
    trust::system().map_err(|_| advice.to_owned())
}

fn file_roots(path: &std::path::Path) -> Result<ClientConfig, String> {
    std::fs::read(path)
        .and_then(|bytes| parse_roots(&bytes))
        .map_err(|reason| format!("{}: {reason}", path.display()))
}

fn parse_roots(bytes: &[u8]) -> std::io::Result<ClientConfig> {
    let verifier = Verifier::new(pem::certificates(bytes)?)?;
    Ok(trust::only(Arc::new(verifier)))
}
