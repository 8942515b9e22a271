//! The text of a server API key: `chatd_`, its id in 16 hexadecimal digits, `_`, and 256 random bits.
//! The secret has full entropy, so a fast hash protects it at rest.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

/// A new id and the text of its key.
pub(crate) fn generate() -> (u64, String) {
    let (id, secret): (u64, [u8; 32]) = rand::random();
    (
        id,
        format!("chatd_{id:016x}_{}", URL_SAFE_NO_PAD.encode(secret)),
    )
}

/// The id in a key's text, if the text has the form of a key.
pub(crate) fn id_of(text: &str) -> Option<u64> {
    let (id, _) = text.strip_prefix("chatd_")?.split_once('_')?;
    u64::from_str_radix(id, 16).ok()
}

/// The hash that is stored for a key. Comparing the result takes constant time.
pub(crate) fn hash(text: &str) -> blake3::Hash {
    blake3::hash(text.as_bytes())
}
