//! Joins a certificate chain with its private key, and says why the two do not fit.

use rustls::{Error, InconsistentKeys, crypto::aws_lc_rs, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// # Errors
/// The cause and the fix.
pub(super) fn join(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, String> {
    let provider = aws_lc_rs::default_provider();
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        "the key is corrupt or of an unsupported type: use RSA with 2048 to 8192 bits, ECDSA with \
         P-256, P-384 or P-521, or Ed25519"
    })?;
    let pair = CertifiedKey::new(chain, key);
    let error = match pair.keys_match() {
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => return Ok(pair),
        Err(error) => error,
    };
    let fits = |certificate: &CertificateDer<'static>| {
        let alone = CertifiedKey::new(vec![certificate.clone()], pair.key.clone());
        alone.keys_match().is_ok()
    };
    Err(match (pair.cert.iter().position(fits), error) {
        (Some(at), _) => format!(
            "the chain is in the wrong order: the key's certificate is number {}, and must come \
             first, followed by its intermediates",
            at + 1
        ),
        (None, Error::InconsistentKeys(_)) => {
            "the key belongs to another certificate: use the key that this one was issued for"
                .into()
        }
        (None, error) => chat_net::trust::explain(&error),
    })
}
