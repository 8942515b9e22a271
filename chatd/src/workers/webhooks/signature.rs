//! Signs webhooks with HMAC-SHA256, as the Standard Webhooks specification defines it.

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};

const SECRET_PREFIX: &str = "whsec_";

/// The headers of a request with this id and body.
pub(super) fn headers(secret: &[u8], id: String, body: &str) -> Vec<(&'static str, String)> {
    let timestamp = crate::base::clock::now().unix_ms / 1000;
    vec![
        ("content-type", "application/json".to_owned()),
        ("webhook-signature", sign(secret, &id, timestamp, body)),
        ("webhook-id", id),
        ("webhook-timestamp", timestamp.to_string()),
    ]
}

/// The value of the header `webhook-signature`.
fn sign(secret: &[u8], id: &str, timestamp: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let tag = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

/// A secret in the form that verification libraries take.
pub(crate) fn show_secret(secret: &[u8]) -> String {
    format!("{SECRET_PREFIX}{}", STANDARD.encode(secret))
}

/// The bytes of a secret, if it has the specified form and length.
pub(crate) fn parse_secret(text: &str) -> Option<Vec<u8>> {
    let secret = STANDARD.decode(text.strip_prefix(SECRET_PREFIX)?).ok()?;
    (24..=64).contains(&secret.len()).then_some(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_example_has_its_published_signature() {
        let secret = parse_secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        assert_eq!(
            sign(&secret, id, 1_614_265_330, r#"{"test": 2432232314}"#),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }
}
