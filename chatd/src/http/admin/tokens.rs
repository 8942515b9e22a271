//! The bearer tokens of the admin port, which are reloaded from their files.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use arc_swap::ArcSwap;

use crate::base::file_descriptors;

const MIN_TOKEN_BYTES: usize = 16;
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// What a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grant {
    ReadOnly,
    Full,
}

/// A token and the file that it comes from.
struct TokenFile {
    setting: &'static str,
    path: PathBuf,
    grant: Grant,
    /// Hashes compare in constant time, so timing does not reveal how much of a guess was right.
    hash: ArcSwap<blake3::Hash>,
}

/// The configured tokens, with the admin token first.
pub(crate) struct Tokens(Vec<TokenFile>);

impl Tokens {
    /// Reads `admin.token_file` and `admin.read_token_file`.
    pub(crate) fn load(admin: Option<&Path>, read_only: Option<&Path>) -> Result<Self> {
        let mut files = Vec::new();
        for (setting, path, grant) in [
            ("admin.token_file", admin, Grant::Full),
            ("admin.read_token_file", read_only, Grant::ReadOnly),
        ] {
            let Some(path) = path else { continue };
            files.push(TokenFile {
                setting,
                path: path.to_owned(),
                grant,
                hash: ArcSwap::from_pointee(read(setting, path)?),
            });
        }
        Ok(Self(files))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What this token allows, or `None` if it is neither of the two.
    pub(super) fn grant(&self, token: &str) -> Option<Grant> {
        let given = blake3::hash(token.as_bytes());
        let matching = self.0.iter().find(|file| **file.hash.load() == given);
        matching.map(|file| file.grant)
    }

    /// Reloads the files forever. An unusable file leaves its last token valid, and is logged once.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut last_errors = vec![None; self.0.len()];
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            for (file, last_error) in self.0.iter().zip(&mut last_errors) {
                let error = file.reload().err().map(|error| format!("{error:#}"));
                if let Some(error) = error.as_ref().filter(|_| error != *last_error) {
                    tracing::warn!(error, "the previous admin port token stays in use");
                }
                *last_error = error;
            }
        }
    }
}

impl TokenFile {
    fn reload(&self) -> Result<()> {
        let hash = read(self.setting, &self.path)?;
        if *self.hash.swap(Arc::new(hash)) != hash {
            tracing::info!(setting = self.setting, "a new admin port token is in use");
        }
        Ok(())
    }
}

fn read(setting: &str, path: &Path) -> Result<blake3::Hash> {
    let text = file_descriptors::retry(|| chat_input::text::read(path))
        .with_context(|| format!("{setting} {} cannot be read", path.display()))?;
    let token = text.lines().next().unwrap_or_default().trim();
    if token.len() < MIN_TOKEN_BYTES {
        bail!(
            "the first line of {setting} {} must hold a token of at least {MIN_TOKEN_BYTES} bytes",
            path.display()
        );
    }
    Ok(blake3::hash(token.as_bytes()))
}
