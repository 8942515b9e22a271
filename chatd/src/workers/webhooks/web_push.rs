//! Builds Web Push messages: their headers (RFC 8030), encryption (RFC 8291) and VAPID token (RFC 8292).

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use aws_lc_rs::{
    aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    agreement::{self, ECDH_P256, PrivateKey, UnparsedPublicKey},
    error::Unspecified,
    hkdf::{HKDF_SHA256, KeyType, Salt},
    rand::SystemRandom,
    signature::{EcdsaKeyPair, KeyPair as _},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::json;

/// The record size in the header. A message is one record, which is shorter.
const RECORD_BYTES: u32 = 4096;
/// The padding delimiter of the last record.
const LAST_RECORD: u8 = 2;
/// For how long a push service keeps a message for a device that is offline.
const TTL_SECONDS: u64 = 86_400;
/// The lifetime of a VAPID token. RFC 8292 allows 24 hours.
const TOKEN_SECONDS: u64 = 12 * 3_600;
/// For how long a token is reused. Apple asks for a new one at most once an hour.
const TOKEN_REUSE_SECONDS: u64 = TOKEN_SECONDS / 2;
/// The most push services whose tokens are kept. A further one evicts the least recently used.
const MAX_TOKENS: usize = 1_024;

/// The identity of this server towards push services.
pub(crate) struct Vapid {
    key: EcdsaKeyPair,
    /// A `mailto:` or `https:` URL of the operator.
    contact: String,
    /// The tokens, by the origin of the push service.
    tokens: Mutex<HashMap<String, Token>>,
}

/// A signed token. Times are in seconds since 1970.
struct Token {
    authorization: String,
    issued_s: u64,
    used_s: u64,
}

impl Vapid {
    pub(crate) fn new(key: EcdsaKeyPair, contact: &str) -> Self {
        Self {
            key,
            contact: contact.to_owned(),
            tokens: Mutex::default(),
        }
    }

    /// The uncompressed P-256 point that browsers take as `applicationServerKey`.
    pub(crate) fn public_key(&self) -> &[u8] {
        self.key.public_key().as_ref()
    }

    /// The headers of a message to the push service at `origin`.
    pub(super) fn headers(
        &self,
        origin: &str,
        topic: String,
        now_s: u64,
    ) -> Vec<(&'static str, String)> {
        vec![
            ("authorization", self.authorization(origin, now_s)),
            ("content-encoding", "aes128gcm".into()),
            ("content-type", "application/octet-stream".into()),
            ("ttl", TTL_SECONDS.to_string()),
            ("urgency", "high".into()),
            ("topic", topic),
        ]
    }

    fn authorization(&self, origin: &str, now_s: u64) -> String {
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        let is_fresh = |token: &&mut Token| now_s.abs_diff(token.issued_s) < TOKEN_REUSE_SECONDS;
        if let Some(token) = tokens.get_mut(origin).filter(is_fresh) {
            token.used_s = now_s;
            return token.authorization.clone();
        }
        if tokens.len() >= MAX_TOKENS {
            let idle = tokens.iter().min_by_key(|(_, token)| token.used_s);
            let idle = idle.map(|(origin, _)| origin.clone()).unwrap_or_default();
            tokens.remove(&idle);
        }
        let authorization = self.sign(origin, now_s);
        let token = Token {
            authorization: authorization.clone(),
            issued_s: now_s,
            used_s: now_s,
        };
        tokens.insert(origin.to_owned(), token);
        authorization
    }

    fn sign(&self, origin: &str, now_s: u64) -> String {
        let header = json!({"typ": "JWT", "alg": "ES256"});
        let claims = json!({"aud": origin, "exp": now_s + TOKEN_SECONDS, "sub": self.contact});
        let signed = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(signature.expect("a valid key can sign"));
        let key = URL_SAFE_NO_PAD.encode(self.public_key());
        format!("vapid t={signed}.{signature}, k={key}")
    }
}

/// Encrypts a message for a subscription. It fails if `p256dh` is not a point of the curve.
pub(super) fn encrypt(
    p256dh: &[u8],
    auth: &[u8],
    plaintext: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    encrypt_with(
        &PrivateKey::generate(&ECDH_P256)?,
        rand::random(),
        p256dh,
        auth,
        plaintext,
    )
}

fn encrypt_with(
    ephemeral: &PrivateKey,
    salt: [u8; 16],
    p256dh: &[u8],
    auth: &[u8],
    plaintext: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let public = ephemeral.compute_public_key()?;
    let info: [&[u8]; 3] = [b"WebPush: info\0", p256dh, public.as_ref()];
    let peer = UnparsedPublicKey::new(&ECDH_P256, p256dh);
    let material: [u8; 32] = agreement::agree(ephemeral, peer, Unspecified, |shared| {
        hkdf(auth, shared, &info)
    })?;
    let key: [u8; 16] = hkdf(&salt, &material, &[b"Content-Encoding: aes128gcm\0"])?;
    let nonce: [u8; 12] = hkdf(&salt, &material, &[b"Content-Encoding: nonce\0"])?;
    let mut record = [plaintext, &[LAST_RECORD]].concat();
    LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key)?).seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::empty(),
        &mut record,
    )?;
    let key_length = [u8::try_from(public.as_ref().len()).expect("a point has 65 bytes")];
    Ok([
        &salt[..],
        &RECORD_BYTES.to_be_bytes(),
        &key_length,
        public.as_ref(),
        &record,
    ]
    .concat())
}

fn hkdf<const N: usize>(
    salt: &[u8],
    secret: &[u8],
    info: &[&[u8]],
) -> Result<[u8; N], Unspecified> {
    struct Length(usize);
    impl KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    let mut out = [0; N];
    let key = Salt::new(HKDF_SHA256, salt).extract(secret);
    key.expand(info, Length(N))?.fill(&mut out)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Vec<u8> {
        URL_SAFE_NO_PAD.decode(text).unwrap()
    }

    #[test]
    fn the_example_of_rfc_8291_has_its_published_ciphertext() {
        let ephemeral = bytes("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw");
        let p256dh = bytes(
            "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
        );
        let message = encrypt_with(
            &PrivateKey::from_private_key(&ECDH_P256, &ephemeral).unwrap(),
            bytes("DGv6ra1nlYgDCS1FRnbzlw").try_into().unwrap(),
            &p256dh,
            &bytes("BTBZMqHH6r4Tts7J_aSIgg"),
            b"When I grow up, I want to be a watermelon",
        );
        let expected = "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN";
        assert_eq!(message.unwrap(), bytes(expected));
    }

    #[test]
    fn a_token_is_reused_for_its_service_and_replaced_long_before_it_expires() {
        let algorithm = &aws_lc_rs::signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let vapid = Vapid::new(EcdsaKeyPair::generate(algorithm).unwrap(), "mailto:a@b");
        let first = vapid.authorization("https://a", 0);
        for other in 0..2 * MAX_TOKENS as u64 {
            assert_ne!(
                vapid.authorization(&format!("https://{other}"), other),
                first
            );
            assert_eq!(vapid.authorization("https://a", other + 3_600), first);
        }
        assert_eq!(vapid.tokens.lock().unwrap().len(), MAX_TOKENS);
        assert_ne!(vapid.authorization("https://a", TOKEN_SECONDS / 2), first);
    }

    #[test]
    fn a_key_that_is_not_on_the_curve_is_an_error() {
        assert!(encrypt(&[4; 65], &[0; 16], b"text").is_err());
    }
}
