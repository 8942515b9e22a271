//! The command line.

use std::{ffi::OsString, path::PathBuf};

use clap::Parser;

use super::{CONFIG_VARIABLE, Sources};

/// A chat server: one process, one data directory, no other dependency.
///
/// Settings come from a file, then the environment (CHATD_…), then flags; the later
/// ones win. `chatd --print-configuration` lists all of them.
#[derive(Debug, Parser)]
#[command(name = "chatd", version, about)]
pub struct Flags {
    /// Development mode for this machine only: clients are not authenticated.
    #[arg(long)]
    dev: bool,
    /// With --dev: runs a cluster of this many nodes in one process.
    #[arg(long, value_name = "NUMBER", requires = "dev", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=7))]
    pub nodes: u16,
    /// Runs a standalone node for other machines, with a self-signed certificate and a key for tokens
    /// that it generates in the data directory. It has no effect if the settings name a way to log in.
    /// With `cluster.join`, it applies only to a node that has generated those files as a standalone node.
    #[arg(long, conflicts_with_all = ["list_backups", "verify_backup", "force_new_cluster"])]
    pub auto_configure: bool,
    /// The settings file (YAML).
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: Option<OsString>,
    /// The data directory.
    #[arg(long, value_name = "DIRECTORY")]
    data: Option<String>,
    /// Address for clients, WebSocket and QUIC.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,
    /// Address of the admin port: health probes, metrics and the admin API.
    #[arg(long, value_name = "ADDRESS")]
    admin_listen: Option<String>,
    /// The log format.
    #[arg(long, value_name = "text|json")]
    log_format: Option<String>,
    /// The log filter, such as info or chatd=debug,info.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// For benchmarks: records the size of every write to the write-ahead log in a file.
    #[arg(long, value_name = "FILE")]
    trace_log_writes: Option<String>,
    /// Any other setting.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Checks the settings and the files that they name, and exits with 0, or with 2 and the
    /// reasons. It opens no port and changes nothing. Before an upgrade, it also names the settings that changed defaults need.
    #[arg(long, conflicts_with = "print_configuration")]
    pub check_config: bool,
    /// With --check-config: also fails unless this version supports the feature level, which
    /// `chatctl cluster status` shows.
    #[arg(long, value_name = "LEVEL", requires = "check_config")]
    pub require_level: Option<u32>,
    /// Lists the backups in `restore.url`, or else in `backup.url`, and exits. It needs no cluster.
    #[arg(long, conflicts_with = "check_config")]
    pub list_backups: bool,
    /// Verifies the backup with this ID or time there, by default `restore.backup`, and exits with 0 if it can be
    /// restored and with 5 if not. It needs no cluster.
    #[arg(long, value_name = "ID", num_args = 0..=1, action = clap::ArgAction::Set,
          conflicts_with_all = ["check_config", "list_backups"])]
    pub verify_backup: Option<Vec<String>>,
    /// After a majority of the disks is lost for good: shows what this stopped member would lose by
    /// continuing as the only one of its cluster, and exits with 1. --yes carries that out.
    #[arg(long, conflicts_with_all = ["check_config", "nodes", "list_backups", "verify_backup"])]
    pub force_new_cluster: bool,
    /// With --force-new-cluster: accepts the data loss, changes the data directory and exits.
    #[arg(long, requires = "force_new_cluster")]
    pub yes: bool,
    /// Prints the documentation of all settings and exits.
    #[arg(long)]
    pub print_configuration: bool,
    /// Prints the documentation of all metrics and exits.
    #[arg(long, conflicts_with_all = ["check_config", "print_configuration"])]
    pub print_metrics: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(key, value)| (key.trim().to_owned(), value.to_owned()))
        .ok_or_else(|| "write it as KEY=VALUE, like edge.max_connections=100".into())
}

impl Flags {
    /// Where settings are read from, with the variables of this process.
    #[must_use]
    pub fn sources(&self, environment: impl Iterator<Item = (String, String)>) -> Sources {
        let mut flags = Vec::new();
        let mut flag = |key: &str, value: &Option<String>, typed: &str| {
            if let Some(value) = value {
                flags.push((key.to_owned(), value.clone(), typed.to_owned()));
            }
        };
        flag("dev", &self.dev.then(|| "true".to_owned()), "--dev");
        flag("data", &self.data, "--data");
        flag("listen", &self.listen, "--listen");
        flag("admin.listen", &self.admin_listen, "--admin-listen");
        flag("logging.format", &self.log_format, "--log-format");
        flag("logging.filter", &self.log, "--log");
        flag(
            "log.trace_writes",
            &self.trace_log_writes,
            "--trace-log-writes",
        );
        for (key, value) in &self.set {
            flag(key, &Some(value.clone()), "--set");
        }
        Sources {
            file: self
                .config
                .as_ref()
                .filter(|it| !it.is_empty())
                .map(PathBuf::from),
            environment: environment.collect(),
            flags,
        }
    }
}
