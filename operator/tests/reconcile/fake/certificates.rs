//! A model of the certificate that the nodes serve. They keep the previous one while a Secret's key does not match.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use chat_admin::{CertificateReport, CertificateState};
use k8s_openapi::jiff::Timestamp;
use rcgen::KeyPair;
use serde_json::Value;

use super::{Key, World, text};

/// The expiry of a pair that a node would load.
fn load(data: &Value) -> Option<Timestamp> {
    let entry = |name: &str| BASE64_STANDARD.decode(text(&data[name])).ok();
    let key = KeyPair::from_pem(&String::from_utf8(entry("tls.key")?).ok()?).ok()?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(&entry("tls.crt")?).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let expiry = Timestamp::from_second(certificate.validity().not_after.timestamp()).ok();
    expiry.filter(|_| *certificate.public_key().subject_public_key.data == *key.public_key_raw())
}

impl World {
    pub(super) fn served_certificate(&mut self, pod: &Key) -> Option<CertificateReport> {
        let (secret, data) = self.mounted(pod, "tls")?;
        let expiry = load(data).or_else(|| self.served_until.get(&secret).copied())?;
        self.served_until.insert(secret, expiry);
        let (state, verb) = if expiry <= self.now {
            (CertificateState::Expired, "expired on")
        } else {
            (CertificateState::Valid, "is valid until")
        };
        Some(CertificateReport {
            setting: "tls.certificate".into(),
            state,
            detail: format!("certificate {verb} {expiry}"),
        })
    }
}
