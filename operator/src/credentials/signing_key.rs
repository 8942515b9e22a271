//! The Ed25519 key that signs client tokens when no identity provider is configured.

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::Ed25519KeyPair,
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use rcgen::{KeyPair, PKCS_ED25519};
use serde_json::{Value, json};

use crate::{cluster::KEY_ENTRY, observed::SecretData};

/// The current key and this many earlier ones verify tokens.
const MAX_EARLIER_KEYS: usize = 3;

/// Returns the public key as a JWK. A missing or unusable key in `data` is replaced.
pub(super) fn load_or_create(data: &mut SecretData) -> Result<Value, rcgen::Error> {
    let stored = data
        .get(KEY_ENTRY)
        .and_then(|pem| KeyPair::from_pem(pem).ok());
    let stored = stored.filter(|key| key.is_compatible(&PKCS_ED25519));
    let key = match &stored {
        Some(key) => as_version_1(key)?,
        None => as_version_1(&KeyPair::generate_for(&PKCS_ED25519)?)?,
    };
    if stored.is_none_or(|it| it.serialized_der() != key.serialized_der()) {
        data.insert(KEY_ENTRY.into(), key.serialize_pem());
    }
    let x = BASE64_URL_SAFE_NO_PAD.encode(key.public_key_raw());
    // `chatctl token` derives the same key ID, the thumbprint of RFC 7638.
    let canonical = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}"#);
    let kid = BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, canonical.as_bytes()));
    Ok(json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": kid, "x": x}))
}

/// The same key in version 1 of PKCS#8. OpenSSL 3.0 and the libraries that use it refuse version 2.
fn as_version_1(key: &KeyPair) -> Result<KeyPair, rcgen::Error> {
    let pair = Ed25519KeyPair::from_pkcs8(key.serialized_der()).ok();
    let document = pair.and_then(|it| it.to_pkcs8v1().ok());
    KeyPair::try_from(document.ok_or(rcgen::Error::CouldNotParseKeyPair)?.as_ref())
}

/// The key set to publish. Earlier keys stay in it, so a lost Secret logs nobody out.
pub(super) fn key_set(current: Value, published: Option<&str>) -> String {
    let published: Value = published
        .and_then(|it| serde_json::from_str(it).ok())
        .unwrap_or_default();
    let earlier = published["keys"].as_array().into_iter().flatten();
    let earlier = earlier
        .filter(|key| key["kid"] != current["kid"])
        .take(MAX_EARLIER_KEYS);
    let mut keys: Vec<Value> = earlier.cloned().collect();
    keys.insert(0, current);
    // The mark lets these keys sign for every app, which those of a provider may not.
    for key in keys.iter_mut().filter_map(Value::as_object_mut) {
        key.insert("chatd_own".into(), true.into());
    }
    json!({"keys": keys}).to_string()
}
