//! What a deployment relies on, tested with the real binaries: the configuration check, tokens,
//! JSON logs, small volumes, memory limits, proxies and reconnects behind one address.

mod auto_configure;
mod check_config;
mod clock;
mod cluster_settings;
mod health;
mod input;
mod json_logs;
mod logs;
mod memory_limit;
mod proxies;
mod retention;
mod roll;
mod service;
mod token;
mod volume;

use chat_tests::node::Options;

/// The options of a `--dev` node with these settings.
fn with_settings(settings: &[&str]) -> Options {
    Options::default().set(settings)
}
