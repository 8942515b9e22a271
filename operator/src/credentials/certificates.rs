//! The operator's certificate authorities, and the renewal of the certificates that they issue.
//!
//! A new authority enters the trust bundle (`ca.crt`) before it signs anything, and the old one
//! leaves the bundle one renewal after its last certificate was replaced. Nodes load the files at
//! different moments, and this order keeps every pair of them able to connect.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, pem::parse_x509_pem, x509::X509Name};

use crate::observed::SecretData;

const CA_LIFETIME: SignedDuration = SignedDuration::from_hours(10 * 8760);
/// An authority is replaced this long before it expires, which exceeds any certificate's lifetime.
const CA_RENEWAL: SignedDuration = SignedDuration::from_hours(2 * 8760);
/// Certificates are valid from this long before their creation, because clocks differ.
const BACKDATING: SignedDuration = SignedDuration::from_hours(1);
/// The time that kubelets get to deliver a new trust bundle.
const PROPAGATION: SignedDuration = SignedDuration::from_mins(3);
const PEM_END: &str = "-----END CERTIFICATE-----";

pub(super) struct Authority {
    pem: String,
    name: String,
    created: Timestamp,
    issuer: Issuer<'static, KeyPair>,
}

/// What a certificate must be.
pub(super) struct Request {
    pub(super) names: Vec<String>,
    pub(super) lifetime: SignedDuration,
}

/// The parts of a certificate that decide its renewal.
pub(super) struct Parsed {
    subject: String,
    pub(super) issuer: String,
    pub(super) names: Vec<String>,
    not_before: Timestamp,
    not_after: Timestamp,
    public_key: Vec<u8>,
}

fn parse(pem: &str) -> Option<Parsed> {
    let (_, pem) = parse_x509_pem(pem.trim_start_matches('\u{feff}').as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let common_name = |name: &X509Name<'_>| {
        let first = name.iter_common_name().next();
        first
            .and_then(|it| it.as_str().ok())
            .unwrap_or_default()
            .to_owned()
    };
    let alternatives = certificate.subject_alternative_name().ok()?;
    let names = alternatives.iter().flat_map(|it| &it.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    Some(Parsed {
        subject: common_name(certificate.subject()),
        issuer: common_name(certificate.issuer()),
        names: names.collect(),
        not_before: Timestamp::from_second(certificate.validity().not_before.timestamp()).ok()?,
        not_after: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
        public_key: certificate.public_key().subject_public_key.data.to_vec(),
    })
}

/// When the first certificate in a PEM text expires.
pub(crate) fn expiry(pem: &str) -> Option<Timestamp> {
    parse(pem).map(|it| it.not_after)
}

/// The certificate and key under these entries, if both are readable and belong together.
fn load(data: &SecretData, certificate: &str, key: &str) -> Option<(Parsed, KeyPair)> {
    let parsed = parse(data.get(certificate)?)?;
    let key = KeyPair::from_pem(data.get(key)?).ok()?;
    (parsed.public_key == key.public_key_raw()).then_some((parsed, key))
}

/// The certificate of a TLS Secret, if a node can load it.
pub(super) fn in_use(data: &SecretData) -> Option<Parsed> {
    Some(load(data, "tls.crt", "tls.key")?.0)
}

fn params(
    name: &str,
    names: &[String],
    now: Timestamp,
    lifetime: SignedDuration,
) -> Result<CertificateParams, rcgen::Error> {
    let time = |at: Timestamp| {
        OffsetDateTime::from_unix_timestamp(at.as_second()).map_err(|_| rcgen::Error::Time)
    };
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = time(now - BACKDATING)?;
    params.not_after = time(now + lifetime)?;
    Ok(params)
}

fn ca_params(name: &str, now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    let mut params = params(name, &[], now, CA_LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

impl Authority {
    /// Loads `<role>.crt` and `<role>.key`, and replaces them if they are unusable or near expiry.
    pub(super) fn load_or_create(
        data: &mut SecretData,
        role: &str,
        now: Timestamp,
    ) -> Result<Self, rcgen::Error> {
        let (certificate_entry, key_entry) = (format!("{role}.crt"), format!("{role}.key"));
        let stored = load(data, &certificate_entry, &key_entry);
        let (name, created, key) = match stored {
            Some((parsed, key)) if parsed.not_after > now + CA_RENEWAL => {
                (parsed.subject, parsed.not_before + BACKDATING, key)
            }
            _ => {
                // The name is unique, so a certificate's issuer name identifies its authority.
                let name = format!("chatd {role} {:016x}", rand::random::<u64>());
                let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
                let certificate = ca_params(&name, now)?.self_signed(&key)?;
                data.insert(certificate_entry.clone(), certificate.pem());
                data.insert(key_entry, key.serialize_pem());
                (name, now, key)
            }
        };
        Ok(Self {
            pem: data[&certificate_entry].clone(),
            issuer: Issuer::new(ca_params(&name, now)?, key),
            name,
            created,
        })
    }

    /// The next content of a TLS Secret. It equals `live` while nothing is due.
    pub(super) fn maintain(
        &self,
        live: &SecretData,
        request: &Request,
        now: Timestamp,
    ) -> Result<SecretData, rcgen::Error> {
        let bundle = live.get("ca.crt").map_or("", String::as_str);
        let mut trusted: Vec<(String, String)> = bundle
            .split_inclusive(PEM_END)
            .filter_map(|pem| Some((parse(pem)?.subject, format!("{}\n", pem.trim()))))
            .collect();
        let was_trusted = trusted.iter().any(|(name, _)| *name == self.name);
        let current = load(live, "tls.crt", "tls.key").map(|(parsed, _)| parsed);
        let is_due = current.as_ref().is_none_or(|current| {
            let remaining = current.not_after.duration_since(now);
            let is_settled =
                current.issuer == self.name || (was_trusted && now >= self.created + PROPAGATION);
            let is_stale = remaining < request.lifetime / 3
                || remaining > request.lifetime + BACKDATING
                || !has_names(current, &request.names);
            // A certificate from another source has no authority of ours to hand over from.
            let is_foreign = !current.issuer.starts_with("chatd ");
            is_foreign || remaining <= SignedDuration::ZERO || (is_stale && is_settled)
        });

        let mut data = live.clone();
        if is_due {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let mut params = params("chatd", &request.names, now, request.lifetime)?;
            params.use_authority_key_identifier_extension = true;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
            data.insert(
                "tls.crt".into(),
                params.signed_by(&key, &self.issuer)?.pem(),
            );
            data.insert("tls.key".into(), key.serialize_pem());
            if let Some(current) = &current {
                trusted.retain(|(name, _)| *name == current.issuer);
            }
        }
        trusted.retain(|(name, _)| *name != self.name);
        let earlier = trusted.into_iter().map(|(_, pem)| pem);
        data.insert("ca.crt".into(), earlier.chain([self.pem.clone()]).collect());
        Ok(data)
    }
}

/// IP addresses among the names are not compared, because they are no DNS names in a certificate.
fn has_names(certificate: &Parsed, names: &[String]) -> bool {
    let dns_names = names
        .iter()
        .filter(|it| it.parse::<std::net::IpAddr>().is_err());
    certificate.names.iter().eq(dns_names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minutes: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + 60 * minutes).unwrap()
    }

    fn request(name: &str) -> Request {
        Request {
            names: vec![name.into()],
            lifetime: SignedDuration::from_mins(90),
        }
    }

    fn authority(minutes: i64) -> Authority {
        Authority::load_or_create(&mut SecretData::new(), "node-ca", at(minutes)).unwrap()
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_life_or_for_other_names() {
        let ca = authority(0);
        let first = ca
            .maintain(&SecretData::new(), &request("a"), at(0))
            .unwrap();
        assert_eq!(ca.maintain(&first, &request("a"), at(60)).unwrap(), first);
        for (name, minutes) in [("a", 61), ("b", 1)] {
            let next = ca.maintain(&first, &request(name), at(minutes)).unwrap();
            assert_eq!(expiry(&next["tls.crt"]), Some(at(minutes + 90)));
            assert_eq!(next["ca.crt"], first["ca.crt"]);
        }
    }

    #[test]
    fn a_new_ca_is_trusted_before_it_signs_and_the_old_one_leaves_later() {
        let (old, new) = (authority(0), authority(61));
        let step =
            |live: &SecretData, minutes| new.maintain(live, &request("a"), at(minutes)).unwrap();
        let first = old
            .maintain(&SecretData::new(), &request("a"), at(0))
            .unwrap();
        let both = format!("{}{}", old.pem, new.pem);

        let announced = step(&first, 61);
        assert_eq!(
            (&announced["tls.crt"], &announced["ca.crt"]),
            (&first["tls.crt"], &both)
        );
        assert_eq!(step(&announced, 63), announced);

        let switched = step(&announced, 64);
        assert_eq!(parse(&switched["tls.crt"]).unwrap().issuer, new.name);
        assert_eq!(switched["ca.crt"], both);
        assert_eq!(step(&switched, 125)["ca.crt"], new.pem);
    }

    #[test]
    fn a_stored_ca_is_kept_until_it_nears_expiry() {
        let mut data = SecretData::new();
        let mut name = |years: i64| {
            Authority::load_or_create(&mut data, "node-ca", at(years * 8760 * 60))
                .unwrap()
                .name
        };
        let first = name(0);
        assert_eq!(name(7), first);
        assert_ne!(name(9), first);
    }
}
