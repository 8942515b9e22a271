//! Loads and validates the settings from one YAML file, then the environment, then flags. Later
//! sources take precedence. Validation happens once, here, and the rest of the code takes plain
//! values.
//!
//! All settings are defined in one table ([`table`]). The file's keys, the variables, the flags and
//! `docs/reference/configuration.md` are derived from it, so no setting can be undocumented. Every mistake is
//! reported, each with its origin, and an unknown key with the most similar known one.

pub mod automatic;
pub(crate) mod backup_time;
mod check;
mod file;
pub mod flags;
mod push_credentials;
mod reference;
pub(crate) mod signer;
pub mod table;
mod value;
mod yaml;

use std::{collections::BTreeMap, fmt, net::SocketAddr, path::PathBuf};

use self::table::{Row, TABLE};
use self::value::Raw;

pub use check::Mode;
pub use push_credentials::PushCredentials;
pub use reference::reference;
pub use table::Settings;
pub use value::{LogFormat, Loss, RestoreMode};

/// The prefix of the environment variables.
const PREFIX: &str = "CHATD_";
/// The app of tokens that name none.
pub(crate) const DEFAULT_APP: &str = "default";
/// The variable that names the file; `--config` does the same.
pub const CONFIG_VARIABLE: &str = "CHATD_CONFIG";

/// All problems that were found in the settings.
#[derive(Debug, PartialEq, Eq)]
pub struct SettingsError(pub Vec<Problem>);

impl std::error::Error for SettingsError {}

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.0.iter().enumerate() {
            if at > 0 {
                writeln!(f)?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

/// One mistake in the settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The file cannot be read.
    #[error("the settings file {path} cannot be read: {error}")]
    Unreadable {
        /// The path of the settings file.
        path: String,
        /// Why the file cannot be read.
        error: String,
    },
    /// The file is not valid YAML or has the wrong structure.
    #[error("{origin}: {error}")]
    Shape {
        /// The file, and its line if that is known.
        origin: Origin,
        /// The parser's error message.
        error: String,
    },
    /// A key that does not exist.
    #[error("{origin}: there is no setting `{key}`{}", nearest.map_or_else(String::new, |n| format!("; did you mean `{n}`?")))]
    Unknown {
        /// The file, variable or option that names the key.
        origin: Origin,
        /// The key as it was written.
        key: String,
        /// The most similar known key.
        nearest: Option<&'static str>,
    },
    /// A key that is set twice.
    #[error("{origin}: `{key}` was set before, in line {before}: keep one of them")]
    Duplicate {
        /// The second place that sets the key.
        origin: Origin,
        /// The duplicated key.
        key: String,
        /// The line on which the key was first set.
        before: usize,
    },
    /// A value that is invalid for its setting.
    #[error("{origin}: `{key}` is {given}, but must be {wanted}")]
    Value {
        /// The file, variable or option that gives the value.
        origin: Origin,
        /// The setting that does not take the value.
        key: &'static str,
        /// The value that was given.
        given: String,
        /// A description of the valid values.
        wanted: String,
    },
    /// Settings that conflict with each other.
    #[error("{0}")]
    Together(String),
}

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The settings file.
    File {
        /// The path of the file.
        path: String,
        /// The line, from 1, if it could be found.
        line: Option<usize>,
    },
    /// An environment variable.
    Environment(String),
    /// A command-line flag.
    Flag(String),
    /// No source sets the value, so the table's default applies.
    Default,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File {
                path,
                line: Some(line),
            } => write!(f, "{path}, line {line}"),
            Self::File { path, line: None } => write!(f, "{path}"),
            Self::Environment(name) => write!(f, "the variable {name}"),
            Self::Flag(flag) => write!(f, "the flag {flag}"),
            Self::Default => write!(f, "the default"),
        }
    }
}

/// The value and origin of each key, from the source with the highest precedence.
#[derive(Default)]
struct Given(BTreeMap<&'static str, (Raw, Origin)>);

/// Where settings are read from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The file, if there is one.
    pub file: Option<PathBuf>,
    /// The environment variables, as (name, value).
    pub environment: Vec<(String, String)>,
    /// The command-line flags, as (key, value, the flag as it was typed).
    pub flags: Vec<(String, String, String)>,
}

/// Reads and checks all settings.
///
/// # Errors
/// [`SettingsError`] with everything that is wrong.
pub fn load(sources: &Sources) -> Result<Settings, SettingsError> {
    let (settings, mut problems) = read(sources);
    if problems.is_empty() {
        check::together(&settings, &mut problems);
    }
    if problems.is_empty() {
        Ok(settings)
    } else {
        Err(SettingsError(problems))
    }
}

/// Like [`load`], for a command that starts no node and therefore needs only some of the settings.
///
/// # Errors
/// If a setting is unknown or has an invalid value.
pub fn load_partial(sources: &Sources) -> Result<Settings, SettingsError> {
    match read(sources) {
        (settings, problems) if problems.is_empty() => Ok(settings),
        (_, problems) => Err(SettingsError(problems)),
    }
}

/// The log format that the sources ask for, even if other settings are wrong.
#[must_use]
pub fn log_format(sources: &Sources) -> LogFormat {
    read(sources).0.logging.format
}

/// Reads every setting. One that is wrong is reported and keeps its default.
fn read(sources: &Sources) -> (Settings, Vec<Problem>) {
    let mut problems = Vec::new();
    let given = Given::read(sources, &mut problems);
    let settings = Settings::build(&given, &mut problems);
    (settings, problems)
}

impl Given {
    fn read(sources: &Sources, problems: &mut Vec<Problem>) -> Self {
        let mut given = Self::default();
        if let Some(path) = &sources.file {
            for (key, raw, origin) in file::read(path, problems) {
                given.put(&key, raw, origin, problems);
            }
        }
        for (name, text) in &sources.environment {
            given.put_variable(name, text, problems);
        }
        for (key, text, flag) in &sources.flags {
            given.put(
                key,
                Raw::Text(text.clone()),
                Origin::Flag(flag.clone()),
                problems,
            );
        }
        given
    }

    fn put(&mut self, key: &str, raw: Raw, origin: Origin, problems: &mut Vec<Problem>) {
        if let Some(row) = TABLE.iter().find(|row| row.key == key) {
            self.0.insert(row.key, (raw, origin));
        } else {
            problems.push(Problem::Unknown {
                origin,
                key: key.into(),
                nearest: nearest(key),
            });
        }
    }

    /// Sets a value from a variable. One that matches no setting is ignored, and [`unknown_variables`] lists it.
    /// A blank one counts as unset, because templates pass their optional variables even without a value.
    fn put_variable(&mut self, name: &str, text: &str, problems: &mut Vec<Problem>) {
        let row = TABLE.iter().find(|row| variable(row) == name);
        let Some(row) = row.filter(|_| !text.trim().is_empty()) else {
            return;
        };
        let origin = Origin::Environment(name.into());
        // `docker run --env-file` keeps the quotes, which would turn a URL into the path of a folder.
        if text.trim().starts_with(['"', '\'']) {
            problems.push(Problem::Value {
                origin,
                key: row.key,
                given: text.into(),
                wanted: "written without quotes".into(),
            });
        } else {
            self.0.insert(row.key, (Raw::Text(text.into()), origin));
        }
    }
}

/// Whether any source gives the setting a value.
pub(crate) fn is_set(sources: &Sources, key: &str) -> bool {
    Given::read(sources, &mut Vec::new()).0.contains_key(key)
}

/// The blank variables whose settings the file sets.
pub(crate) fn blank_overrides(sources: &Sources) -> Vec<String> {
    let given = Given::read(sources, &mut Vec::new());
    let is_in_file = |row: &&Row| matches!(given.0.get(row.key), Some((_, Origin::File { .. })));
    // A variable with a value would have replaced the file's.
    let is_set = |name: &String| sources.environment.iter().any(|it| it.0 == *name);
    TABLE
        .iter()
        .filter(is_in_file)
        .map(variable)
        .filter(is_set)
        .collect()
}

/// The variables that have the prefix but match no setting. They are not an error, because Kubernetes
/// sets `CHATD_PORT` and others for a Service named `chatd`.
#[must_use]
pub fn unknown_variables(sources: &Sources) -> Vec<&str> {
    let names = sources.environment.iter().map(|(name, _)| name.as_str());
    names
        .filter(|name| name.starts_with(PREFIX) && *name != CONFIG_VARIABLE)
        .filter(|name| !TABLE.iter().any(|row| variable(row) == *name))
        .collect()
}

/// The variable of a setting: `edge.max_connections` is `CHATD_EDGE_MAX_CONNECTIONS`.
fn variable(row: &Row) -> String {
    format!("{PREFIX}{}", row.key.replace('.', "_").to_ascii_uppercase())
}

/// The known key that is most like `key`, if any is like it.
fn nearest(key: &str) -> Option<&'static str> {
    let last = |key: &'_ str| key.rsplit('.').next().unwrap_or_default().to_owned();
    let likeness = |row: &Row| {
        let whole = strsim::jaro_winkler(key, row.key);
        // The right name in the wrong section counts almost as much.
        whole.max(strsim::jaro_winkler(&last(key), &last(row.key)) * 0.98)
    };
    TABLE
        .iter()
        .map(|row| (likeness(row), row.key))
        .filter(|(likeness, _)| *likeness > 0.75)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, key)| key)
}

/// Whether every address is on this machine only.
#[must_use]
pub fn all_loopback(addresses: &[SocketAddr]) -> bool {
    addresses.iter().all(|address| address.ip().is_loopback())
}

#[cfg(test)]
mod tests;
