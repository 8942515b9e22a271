//! Splits a JWT and reads its header and claims. Errors name a claim but never quote it.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_proto::ids::DeviceId;
use jsonwebtoken::Algorithm;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use super::keys::{self, Key};
use super::rejection::Rejection;

/// A token whose header has been read and whose signature has not been verified.
pub(super) struct Jwt<'a> {
    pub(super) algorithm: Algorithm,
    pub(super) kid: Option<String>,
    signed: &'a str,
    payload: &'a str,
    signature: &'a str,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: Value,
    crit: Option<serde::de::IgnoredAny>,
}

/// The claims that the server uses.
pub(super) struct Claims {
    pub(super) subject: String,
    /// `None` if the token has no audience claim.
    pub(super) audiences: Option<Vec<String>>,
    pub(super) expires_ms: u64,
    pub(super) not_before_ms: u64,
    pub(super) issued_ms: Option<u64>,
    pub(super) issuer: Option<String>,
    pub(super) app: Option<String>,
    pub(super) device: Option<DeviceId>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, Rejection> {
        let parts: Vec<_> = token.splitn(4, '.').collect();
        let [header, payload, signature] = parts[..] else {
            return Err(Rejection::malformed(
                "the token is not a signed JWT: ask the provider for a JWT instead of an opaque \
                 or encrypted token",
            ));
        };
        let signed = &token[..header.len() + 1 + payload.len()];
        let header: Header = decode(header, "header")?;
        if header.crit.is_some() {
            let unknown = "the token has critical headers (crit), which are not supported";
            return Err(Rejection::malformed(unknown));
        }
        let algorithm = keys::algorithm(&header.alg).ok_or_else(|| {
            let message = "the token's alg is not supported: sign with a public-key algorithm \
                           such as RS256, ES256 or EdDSA";
            let detail = format!("the token's alg {:?} is not supported", header.alg);
            Rejection::malformed(message).detail(detail)
        })?;
        Ok(Self {
            algorithm,
            kid: keys::key_id(&header.kid),
            signed,
            payload,
            signature,
        })
    }

    pub(super) fn is_signed_by(&self, key: &Key) -> bool {
        let signed = self.signed.as_bytes();
        jsonwebtoken::crypto::verify(self.signature, signed, &key.key, key.algorithm)
            .unwrap_or(false)
    }

    /// Reads the claims, which must not be trusted before [`Jwt::is_signed_by`] has succeeded.
    pub(super) fn claims(&self) -> Result<Claims, Rejection> {
        let payload = Payload(decode(self.payload, "payload")?);
        let missing = |name| Rejection::malformed(format!("the token needs the claim {name}"));
        Ok(Claims {
            subject: payload.identifier("sub")?.ok_or_else(|| missing("sub"))?,
            audiences: payload.audiences()?,
            expires_ms: payload.time_ms("exp")?.ok_or_else(|| missing("exp"))?,
            not_before_ms: payload.time_ms("nbf")?.unwrap_or(0),
            // Only revocation needs this claim, so a token with a mistyped one is valid until then.
            issued_ms: payload.time_ms("iat").ok().flatten(),
            issuer: payload.get("iss", "a string")?,
            app: payload.get("app", "a string")?,
            device: payload.device()?,
        })
    }
}

fn decode<T: DeserializeOwned>(part: &str, name: &str) -> Result<T, Rejection> {
    let bytes = URL_SAFE_NO_PAD.decode(part).ok();
    let value = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    value.ok_or_else(|| {
        Rejection::malformed(format!(
            "the token's {name} is not that of a JWT: send the token alone, without quotes"
        ))
    })
}

/// The claims as unparsed JSON, so that a claim that the server ignores cannot fail a token.
struct Payload(BTreeMap<String, Box<RawValue>>);

impl Payload {
    /// A claim that is present must have its type, and `null` has none.
    fn get<T: DeserializeOwned>(&self, name: &str, wanted: &str) -> Result<Option<T>, Rejection> {
        let claim = self.0.get(name).map(|raw| serde_json::from_str(raw.get()));
        claim.transpose().map_err(|_| mistyped(name, wanted))
    }

    /// A string, or the digits of an integer of any length.
    fn identifier(&self, name: &str) -> Result<Option<String>, Rejection> {
        match self.0.get(name).map(|raw| raw.get()) {
            Some(digits) if digits.bytes().all(|it| it.is_ascii_digit()) => Ok(Some(digits.into())),
            _ => self.get(name, "a string or a non-negative integer"),
        }
    }

    /// Seconds since 1970, perhaps with a fraction (RFC 7519, section 2), in milliseconds.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked"
    )]
    fn time_ms(&self, name: &str) -> Result<Option<u64>, Rejection> {
        const WANTED: &str = "a number of seconds since 1970";
        match self.get::<f64>(name, WANTED)? {
            Some(seconds) if !(0.0..9e15).contains(&seconds) => Err(mistyped(name, WANTED)),
            seconds => Ok(seconds.map(|seconds| (seconds * 1000.0) as u64)),
        }
    }

    fn audiences(&self) -> Result<Option<Vec<String>>, Rejection> {
        // A Cognito access token has no `aud`, and names its app client in `client_id`.
        let token_use = self.get::<String>("token_use", "a string");
        let is_access_token = token_use.is_ok_and(|it| it.as_deref() == Some("access"));
        let name = if is_access_token && !self.0.contains_key("aud") {
            "client_id"
        } else {
            "aud"
        };
        match self.get(name, "a string") {
            Ok(one) => Ok(one.map(|one| vec![one])),
            Err(_) => self.get(name, "a string or a list of strings"),
        }
    }

    fn device(&self) -> Result<Option<DeviceId>, Rejection> {
        match self.identifier("device")?.map(|digits| digits.parse()) {
            None => Ok(None),
            Some(Ok(number @ 1..)) => Ok(Some(DeviceId(number))),
            Some(_) => Err(mistyped("device", "a number of 64 bits other than 0")),
        }
    }
}

fn mistyped(name: &str, wanted: &str) -> Rejection {
    Rejection::malformed(format!("the token's claim {name} must be {wanted}"))
}
