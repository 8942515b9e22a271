//! Mutual TLS between nodes, with certificates from a CA that signs nothing else. A node is
//! identified by the first DNS name in its certificate, because its address can change.

use std::{path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use chat_net::trust::{Verifier, explain};
use chatd_core::base::level::Level;
use rustls::{
    CertificateError, ClientConfig, CommonState, Error, ServerConfig,
    client::danger::ServerCertVerifier as _,
    server::danger::ClientCertVerifier as _,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use webpki::EndEntityCert;

use super::protocol;
use crate::base::tls::{self, TlsError, provider};

/// How often the certificate files are reloaded.
const EVERY: Duration = Duration::from_secs(2);
/// The ALPN name for single HTTP requests between nodes.
pub(in crate::peer) const HTTP_ALPN: &[u8] = b"http/1.1";

/// The paths of a node's peer certificate, its key and the CA certificates.
#[derive(Clone, Debug)]
pub struct Files {
    /// This node's own certificate and key.
    pub own: tls::Files,
    /// The CA certificates that this node trusts. There are two during a CA rotation.
    pub authorities: Vec<PathBuf>,
}

/// A node's own certificate and key, and the CA certificates that it trusts.
pub struct Credentials {
    own: CertifiedKey,
    authorities: Vec<CertificateDer<'static>>,
}

/// The identity that a node presented in a TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The leaf certificate.
    pub certificate: CertificateDer<'static>,
    /// The first DNS name in the certificate.
    pub name: String,
}

/// The TLS configurations for connections between nodes.
pub struct Tls {
    /// The client configuration for long-lived links.
    pub(in crate::peer) link: Arc<ClientConfig>,
    /// The client configuration for single HTTP requests.
    pub(super) once: Arc<ClientConfig>,
    server: ServerConfig,
    /// The identity that this node presents.
    pub shown: Shown,
}

impl Tls {
    /// The server configuration of a node at this feature level. Its TLS handshake refuses a peer whose
    /// protocols cannot carry that level.
    pub(in crate::peer) fn server(&self, level: Level) -> Arc<ServerConfig> {
        let mut server = self.server.clone();
        server.alpn_protocols = [protocol::offered(level), vec![HTTP_ALPN.to_vec()]].concat();
        Arc::new(server)
    }
}

/// The peer certificates in use, which can be replaced while the node runs.
pub struct Certificates {
    files: Option<Files>,
    current: ArcSwap<(Credentials, Arc<Tls>)>,
}

impl Shown {
    fn new(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let parsed = EndEntityCert::try_from(certificate);
        let parsed = parsed.map_err(|_| Error::from(CertificateError::BadEncoding))?;
        Ok(Self {
            certificate: certificate.clone().into_owned(),
            name: parsed.valid_dns_names().next().unwrap_or_default().into(),
        })
    }

    /// The identity that the other end of a connection presented.
    pub(in crate::peer) fn by(connection: &CommonState) -> Option<Self> {
        Self::new(connection.peer_certificates()?.first()?).ok()
    }
}

impl Credentials {
    /// # Errors
    /// [`TlsError`] if a file cannot be read, or certificate and key do not belong together.
    pub fn read(files: &Files) -> Result<Self, TlsError> {
        let mut authorities = Vec::new();
        for path in &files.authorities {
            let found = tls::certificates(path)?;
            authorities.extend(found);
        }
        Ok(Self {
            own: tls::read(&files.own)?,
            authorities,
        })
    }

    /// Builds credentials from certificates that are pinned in the initial cluster configuration.
    pub(in crate::peer) fn of_record<'a>(
        own: &str,
        key: &[u8],
        all: impl Iterator<Item = &'a str>,
    ) -> Result<Self, String> {
        let certificate = |pem: &str| {
            CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| error.to_string())
        };
        let key = rustls_pki_types::PrivateKeyDer::from_pem_slice(key);
        let key = key.map_err(|error| error.to_string())?;
        let own = CertifiedKey::from_der(vec![certificate(own)?], key, &provider());
        Ok(Self {
            own: own.map_err(|error| error.to_string())?,
            authorities: all.map(certificate).collect::<Result<_, _>>()?,
        })
    }

    /// Why peers that trust the same CAs would reject this node's certificate now, if they would.
    fn trouble(&self) -> Option<String> {
        self.verify_own().err().as_ref().map(explain)
    }

    /// Verifies this node's certificate as both client and server, because a node accepts and opens connections.
    fn verify_own(&self) -> Result<(), Error> {
        let verifier = self.verifier()?;
        let chain = self.own.cert.split_first();
        let (leaf, others) = chain.ok_or(Error::NoCertificatesPresented)?;
        let name = ServerName::try_from("chatd").expect("a name");
        verifier.verify_server_cert(leaf, others, &name, &[], UnixTime::now())?;
        verifier.verify_client_cert(leaf, others, UnixTime::now())?;
        Ok(())
    }

    /// Builds a verifier that accepts any certificate of the CA. Which node it names is checked after the handshake.
    fn verifier(&self) -> Result<Verifier, Error> {
        let verifier = Verifier::new(self.authorities.clone());
        let verifier = verifier.map_err(|error| Error::General(format!("peer.ca: {error}")))?;
        Ok(verifier.with_any_name())
    }

    fn tls(&self) -> Result<Tls, Error> {
        let verifier = Arc::new(self.verifier()?);
        let shown = Shown::new(
            self.own
                .cert
                .first()
                .ok_or(Error::NoCertificatesPresented)?,
        )?;
        let own = Arc::new(SingleCertAndKey::from(self.own.clone()));
        let versions = &[&rustls::version::TLS13];
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(Arc::clone(&verifier) as _)
            .with_cert_resolver(Arc::clone(&own) as _);
        // A resumed session skips verification, so an expired certificate could link again.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let client = |protocols| {
            let mut client = ClientConfig::builder_with_provider(provider())
                .with_protocol_versions(versions)?
                .dangerous()
                .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
                .with_client_cert_resolver(Arc::clone(&own) as _);
            client.resumption = rustls::client::Resumption::disabled();
            client.alpn_protocols = protocols;
            Ok::<_, Error>(Arc::new(client))
        };
        Ok(Tls {
            link: client(protocol::offered(Level::INITIAL))?,
            once: client(vec![HTTP_ALPN.to_vec()])?,
            server,
            shown,
        })
    }
}

impl Certificates {
    /// Loads the certificates from files, which [`Self::follow`] reloads.
    pub fn load(files: Files) -> Result<Self, TlsError> {
        let credentials = Credentials::read(&files)?;
        let tls = usable(&credentials)?;
        if tls.shown.name.is_empty() {
            let nameless = "it has no DNS name (subjectAltName), which identifies a node to its peers: issue a \
                 certificate with one";
            return Err(tls::file_error(&files.own.certificate, nameless));
        }
        Ok(Self {
            files: Some(files),
            current: ArcSwap::from_pointee((credentials, Arc::new(tls))),
        })
    }

    /// Uses credentials that are never reloaded.
    pub fn fixed(credentials: Credentials) -> Result<Self, TlsError> {
        let tls = Arc::new(usable(&credentials)?);
        Ok(Self {
            files: None,
            current: ArcSwap::from_pointee((credentials, tls)),
        })
    }

    /// The TLS configurations to use for the next connection.
    #[must_use]
    pub fn current(&self) -> Arc<Tls> {
        Arc::clone(&self.current.load().1)
    }

    /// This node's chain, starting with the leaf.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.load().0.own.cert.clone()
    }

    /// Reloads the files forever. Unusable files leave the old certificates in use, and open
    /// connections are not affected.
    pub async fn follow(self: Arc<Self>) {
        let Some(files) = &self.files else {
            return std::future::pending().await;
        };
        let mut ticks = tokio::time::interval(EVERY);
        let (mut last_error, mut last_warning) = (String::new(), None);
        loop {
            ticks.tick().await;
            match self.reload(files) {
                Ok(true) => tracing::info!("new peer certificates are in use"),
                Ok(false) => last_error.clear(),
                Err(error) => {
                    let error = error.to_string();
                    if error != last_error {
                        tracing::warn!(
                            error,
                            "the peer certificates cannot be reloaded, so the old \
                            ones stay in use"
                        );
                        last_error = error;
                    }
                }
            }
            let trouble = self.current.load().0.trouble();
            if trouble != last_warning {
                if let Some(trouble) = &trouble {
                    tracing::warn!(
                        trouble,
                        "peers with the same peer.ca reject this node's peer.certificate, so no new peer \
                         connection can be opened"
                    );
                }
                last_warning = trouble;
            }
        }
    }

    fn reload(&self, files: &Files) -> Result<bool, TlsError> {
        let new = Credentials::read(files)?;
        let known = self.current.load();
        if known.0.own.cert == new.own.cert && known.0.authorities == new.authorities {
            return Ok(false);
        }
        let tls = usable(&new)?;
        // An unknown CA is normal during a rotation, but a wrong purpose never goes away.
        if let Err(
            error @ Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }),
        ) = new.verify_own()
        {
            return Err(tls::file_error(&files.own.certificate, explain(&error)));
        }
        if tls.shown.name != known.1.shown.name {
            let renamed = format!(
                "its first DNS name must remain {}, because that name identifies this node to its peers",
                known.1.shown.name
            );
            return Err(tls::file_error(&files.own.certificate, renamed));
        }
        self.current.store(Arc::new((new, Arc::new(tls))));
        Ok(true)
    }
}

fn usable(credentials: &Credentials) -> Result<Tls, TlsError> {
    let tls = credentials.tls();
    tls.map_err(|error| TlsError::Peer(error.to_string()))
}

#[cfg(test)]
pub(in crate::peer) mod tests {
    use super::*;

    /// Writes a self-signed certificate for `name`, which is also the node's only trusted CA.
    pub(in crate::peer) fn files(folder: &std::path::Path, name: &str) -> Files {
        let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        let write = |file: &str, text: String| {
            let path = folder.join(file);
            std::fs::write(&path, text).unwrap();
            path
        };
        Files {
            own: tls::Files {
                certificate: write("certificate", made.cert.pem()),
                key: write("key", made.signing_key.serialize_pem()),
            },
            authorities: vec![write("authority", made.cert.pem())],
        }
    }

    #[test]
    fn a_certificate_without_client_auth_is_named_and_replaces_no_working_one() {
        let folder = tempfile::tempdir().unwrap();
        let files = files(folder.path(), "a");
        let certificates = Certificates::load(files.clone()).unwrap();
        let mut parameters = rcgen::CertificateParams::new(["a".into()]).unwrap();
        parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();
        std::fs::write(&files.own.key, key.serialize_pem()).unwrap();
        std::fs::write(&files.own.certificate, &pem).unwrap();
        std::fs::write(&files.authorities[0], &pem).unwrap();
        let trouble = Credentials::read(&files).unwrap().trouble().unwrap();
        assert!(trouble.contains("clientAuth"), "{trouble}");
        let refused = certificates.reload(&files).unwrap_err().to_string();
        assert!(refused.contains("clientAuth"), "{refused}");
    }

    #[test]
    fn every_handshake_between_peers_verifies_the_certificates() {
        use rustls::{ClientConnection, Connection, HandshakeKind, ServerConnection};

        let folder = tempfile::tempdir().unwrap();
        let tls = Certificates::load(files(folder.path(), "a"))
            .unwrap()
            .current();
        let carry = |from: &mut Connection, to: &mut Connection| {
            let mut bytes = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut bytes).unwrap();
            }
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                to.read_tls(&mut rest).unwrap();
                to.process_new_packets().unwrap();
            }
        };
        for _ in 0..2 {
            let client = ClientConnection::new(Arc::clone(&tls.once), "a".try_into().unwrap());
            let server = ServerConnection::new(tls.server(Level::INITIAL));
            let (mut client, mut server) = (client.unwrap().into(), server.unwrap().into());
            for _ in 0..3 {
                carry(&mut client, &mut server);
                carry(&mut server, &mut client);
            }
            assert_eq!(server.handshake_kind(), Some(HandshakeKind::Full));
        }
    }

    /// A CA rotation must take effect without a restart.
    #[test]
    fn a_new_authority_is_believed_also_by_a_node_whose_own_certificate_is_the_old_one() {
        let [folder, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (files, new) = (files(folder.path(), "a"), files(other.path(), "b"));
        let certificates = Certificates::load(files.clone()).unwrap();
        assert!(!certificates.reload(&files).unwrap());
        std::fs::copy(&new.authorities[0], &files.authorities[0]).unwrap();
        let trouble = || certificates.current.load().0.trouble();
        assert_eq!(trouble(), None);
        assert!(certificates.reload(&files).unwrap());
        assert!(!certificates.reload(&files).unwrap());
        // The node must report that its own certificate no longer matches the CA.
        assert!(trouble().is_some());
    }
}
