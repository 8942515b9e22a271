//! Chooses how a node starts. The defaults make a test cheap, and independent of the machine's load.

use std::{ffi::OsString, net::Ipv4Addr, path::PathBuf};

/// With production's sizes, each start writes 320 MiB.
const SMALL_WAL: [(&str, &str); 2] = [("file_bytes", "4194304"), ("ballast_bytes", "0")];
/// What `chatd/src/base/grace.rs` adds to the thresholds of elections and of load shedding.
const GRACE_MS: &str = "5000";

/// The options of a test node.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--dev`.
    pub dev: bool,
    /// Arguments after the harness' own.
    pub arguments: Vec<OsString>,
    /// Its environment, besides the test's.
    pub environment: Vec<(OsString, OsString)>,
    /// Put before the command: strace, for instance.
    pub wrapper: Vec<OsString>,
    /// Where it is reached, if that is not where it listens: see [`crate::network`].
    pub host: Ipv4Addr,
    /// Its data; a temporary folder if none is named.
    pub data: Option<PathBuf>,
    /// The settings file's text, if it has one.
    pub settings: Option<String>,
    /// Another build of `chatd`; this workspace's if none is named.
    pub binary: Option<PathBuf>,
    /// A folder for its log and data that outlives it, instead of a temporary one.
    pub folder: Option<PathBuf>,
    /// Its client and admin port, instead of reserved ones.
    pub ports: Option<[u16; 2]>,
    /// Whether the admin port requires [`super::TOKEN`], without which it changes nothing.
    pub admin_token: bool,
    /// Whether the temporary folder is in memory, and the WAL has small files unless a setting says otherwise.
    pub small_storage: bool,
    /// Whether the node waits longer than in production before it replaces a silent leader or sheds load.
    pub long_thresholds: bool,
    /// Whether `cargo xtask stress` moves the leaders of its cluster.
    pub stress_transfers: bool,
    /// Whether `backup.interval_s` has its default. Otherwise it is 0, unless a flag sets it.
    pub automatic_backups: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            dev: true,
            arguments: Vec::new(),
            environment: Vec::new(),
            wrapper: Vec::new(),
            host: Ipv4Addr::LOCALHOST,
            data: None,
            settings: None,
            binary: None,
            folder: None,
            ports: None,
            admin_token: false,
            small_storage: true,
            long_thresholds: true,
            stress_transfers: true,
            automatic_backups: false,
        }
    }
}

impl Options {
    /// A node with production's sizes and thresholds on a real disk, for measurements and tests of storage.
    #[must_use]
    pub fn production() -> Self {
        Self {
            small_storage: false,
            long_thresholds: false,
            stress_transfers: false,
            ..Self::default()
        }
    }

    /// The default options with this text as the settings file.
    #[must_use]
    pub fn with_file(settings: impl Into<String>) -> Self {
        Self {
            settings: Some(settings.into()),
            ..Self::default()
        }
    }

    /// Adds settings of the form `name=value`, which override earlier ones.
    #[must_use]
    pub fn set(mut self, settings: &[&str]) -> Self {
        let arguments = settings.iter().map(|it| format!("--set={it}").into());
        self.arguments.extend(arguments);
        self
    }

    /// Sets [`Self::data`].
    #[must_use]
    pub fn with_data(mut self, data: impl Into<PathBuf>) -> Self {
        self.data = Some(data.into());
        self
    }

    /// Sets [`Self::admin_token`].
    #[must_use]
    pub fn with_admin_token(mut self) -> Self {
        self.admin_token = true;
        self
    }

    /// Uses production's thresholds, for a test of failover or of load shedding.
    #[must_use]
    pub fn with_production_thresholds(mut self) -> Self {
        self.long_thresholds = false;
        self
    }

    /// Turns the background transfers off, for a test of leadership or of a leader's soft state.
    #[must_use]
    pub fn with_fixed_leaders(mut self) -> Self {
        self.stress_transfers = false;
        self
    }

    /// Sets [`Self::automatic_backups`].
    #[must_use]
    pub fn with_automatic_backups(mut self) -> Self {
        self.automatic_backups = true;
        self
    }

    pub(crate) fn temporary_folder(&self) -> std::io::Result<tempfile::TempDir> {
        if self.small_storage {
            crate::scratch::folder()
        } else {
            tempfile::tempdir()
        }
    }

    /// The variables that the node gets on top of the test's own.
    #[must_use]
    pub fn variables(&self) -> Vec<(OsString, OsString)> {
        let mut all = Vec::new();
        let file = self.settings.as_deref().unwrap_or_default();
        for (key, value) in SMALL_WAL {
            // A variable would override the settings file.
            if self.small_storage && !file.contains(key) {
                all.push((
                    format!("CHATD_LOG_{}", key.to_uppercase()).into(),
                    value.into(),
                ));
            }
        }
        // An older build would warn about the variable.
        if !self.automatic_backups && self.binary.is_none() {
            all.push(("CHATD_BACKUP_INTERVAL_S".into(), "0".into()));
        }
        if self.long_thresholds {
            all.push(("CHAT_TESTS_GRACE_MS".into(), GRACE_MS.into()));
        }
        for (name, mut value) in self.environment.clone() {
            // `cargo xtask stress` preloads a library of its own.
            if name == "LD_PRELOAD"
                && let Some(inherited) = std::env::var_os(&name)
            {
                value.extend([":".into(), inherited]);
            }
            all.push((name, value));
        }
        all
    }
}
