//! Signs the tokens that the server API issues, with the Ed25519 key of `api.signing_key_file`, and reloads that file.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow};
use arc_swap::ArcSwap;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_proto::ids::DeviceId;
use serde_json::json;

use super::keys::{issuer_kid, short_digest};
use crate::base::{key_file, reload};

/// The node's own token issuer. Its tokens are valid in every app, whatever `auth.issuer` and
/// `auth.apps` say, because the server API has checked the app.
pub(crate) struct Issuer {
    key: ArcSwap<SigningKey>,
    /// The file of the key. The fixed key of `--dev` has none.
    path: Option<PathBuf>,
    audience: String,
}

struct SigningKey {
    pair: Ed25519KeyPair,
    /// The encoded header of every token, with the dot that follows it.
    header: String,
    digest: u64,
}

impl SigningKey {
    fn new(pair: Ed25519KeyPair) -> Self {
        let kid = issuer_kid(pair.public_key().as_ref());
        let header = json!({"alg": "EdDSA", "typ": "JWT", "kid": kid});
        let header = URL_SAFE_NO_PAD.encode(header.to_string()) + ".";
        let digest = short_digest(pair.public_key().as_ref());
        Self {
            pair,
            header,
            digest,
        }
    }

    fn read(path: &Path) -> Result<Self> {
        let pair = key_file::private_key(path).and_then(|der| {
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(der.secret_der()).map_err(|_| {
                anyhow!(
                    "it is not an Ed25519 key: make one with `openssl genpkey -algorithm ed25519`"
                )
            })
        });
        pair.map(Self::new)
            .with_context(|| format!("api.signing_key_file: {}", path.display()))
    }
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issuer")
    }
}

impl Issuer {
    /// Reads the key in a file. Without one it has a fixed key, with which anybody can sign.
    pub(crate) fn load(path: Option<&Path>, audience: String) -> Result<Self> {
        let fixed = || Ed25519KeyPair::from_seed_unchecked(&[0; 32]).expect("32 bytes are a seed");
        let key = path.map_or_else(|| Ok(SigningKey::new(fixed())), SigningKey::read)?;
        Ok(Self {
            key: ArcSwap::from_pointee(key),
            path: path.map(Into::into),
            audience,
        })
    }

    /// Reloads the file forever. A replaced key verifies tokens only if the JWKS lists it.
    pub(crate) async fn follow(self: Arc<Self>) {
        let Some(path) = &self.path else {
            return std::future::pending().await;
        };
        reload::follow("signing key", || {
            let new = Arc::new(SigningKey::read(path)?);
            Ok(self.key.swap(Arc::clone(&new)).header != new.header)
        })
        .await;
    }

    /// A token that is valid from `now_ms` until `expires_s`.
    pub(crate) fn issue(
        &self,
        app: &str,
        name: &str,
        device: Option<DeviceId>,
        now_ms: u64,
        expires_s: u64,
    ) -> String {
        // `iat` has a fraction, so that a token is newer than a revocation in the same second. Half a
        // millisecond absorbs the rounding of floating-point numbers.
        let issued = (now_ms as f64 + 0.5) / 1000.0;
        let mut claims = json!({
            "iss": "chatd", "aud": self.audience, "app": app, "sub": name, "iat": issued, "exp": expires_s,
        });
        if let Some(device) = device {
            claims["device"] = device.to_string().into();
        }
        let key = self.key.load();
        let signed = key.header.clone() + &URL_SAFE_NO_PAD.encode(claims.to_string());
        let signature = URL_SAFE_NO_PAD.encode(key.pair.sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }

    pub(super) fn key_digest(&self) -> u64 {
        self.key.load().digest
    }

    /// The digest of this issuer's key, if that has signed the token.
    pub(super) fn verify(&self, token: &str) -> Option<u64> {
        let own = self.key.load();
        let (signed, signature) = token
            .rsplit_once('.')
            .filter(|_| token.starts_with(&own.header))?;
        let key = UnparsedPublicKey::new(&ED25519, own.pair.public_key());
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        key.verify(signed.as_bytes(), &signature).ok()?;
        Some(own.digest)
    }
}
