//! Lets the application verify certificate chains, because a phone has no CA files.

use std::{fmt, iter::once, sync::Arc};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::options::VerifyChain;

struct Verifier {
    verify: VerifyChain,
    algorithms: WebPkiSupportedAlgorithms,
}

/// A TLS configuration that trusts the chains that `verify` accepts.
pub(super) fn config(verify: VerifyChain) -> ClientConfig {
    let mut config = chat_net::trust::nobody();
    let algorithms = config.crypto_provider().signature_verification_algorithms;
    let verifier = Arc::new(Verifier { verify, algorithms });
    config.dangerous().set_certificate_verifier(verifier);
    config
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for Verifier {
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
}
