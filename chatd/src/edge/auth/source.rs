//! Loads the signing keys from `auth.jwks_file` or `auth.jwks_url`, and reloads them while the node
//! runs. A reload that fails leaves the previous keys in use.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, anyhow};

use super::Authenticator;
use super::fetch::Fetcher;
use super::keys::{self, Keys, Limits};
use super::rejection::KEYS_UNAVAILABLE;
use crate::base::file_descriptors;

const FILE_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between reloads that tokens with unknown keys cause. Anybody can send such a
/// token, and providers rate-limit their JWKS.
const FILE_COOLDOWN_MS: u64 = 100;
const URL_COOLDOWN_MS: u64 = 5_000;
/// After a failure, the pause doubles from one second up to these.
const MAX_RETRY_WITHOUT_KEYS: Duration = Duration::from_secs(10);
const MAX_RETRY_WITH_KEYS: Duration = Duration::from_secs(60);

/// The place from which keys are loaded.
pub(crate) struct Source {
    /// The setting and its value, for messages.
    name: String,
    location: Location,
    interval: Duration,
    limits: Limits,
}

enum Location {
    File(PathBuf),
    Url(Fetcher),
}

impl Source {
    /// Reads a file of keys, which must be usable at once.
    pub(crate) fn file(path: &Path, limits: Limits) -> Result<(Self, Keys)> {
        let name = format!("auth.jwks_file {}", path.display());
        let keys = read_file(path, limits).and_then(|bytes| Keys::parse(&bytes, limits));
        let keys = keys.map_err(|why| anyhow!("{name}: {why}"))?;
        let source = Self {
            name,
            location: Location::File(path.to_owned()),
            interval: FILE_INTERVAL,
            limits,
        };
        Ok((source, keys))
    }

    /// Checks a URL without fetching it, because a node must start while the provider is down.
    pub(crate) fn url(
        url: &str,
        ca_file: Option<&Path>,
        interval: Duration,
        timeout: Duration,
        limits: Limits,
    ) -> Result<Self> {
        let name = format!("auth.jwks_url {url}");
        let fetcher = Fetcher::new(url, ca_file, timeout);
        Ok(Self {
            location: Location::Url(fetcher.map_err(|why| anyhow!("{name}: {why}"))?),
            name,
            interval,
            limits,
        })
    }

    /// Reloads the keys forever: at the interval, and when a token needs a key that is not known.
    pub(crate) async fn follow(self, authenticator: Arc<Authenticator>) {
        let (refresh, mut loaded) = (&authenticator.refresh, None);
        let (mut last_error, mut retry) = (None, Duration::ZERO);
        let cooldown_ms = match self.location {
            Location::File(_) => FILE_COOLDOWN_MS,
            Location::Url(_) => URL_COOLDOWN_MS,
        };
        loop {
            refresh.begin();
            let error = self.reload(&authenticator, &mut loaded).await.err();
            let error = error.map(|why| format!("{}: {why}", self.name));
            report(&authenticator, error.as_deref(), last_error.as_deref());
            refresh.finish(error.clone());
            let longest = if authenticator.has_keys() {
                MAX_RETRY_WITH_KEYS
            } else {
                MAX_RETRY_WITHOUT_KEYS
            };
            retry = match error {
                Some(_) => (retry * 2).clamp(Duration::from_secs(1), longest),
                None => Duration::ZERO,
            };
            let pause = error.as_ref().map_or(self.interval, |_| retry);
            last_error = error;
            let demanded = refresh.demanded(cooldown_ms);
            drop(tokio::time::timeout(pause.min(self.interval), demanded).await);
        }
    }

    /// `loaded` holds the bytes that the keys in use were parsed from.
    async fn reload(
        &self,
        authenticator: &Authenticator,
        loaded: &mut Option<Vec<u8>>,
    ) -> Result<(), String> {
        let bytes = match &self.location {
            // The file is small and cached, so reading it is faster than a switch of threads.
            Location::File(path) => read_file(path, self.limits)?,
            Location::Url(fetcher) => fetcher.fetch(self.limits).await?,
        };
        if loaded.as_ref() == Some(&bytes) {
            return Ok(());
        }
        // An empty list in a file withdraws the last key. From a provider it is more likely an outage.
        if matches!(self.location, Location::File(_)) && keys::lists_none(&bytes) {
            authenticator.replace_keys(Keys::default());
            *loaded = None;
        }
        let keys = Keys::parse(&bytes, self.limits)?;
        let (source, described) = (&self.name, keys.describe());
        for key in &keys.skipped {
            tracing::warn!(source, key, "a key of the JWKS is skipped");
        }
        authenticator.replace_keys(keys);
        match loaded.replace(bytes) {
            Some(_) => tracing::info!(source, keys = described, "read new keys for tokens"),
            None => tracing::debug!(source, keys = described, "loaded the keys for tokens"),
        }
        Ok(())
    }
}

/// Logs a failure when it begins, changes or ends.
fn report(authenticator: &Authenticator, error: Option<&str>, last_error: Option<&str>) {
    let has_keys = authenticator.has_keys();
    match error {
        _ if error == last_error => {}
        None => tracing::info!("the keys for tokens can be loaded again"),
        Some(error) if has_keys => tracing::warn!(error, "the old keys stay in use"),
        Some(error) => {
            tracing::error!(error, "there are no keys for tokens yet: nobody can log in");
        }
    }
    // A node without keys is not ready, so no client may come whose refusal would be recorded.
    if let Some(error) = error.filter(|_| !has_keys) {
        let refusals = &authenticator.metrics.refusals;
        refusals.record(&KEYS_UNAVAILABLE, None, error);
    }
}

fn read_file(path: &Path, limits: Limits) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    // One byte beyond the limit shows the parser that the file is too long.
    file_descriptors::retry(|| File::open(path))
        .and_then(|file| {
            file.take(limits.set_bytes as u64 + 1)
                .read_to_end(&mut bytes)
        })
        .map_err(|error| format!("cannot read the key set: {error}"))?;
    Ok(bytes)
}
