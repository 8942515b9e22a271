//! Loads TLS certificates from files and reloads them while the node runs. With `--dev`, a
//! certificate is generated once in the data directory.
//!
//! One resolver serves TCP and QUIC, so both switch together and open connections are not affected.
//! If a new certificate and key do not match, the old pair stays in use.

mod failure;
mod pair;
mod tickets;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use chat_net::pem;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, aws_lc_rs},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use rustls_pki_types::CertificateDer;

use super::file_descriptors;
use super::private_dir::{PrivateDir, PrivateDirError};
pub(crate) use failure::{handshake_failure, quic_handshake_failure};

/// A longer chain exceeds QUIC's anti-amplification limit of three times the client's first packet.
const CHAIN_BYTES: usize = 3_600;
/// The most bytes of one file.
const FILE_BYTES: u64 = 1024 * 1024;
/// The protocol of QUIC connections.
pub(crate) const ALPN: &[u8] = b"chat/1";

/// The paths of a certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificate chain, in PEM.
    pub certificate: PathBuf,
    /// The chain's private key, in PEM.
    pub key: PathBuf,
}

/// Why a certificate cannot be loaded or generated.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or written.
    #[error("{path}: {error}")]
    File {
        /// The path of the certificate or key.
        path: String,
        error: String,
    },
    /// The chain and the key do not belong together, or are of a type that is not supported.
    #[error("the certificate {certificate} and the key {key} cannot be used together: {error}")]
    Pair {
        /// The path of the chain.
        certificate: String,
        /// The path of the key.
        key: String,
        error: String,
    },
    /// No self-signed certificate could be generated.
    #[error("a self-signed certificate cannot be made: {0}")]
    Make(String),
    /// The peer certificates cannot be used.
    #[error("the peer certificates cannot be used: {0}")]
    Peer(String),
}

/// The certificate in use.
pub(crate) struct Certificate {
    files: Files,
    current: ArcSwap<CertifiedKey>,
    ticket_secret: ArcSwap<[u8; 32]>,
}

impl Certificate {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError`] if they cannot be read or do not belong together.
    pub(crate) fn load(files: Files) -> Result<Self, TlsError> {
        let (pair, secret) = read_with_secret(&files)?;
        let chain: usize = pair.cert.iter().map(|certificate| certificate.len()).sum();
        if chain > CHAIN_BYTES {
            tracing::warn!(
                bytes = chain,
                "the certificate chain is long: QUIC handshakes take a round trip more"
            );
        }
        Ok(Self {
            files,
            current: ArcSwap::from_pointee(pair),
            ticket_secret: ArcSwap::from_pointee(secret),
        })
    }

    /// Reads the files again. Returns true if the certificate has changed.
    ///
    /// # Errors
    /// [`TlsError`]; the old certificate then stays in use.
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let (pair, secret) = read_with_secret(&self.files)?;
        if pair.cert == self.current.load().cert {
            return Ok(false);
        }
        self.current.store(Arc::new(pair));
        self.ticket_secret.store(Arc::new(secret));
        Ok(true)
    }

    /// When the certificate in use expires, in seconds since the Unix epoch.
    pub(crate) fn expires_at(&self) -> Option<i64> {
        expires_at(self.current.load().cert.first()?)
    }

    /// The chain in use, starting with the leaf.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.load().cert.clone()
    }

    /// Reloads the files forever.
    pub(crate) async fn follow(self: Arc<Self>) {
        // The text of the error has its cause already.
        let reload = || self.reload().map_err(|error| anyhow::anyhow!("{error}"));
        super::reload::follow("certificate", reload).await;
    }

    /// Builds the TLS configuration for WebSockets.
    pub(crate) fn tcp(self: &Arc<Self>) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = self.config(rustls::DEFAULT_VERSIONS)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // Two tickets are the default; a client opens one connection.
        config.send_tls13_tickets = 1;
        config.ticketer = self.tickets("TCP")?;
        Ok(Arc::new(config))
    }

    /// Builds the TLS configuration for QUIC.
    pub(crate) fn quic(
        self: &Arc<Self>,
    ) -> Result<quinn::crypto::rustls::QuicServerConfig, TlsError> {
        let mut config = self.config(&[&rustls::version::TLS13])?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        // No early data yet: a replay must not replace a session.
        config.max_early_data_size = 0;
        config.send_tls13_tickets = 1;
        config.ticketer = self.tickets("QUIC")?;
        quinn::crypto::rustls::QuicServerConfig::try_from(config)
            .map_err(|error| TlsError::Make(error.to_string()))
    }

    fn tickets(
        self: &Arc<Self>,
        transport: &'static str,
    ) -> Result<Arc<tickets::Tickets>, TlsError> {
        Ok(Arc::new(tickets::Tickets {
            certificate: Arc::clone(self),
            transport,
            local: aws_lc_rs::Ticketer::new().map_err(|it| TlsError::Make(it.to_string()))?,
        }))
    }

    fn config(
        self: &Arc<Self>,
        versions: &[&'static rustls::SupportedProtocolVersion],
    ) -> Result<ServerConfig, TlsError> {
        Ok(ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .map_err(|error| TlsError::Make(error.to_string()))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(self) as _))
    }
}

impl std::fmt::Debug for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.files.fmt(f)
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.load_full())
    }
}

/// The `notAfter` time of a certificate, in seconds since the Unix epoch.
pub(crate) fn expires_at(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

/// The one provider of cryptography in this process.
#[must_use]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// The certificates of a PEM file, at least one.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&bytes(path)?).map_err(|error| file_error(path, error))
}

/// Reads a certificate chain and its key.
pub(crate) fn read(files: &Files) -> Result<CertifiedKey, TlsError> {
    Ok(read_with_secret(files)?.0)
}

/// Also returns the secret of the session tickets.
fn read_with_secret(files: &Files) -> Result<(CertifiedKey, [u8; 32]), TlsError> {
    let chain = certificates(&files.certificate)?;
    let key = pem::private_key(&bytes(&files.key)?);
    let key = key.map_err(|error| file_error(&files.key, error))?;
    let secret = tickets::secret(key.secret_der(), &chain[0]);
    pair::join(chain, key)
        .map(|it| (it, secret))
        .map_err(|error| TlsError::Pair {
            certificate: files.certificate.display().to_string(),
            key: files.key.display().to_string(),
            error,
        })
}

fn bytes(path: &Path) -> Result<Vec<u8>, TlsError> {
    let length = fs::metadata(path)
        .map_err(|error| file_error(path, error))?
        .len();
    if length > FILE_BYTES {
        return Err(file_error(
            path,
            "it is larger than 1 MiB, so it is no certificate or key: check the path",
        ));
    }
    file_descriptors::retry(|| fs::read(path)).map_err(|error| file_error(path, error))
}

/// Builds the error that says what is wrong with a file.
pub(crate) fn file_error(path: &Path, error: impl std::fmt::Display) -> TlsError {
    TlsError::File {
        path: path.display().to_string(),
        error: error.to_string(),
    }
}

/// The self-signed certificate of `--dev` and `--auto-configure`, which is generated once for loopback.
/// Clients trust `<data>/tls/cert.pem`.
pub(crate) fn dev_files(data: &PrivateDir) -> Result<Files, TlsError> {
    const CERTIFICATE: &str = "cert.pem";
    const KEY: &str = "key.pem";
    let folder = data.folder("tls").map_err(of_folder)?;
    let files = Files {
        certificate: folder.path().join(CERTIFICATE),
        key: folder.path().join(KEY),
    };
    let is_there = |name| folder.read(name, FILE_BYTES).map(|file| file.is_some());
    if is_there(CERTIFICATE).map_err(of_folder)? && is_there(KEY).map_err(of_folder)? {
        return Ok(files);
    }
    let make = |error: rcgen::Error| TlsError::Make(error.to_string());
    let names = ["localhost", "127.0.0.1", "::1"].map(String::from);
    // rcgen's default is P-384, whose signature makes each handshake several times as expensive.
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
    let mut parameters = rcgen::CertificateParams::new(names).map_err(make)?;
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters
        .distinguished_name
        .push(rcgen::DnType::CommonName, "chatd");
    // Strict verifiers, such as that of Python's `cryptography`, require this extension.
    parameters.use_authority_key_identifier_extension = true;
    let certificate = parameters.self_signed(&key).map_err(make)?;
    // The key is written first, because a certificate without its key would never be replaced.
    let write = |name, text: String| folder.replace(name, text.as_bytes());
    write(KEY, key.serialize_pem()).map_err(of_folder)?;
    write(CERTIFICATE, certificate.pem()).map_err(of_folder)?;
    Ok(files)
}

fn of_folder(error: PrivateDirError) -> TlsError {
    TlsError::Make(error.to_string())
}

#[cfg(test)]
mod tests;
