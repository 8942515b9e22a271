//! Signs the tokens that the server API issues, with the Ed25519 key of `api.signing_key_file`.

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_proto::ids::DeviceId;
use serde_json::json;

/// The node's own token issuer. Its tokens are valid in every app, whatever `auth.issuer` and
/// `auth.apps` say, because the server API has checked the app.
pub(crate) struct Issuer {
    key: Ed25519KeyPair,
    /// The encoded header of every token, with the dot that follows it.
    header: String,
    audience: String,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issuer")
    }
}

impl Issuer {
    pub(crate) fn new(key: Ed25519KeyPair, audience: String) -> Self {
        let digest = blake3::hash(key.public_key().as_ref()).to_hex();
        let header = json!({"alg": "EdDSA", "typ": "JWT", "kid": format!("chatd-{digest:.16}")});
        Self {
            key,
            header: URL_SAFE_NO_PAD.encode(header.to_string()) + ".",
            audience,
        }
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
        let signed = self.header.clone() + &URL_SAFE_NO_PAD.encode(claims.to_string());
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()));
        format!("{signed}.{signature}")
    }

    /// Whether this issuer signed the token.
    pub(super) fn has_signed(&self, token: &str) -> bool {
        let parts = token
            .rsplit_once('.')
            .filter(|_| token.starts_with(&self.header));
        parts.is_some_and(|(signed, signature)| {
            let key = UnparsedPublicKey::new(&ED25519, self.key.public_key());
            let signature = URL_SAFE_NO_PAD.decode(signature).unwrap_or_default();
            key.verify(signed.as_bytes(), &signature).is_ok()
        })
    }
}
