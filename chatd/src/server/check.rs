//! `chatd --check-config`: loads the files that the settings name, with the code that a start uses.
//! It opens no socket and does not look at the data directory.

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::{admin_port, cluster, volume};
use crate::{
    edge::{
        auth::keys,
        tls::{Certificate, Files},
    },
    logging,
    peer::Certificates,
    settings::Settings,
};

/// The reasons why a node with these settings would not start, one line each.
#[must_use]
pub fn problems(settings: &Settings) -> Vec<String> {
    let (tls, admin) = (&settings.tls, &settings.admin);
    let checks = [
        logging::filter(settings).map(drop),
        volume::check(settings),
        key_pair(tls.certificate.as_ref(), tls.key.as_ref()).context("tls.certificate and tls.key"),
        key_pair(admin.certificate.as_ref(), admin.key.as_ref())
            .context("admin.certificate and admin.key"),
        admin_port::tokens(settings).map(drop),
        token_keys(settings),
        peer_certificates(settings).context("peer.certificate, peer.key and peer.ca"),
    ];
    let errors = checks.into_iter().filter_map(Result::err);
    errors.map(|error| format!("{error:#}")).collect()
}

fn key_pair(certificate: Option<&PathBuf>, key: Option<&PathBuf>) -> Result<()> {
    if let Some((certificate, key)) = certificate.cloned().zip(key.cloned()) {
        Certificate::load(Files { certificate, key })?;
    }
    Ok(())
}

/// A JWKS URL is not fetched, because a node also starts while the provider is down.
fn token_keys(settings: &Settings) -> Result<()> {
    let auth = &settings.auth;
    if let Some(path) = &auth.jwks_file {
        keys::read_file(path).context("auth.jwks_file")?;
    }
    if let Some(url) = &auth.jwks_url {
        keys::Fetcher::new(url, auth.jwks_ca_file.as_deref()).context("auth.jwks_url")?;
    }
    Ok(())
}

fn peer_certificates(settings: &Settings) -> Result<()> {
    if settings.peer.certificate.is_some() || settings.peer.key.is_some() {
        Certificates::load(cluster::files(settings)?)?;
    }
    Ok(())
}
