//! Verifies certificates against the ones in a CA file, and explains a rejection.
//!
//! `openssl req -x509` marks its self-signed certificate as a CA, and webpki rejects a CA as a
//! server's own certificate. Such a certificate is accepted here if the CA file holds exactly it.
//! That grants nothing new, because its key could sign any other certificate.

use std::{
    fmt::{self, Display},
    fs, io,
    iter::once,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use hyper_rustls::ConfigBuilderExt as _;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, SignatureScheme, WantsVerifier,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
    },
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

const CA_FILE_BYTES: u64 = 1 << 20;

/// The methods that rustls demands of every verifier, for a type with the field `algorithms`.
macro_rules! verify_handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

/// Verifies servers and clients against the certificates of a CA file.
#[derive(Debug)]
pub struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    of_clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
}

impl Verifier {
    /// Trusts these certificates and the ones that they have signed.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if there is none, or one is not X.509.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> io::Result<Self> {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
        let mut roots = RootCertStore::empty();
        for (number, certificate) in (1..).zip(&trusted) {
            roots.add(certificate.clone()).map_err(|_| {
                invalid(format!(
                    "CA certificate number {number} is not valid X.509: copy the file again"
                ))
            })?;
        }
        let (roots, provider) = (Arc::new(roots), Arc::new(aws_lc_rs::default_provider()));
        let algorithms = provider.signature_verification_algorithms;
        let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
            .build()
            .map_err(|_| invalid("there is no CA certificate".into()))?;
        Ok(Self {
            trusted,
            roots,
            of_clients,
            algorithms,
            checks_name: true,
        })
    }

    /// Accepts a server under any name. The caller must check the name after the handshake.
    #[must_use]
    pub fn with_any_name(mut self) -> Self {
        self.checks_name = false;
        self
    }

    /// webpki checks the validity period before the CA flag, so an expired one never gets here.
    fn accept_pinned(&self, certificate: &CertificateDer<'_>, error: Error) -> Result<(), Error> {
        let is_ca = matches!(
            &error,
            Error::InvalidCertificate(CertificateError::Other(other))
                if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
        );
        if is_ca && self.trusted.iter().any(|trusted| trusted == certificate) {
            Ok(())
        } else {
            Err(error)
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let all = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, all)
            .or_else(|error| self.accept_pinned(end_entity, error))?;
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.of_clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Err(error) = self
            .of_clients
            .verify_client_cert(end_entity, intermediates, now)
        {
            self.accept_pinned(end_entity, error)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

/// Reads a CA file for each handshake. While the file is unusable, its last certificates stay in use.
#[derive(Debug)]
struct CaFile {
    path: PathBuf,
    last: Mutex<Arc<Verifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CaFile {
    fn read(path: &Path) -> io::Result<Arc<Verifier>> {
        if fs::metadata(path)?.len() > CA_FILE_BYTES {
            let large = "it is larger than 1 MiB, so it is no CA file: check the path";
            return Err(io::Error::new(io::ErrorKind::InvalidData, large));
        }
        Verifier::new(crate::pem::certificates(&fs::read(path)?)?).map(Arc::new)
    }

    fn open(path: &Path) -> io::Result<Self> {
        let verifier = Self::read(path)?;
        Ok(Self {
            path: path.to_owned(),
            algorithms: verifier.algorithms,
            last: Mutex::new(verifier),
        })
    }

    fn current(&self) -> Arc<Verifier> {
        let read = Self::read(&self.path);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(verifier) = read {
            *last = verifier;
        }
        Arc::clone(&last)
    }
}

impl ServerCertVerifier for CaFile {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.current()
            .verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    verify_handshake_signatures!();
}

/// An application's check of a DER certificate chain for a server name. An error gives the reason.
pub type VerifyChain = Arc<dyn Fn(&[&[u8]], &str) -> Result<(), String> + Send + Sync>;

/// Lets the application verify certificate chains, because a phone has no CA files.
struct Delegated {
    verify: VerifyChain,
    algorithms: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for Delegated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delegated").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for Delegated {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Android's trust manager does not check the name.
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
        let chain = Vec::from_iter(once(end_entity).chain(intermediates).map(|it| &it[..]));
        (self.verify)(&chain, &name.to_str()).map_err(|reason| {
            Error::General(format!(
                "the application rejected the certificate: {reason}"
            ))
        })?;
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

/// The cause and the fix for a rejected certificate, by lowercase words in rustls's message.
const EXPLANATIONS: &[(&[&str], &str)] = &[
    (
        &["expired"],
        "the certificate has expired: renew it, or correct this machine's clock",
    ),
    (
        &["not valid yet", "notvalidyet"],
        "the certificate is not valid yet: compare this machine's clock with the CA's",
    ),
    (
        &["unknownissuer", "badsignature"],
        "the certificate is not signed by a trusted CA: trust its CA, or add the missing \
         intermediate to its chain",
    ),
    (
        &["causedasendentity"],
        "the certificate is a CA's own and is not in the CA file: add it there, or use a \
         certificate that the CA has issued",
    ),
    (
        &["not valid for name", "notvalidforname"],
        "the certificate is for another name: use a name from its subjectAltName, or reissue it \
         (the common name is ignored)",
    ),
    (
        &["extended key usage", "invalidpurpose"],
        "the certificate's extendedKeyUsage is too narrow: reissue it with serverAuth, and for a \
         peer also with clientAuth",
    ),
    (
        &["unsupportedcertversion"],
        "the certificate is X.509 version 1: reissue it with a subjectAltName, which makes it \
         version 3",
    ),
    (
        &["unsupportedsignaturealgorithm"],
        "the certificate's signature algorithm is not supported: reissue it with SHA-256 or better",
    ),
];

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions();
    builder.expect("the provider supports the default versions")
}

/// A client's TLS configuration that trusts what the verifier accepts.
#[must_use]
pub fn only(verifier: Arc<Verifier>) -> ClientConfig {
    let builder = builder().dangerous();
    builder
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth()
}

/// A client's TLS configuration that trusts the certificates that a CA file has at the time of each connection.
///
/// # Errors
/// If the file cannot be read, or has no valid certificate.
pub fn ca_file(path: &Path) -> io::Result<ClientConfig> {
    let mut config = nobody();
    let verifier = Arc::new(CaFile::open(path)?);
    config.dangerous().set_certificate_verifier(verifier);
    // A resumed session skips the verification.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// A client's TLS configuration that trusts the chains that `verify` accepts.
#[must_use]
pub fn delegated(verify: VerifyChain) -> ClientConfig {
    let mut config = nobody();
    let algorithms = config.crypto_provider().signature_verification_algorithms;
    let verifier = Arc::new(Delegated { verify, algorithms });
    config.dangerous().set_certificate_verifier(verifier);
    config
}

/// A client's TLS configuration that trusts the system's CAs.
///
/// # Errors
/// If the system has no CA certificates.
pub fn system() -> io::Result<ClientConfig> {
    Ok(builder().with_native_roots()?.with_no_client_auth())
}

/// A client's TLS configuration that trusts no server, which is enough for plain HTTP.
#[must_use]
pub fn nobody() -> ClientConfig {
    builder()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth()
}

/// The text of an error, preceded by its cause and fix if it is about a rejected certificate.
/// It goes by the text, because QUIC passes on nothing else of a TLS error.
pub fn explain(error: &impl Display) -> String {
    let text = error.to_string();
    let lowercase = text.to_lowercase();
    let Some((_, reason)) = lowercase.split_once("invalid peer certificate: ") else {
        return text;
    };
    let found = EXPLANATIONS
        .iter()
        .find(|(words, _)| words.iter().any(|word| reason.contains(word)));
    match found {
        Some((_, explanation)) => format!("{explanation} ({text})"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};

    use super::*;

    fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut parameters = CertificateParams::new(["chat.test".into()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut parameters);
        let key = KeyPair::generate().unwrap();
        parameters.self_signed(&key).unwrap().into()
    }

    /// The explanations of a server's and a client's rejection. An accepted one has none.
    fn verify(
        trusted: &CertificateDer<'static>,
        shown: &CertificateDer<'_>,
        name: &str,
    ) -> [String; 2] {
        let verifier = Verifier::new(vec![trusted.clone()]).unwrap();
        let (name, now) = (name.try_into().unwrap(), UnixTime::now());
        let server = verifier.verify_server_cert(shown, &[], &name, &[], now);
        let client = verifier.verify_client_cert(shown, &[], now);
        [server.err(), client.err()].map(|error| error.as_ref().map(explain).unwrap_or_default())
    }

    #[test]
    fn a_ca_certificate_is_accepted_as_a_leaf_only_if_it_is_itself_trusted() {
        let (pinned, other) = (self_signed(|_| {}), self_signed(|_| {}));
        assert_eq!(verify(&pinned, &pinned, "chat.test"), ["", ""]);
        for error in verify(&pinned, &other, "chat.test") {
            assert!(error.contains("not in the CA file"), "{error}");
        }
    }

    #[test]
    fn a_ca_that_leaves_its_file_is_not_trusted_again() {
        let [old, new] = [(); 2].map(|()| {
            rcgen::generate_simple_self_signed(["chat.test".to_owned()])
                .unwrap()
                .cert
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, old.pem()).unwrap();
        let verifier = CaFile::open(file.path()).unwrap();
        let name = "chat.test".try_into().unwrap();
        let is_trusted = |shown: &rcgen::Certificate| {
            let verified =
                verifier.verify_server_cert(shown.der(), &[], &name, &[], UnixTime::now());
            verified.is_ok()
        };
        assert_eq!([&old, &new].map(is_trusted), [true, false]);
        for content in [new.pem(), "broken".to_owned()] {
            fs::write(&file, content).unwrap();
            assert_eq!([&old, &new].map(is_trusted), [false, true]);
        }
    }

    #[test]
    fn a_pinned_certificate_must_be_current_and_have_the_name() {
        let expired = self_signed(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1));
        let early = self_signed(|it| it.not_before = rcgen::date_time_ymd(3001, 1, 1));
        for (pinned, cause) in [(expired, "has expired"), (early, "is not valid yet")] {
            for error in verify(&pinned, &pinned, "chat.test") {
                assert!(error.contains(cause), "{error}");
            }
        }
        let pinned = self_signed(|_| {});
        let [error, _] = verify(&pinned, &pinned, "other.test");
        assert!(error.contains("is for another name"), "{error}");
    }

    #[test]
    fn an_unknown_ca_and_a_missing_usage_are_explained() {
        let for_servers = self_signed(|it| {
            it.is_ca = IsCa::NoCa;
            it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        let [server, client] = verify(&for_servers, &for_servers, "chat.test");
        assert!(
            server.is_empty() && client.contains("clientAuth"),
            "{client}"
        );
        let [error, _] = verify(&self_signed(|_| {}), &for_servers, "chat.test");
        assert!(error.contains("not signed by a trusted CA"), "{error}");
    }
}
