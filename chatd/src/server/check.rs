//! `chatd --check-config`: loads the files that the settings name, with the code that a start uses.
//! It opens no socket and changes nothing.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use chatd_core::base::level::Level;

use super::{admin_port, authentication, cluster, volume};
use crate::base::tls::{Certificate, Files};
use crate::peer::Certificates;
use crate::settings::Settings;
use crate::telemetry::logging;

/// The reasons why a node with these settings would not start or could not back up, one line each.
#[must_use]
pub fn problems(settings: &Settings) -> Vec<String> {
    let (tls, admin) = (&settings.tls, &settings.admin);
    let checks = [
        logging::filter(settings).map(drop),
        (settings.logging.audit.as_deref()).map_or(Ok(()), logging::audit::check),
        volume::check(settings),
        // The operator's check pod lacks the volume of a node.
        match std::env::var_os("KUBERNETES_SERVICE_HOST") {
            Some(_) => Ok(()),
            None => super::empty_start::check_volume(settings),
        },
        super::cluster_settings::Values::check_stored_shards(settings),
        super::memory::check(settings, settings.cluster.shards, memory_limit()),
        key_pair(tls.certificate.as_ref(), tls.key.as_ref()).context("tls.certificate and tls.key"),
        key_pair(admin.certificate.as_ref(), admin.key.as_ref())
            .context("admin.certificate and admin.key"),
        admin_port::tokens(settings).map(drop),
        authentication::check(settings),
        crate::object_storage::destination::Destination::check(settings),
        // The keys of a restore may be gone once it is complete.
        crate::object_storage::destination::Source::of(settings).map(drop),
        crate::object_storage::media::store::check(settings),
        super::apps::issuer(settings).map(drop),
        super::apps::Apps::load(settings).map(drop),
        peer_certificates(settings).context("peer.certificate, peer.key and peer.ca"),
    ];
    let errors = checks.into_iter().filter_map(Result::err);
    errors.map(|error| format!("{error:#}")).collect()
}

/// Why this version cannot run in a cluster at that feature level, if it cannot.
#[must_use]
pub fn level_problem(level: u32) -> Option<String> {
    let supported = Level::SUPPORTED;
    (Level(level) > supported).then(|| {
        format!("--require-level: this chatd supports feature level {supported}, not {level}: use a newer version")
    })
}

/// The node's memory limit, if the check runs with another one. 0 stands for none.
fn memory_limit() -> Option<u64> {
    let bytes = std::env::var("CHATD_CHECK_MEMORY_LIMIT_BYTES")
        .ok()?
        .parse()
        .ok()?;
    Some(if bytes == 0 { u64::MAX } else { bytes })
}

fn key_pair(certificate: Option<&PathBuf>, key: Option<&PathBuf>) -> Result<()> {
    if let Some((certificate, key)) = certificate.cloned().zip(key.cloned()) {
        Certificate::load(Files { certificate, key })?;
    }
    Ok(())
}

fn peer_certificates(settings: &Settings) -> Result<()> {
    if settings.peer.certificate.is_some() || settings.peer.key.is_some() {
        Certificates::load(cluster::files(settings)?)?;
    }
    Ok(())
}
