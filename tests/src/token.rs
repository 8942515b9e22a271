//! Signs tokens for a server that does not run with `--dev`.

use std::{fmt, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use chat_client::Token;
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde::{Deserialize, Serialize};

/// Longer than any test, so that no token is ever renewed.
const LIFETIME: Duration = Duration::from_secs(6 * 60 * 60);

/// An Ed25519 private key in PKCS#8 PEM.
#[derive(Clone, Serialize, Deserialize)]
pub struct SigningKey(String);

impl SigningKey {
    /// Reads a key file.
    ///
    /// # Errors
    /// If the file cannot be read or holds no Ed25519 key.
    pub fn read(path: &Path) -> Result<Self> {
        let context = || format!("the signing key {}", path.display());
        let key = Self(std::fs::read_to_string(path).with_context(context)?);
        key.sign("anybody").with_context(context)?;
        Ok(key)
    }

    /// A token of this user for the audience `chat`.
    #[must_use]
    pub fn token(&self, user: &str) -> Token {
        Token::Fixed(self.sign(user).expect("`read` has tried the key"))
    }

    fn sign(&self, user: &str) -> jsonwebtoken::errors::Result<String> {
        let expires = get_current_timestamp() + LIFETIME.as_secs();
        let claims = serde_json::json!({"sub": user, "aud": "chat", "exp": expires});
        let key = EncodingKey::from_ed_pem(self.0.as_bytes())?;
        jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), &claims, &key)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(…)")
    }
}
