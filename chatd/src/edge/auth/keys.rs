//! Parses a JWKS into the public keys that verify tokens.
//!
//! Each key has one algorithm, which follows from its type and its own `alg`, never from a token.
//! Keys that cannot be used are skipped. That includes symmetric keys, with which anybody who can
//! read the set could forge tokens.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

/// The RSA key sizes that the signature library verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;
/// The number of keys that one message describes.
const MAX_DESCRIBED_KEYS: usize = 8;

/// The size limits of a key set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub set_bytes: usize,
    pub keys: usize,
    pub kid_bytes: usize,
}

/// The usable keys of a JWKS.
#[derive(Default)]
pub(crate) struct Keys {
    usable: Vec<Key>,
    /// The signing keys that were skipped, each with its position, its `kid` and the reason.
    pub(super) skipped: Vec<String>,
}

pub(super) struct Key {
    pub(super) kid: Option<String>,
    /// The `kid` of the tokens that the server API has signed with this key, if it is an Ed25519 key.
    issuer_kid: Option<String>,
    pub(super) digest: u64,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
    /// The JWK has the member `chatd_own`, with which the operator marks the keys that it has generated.
    is_own: bool,
}

impl Keys {
    /// Parses a JWKS or a single JWK. The error says what is wrong, but not where it came from.
    pub(crate) fn parse(bytes: &[u8], limits: Limits) -> Result<Self, String> {
        if bytes.len() > limits.set_bytes {
            return Err(too_long(limits));
        }
        let text = chat_input::text::decode(bytes).map_err(|error| error.to_string())?;
        let set: Value = serde_json::from_str(&text).map_err(|error| not_json(&text, &error))?;
        let jwks = match set["keys"].as_array() {
            Some(jwks) => jwks.as_slice(),
            None if set["kty"].is_string() => std::slice::from_ref(&set),
            None => return Err(not_a_set(&set)),
        };
        if jwks.len() > limits.keys {
            let (found, limit) = (jwks.len(), limits.keys);
            return Err(format!(
                "it has {found} keys, and auth.jwks_keys allows {limit}; raise that setting"
            ));
        }
        let mut keys = Self::default();
        for (position, jwk) in (1..).zip(jwks) {
            match key(jwk, limits) {
                Ok(key) => keys.usable.push(key),
                // Keycloak publishes an encryption key beside every signing key.
                Err(_) if jwk["use"] == "enc" => {}
                Err(why) => {
                    let kid = jwk["kid"].to_string();
                    let skipped = format!("key {position} (kid {kid:.80}): {why}");
                    keys.skipped.push(skipped);
                }
            }
        }
        if keys.is_empty() {
            let mut message = "it has no usable key for signatures; publish an RSA, P-256, P-384 \
                               or Ed25519 public key"
                .to_owned();
            for skipped in keys.skipped.iter().take(MAX_DESCRIBED_KEYS) {
                message = format!("{message}; {skipped}");
            }
            return Err(message);
        }
        Ok(keys)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.usable.is_empty()
    }

    /// Whether the cluster's operator has generated all keys.
    pub(crate) fn are_own(&self) -> bool {
        !self.is_empty() && self.usable.iter().all(|key| key.is_own)
    }

    pub(super) fn digests(&self) -> impl Iterator<Item = u64> {
        self.usable.iter().map(|key| key.digest)
    }

    pub(crate) fn kids(&self) -> Vec<&str> {
        let kids = self.usable.iter().filter_map(|key| key.kid.as_deref());
        kids.collect()
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn candidates<'a>(
        &'a self,
        kid: Option<&'a str>,
        algorithm: Algorithm,
    ) -> impl Iterator<Item = &'a Key> {
        self.usable
            .iter()
            .filter(move |key| key.algorithm == algorithm)
            .filter(move |key| {
                kid.is_none() || [key.kid.as_deref(), key.issuer_kid.as_deref()].contains(&kid)
            })
    }

    /// The `kid` and algorithm of the first keys, for the log.
    pub(super) fn describe(&self) -> String {
        let described = self.usable.iter().take(MAX_DESCRIBED_KEYS).map(|key| {
            let kid = key.kid.as_deref().unwrap_or_default();
            format!("{kid:?} ({:?})", key.algorithm)
        });
        described.collect::<Vec<_>>().join(", ")
    }
}

/// Whether this is a well-formed set without any key.
pub(super) fn lists_none(bytes: &[u8]) -> bool {
    let text = chat_input::text::decode(bytes).unwrap_or_default();
    serde_json::from_str::<Value>(&text)
        .is_ok_and(|set| set["keys"].as_array().is_some_and(Vec::is_empty))
}

pub(super) fn too_long(limits: Limits) -> String {
    let limit = limits.set_bytes;
    format!("it is longer than the {limit} bytes of auth.jwks_bytes; raise that setting")
}

fn not_json(text: &str, error: &serde_json::Error) -> String {
    match text.trim_start() {
        "" => "it is empty".into(),
        html if html.starts_with('<') => {
            "it is a web page; use the jwks_uri of the provider's discovery document".into()
        }
        pem if pem.starts_with("-----") => "it is PEM; convert the public key to a JWK".into(),
        _ => format!("it is not valid JSON: {error}"),
    }
}

fn not_a_set(document: &Value) -> String {
    if let Some(uri) = document["jwks_uri"].as_str() {
        return format!("it is an OpenID discovery document; use its jwks_uri, {uri:?}");
    }
    let is_pem = |value: &Value| value.as_str().is_some_and(|it| it.starts_with("-----"));
    if document
        .as_object()
        .is_some_and(|it| it.values().any(is_pem))
    {
        return "it lists X.509 certificates; use the provider's URL for the JWK format".into();
    }
    r#"it is not a JWKS, which has the form {"keys": [...]}"#.into()
}

/// The algorithm with this JOSE name, if tokens may use it. RFC 9864 adds the name `Ed25519`.
pub(super) fn algorithm(name: &str) -> Option<Algorithm> {
    match name {
        "Ed25519" => Some(Algorithm::EdDSA),
        symmetric if symmetric.starts_with("HS") => None,
        name => name.parse().ok(),
    }
}

fn key(jwk: &Value, limits: Limits) -> Result<Key, String> {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    if !jwk["use"].is_null() && jwk["use"] != "sig" {
        return Err(r#"its use is not "sig""#.into());
    }
    let (key, algorithms): (_, &[Algorithm]) = match (jwk["kty"].as_str(), jwk["crv"].as_str()) {
        (Some("OKP"), Some("Ed25519")) => (ed25519(jwk)?, &[EdDSA]),
        (Some("EC"), Some("P-256")) => (point(jwk, 32)?, &[ES256]),
        (Some("EC"), Some("P-384")) => (point(jwk, 48)?, &[ES384]),
        (Some("RSA"), _) => (rsa(jwk)?, &[RS256, RS384, RS512, PS256, PS384, PS512]),
        (Some("oct"), _) => return Err("it is a shared secret, not a public key".into()),
        _ => {
            let (kty, crv) = (&jwk["kty"], &jwk["crv"]);
            return Err(format!("kty {kty} with crv {crv} is not supported"));
        }
    };
    let algorithm = match &jwk["alg"] {
        Value::Null => algorithms[0],
        named => (named.as_str().and_then(algorithm))
            .filter(|named| algorithms.contains(named))
            .ok_or_else(|| format!("its alg is {named}, but its type needs {algorithms:?}"))?,
    };
    let kid = key_id(&jwk["kid"]);
    if kid.as_ref().is_some_and(|kid| kid.len() > limits.kid_bytes) {
        let limit = limits.kid_bytes;
        return Err(format!(
            "its kid exceeds the {limit} bytes of auth.kid_bytes"
        ));
    }
    let point = member(jwk, "x").ok().filter(|_| algorithm == EdDSA);
    let public = ["x", "y", "n"].map(|name| member(jwk, name).unwrap_or_default());
    Ok(Key {
        kid,
        digest: short_digest(&public.concat()),
        issuer_kid: point.as_deref().map(issuer_kid),
        algorithm,
        key,
        is_own: jwk["chatd_own"] == true,
    })
}

/// Identifies a public key or a token, and is never 0.
pub(super) fn short_digest(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    let first = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    u64::from_be_bytes(*first).max(1)
}

/// The `kid` with which the server API names its public key.
pub(super) fn issuer_kid(public_key: &[u8]) -> String {
    format!("chatd-{:.16}", blake3::hash(public_key).to_hex())
}

/// The `kid` of a key or a token header. Some libraries write it as a number.
pub(super) fn key_id(kid: &Value) -> Option<String> {
    match kid {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn ed25519(jwk: &Value) -> Result<DecodingKey, String> {
    match member(jwk, "x")? {
        x if x.len() == 32 => Ok(DecodingKey::from_ed_der(&x)),
        x => Err(format!("its x has {} bytes instead of 32", x.len())),
    }
}

/// An uncompressed curve point, whose coordinates are padded to `size` bytes.
fn point(jwk: &Value, size: usize) -> Result<DecodingKey, String> {
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = unsigned(jwk, name)?;
        let padding = size.checked_sub(coordinate.len());
        let padding = padding.ok_or_else(|| format!("its {name} exceeds {size} bytes"))?;
        point.extend(std::iter::repeat_n(0, padding).chain(coordinate));
    }
    Ok(DecodingKey::from_ec_der(&point))
}

fn rsa(jwk: &Value) -> Result<DecodingKey, String> {
    let (n, e) = (unsigned(jwk, "n")?, unsigned(jwk, "e")?);
    let bits = n.len() * 8;
    if !RSA_BITS.contains(&bits) {
        return Err(format!("it has {bits} bits, but RSA needs 2048 to 8192"));
    }
    Ok(DecodingKey::from_rsa_raw_components(&n, &e))
}

/// A big-endian number without leading zeros, such as the sign byte of Java's `BigInteger`.
fn unsigned(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let bytes = member(jwk, name)?.into_iter();
    Ok(bytes.skip_while(|byte| *byte == 0).collect())
}

/// Decodes a member in either base64 alphabet, with or without padding.
fn member(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = jwk[name].as_str();
    let text = text.ok_or_else(|| format!("its {name} is missing or not a string"))?;
    let text = text.trim_end_matches('=').replace('+', "-");
    let bytes = URL_SAFE_NO_PAD.decode(text.replace('/', "_"));
    bytes.map_err(|_| format!("its {name} is not base64url"))
}
