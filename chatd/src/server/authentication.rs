//! Builds the authenticator and the source of its keys from the `auth` settings.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};

use crate::edge::auth::keys::{Keys, Limits};
use crate::edge::auth::source::Source;
use crate::edge::auth::{Authenticator, Rules};
use crate::http::admin::state::Admin;
use crate::settings::Settings;
use crate::settings::signer::{By, Signer};
use crate::shards::mailboxes::Signal;
use crate::telemetry::metrics::Metrics;

/// The authenticator, and the source that the caller must follow if there is one.
pub(super) fn authenticator(
    settings: &Settings,
    workers: usize,
    metrics: &Arc<Metrics>,
) -> Result<(Arc<Authenticator>, Option<Source>)> {
    let auth = &settings.auth;
    let (source, keys) = keys(settings)?.unzip();
    let rules = Rules {
        audiences: auth.audience.clone(),
        issuers: auth.issuer.clone(),
        signers: auth.apps.clone(),
        trusts_marks: auth.jwks_file.is_some(),
        dev: settings.dev,
        token_bytes: auth.token_bytes,
        subject_bytes: auth.subject_bytes,
        reloads_keys: source.is_some(),
        issuer: super::apps::issuer(settings)?,
    };
    let budget = match auth.logins_at_once {
        0 => workers.saturating_sub(1).max(1),
        logins => logins,
    };
    let keys = keys.unwrap_or_default();
    let authenticator = Authenticator::new(rules, keys, budget, Arc::clone(metrics));
    Ok((Arc::new(authenticator), source))
}

/// Makes the sessions check their tokens' keys whenever one has been withdrawn.
pub(super) fn end_sessions_of_withdrawn_keys(admin: &Admin) {
    let parts = &admin.parts;
    let sessions = Arc::clone(&parts.sessions);
    let notify = move || sessions.signal_all(Signal::Keys);
    let watch = Arc::clone(&parts.authenticator).watch_withdrawals(notify);
    tokio::spawn(parts.watchdog.task("withdrawn keys", watch));
}

/// The source of keys, with the keys that are known without a network request.
pub(super) fn keys(settings: &Settings) -> Result<Option<(Source, Keys)>> {
    let auth = &settings.auth;
    let limits = Limits {
        set_bytes: auth.jwks_bytes,
        keys: auth.jwks_keys,
        kid_bytes: auth.kid_bytes,
    };
    if let Some(path) = &auth.jwks_file {
        return Source::file(path, limits).map(Some);
    }
    let Some(url) = &auth.jwks_url else {
        return Ok(None);
    };
    let interval = Duration::from_secs(auth.jwks_every_s);
    let timeout = Duration::from_millis(auth.jwks_timeout_ms);
    let source = Source::url(url, auth.jwks_ca_file.as_deref(), interval, timeout, limits)?;
    Ok(Some((source, Keys::default())))
}

/// Loads the keys, and refuses rules of `auth.apps` that let no token of an app pass. One unusable rule among others
/// may belong to a rotation.
pub(super) fn check(settings: &Settings) -> Result<()> {
    let (auth, loaded) = (&settings.auth, keys(settings)?);
    let kids = loaded.as_ref().map(|it| it.1.kids()).unwrap_or_default();
    let is_usable = |rule: &Signer| match &rule.by {
        By::Key(kid) => auth.jwks_file.is_none() || kids.contains(&kid.as_str()),
        By::Issuer(issuer) => auth.issuer.is_empty() || auth.issuer.contains(issuer),
    };
    for Signer { app, .. } in &auth.apps {
        let mut rules = auth
            .apps
            .iter()
            .filter(|it| it.app == *app || it.app == "*");
        ensure!(
            rules.any(is_usable),
            "no token can satisfy the rules of `auth.apps` for the app {app:?}: name a kid of `auth.jwks_file` \
             ({kids:?}), or an issuer of `auth.issuer` ({:?})",
            auth.issuer
        );
    }
    Ok(())
}
