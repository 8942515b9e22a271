//! `chatctl certs`: creates a certificate authority (CA) and a peer certificate for each node.
//! Certificates from any other CA work as well.

use std::{fs, path::PathBuf};

use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use crate::{
    failure::{FAILED, Failure},
    output,
};

const CA_NAME: &str = "peer-ca";

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The node names, as in peer.advertise without the port, such as chatd-0.chatd. Existing
    /// certificates are replaced, and running nodes reload them within seconds. A wildcard such as
    /// `*.chatd` makes one certificate for all nodes, in the file `_.chatd.pem`.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// The output directory. If it already holds a CA, that CA signs the new certificates.
    #[arg(long, value_name = "DIR", default_value = "peer-certs")]
    out: PathBuf,
    /// How long the certificates are valid.
    #[arg(
        long,
        value_name = "DAYS",
        default_value_t = 3_650,
        value_parser = days
    )]
    days: u16,
}

/// Parses a number of days, or a duration of whole days such as `8760h`.
fn days(text: &str) -> Result<u16, &'static str> {
    chat_input::quantity::duration(text, std::time::Duration::from_hours(24))
        .and_then(|days| u16::try_from(days).ok())
        .filter(|days| *days > 0)
        .ok_or("write 1 to 65535 whole days, as a number or like 90d or 8760h")
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let file = |name: &str, end: &str| options.out.join(format!("{name}{end}"));
    let io =
        |path: PathBuf| move |error| Failure::new(FAILED, format!("{}: {error}", path.display()));
    fs::create_dir_all(&options.out).map_err(io(options.out.clone()))?;
    // The key first: a certificate without one would never be replaced.
    let write = |name: &str, key: &KeyPair, certificate: &str| {
        for (path, text) in [
            (file(name, "-key.pem"), key.serialize_pem()),
            (file(name, ".pem"), certificate.to_owned()),
        ] {
            fs::write(&path, text).map_err(io(path.clone()))?;
        }
        Ok::<_, Failure>(())
    };
    let own = file(CA_NAME, "-key.pem");
    // The certificate is written last.
    let key = if file(CA_NAME, ".pem").exists() {
        let key = fs::read(&own).and_then(|bytes| chat_net::pem::private_key(&bytes));
        KeyPair::try_from(&key.map_err(io(own))?)?
    } else {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = authority(options)?.self_signed(&key)?;
        write(CA_NAME, &key, &certificate.pem())?;
        key
    };
    // The same name and key identify the same CA.
    let issuer = Issuer::new(authority(options)?, key);
    for name in &options.names {
        let is_address = name.parse::<std::net::IpAddr>().is_ok();
        let domain = name.trim_prefix("*.");
        if is_address
            || domain.is_empty()
            || domain.contains(['/', '\\', ':', '*'])
            || name == CA_NAME
        {
            let wrong = format!("{name} is not a valid node name");
            return Err(Failure::usage(wrong).hint(
                "write a DNS name without a port; it need not resolve, because it only identifies \
                 the node, and peers connect to peer.advertise",
            ));
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut node = params(options, vec![name.clone()], name)?;
        node.use_authority_key_identifier_extension = true;
        node.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        node.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = node.signed_by(&key, &issuer)?.pem();
        write(&name.replace('*', "_"), &key, &certificate)?;
    }
    let ca = file(CA_NAME, ".pem");
    output::say(&format!(
        "wrote the certificates of {} nodes and their CA. Set on each node:",
        options.names.len()
    ));
    output::say(&format!("  peer.ca           {}", ca.display()));
    output::say(&format!(
        "  peer.certificate  {}",
        file("<its name>", ".pem").display()
    ));
    output::say(&format!(
        "  peer.key          {}",
        file("<its name>", "-key.pem").display()
    ));
    output::remark(&format!(
        "Keep {} away from the nodes: whoever has it can make a node that reads and writes for every user.",
        file(CA_NAME, "-key.pem").display()
    ));
    Ok(())
}

fn authority(options: &Options) -> Result<CertificateParams, Failure> {
    let mut authority = params(options, Vec::new(), "chatd nodes")?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(authority)
}

fn params(
    options: &Options,
    names: Vec<String>,
    called: &str,
) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, called);
    let now = OffsetDateTime::now_utc();
    // The validity starts early, to allow for clock skew.
    params.not_before = now - Duration::hours(1);
    params.not_after = now + Duration::days(options.days.into());
    Ok(params)
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::new(FAILED, format!("cannot create a certificate: {error}"))
    }
}
