//! Starts the admin port, with the tokens and the certificate that the settings name.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::base::memory_limit::memory_budget_bytes;
use crate::base::tls::{Certificate, Files};
use crate::http::admin::gauges::Sources;
use crate::http::admin::routes::{self, Access};
use crate::http::admin::state::Admin;
use crate::http::admin::tokens::Tokens;
use crate::http::admin::{expiry, port};
use crate::settings::Settings;

pub(super) fn tokens(settings: &Settings) -> Result<Tokens> {
    let admin = &settings.admin;
    Tokens::load(
        admin.token_file.as_deref(),
        admin.read_token_file.as_deref(),
    )
}

/// Loads the certificate of the admin port, and collects what else a scrape measures.
pub(super) fn gauge_sources(
    settings: &Settings,
    client_certificate: Option<Arc<Certificate>>,
) -> Result<Sources> {
    let admin = &settings.admin;
    let files = admin.certificate.clone().zip(admin.key.clone());
    let loaded = files.map(|(certificate, key)| Certificate::load(Files { certificate, key }));
    let loaded = loaded
        .transpose()
        .context("admin.certificate and admin.key")?;
    Ok(Sources {
        data: settings.data.clone(),
        memory_budget_bytes: memory_budget_bytes(settings.edge.memory_bytes),
        client_certificate,
        admin_certificate: loaded.map(Arc::new),
    })
}

/// Spawns the port, and the tasks that reload its tokens and its certificate.
pub(super) fn serve(settings: &Settings, listener: TcpListener, admin: &Arc<Admin>) -> Result<()> {
    let watchdog = &admin.parts.watchdog;
    let tokens = Arc::new(tokens(settings)?);
    if let Some(destination) = crate::object_storage::destination::Destination::of(settings)? {
        admin.backups.get_or_init(|| destination);
    }
    let mut tls = None;
    if let Some(certificate) = admin.parts.gauges.admin_certificate.clone() {
        tls = Some(TlsAcceptor::from(certificate.tcp()?));
        tokio::spawn(watchdog.task("admin certificate", certificate.follow()));
    }
    tokio::spawn(watchdog.task("admin tokens", Arc::clone(&tokens).follow()));
    let expiry = expiry::log_problems(Arc::clone(admin));
    tokio::spawn(watchdog.task("certificate expiry", expiry));
    let access = Access::new(tokens, settings.admin.hosts.clone(), tls.is_some());
    let router = routes::router(Arc::clone(admin), access);
    let metrics = Arc::clone(&admin.parts.metrics);
    let head_bytes = settings.admin.http_header_bytes;
    let port = port::serve(listener, tls, router, port::ADMIN, head_bytes, metrics);
    tokio::spawn(watchdog.task("admin port", port));
    Ok(())
}
